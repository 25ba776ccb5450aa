//! The settings for verifying backends.

use std::sync::Arc;

/// The default certificate verification for services, by protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpstreamVerification {
    /// The defaults for `https`, `wss` and `grpcs`.
    pub https: VerificationDefaults,
    pub tls: VerificationDefaults,
}

/// The verification settings that apply when a service's corresponding fields are null.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VerificationDefaults {
    pub verify: bool,
    /// Largest number of intermediate certificates, or `None` for no limit.
    pub depth: Option<usize>,
    pub authorities: DefaultAuthorities,
}

/// The CAs for services that name none.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DefaultAuthorities {
    /// The system's CAs, and those that the node trusts for its own calls.
    TrustedOrSystem,
    System,
    Pem(Arc<[u8]>),
}

impl Default for VerificationDefaults {
    fn default() -> Self {
        VerificationDefaults {
            verify: true,
            depth: None,
            authorities: DefaultAuthorities::TrustedOrSystem,
        }
    }
}
