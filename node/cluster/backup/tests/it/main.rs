//! Snapshot files: format, damage, targets.

#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod damage;
mod golden;
mod sample;
mod targets;
