//! The standard verification of a server certificate: it must match the requested name, and chain to a trusted CA.

use crate::{
    authorities::{trusted_or_system_roots, trusted_roots},
    verifier::{PROVIDER, ServerCheck},
};
use rustls::{
    CertificateError, Error, OtherError, RootCertStore, client::verify_server_cert_signed_by_trust_anchor,
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

#[derive(Clone, Debug)]
pub struct Chain {
    roots: Roots,
    /// The largest number of intermediate certificates, or `None` for as many as webpki follows, which are six.
    depth: Option<usize>,
    other_names: OtherNames,
}

#[derive(Clone, Debug)]
enum Roots {
    Fixed(Arc<RootCertStore>),
    /// CAs of the node, which may be replaced between two handshakes.
    Current(fn() -> Arc<RootCertStore>),
}

/// Names that a server's certificate may have instead of the requested one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct OtherNames {
    /// Host names and IP addresses. A name such as `*.a.test` is matched only by a certificate with that wildcard.
    pub hosts: Vec<String>,
    /// The accepted URI subject alternative names, which must match exactly.
    pub uris: Vec<String>,
    /// If true, only the names listed here are accepted, and the requested name alone is not enough.
    pub is_exclusive: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TooDeep {
    #[error("the certificate chain is longer than tls_verify_depth")]
    ForField(usize),
    #[error("the certificate chain is too long")]
    ForAny,
}

impl Chain {
    /// Requires a chain to one of the CAs in `roots`. If the store is empty, no server is accepted.
    pub fn to(roots: RootCertStore) -> Self {
        Chain::new(Roots::Fixed(Arc::new(roots)))
    }

    /// Requires a chain to one of the CAs that the node trusts at the time of the handshake.
    pub fn to_trusted() -> Self {
        Chain::new(Roots::Current(trusted_roots))
    }

    /// Like [`Chain::to_trusted`], but always includes the system's CAs.
    pub fn to_trusted_or_system() -> Self {
        Chain::new(Roots::Current(trusted_or_system_roots))
    }

    fn new(roots: Roots) -> Self {
        // Load the system's CAs now, so that no handshake has to wait for the disk.
        drop(roots.get());
        Chain {
            roots,
            depth: None,
            other_names: OtherNames::default(),
        }
    }

    /// Limits the chain to at most `depth` intermediate certificates, if a depth is given.
    pub fn at_most(self, depth: Option<usize>) -> Self {
        Chain { depth, ..self }
    }

    /// Also accepts a certificate for one of these names.
    pub fn or_named(self, other_names: OtherNames) -> Self {
        Chain { other_names, ..self }
    }

    /// Accepts a certificate for one of `hosts` in the place of one for the requested name. Exclusive other names remain
    /// the only ones.
    pub fn expecting(mut self, hosts: &[String]) -> Self {
        if !self.other_names.is_exclusive {
            self.other_names.hosts.splice(..0, hosts.iter().cloned());
            self.other_names.is_exclusive = true;
        }
        self
    }

    fn check_name(
        &self,
        leaf: &CertificateDer<'_>,
        requested: &ServerName<'_>,
    ) -> Result<(), CertificateError> {
        let leaf = EndEntityCert::try_from(leaf).map_err(|_| CertificateError::BadEncoding)?;
        let OtherNames { hosts, uris, .. } = &self.other_names;
        let requested = (!self.other_names.is_exclusive).then_some(requested);
        let is_named = requested.is_some_and(|name| leaf.verify_is_valid_for_subject_name(name).is_ok())
            || hosts.iter().any(|host| is_for_host(&leaf, host))
            || leaf
                .valid_uri_names()
                .any(|shown| uris.iter().any(|uri| uri == shown));
        if is_named {
            return Ok(());
        }
        let first_host = || ServerName::try_from(hosts.first()?.clone()).ok();
        Err(match requested.map(ServerName::to_owned).or_else(first_host) {
            Some(expected) => CertificateError::NotValidForNameContext {
                expected,
                presented: leaf.valid_dns_names().map(str::to_owned).collect(),
            },
            None => CertificateError::NotValidForName,
        })
    }

    fn find_path(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        roots: &RootCertStore,
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let is_short = |path: &VerifiedPath<'_>| {
            let count = path.intermediate_certificates().count();
            if self.depth.is_some_and(|depth| count > depth) {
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
        let roots = self.roots.get();
        match self.find_path(leaf, others, &roots, now) {
            Ok(()) => {}
            // `openssl req -x509` marks a self-signed server certificate as a CA. Accept it as the leaf if it is itself
            // a trusted root.
            Err(webpki::Error::CaUsedAsEndEntity) if is_root(leaf, &roots) => {}
            Err(webpki::Error::MaximumPathDepthExceeded) => {
                return Err(invalid_certificate(
                    self.depth.map_or(TooDeep::ForAny, TooDeep::ForField),
                ));
            }
            Err(error) => {
                // Callers distinguish failures by rustls's error values, which only rustls's own verification produces,
                // so run that to get the error.
                let algorithms = PROVIDER.signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&parsed, &roots, others, now, algorithms)?;
                return Err(invalid_certificate(error));
            }
        }
        Ok(self.check_name(leaf, name)?)
    }
}

impl Roots {
    fn get(&self) -> Arc<RootCertStore> {
        match self {
            Roots::Fixed(roots) => Arc::clone(roots),
            Roots::Current(current) => current(),
        }
    }
}

fn is_for_host(leaf: &EndEntityCert<'_>, host: &str) -> bool {
    match ServerName::try_from(host) {
        Ok(name) => leaf.verify_is_valid_for_subject_name(&name).is_ok(),
        Err(_) => leaf
            .valid_dns_names()
            .any(|shown| shown.eq_ignore_ascii_case(host)),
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
    use crate::{Rejection, Remedies, authorities::roots_of};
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
        Rejection::from_tls(&checked.err()?, Remedies::SSL_VERIFY).map(|rejection| rejection.to_string())
    }

    #[test]
    fn a_trusted_authority_may_be_the_server_under_its_name_and_while_it_is_valid() {
        let (own, other, expired) = (self_signed_ca(4000), self_signed_ca(4000), self_signed_ca(2000));
        assert_eq!(refusal(&own, &own, "a.test"), None);
        for (refusal, cause) in [
            (refusal(&own, &own, "b.test"), "is for a.test, and not for b.test"),
            (
                refusal(&expired, &expired, "a.test"),
                "has expired; replace it, or skip the check with ssl_verify=false",
            ),
            (
                refusal(&own, &other, "a.test"),
                "add its CA to the setting trusted_certificates",
            ),
        ] {
            assert!(
                refusal.as_ref().is_some_and(|text| text.contains(cause)),
                "{refusal:?}"
            );
        }
    }
}
