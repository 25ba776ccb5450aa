//! Replaces a cluster whose data directories do not outlive their containers (`ephemeral`). A member that finds the
//! majority lost abandons the cluster: it never votes again, and only then lets the empty nodes create a new one.
//! It serves its last configuration until that is ready, and then exits, to join at its next start. So do the edges.
//!
//! Silence is never taken for a loss, so a partition replaces nothing.

use crate::{
    credentials::{fingerprint::Fingerprint, token::Role},
    joining::{
        discovery::{Discovery, Survey},
        start_files::{self, ABANDONED_FILE},
    },
    state::cluster::{Cluster, Departure},
};
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::time::sleep;

const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// Far longer than an election. A lost voter is not always seen: its successor may be at its address, without a vote yet.
const ROUNDS_WITHOUT_QUORUM_MAX: u32 = 60;
/// Edges restart in so many groups, because they may be all that gets traffic.
const EDGE_GROUPS: usize = 4;
/// From the end of an edge's drain notice until it is back in its load balancer.
const EDGE_RESTART: Duration = Duration::from_secs(20);
const NOT_MARKED: &str = "this node cannot abandon its lost cluster";

impl Cluster {
    /// Runs until this node has to restart.
    pub async fn leave_when_lost(self: Arc<Self>, drain_notice: Duration) {
        let Some(secret) = &self.cluster_secret else {
            return;
        };
        self.is_ephemeral.store(true, SeqCst);
        let discovery = Discovery {
            secret,
            names: &self.join,
            advertise: &self.advertise,
            process: self.process.number(),
            runtime: &self.runtime,
        };
        self.until_lost(&discovery).await;
        let turn = self.restart_group();
        self.abandon().await;
        self.until_replaced(&discovery).await;
        sleep((drain_notice + EDGE_RESTART) * turn).await;
        self.depart(Departure::Abandoned);
    }

    async fn until_lost(&self, discovery: &Discovery<'_>) {
        let mut rounds = 0;
        loop {
            sleep(ROUND_PAUSE).await;
            if self.store.status().quorum {
                rounds = 0;
                continue;
            }
            let survey = discovery.survey().await;
            if !self.readiness_of_successors(&survey).is_empty() && !self.store.status().quorum {
                return;
            }
            if self.is_edge() || survey.vacated.is_empty() || self.has_peer_with_quorum().await {
                rounds = 0;
                continue;
            }
            rounds += 1;
            if !self.store.status().quorum && is_lost(&self.voter_addresses(), &survey.vacated, rounds) {
                return;
            }
        }
    }

    async fn abandon(&self) {
        while let Err(error) = start_files::save(&self.dir, ABANDONED_FILE, b"") {
            troop_telemetry::background::retrying(NOT_MARKED, &error);
            sleep(ROUND_PAUSE).await;
        }
        troop_telemetry::background::succeeded(NOT_MARKED);
        tracing::warn!(
            "the cluster is lost; this node serves its last configuration until a new one is ready"
        );
        self.store.stop_because("the cluster is lost".to_owned()).await;
        self.abandoned.store(true, SeqCst);
    }

    /// Also ends if the others have found a quorum after all.
    async fn until_replaced(&self, discovery: &Discovery<'_>) {
        loop {
            sleep(ROUND_PAUSE).await;
            let survey = discovery.survey().await;
            if self.readiness_of_successors(&survey).contains(&true)
                || (!self.is_edge() && self.has_peer_with_quorum().await)
            {
                return;
            }
        }
    }

    /// Of the members of another cluster.
    fn readiness_of_successors(&self, survey: &Survey) -> Vec<bool> {
        let identity = self.identity.load();
        let is_own = |authority: Fingerprint| {
            let mut trusted = identity.authorities().iter();
            identity.joined_with(authority)
                || trusted.any(|one| Fingerprint::of_certificate(one) == authority)
        };
        let others = survey.members.iter().filter(|(authority, _)| !is_own(*authority));
        others.map(|(_, is_ready)| *is_ready).collect()
    }

    fn voter_addresses(&self) -> BTreeSet<String> {
        let voters = self.store.members().into_iter().filter(|member| member.voter);
        voters.map(|member| member.address).collect()
    }

    /// Members are in the first.
    fn restart_group(&self) -> u32 {
        let nodes = self.admitted().into_iter().flatten();
        let mut edges = nodes.filter(|node| node.row.role == Role::Edge);
        let rank = edges.position(|node| node.id == self.node_id());
        rank.map_or(0, |rank| (rank % EDGE_GROUPS) as u32)
    }
}

/// `rounds`: how often in a row all nodes have answered, and none had a quorum.
fn is_lost(voters: &BTreeSet<String>, vacated: &BTreeSet<String>, rounds: u32) -> bool {
    let lost = voters.intersection(vacated).count();
    (lost > 0 && lost * 2 >= voters.len()) || rounds >= ROUNDS_WITHOUT_QUORUM_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_lost_when_the_remaining_voters_are_no_majority() {
        let set = |names: &str| names.chars().map(String::from).collect::<BTreeSet<_>>();
        for (voters, vacated, rounds, expected) in [
            ("abc", "c", 1, false),
            ("abc", "bc", 1, true),
            ("abcde", "de", 1, false),
            ("a", "bc", 1, false),
            ("", "bc", 1, false),
            ("abc", "c", ROUNDS_WITHOUT_QUORUM_MAX, true),
        ] {
            assert_eq!(
                is_lost(&set(voters), &set(vacated), rounds),
                expected,
                "{voters} {vacated}"
            );
        }
    }
}
