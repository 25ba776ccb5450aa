//! The command that waits for a node to be ready.

use std::path::PathBuf;

#[derive(Debug, Clone, Default, PartialEq)]
pub enum Starter {
    /// The node runs in the foreground.
    #[default]
    Nobody,
    /// `troop start --detach`.
    Detach,
    /// The binary was called as `kong`, with this prefix. Its commands find the running node there.
    Kong(PathBuf),
}
