//! The standard verification of a server certificate: it must match the requested name, and chain to a trusted CA.

use crate::{
    authorities::trusted_roots,
    verifier::{PROVIDER, ServerCheck},
};
use rustls::{
    CertificateError, Error, OtherError, RootCertStore,
    client::{verify_server_cert_signed_by_trust_anchor, verify_server_name},
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

#[derive(Debug)]
pub struct Chain {
    /// The trusted CAs. `None` means the node's current CAs, which may be replaced between two handshakes.
    roots: Option<Arc<RootCertStore>>,
    /// The largest number of intermediate certificates.
    depth: usize,
    other_names: OtherNames,
}

/// Names that a server's certificate may have instead of the requested one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct OtherNames {
    pub hosts: Vec<String>,
    /// The accepted URI subject alternative names, which must match exactly.
    pub uris: Vec<String>,
    /// If true, only the names listed here are accepted, and the requested name alone is not enough.
    pub is_exclusive: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("certificate chain is longer than tls_verify_depth")]
struct TooDeep;

impl Chain {
    /// Requires a chain to one of the CAs in `roots`. If the store is empty, no server is accepted.
    pub fn to(roots: RootCertStore) -> Self {
        Chain {
            roots: Some(Arc::new(roots)),
            depth: usize::MAX,
            other_names: OtherNames::default(),
        }
    }

    /// Requires a chain to one of the CAs that the node trusts at the time of the handshake.
    pub fn to_trusted() -> Self {
        // Load the system's CAs now, so that no handshake has to wait for the disk.
        drop(trusted_roots());
        Chain {
            roots: None,
            depth: usize::MAX,
            other_names: OtherNames::default(),
        }
    }

    /// Limits the chain to at most `depth` intermediate certificates.
    pub fn at_most(self, depth: usize) -> Self {
        Chain { depth, ..self }
    }

    /// Also accepts a certificate for one of these names.
    pub fn or_named(self, other_names: OtherNames) -> Self {
        Chain { other_names, ..self }
    }

    fn has_other_name(&self, leaf: &CertificateDer<'_>) -> bool {
        let Ok(leaf) = EndEntityCert::try_from(leaf) else {
            return false;
        };
        let OtherNames { hosts, uris, .. } = &self.other_names;
        let mut hosts = hosts
            .iter()
            .filter_map(|host| ServerName::try_from(host.as_str()).ok());
        hosts.any(|host| leaf.verify_is_valid_for_subject_name(&host).is_ok())
            || leaf
                .valid_uri_names()
                .any(|leaf_uri| uris.iter().any(|uri| uri == leaf_uri))
    }

    fn find_path(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        roots: &RootCertStore,
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let is_short = |path: &VerifiedPath<'_>| {
            if path.intermediate_certificates().count() > self.depth {
                Err(webpki::Error::MaximumPathDepthExceeded)
            } else {
                Ok(())
            }
        };
        let leaf = EndEntityCert::try_from(leaf)?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        let usage = KeyUsage::server_auth();
        leaf.verify_for_usage(
            algorithms,
            &roots.roots,
            others,
            now,
            usage,
            None,
            Some(&is_short),
        )?;
        Ok(())
    }
}

impl ServerCheck for Chain {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        let roots = self.roots.clone().unwrap_or_else(trusted_roots);
        match self.find_path(leaf, others, &roots, now) {
            Ok(()) => {}
            // `openssl req -x509` marks a self-signed server certificate as a CA. Accept it as the leaf if it is itself
            // a trusted root.
            Err(webpki::Error::CaUsedAsEndEntity) if is_root(leaf, &roots) => {}
            Err(webpki::Error::MaximumPathDepthExceeded) => return Err(invalid_certificate(TooDeep)),
            Err(error) => {
                // Callers distinguish failures by rustls's error values, which only rustls's own verification produces,
                // so run that to get the error.
                let algorithms = PROVIDER.signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&parsed, &roots, others, now, algorithms)?;
                return Err(invalid_certificate(error));
            }
        }
        match verify_server_name(&parsed, name) {
            Err(_) if self.has_other_name(leaf) => Ok(()),
            Ok(()) if self.other_names.is_exclusive && !self.has_other_name(leaf) => {
                Err(CertificateError::NotValidForName.into())
            }
            verified => verified,
        }
    }
}

fn is_root(certificate: &CertificateDer<'_>, roots: &RootCertStore) -> bool {
    webpki::anchor_from_trusted_cert(certificate).is_ok_and(|anchor| roots.roots.contains(&anchor))
}

fn invalid_certificate(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    CertificateError::Other(OtherError(Arc::new(error))).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authorities::roots_of;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    /// Creates a self-signed CA certificate for `a.test`, like the ones that `openssl req -x509` makes.
    fn self_signed_ca(last_year: i32) -> rcgen::Certificate {
        let mut params = CertificateParams::new(["a.test".to_owned()]).expect("a name");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(last_year, 1, 1);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        params.self_signed(&key).expect("a certificate")
    }

    fn refusal(shown: &rcgen::Certificate, trusted: &rcgen::Certificate, name: &str) -> Option<String> {
        let chain = Chain::to(roots_of(trusted.pem().as_bytes()));
        let name = ServerName::try_from(name).expect("a name");
        let checked = chain.check(shown.der(), &[], &name, UnixTime::now());
        checked.err().map(|error| format!("{error:?}"))
    }

    #[test]
    fn a_trusted_authority_may_be_the_server_under_its_name_and_while_it_is_valid() {
        let (own, other, expired) = (self_signed_ca(4000), self_signed_ca(4000), self_signed_ca(2000));
        assert_eq!(refusal(&own, &own, "a.test"), None);
        for (refusal, cause) in [
            (
                refusal(&own, &own, "b.test"),
                "InvalidCertificate(NotValidForName",
            ),
            (
                refusal(&expired, &expired, "a.test"),
                "InvalidCertificate(Expired",
            ),
            (refusal(&own, &other, "a.test"), "CaUsedAsEndEntity"),
        ] {
            assert!(
                refusal.as_ref().is_some_and(|text| text.contains(cause)),
                "{refusal:?}"
            );
        }
    }
}
