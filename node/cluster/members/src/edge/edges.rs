//! Edges: nodes that follow the log without being members. They count for `?wait=all` and never for a quorum.

use crate::{
    credentials::token::Role,
    membership::members::{EdgeStatus, ServedBy, WaitScope},
    records::member_records::{self, Admitted, MemberRecordsError},
    state::{
        cluster::{Cluster, within},
        edge_leases::{by_id, merged},
    },
};
use futures_util::future::join_all;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};
use tonic::{service::interceptor::InterceptedService, transport::Channel};
use troop_proto::peer::{self as wire, edges_client::EdgesClient};
use troop_raft_store::{Connector, MemberInfo, TrafficClass, network::CallMetadata};
use troop_store::{Revision, feature_level::KNOWN_LEVEL, read};

/// Edges between an edge and the member that its entries come from. Each one adds its own delay.
pub const RELAYS_MAX: usize = 3;

/// Pause before the members are asked again for edges that change their source.
const MOVE_PAUSE: Duration = Duration::from_millis(100);

pub(crate) type EdgesPeer = EdgesClient<InterceptedService<Channel, CallMetadata>>;

/// What the members know of the edges.
#[derive(Default)]
struct EdgeReports {
    live: Vec<wire::EdgeReport>,
    /// The ids of those whose source has just fallen silent.
    moving: Vec<u64>,
}

impl Cluster {
    /// Whether this node follows the log without being a member.
    pub fn is_edge(&self) -> bool {
        self.identity.peer_identity().is_edge
    }

    /// All edges of the cluster. With `alone` no other node is called.
    pub async fn edges(&self, alone: bool) -> Result<Vec<EdgeStatus>, MemberRecordsError> {
        let mut reports = by_id(self.edge_processes(alone).await?);
        let edges = self.admitted_edges()?.into_iter().map(|node| EdgeStatus {
            id: node.id,
            name: node.row.name,
            report: reports.remove(&node.id),
        });
        Ok(edges.collect())
    }

    /// A report of each process that follows somebody.
    pub(crate) async fn edge_processes(
        &self,
        alone: bool,
    ) -> Result<Vec<wire::EdgeReport>, MemberRecordsError> {
        Ok(self.edge_reports(0, Duration::ZERO, alone).await?.live)
    }

    pub(crate) fn admitted_edges(&self) -> Result<Vec<Admitted>, MemberRecordsError> {
        let mut nodes = self.admitted()?;
        nodes.retain(|node| node.row.role == Role::Edge);
        Ok(nodes)
    }

    /// Waits until every member and edge that responds, or more than half of the voters, serve `revision`, or
    /// until the time limit.
    pub async fn served_by(&self, revision: Revision, scope: WaitScope, limit: Duration) -> ServedBy {
        let edges = async {
            match scope {
                WaitScope::All => self.edges_serving(revision.get(), limit).await,
                WaitScope::Majority => Ok(EdgeReports::default()),
            }
        };
        let (mut out, edges) = tokio::join!(self.members_serving(revision, scope, limit), edges);
        let Ok(mut edges) = edges else {
            // There may be edges that do not serve it.
            out.complete = false;
            return out;
        };
        out.complete &= edges.moving.is_empty();
        out.behind.extend(edges.moving);
        edges.live.retain(|edge| !edge.is_stopping);
        for edge in by_id(edges.live).into_values() {
            if edge.served_revision >= revision.get() {
                out.add(
                    edge.node_id,
                    crate::state::reports::closed_listeners(&edge.observation),
                );
            } else {
                out.complete = false;
                out.behind.push(edge.node_id);
            }
        }
        if out.complete && scope == WaitScope::All {
            // Those that were left out do not count as connected until they serve it.
            self.sightings.record_completed(revision.get());
        }
        out
    }

