//! Each member polls all other members for their health reports once a second. Edges do not poll, because there may be
//! thousands of them.

use crate::{
    edge::duplicate_edges::find_duplicate_edges,
    membership::members::Members,
    state::{
        aligned_timer,
        cluster::Cluster,
        cluster_time::{self, Comparison},
        reports,
    },
    transport::require_member::exclusion_in,
};
use futures_util::future::join_all;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tonic::Status;
use troop_api_types::cluster::ReasonCode;
use troop_health::{Exclusion, Report, clocks};
use troop_raft_store::MemberInfo;
use troop_stdx::clock::Origin;

const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// Polls the members until this node leaves the cluster. It keeps running after the store has stopped.
pub(crate) async fn run(cluster: &Cluster) {
    while !cluster.has_departed() {
        if !cluster.is_edge() && cluster.exclusion().is_none() {
            ask_members(cluster).await;
            tokio::time::sleep(ROUND_PAUSE).await;
        } else {
            cluster.time.adjust();
            aligned_timer::wait(ROUND_PAUSE).await;
        }
    }
}

async fn ask_members(cluster: &Cluster) {
    if cluster.store.is_superseded() {
        cluster.exclude(Exclusion::Recovery);
    }
    let members = cluster.store.members();
    let ask = async |member: &MemberInfo| {
        let reply = timed_report_of(cluster, member).await;
        let exclusion = match &reply {
            // After `troop recover`, only one of the old members may be able to reach the recovered node. The others
            // learn from its report that they are superseded.
            Ok(report) => report
                .self_report
                .says(ReasonCode::Superseded)
                .then_some(Exclusion::Recovery),
            Err(refusal) => exclusion_in(refusal),
        };
        if let Some(exclusion) = exclusion {
            cluster.exclude(exclusion);
        }
        (member.id, reply.ok())
    };
    let local_clock = Origin::of_machine();
    let replies = join_all(members.iter().map(ask)).await;
    cluster
        .time
        .record(compare_clocks(&members, &replies), local_clock);
    record_edges(cluster, &replies);
    let reports = replies.iter().filter_map(|(_, report)| report.as_ref());
    let edges: Vec<u64> = reports
        .filter_map(|report| report.self_report.edges.clone())
        .flatten()
        .collect();
    cluster.last_contacts.record(replies, Instant::now());
    find_duplicate_edges(cluster, &edges).await;
}

fn record_edges(cluster: &Cluster, replies: &[(u64, Option<Report>)]) {
    let Ok(edges) = cluster.admitted_edges() else {
        return;
    };
    let listed: Vec<u64> = edges.iter().map(|node| node.id).collect();
    let mut found = BTreeMap::new();
    for (member, report) in replies {
        let edges = report
            .iter()
            .flat_map(|report| report.self_report.edges.iter().flatten());
        found.extend(edges.map(|edge| (*edge, *member)));
    }
    cluster.missing_edges.record(&listed, &found, Instant::now());
}

/// Fetches the report of a member, and measures how far its clock is ahead of this node's.
pub(crate) async fn timed_report_of(cluster: &Cluster, member: &MemberInfo) -> Result<Report, Status> {
    let asked = Instant::now();
    let report = Members(cluster).report_of(member).await?;
    let ahead_ms = cluster_time::ahead_ms(report.clock_ms, asked.elapsed());
    Ok(reports::of_member(report, ahead_ms))
}

fn compare_clocks(members: &[MemberInfo], replies: &[(u64, Option<Report>)]) -> Comparison {
    let voters = || members.iter().zip(replies).filter(|(member, _)| member.voter);
    let count = voters().count();
    let measured = voters().filter_map(|(_, (_, report))| report.as_ref()?.clock_ahead_ms);
    match clocks::of_majority(measured.collect(), count) {
        Some(ahead_ms) if count >= 3 => Comparison::Agreed(ahead_ms),
        Some(ahead_ms) => Comparison::Unconfirmed(ahead_ms),
        None => Comparison::Undecided,
    }
}
