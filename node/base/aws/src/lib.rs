//! What all calls to AWS need: credentials, the region, and signatures.

pub mod credentials;
mod environment;
mod signature;
pub mod sources;
pub mod xml;

pub use crate::environment::Environment;
pub use crate::signature::{AwsError, default_region, host, sign};
