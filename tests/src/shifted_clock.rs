//! Runs a node at a chosen date. Its wall clock keeps running from there, also while the node is stopped.

#![allow(clippy::disallowed_methods, reason = "the test needs the date of the machine")]

use crate::{node::Node, preload};
use std::time::{SystemTime, UNIX_EPOCH};
use tempfile::TempDir;

/// The library that shifts the clock. It must outlive the nodes that use it.
#[derive(Debug)]
pub struct ShiftedClock {
    library: String,
    _directory: TempDir,
}

impl ShiftedClock {
    #[track_caller]
    pub fn compile() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        ShiftedClock {
            library: preload::compile(include_str!("shifted_clock.c"), directory.path()),
            _directory: directory,
        }
    }

    /// Sets the clock of a node that does not run to this many seconds since 1970.
    pub fn set(&self, node: &mut Node, time_s: u64) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let shift_s = i128::from(time_s) - i128::from(now.expect("a time after 1970").as_secs());
        node.set_env("LD_PRELOAD", &self.library);
        node.set_env("CLOCK_SHIFT_S", &shift_s.to_string());
    }
}
