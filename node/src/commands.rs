//! Commands that need the parts of a node, but no running one.

pub mod plugin_check;
pub mod recover;
pub mod snapshot_files;
