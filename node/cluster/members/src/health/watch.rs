//! Each member asks all others for their reports, once a second. Edges do not: there may be thousands.

use crate::{
    state::{
        beat,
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

/// Runs until this node leaves the cluster, also after its store has stopped.
pub(crate) async fn run(cluster: &Cluster) {
    while !cluster.has_departed() {
        if !cluster.is_edge() && cluster.exclusion().is_none() {
            cluster.ask_members().await;
            tokio::time::sleep(ROUND_PAUSE).await;
        } else {
            cluster.time.adjust();
            beat::wait(ROUND_PAUSE).await;
        }
    }
}

impl Cluster {
    async fn ask_members(&self) {
        if self.store.is_superseded() {
            self.exclude(Exclusion::Recovery);
        }
        let members = self.store.members();
        let ask = async |member: &MemberInfo| {
            let reply = self.timed_report_of(member).await;
            let exclusion = match &reply {
                // One member of the old side may be the only one that reaches the recovered node.
                Ok(report) => report
                    .own
                    .says(ReasonCode::Superseded)
                    .then_some(Exclusion::Recovery),
                Err(refusal) => exclusion_in(refusal),
            };
            if let Some(exclusion) = exclusion {
                self.exclude(exclusion);
            }
            (member.id, reply.ok())
        };
        let own_clock = Origin::of_machine();
        let replies = join_all(members.iter().map(ask)).await;
        self.time.record(compare_clocks(&members, &replies), own_clock);
        self.record_edges(&replies);
        let reports = replies.iter().filter_map(|(_, report)| report.as_ref());
        let edges: Vec<u64> = reports
            .filter_map(|report| report.own.edges.clone())
            .flatten()
            .collect();
        self.sightings.record(replies, Instant::now());
        self.find_duplicate_edges(&edges).await;
    }

    fn record_edges(&self, replies: &[(u64, Option<Report>)]) {
        let Ok(edges) = self.admitted_edges() else {
            return;
        };
        let listed: Vec<u64> = edges.iter().map(|node| node.id).collect();
        let mut found = BTreeMap::new();
        for (member, report) in replies {
            let Some(report) = report else { continue };
            match &report.own.edges {
                Some(edges) => found.extend(edges.iter().map(|edge| (*edge, *member))),
                // An earlier release does not say which it has: it may have any.
                None => {
                    for edge in &listed {
                        found.entry(*edge).or_insert(*member);
                    }
                }
            }
        }
        self.missing_edges.record(&listed, &found, Instant::now());
    }

    /// The report of a member, with its clock compared to that of this node.
    pub(crate) async fn timed_report_of(&self, member: &MemberInfo) -> Result<Report, Status> {
        let asked = Instant::now();
        let report = self.report_of(member).await?;
        let ahead_ms = cluster_time::ahead_ms(report.clock_ms, asked.elapsed());
        Ok(reports::of_member(report, ahead_ms))
    }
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
