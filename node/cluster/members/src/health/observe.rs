//! Gathers the observations from which `troop_health` computes the health verdict. Probes and metrics use cached
//! observations, while the status API asks all nodes. This file evaluates nothing itself.

use crate::{
    credentials::token::Role,
    health::watch::timed_report_of,
    membership::edges::EdgeTracker,
    state::{cluster::Cluster, own_report::Reporter, reports},
};
use futures_util::future::join_all;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use troop_api_types::cluster::{ClusterStatus, MemberRole, MemberStatus, NodeRole, ReasonCode, Verdict};
use troop_health::{Contact, Node, Observations};
use troop_raft_store::{MemberInfo, RaftStatus};
use troop_store::Store;

/// How long to wait for the leader to confirm a read. It allows for a new connection and two intercontinental round
/// trips, and stays below the 3-second timeout of health probes.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long an edge may follow no node before it is reported as not responding. An edge has no source for a moment
/// whenever it switches to another one.
const DETACHED_AFTER: Duration = Duration::from_secs(2);

/// The health of the cluster as this node observes it.
#[derive(Clone, Copy)]
pub struct ClusterHealth<'a>(pub &'a Cluster);

impl ClusterHealth<'_> {
    /// Returns the health verdict from cached observations, without calling other nodes.
    pub fn verdict(self) -> Verdict {
        troop_health::verdict(&self.cached_observations(None))
    }

    /// Returns the health verdict after asking the leader to confirm a read, which needs the same nodes and links as a
    /// write.
    pub async fn confirmed_verdict(self) -> Verdict {
        let reply = self.ask_leader().await;
        troop_health::verdict(&self.cached_observations(reply))
    }

    /// Returns the health verdict and the status of all nodes from cached observations, without calling other nodes.
    pub fn overview(self) -> (Verdict, Vec<MemberStatus>) {
        let mut seen = self.cached_observations(None);
        seen.expiring_certificates = self.expiring_certificates();
        (troop_health::verdict(&seen), troop_health::members(&seen))
    }

    /// Returns the nodes that are not known to be down, without calling them. Returns `None` if this node cannot tell,
    /// as on an edge.
    pub fn running_nodes(self) -> Option<Vec<u64>> {
        if self.0.is_edge() {
            return None;
        }
        let nodes = self.cached_observations(None).nodes.into_iter();
        let running = nodes.filter(|node| !matches!(node.contact, Contact::Silent));
        let ids: Vec<u64> = running.map(|node| node.id).collect();
        ids.contains(&self.0.node_id()).then_some(ids)
    }

    /// Returns the cluster status with its health verdict. Asks all other nodes, unless `alone` is set.
    pub async fn judged_status(self, alone: bool) -> ClusterStatus {
        // The other nodes refuse calls from a node that was excluded from the cluster.
        let alone = alone || self.0.exclusion().is_some();
        // These positions are read before the nodes are asked, because the nodes' reports are compared with them.
        let marks = (
            self.0.last_contacts.settled_index(),
            self.0.last_contacts.completed_revision(),
        );
        let (nodes, reply) = if alone {
            (self.ask_nodes(true).await, None)
        } else {
            tokio::join!(self.ask_nodes(false), self.ask_leader())
        };
        let raft = self.0.store.status();
        let mut seen = self.observations(&raft, nodes, reply);
        (seen.settled_index, seen.completed_revision) = marks;
        seen.expiring_certificates = self.expiring_certificates();
        let verdict = troop_health::verdict(&seen);
        let me = seen.nodes.iter().find(|node| node.id == seen.me);
        ClusterStatus {
            id: seen.me,
            name: me.map_or(self.0.name(), |me| &me.name).to_owned(),
            role: role_of(&raft),
            leader: raft.leader,
            quorum: raft.quorum,
            term: raft.term,
            last_log_index: raft.last_log_index,
            applied_index: raft.applied_index,
            served_revision: self.0.served().map_or(0, |served| served.borrow().get()),
            feature_level: self.0.feature_level().ok().map(|now| now.level),
            members: troop_health::members(&seen),
            warnings: troop_health::sentences(&verdict.reasons),
            verdict,
        }
    }

    fn expiring_certificates(self) -> Option<String> {
        self.0.query_handler()?.expiring_certificates()
    }

    /// Asks the leader to confirm a read. Returns `None` without asking if this node already knows that there is no
    /// quorum, or while a large change set holds up all reads. The verdict then rests on the latest contacts.
    async fn ask_leader(self) -> Option<Result<(), String>> {
        if !self.0.store.status().quorum || self.0.store.large_commits().borrow().is_running {
            return None;
        }
        let (reply, is_full) = tokio::join!(
            self.0.store.linearize(CONFIRM_TIMEOUT),
            self.edge_finds_leader_full()
        );
        let reply = match reply {
            Ok(_) if is_full => {
                Err("its disk is nearly full, and only deletes and blocks are accepted".to_owned())
            }
            reply => reply.map(drop).map_err(|error| error.to_string()),
        };
        self.0.last_contacts.record_leader_reply(&reply);
        Some(reply)
    }

    /// Whether this node is an edge and the leader reports a full disk. Such a leader still confirms reads. Members
    /// learn of the full disk by polling each other, but an edge has to ask.
    async fn edge_finds_leader_full(self) -> bool {
        let leader = self.0.store.status().leader.filter(|_| self.0.is_edge());
        let mut members = self.0.store.members().into_iter();
        let Some(leader) = members.find(|member| Some(member.id) == leader) else {
            return false;
        };
        let report = timed_report_of(self.0, &leader).await;
        report.is_ok_and(|report| report.self_report.says(ReasonCode::DiskFull))
    }

    fn cached_observations(self, reply: Option<Result<(), String>>) -> Observations {
        let now = Instant::now();
        let links = self.0.store.observations().members;
        let contact = |id, role| match role {
            _ if self.0.is_edge() || self.0.exclusion().is_some() => Contact::NotAsked,
            MemberRole::Edge => match self.0.missing_edges.missing_for(id, now) {
                Some(time) if time >= DETACHED_AFTER => Contact::Silent,
                _ => Contact::NotAsked,
            },
            MemberRole::Voter | MemberRole::Learner => match self.0.last_contacts.contact(id, now) {
                // The member has come back since it was last polled.
                Contact::Silent if links.iter().any(|link| link.id == id && link.answers) => {
                    Contact::NotAsked
                }
                contact => contact,
            },
        };
        let nodes = self.nodes(&self.0.store.members(), contact);
        self.observations(&self.0.store.status(), nodes, reply)
    }

    async fn ask_nodes(self, alone: bool) -> Vec<Node> {
        let members = self.0.store.members();
        let others = members
            .iter()
            .filter(|member| !alone && member.id != self.0.node_id());
        let ask = async |member: &MemberInfo| Some((member.id, timed_report_of(self.0, member).await.ok()?));
        let (replies, edges) = tokio::join!(join_all(others.map(ask)), EdgeTracker(self.0).edges(alone));
        let mut reports: BTreeMap<_, _> = replies.into_iter().flatten().collect();
        // An edge behind a load balancer or another edge may never reach the members at their advertised addresses, so
        // their silence does not mean that they are down.
        let cannot_reach_members =
            alone || (self.0.is_edge() && reports.is_empty() && self.0.store.status().quorum);
        // The error can be ignored here: if the edges cannot be listed, this node's own report says so.
        let edges = edges.into_iter().flatten();
        reports.extend(edges.filter_map(|edge| Some((edge.id, reports::of_edge(edge.report?)))));
        self.nodes(&members, |id, _| match reports.remove(&id) {
            Some(report) => Contact::Reported(report),
            None if cannot_reach_members => Contact::NotAsked,
            None => Contact::Silent,
        })
    }

    /// Returns all members and edges. This node is always included, with a fresh report, even if it is not on the node
    /// list.
    fn nodes(self, members: &[MemberInfo], mut contact: impl FnMut(u64, MemberRole) -> Contact) -> Vec<Node> {
        // The error can be ignored here: if the store cannot be read, this node's own report says so.
        let admitted = self.0.admitted().unwrap_or_default();
        let name_of = |id| {
            let found = admitted.iter().find(|node| node.id == id);
            found.map_or_else(|| format!("node-{id}"), |node| node.row.name.clone())
        };
        let members = members.iter().map(|member| {
            let votes = member.voter && !member.is_changing;
            let role = if votes {
                MemberRole::Voter
            } else {
                MemberRole::Learner
            };
            (member.id, name_of(member.id), member.address.clone(), role)
        });
        let edges = admitted.iter().filter(|node| node.row.role == Role::Edge);
        let edges = edges.map(|edge| (edge.id, edge.row.name.clone(), String::new(), MemberRole::Edge));
        let mut listed: Vec<_> = members.chain(edges).collect();
        let me = self.0.node_id();
        if listed.iter().all(|(id, ..)| *id != me) {
            let role = if self.0.is_edge() {
                MemberRole::Edge
            } else {
                MemberRole::Learner
            };
            listed.push((me, self.0.name().to_owned(), self.0.advertise.clone(), role));
        }
        let node = |(id, name, address, role)| Node {
            id,
            name,
            address,
            role,
            contact: match (id == me, self.0.is_edge()) {
                (true, true) => Contact::Reported(reports::of_edge(Reporter(self.0).edge_report())),
                (true, false) => Contact::Reported(reports::of_member(Reporter(self.0).report(), Some(0))),
                (false, _) => contact(id, role),
            },
        };
        listed.into_iter().map(node).collect()
    }

    fn observations(
        self,
        raft: &RaftStatus,
        nodes: Vec<Node>,
        reply: Option<Result<(), String>>,
    ) -> Observations {
        let level = self.0.feature_level().unwrap_or_default();
        // A member monitors its link to the leader continuously. An edge only knows the result of its last request, so
        // that is used.
        let earlier = || {
            let failure = self.0.last_contacts.leader_failure();
            failure.filter(|_| self.0.is_edge()).map(Err)
        };
        Observations {
            me: self.0.node_id(),
            is_edge: self.0.is_edge(),
            leader: raft.leader,
            has_quorum: raft.quorum,
            leader_reply: reply.or_else(earlier),
            commits_stalled_for: self.0.store.observations().commit.stalled_for,
            nodes,
            empty_members: self.0.last_contacts.empty_members(),
            settled_index: self.0.last_contacts.settled_index(),
            completed_revision: self.0.last_contacts.completed_revision(),
            feature_level: level.level,
            allows_downgrade: level.at_most.is_some(),
            expiring_certificates: None,
        }
    }
}

fn role_of(raft: &RaftStatus) -> NodeRole {
    match raft.role {
        "leader" => NodeRole::Leader,
        "follower" => NodeRole::Follower,
        "candidate" => NodeRole::Candidate,
        "learner" => NodeRole::Learner,
        "edge" => NodeRole::Edge,
        _ => NodeRole::Stopped,
    }
}
