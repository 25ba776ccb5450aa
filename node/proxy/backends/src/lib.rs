//! The backends of services: which addresses an upstream has, which of them are healthy, and how their TLS certificates
//! are verified. This crate knows nothing of client connections or the compiled configuration.

mod affinity;
pub mod certified_keys;
mod concurrency;
mod condition;
pub mod endpoint_changes;
mod endpoints;
mod failure_streak;
mod health_check;
mod health_checks;
mod latency;
mod named_backend;
mod options;
mod problems;
mod resolver;
mod retry_budget;
pub mod shortage;
mod sticky;
pub mod upstream;
pub mod verification;

pub use affinity::{HashInputs, HashKey};
pub use certified_keys::{CertifiedKeyError, CertifiedKeys, CurrentKeys, ServedCertificate};
pub use concurrency::{ConcurrencyLimit, ConcurrencyPermit};
pub use health_check::HealthChecker;
pub use latency::TimedAttempt;
pub use named_backend::NamedBackend;
pub use options::{DefaultAuthorities, UpstreamVerification, VerificationDefaults};
pub use problems::UpstreamProblems;
pub use resolver::{PluginNames, Resolver};
pub use retry_budget::{RetryBudget, RetryPermit};
pub use troop_dns::{DnsOptions, NameError, NameOrigin, RecordType, Resolution};
pub use upstream::{AddressStatus, TargetEntry, TargetStatus, Upstream, UpstreamStatus};
pub use verification::{Authorities, DefaultTls, UpstreamTls, Verification};
