//! Who a node is: certificates, keys, tokens and secrets, their checks in TLS, and the directory that keeps them.

pub mod authority;
pub mod cluster_secret;
pub mod current_identity;
pub mod data_dir;
pub mod durable;
pub mod fingerprint;
pub mod identity;
pub mod peer;
pub mod secret;
pub mod tls;
pub mod token;
pub mod trust;
