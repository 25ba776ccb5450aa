//! Tests of loading, comparing and exporting documents.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on should stop")]

mod changes;
mod credentials;
mod dialect;
mod errors;
mod expiry;
mod fixture;
mod generated_values;
mod ids;
mod loading;
mod openapi;
mod packed;
mod properties;
mod scopes;
mod shared_clusters;
