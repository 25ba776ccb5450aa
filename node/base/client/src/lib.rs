//! Calls to other servers. Only the proxy's way to upstreams and the network between nodes open sockets of their own.
//!
//! | file | subject |
//! |---|---|
//! | `authorities.rs` | the CA certificates that the machine and the node trust |
//! | `trust_generation.rs` | ends connections and TLS sessions when these are replaced |

mod authorities;
mod trust_generation;

pub use authorities::{
    NoVerification, TrustedAuthorities, read_authorities, system_roots, trust_authorities, trusted_roots,
};
pub use trust_generation::{ResumingConfig, TrustGeneration};
