//! Certificates that a plugin provides for TLS handshakes, beside those of the configuration.

use rustls::sign::CertifiedKey;
use std::{ops::Range, sync::Arc};

/// Called during handshakes, so it must not block.
pub trait CertificateSource: Send + Sync {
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
