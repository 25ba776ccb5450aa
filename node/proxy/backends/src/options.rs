//! The settings for verifying backends. Their defaults are Kong's.

use std::sync::Arc;

/// The default certificate verification for services, by protocol. Kong: `grpcs` is not covered, because nginx has
/// separate directives for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpstreamVerification {
    pub https: VerificationDefaults,
    pub tls: VerificationDefaults,
}

/// The verification settings that apply when a service's corresponding fields are null.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VerificationDefaults {
    pub verify: bool,
    /// Largest number of intermediate certificates.
    pub depth: usize,
    /// The trusted CA certificates in PEM, or `None` to use the system's.
    pub authorities: Option<Arc<[u8]>>,
}

impl Default for VerificationDefaults {
    /// Kong: these are nginx's defaults. A depth of 1 allows a root, one intermediate certificate and the upstream's
    /// certificate.
    fn default() -> Self {
        VerificationDefaults {
            verify: false,
            depth: 1,
            authorities: None,
        }
    }
}
