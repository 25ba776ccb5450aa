//! The settings for finding and verifying backends. Their defaults are Kong's.

use std::{net::SocketAddr, sync::Arc, time::Duration};
use troop_settings::DnsRecord;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsOptions {
    /// Asked in this order; if empty, those of the machine.
    pub name_servers: Vec<SocketAddr>,
    /// Types of records that are asked for first, in this order.
    pub order: Vec<DnsRecord>,
    /// How long an answer is used; `None`: as long as it says itself.
    pub valid_ttl: Option<Duration>,
    /// How long the gateway remembers that a name does not exist.
    pub not_found_ttl: Duration,
}

impl Default for DnsOptions {
    fn default() -> Self {
        DnsOptions {
            name_servers: Vec::new(),
            order: Vec::new(),
            valid_ttl: None,
            not_found_ttl: Duration::from_secs(30),
        }
    }
}

/// By the protocol of the service. Kong: nginx has other directives for `grpcs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpstreamVerification {
    pub https: VerificationDefaults,
    pub tls: VerificationDefaults,
}

/// In place of the fields of a service that are null.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VerificationDefaults {
    pub verify: bool,
    /// Largest number of intermediate certificates.
    pub depth: usize,
    /// In PEM; `None` for those of the machine.
    pub authorities: Option<Arc<[u8]>>,
}

impl Default for VerificationDefaults {
    /// Kong: nginx's defaults. The depth allows a root, one certificate below it, and the upstream's own.
    fn default() -> Self {
        VerificationDefaults {
            verify: false,
            depth: 1,
            authorities: None,
        }
    }
}
