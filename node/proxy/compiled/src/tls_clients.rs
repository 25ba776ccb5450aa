//! TLS client configurations for upstreams, built once and shared by all services with the same settings.
//!
//! A configuration is rebuilt only when one of its CA certificates or its client certificate changes. A missing CA
//! certificate is skipped, and if none remains, no upstream certificate is accepted.

use crate::{certificates::Certificates, records::AuthorityRecord};
use imbl::HashMap;
use rustls::crypto::CryptoProvider;
use rustls_pki_types::CertificateDer;
use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};
use troop_backends::{
    Authorities, CertifiedKeyError, CurrentKeys, UpstreamTls, UpstreamVerification, Verification,
    VerificationDefaults,
};
use troop_client::OtherNames;
use troop_entities::ServiceRecord;
use troop_schema::pki::Certificate;
use uuid::Uuid;

/// The TLS settings of a service, used as the key of the cache of TLS client configurations.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UpstreamTlsKey {
    verifies: bool,
    /// The maximum number of intermediate certificates, if there is one.
    depth: Option<usize>,
    /// The ids of the trusted CA certificates. If the set is empty, the CAs from `defaults` are trusted.
    authorities: BTreeSet<Uuid>,
    defaults: VerificationDefaults,
    other_names: OtherNames,
    client_certificate: Option<Uuid>,
}

#[derive(Clone, Default)]
pub struct UpstreamTlsCache {
    authorities: HashMap<Uuid, CertificateDer<'static>>,
    cached: HashMap<UpstreamTlsKey, Weak<UpstreamTls>>,
}

impl UpstreamTlsKey {
    /// Builds the key for a service. If verification is off, its CA certificates are ignored.
    pub fn of(record: &ServiceRecord, verification: &UpstreamVerification) -> Self {
        let defaults = match record.protocol.as_str() {
            "tls" => verification.tls.clone(),
            _ => verification.https.clone(),
        };
        let verify = record.tls_verify.unwrap_or(defaults.verify);
        let sans = record.tls_sans.clone().unwrap_or_default();
        UpstreamTlsKey {
            verifies: verify,
            depth: record.tls_verify_depth.or(defaults.depth).filter(|_| verify),
            authorities: record
                .ca_certificates
                .iter()
                .flatten()
                .copied()
                .filter(|_| verify)
                .collect(),
            client_certificate: record.client_certificate.map(|reference| reference.id),
            defaults,
            other_names: OtherNames {
                hosts: sans.dnsnames.unwrap_or_default(),
                uris: sans.uris.unwrap_or_default(),
                is_exclusive: sans.exclusive.unwrap_or_default(),
            },
        }
    }

    fn uses_any_of(&self, ids: &BTreeSet<Uuid>) -> bool {
        self.client_certificate.is_some_and(|id| ids.contains(&id)) || !self.authorities.is_disjoint(ids)
    }
}

impl UpstreamTlsCache {
    pub fn put_authority(&mut self, record: &AuthorityRecord) -> Result<(), CertifiedKeyError> {
        let certificates = Certificate::all_der(&record.cert).map_err(|_| CertifiedKeyError::Certificate)?;
        let certificate = certificates
            .into_iter()
            .next()
            .ok_or(CertifiedKeyError::Certificate)?;
        self.authorities.insert(record.id, certificate.into());
        Ok(())
    }

    pub fn authority(&self, id: Uuid) -> Option<&CertificateDer<'static>> {
        self.authorities.get(&id)
    }

    pub fn remove_authority(&mut self, id: Uuid) {
        self.authorities.remove(&id);
    }

    /// Drops the cached configurations that use any of these certificates or CA certificates. They are rebuilt on next
    /// use.
    pub fn invalidate(&mut self, changed: &BTreeSet<Uuid>) {
        self.cached.retain(|key, _| !key.uses_any_of(changed));
    }

    pub fn get(
        &mut self,
        key: &UpstreamTlsKey,
        certificates: &Certificates,
        (provider, by_default): (&Arc<CryptoProvider>, Option<&CurrentKeys>),
    ) -> Result<Arc<UpstreamTls>, rustls::Error> {
        if let Some(cached) = self.cached.get(key).and_then(Weak::upgrade) {
            return Ok(cached);
        }
        let client_certificate = key.client_certificate.map(|id| certificates.certified_keys(id));
        let cached = Arc::new(UpstreamTls::new(
            self.verification(key),
            client_certificate,
            by_default.cloned(),
            provider,
        )?);
        self.cached.retain(|_, tls| tls.strong_count() > 0);
        self.cached.insert(key.clone(), Arc::downgrade(&cached));
        Ok(cached)
    }

    fn verification(&self, key: &UpstreamTlsKey) -> Verification {
        if !key.verifies {
            return Verification::Disabled;
        }
        let named = key.authorities.iter();
        let authorities = if key.authorities.is_empty() {
            Authorities::by_default(&key.defaults)
        } else {
            Authorities::Custom(named.filter_map(|id| self.authorities.get(id)).cloned().collect())
        };
        Verification::Chain {
            authorities,
            depth: key.depth,
            other_names: key.other_names.clone(),
        }
    }
}
