//! The trusted time, which a node stores in its data directory since release 0.6.0. The node deletes nothing by a later time
//! until that time has held for a day. The recorded ledgers serve as the data set, because their dates are fixed.

use crate::{
    deadline::{DEADLINE, eventually},
    node::Node,
};
use std::{fs, path::PathBuf};

/// Whether the node's data directory has a trusted time.
pub fn is_stored(node: &Node) -> bool {
    file(node).exists()
}

/// Makes a node that does not run believe its wall clock at the next start, instead of a day later.
pub(super) fn forget(node: &Node) {
    if is_stored(node) {
        fs::remove_file(file(node)).expect("the file is removed");
    }
}

/// Panics unless the node reports that its clock is `days` ahead of the stored time.
#[track_caller]
pub(super) fn check_jump(node: &Node, days: u64) {
    eventually(DEADLINE, "the node names the jump of its clock", || {
        let status = node.admin().status()?.to_string();
        let is_named = status.contains("clock_jumped") && status.contains(&format!("ahead by {days} days"));
        is_named.then_some(()).ok_or(status)
    });
}

fn file(node: &Node) -> PathBuf {
    node.data_dir().join("clock.json")
}
