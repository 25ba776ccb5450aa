//! Signed requests to AWS.

pub use troop_aws::{Environment, credentials, default_region, host, sign, sources, xml};
