//! What operators see of a node: metrics, incidents and its log.

pub mod certificate_expiry;
pub mod incidents;
pub mod kong_metrics;
pub mod listeners;
pub mod log_level;
pub mod metrics;
