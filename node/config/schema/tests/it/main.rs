//! Tests of the schemas through the public API.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on should stop")]

mod certificates;
mod credentials;
mod documents;
mod expressions;
mod fingerprints;
mod fixture;
mod listeners;
mod properties;
mod records;
mod route_policies;
mod validation_errors;
