//! The lowest `memory_limit` that other nodes report. Nodes that do not respond are ignored.

use crate::state::{cluster::Cluster, own_report::Reporter};
use std::time::Instant;
use troop_health::Contact;

/// Returns the lowest memory limit in the cached reports of other nodes, without calling them.
pub fn lowest_memory_limit(cluster: &Cluster) -> Option<u64> {
    let members = cluster.store.members().into_iter();
    let contacts = members.map(|member| cluster.last_contacts.contact(member.id, Instant::now()));
    let reported = contacts.filter_map(|contact| match contact {
        Contact::Reported(report) => report.self_report.memory_limit_bytes,
        _ => None,
    });
    Reporter(cluster).lowest_with_edges(reported.min())
}
