//! The lowest `memory_limit` that other nodes report. A node that is silent or runs an earlier release does not count.

use crate::state::{cluster::Cluster, reports};
use std::time::Instant;
use troop_health::Contact;

impl Cluster {
    /// From what is known. Nobody is called.
    pub fn lowest_memory_limit(&self) -> Option<u64> {
        let members = self.store.members().into_iter();
        let reported = members.filter_map(|member| match self.sightings.contact(member.id, Instant::now()) {
            Contact::Reported(report) => report.own.memory_limit_bytes,
            _ => None,
        });
        self.lowest_with_edges(reported.min())
    }

    /// The lowest of this limit and those of the edges below this node.
    pub(crate) fn lowest_with_edges(&self, limit: Option<u64>) -> Option<u64> {
        let edges = self.edges.live().into_iter().map(reports::of_edge);
        edges
            .filter_map(|report| report.own.memory_limit_bytes)
            .chain(limit)
            .min()
    }
}
