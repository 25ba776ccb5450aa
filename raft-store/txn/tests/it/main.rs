//! Tests of the state machine: formats, behaviour compared with a simple model, event history.

#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod compaction;
mod drafts;
mod golden;
mod history;
mod model;
mod overlay;
mod properties;
mod revisions;
mod sessions;
mod tombstones;
