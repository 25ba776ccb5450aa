//! Another cluster that a restored node has found at an address in `join`.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OtherCluster {
    pub(crate) address: String,
    /// This node is the one to be emptied.
    pub(crate) has_precedence: bool,
}

impl OtherCluster {
    pub(crate) fn advice(&self) -> String {
        format!(
            "this node was restored from a snapshot and is a cluster of its own, but {} in join belongs to another cluster. Restore on one node only: stop the others, empty their data directories, and let them join it. If that is a node of the lost cluster, stop it",
            self.address
        )
    }
}
