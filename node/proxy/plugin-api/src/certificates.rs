//! Certificates that a plugin provides for TLS handshakes beside those of the configuration, and those that it wants
//! from clients.

use rustls::sign::CertifiedKey;
use std::{ops::Range, sync::Arc};
use uuid::Uuid;

/// An instance wants client certificates. Clients are asked for one if their server name can lead to a route of the
/// instance. The handshake accepts any, and none too: the handler has to verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateRequest {
    /// Ids of the `ca_certificates` that the handler trusts. One that does not exist is reported.
    pub authorities: Vec<Uuid>,
    /// Whether clients are told their names, by which they can choose a certificate.
    pub names_authorities: bool,
}

impl CertificateRequest {
    /// A request for a certificate of one of these authorities.
    pub fn new(authorities: Vec<Uuid>, names_authorities: bool) -> Self {
        CertificateRequest {
            authorities,
            names_authorities,
        }
    }
}

/// Called during handshakes, so it must not block.
pub trait CertificateSource: Send + Sync {
    /// Whether the source counts only while the served configuration has a usable instance of its plugin. That is
    /// right for a source that instances fill, since it is empty on a node that has started without them.
    fn needs_instance(&self) -> bool {
        false
    }

    /// The certificate for a server name that has none in the configuration.
    fn certificate(&self, _name: &str) -> Option<Arc<CertifiedKey>> {
        None
    }

    /// The names for which it has certificates, with the time in which each is valid, in seconds since 1970.
    fn validities(&self) -> Vec<(String, Range<u64>)> {
        Vec::new()
    }

    /// The certificate that proves to a certificate authority that this node answers for the name (RFC 8737).
    fn challenge(&self, _name: &str) -> Option<Arc<CertifiedKey>> {
        None
    }

    /// Whether clients are asked for a certificate. Any is accepted, and none too: what it means is up to the
    /// plugin.
    fn asks_clients(&self) -> bool {
        false
    }
}
