//! The catalog over the in-memory store, which uses the same state machine as a cluster.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on should stop")]

mod bulk;
mod deletes;
mod expiry;
mod names;
mod own_entities;
mod pages;
mod plugins;
mod properties;
mod races;
mod read_counter;
mod references;
mod test_catalog;
mod writes;