    /// Like [`Cluster::edge_reports`], and also waits for edges that change their source.
    async fn edges_serving(&self, revision: u64, limit: Duration) -> Result<EdgeReports, MemberRecordsError> {
        let until = Instant::now() + limit;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let reports = self.edge_reports(revision, left, false).await?;
            if reports.moving.is_empty() || Instant::now() + MOVE_PAUSE >= until {
                return Ok(reports);
            }
            sleep(MOVE_PAUSE).await;
        }
    }

    /// Reports of the live edges, once they serve `revision` or the time is over.
    async fn edge_reports(
        &self,
        revision: u64,
        limit: Duration,
        alone: bool,
    ) -> Result<EdgeReports, MemberRecordsError> {
        let listed: Vec<u64> = self.admitted_edges()?.iter().map(|node| node.id).collect();
        // One that returns serves before it is listed again.
        if listed.is_empty() && !read(&*self.store, member_records::has_absent)? {
            return Ok(EdgeReports::default());
        }
        let ask = |member: MemberInfo| async move {
            let request = wire::WaitServedRequest {
                revision,
                timeout_ms: limit.as_millis() as u64,
            };
            let mut client = self.edges_client(member.id, &member.address);
            let reply = within(limit + self.report_timeout(member.id), client.wait_edges(request)).await;
            (member.id, reply.ok().map(|reply| reply.edges))
        };
        let mut members = self.store.members();
        members.retain(|member| !alone && member.id != self.node_id());
        let others = join_all(members.into_iter().map(ask));
        let (own, others) = tokio::join!(self.edges.wait_served(revision, limit), others);
        let me = self.is_edge().then(|| self.edge_report());
        let mut replies = others;
        replies.push((self.node_id(), Some(me.into_iter().chain(own).collect())));
        let moving = if alone {
            Vec::new()
        } else {
            self.moving_edges(&listed, &replies)
        };
        let live = merged(replies.into_iter().filter_map(|(_, edges)| edges).flatten());
        Ok(EdgeReports { live, moving })
    }

    /// `replies`: of each member, its edges if it has replied.
    fn moving_edges(&self, listed: &[u64], replies: &[(u64, Option<Vec<wire::EdgeReport>>)]) -> Vec<u64> {
        let (mut found, mut silent) = (BTreeMap::new(), Vec::new());
        for (member, edges) in replies {
            match edges {
                Some(edges) => found.extend(edges.iter().map(|edge| (edge.node_id, *member))),
                None => silent.push(*member),
            }
        }
        let now = std::time::Instant::now();
        self.missing_edges.record(listed, &found, now);
        self.missing_edges.moving(&silent, now)
    }

    /// The edges below this node, for a caller that waits for them.
    pub(crate) async fn wait_edges(&self, revision: u64, limit: Duration) -> Vec<wire::EdgeReport> {
        self.edges.wait_served(revision, limit).await
    }

    /// This edge's state for the node that it follows.
    pub(crate) fn edge_report(&self) -> wire::EdgeReport {
        // Before the report on itself, which must not be older.
        let served_revision = self.served().map_or(0, |served| served.borrow().get());
        let (warnings, observation) = crate::state::reports::encode(&self.self_report());
        wire::EdgeReport {
            node_id: self.node_id(),
            address: self.advertise.clone(),
            source: self.edges.path().first().copied().unwrap_or_default(),
            served_revision,
            applied_index: self.store.status().applied_index,
            warnings,
            observation,
            feature_level: KNOWN_LEVEL,
            certificate: Some(self.certificate_report()),
            encryption_keys: self.encryption_keys(),
            process: Some(self.process.to_wire()),
            has_seen: self.edges.has_seen.borrow().clone(),
            // After the index: no report has the entry that a stop has caused without the stop.
            is_stopping: *self.edges.is_stopping.borrow(),
        }
    }

    /// This node, and the ones that it gets its entries through. Empty for an edge without a source.
    pub(crate) fn source_path(&self) -> Vec<u64> {
        let above = self.edges.path();
        if self.is_edge() && above.is_empty() {
            return above;
        }
        std::iter::once(self.node_id()).chain(above).collect()
    }

    fn edges_client(&self, id: u64, address: &str) -> EdgesPeer {
        self.edges_client_over(id, self.connector.channel(id, address, TrafficClass::Control))
    }

    pub(crate) fn edges_client_over(&self, id: u64, channel: Channel) -> EdgesPeer {
        let me = self.identity.peer_identity();
        let metadata = CallMetadata {
            cluster: me.cluster_id.to_string(),
            from: me.node_id,
            to: id,
        };
        EdgesClient::with_interceptor(channel, metadata)
    }
}
