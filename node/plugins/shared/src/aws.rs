//! Signed requests to AWS.

pub mod credentials;

pub use troop_aws::{default_region, host, sign, sources};
