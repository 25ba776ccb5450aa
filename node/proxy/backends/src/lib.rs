//! The backends of services: which addresses an upstream has, which of them are healthy, and how TLS towards them is
//! verified. Nothing here knows a client's connection or the compiled configuration.

pub mod affinity;
pub mod certified_keys;
pub mod clock;
pub mod concurrency;
mod condition;
pub mod endpoint_changes;
mod endpoints;
pub mod failure_streak;
pub mod health_check;
mod health_checks;
pub mod latency;
pub mod options;
pub mod problems;
pub mod records;
pub mod resolver;
pub mod retry_budget;
pub mod shortage;
pub(crate) mod sticky;
pub mod upstream;
pub mod verification;
