//! An edge gets the configuration by following the log at one node, its source, and picks another when that is lost. It
//! prefers edges named in `join`, then members other than the leader, then the leader, and last the `join` addresses
//! themselves, in case the advertised addresses are unreachable.
//!
//! It switches to a source in its own zone, and from a source without a quorum to one with a quorum. Without any
//! source, it serves from its disk and keeps searching.

use crate::{
    edge::{
        duplicate_edges::take_duplicates,
        edge_service::RELAYS_MAX,
        replace_state::replace_state,
        source::{Source, SourceMessage},
        zone_search::ZoneSearch,
    },
    joining::{
        announce::{self, Announcer},
        bootstrap::Seed,
        catch_up::delete_edge_seeds,
    },
    membership::edges::{EdgeTracker, EdgesPeer},
    state::{
        cluster::{Cluster, ClusterPeer, within},
        cluster_time::TIME,
        own_report::Reporter,
    },
    transport::liveness::Arrivals,
};
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};
use troop_proto::peer::{self as wire, follow_request};
use troop_raft_store::{
    edge::EdgeError,
    options::{MESSAGE_MAX_BYTES, SNAPSHOT_TIMEOUT},
};
use troop_stdx::Backoff;
use troop_telemetry::incident::{self, IncidentKind::EdgeDiverged};

/// The timeout for connecting to a source, and for the reply to the first message. An edge may be far from the members.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How many reports are queued while the source does not read them. Further reports are dropped, because each report
/// supersedes the previous one.
const REPORTS_AHEAD: usize = 8;
/// How often an edge reports to its source. A report stays valid for five times this interval.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often an edge compares its clock with that of its source.
const TIME_INTERVAL: Duration = Duration::from_secs(3);
/// The first pause of the backoff between rounds of connection attempts. At `PAUSE_MAX`, 200 edges make 100 connections
/// a second, which costs a starting cluster a tenth of a CPU.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// A source that was followed for this long counts as stable. When a stable source is lost, the edge tries others
/// without a pause.
const STEADY: Duration = Duration::from_secs(2);
/// How long a source that is itself an edge may have no source before this edge leaves it.
const NO_PATH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a source may lack a quorum, as during an election, before the edge asks other nodes. This adds to the 1.4 s
/// that the source takes to notice, and to [`crate::edge::edge_service::STATUS_INTERVAL`] until it tells the edge.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(500);

/// The nodes that responded at the addresses in the `join` setting.
#[derive(Default)]
struct JoinResponders {
    /// The responding nodes that are edges, with their advertised addresses.
    relays: Vec<Seed>,
    /// All responding nodes, with their addresses from `join`. Their advertised addresses may be unreachable from here,
    /// for example behind a load balancer.
    nodes: Vec<Seed>,
}

/// Why an edge stopped following its source.
enum SourceLost {
    /// A snapshot has replaced the state, or this node has a certificate from a new CA. The edge reconnects at once.
    Replaced,
    /// The source has no quorum, but the given node has one.
    Outdated(Seed),
    /// The source is in another zone, but the given node is in this edge's zone.
    Distant(Seed),
    /// The cluster has lost changes that this node has.
    Diverged,
    Failed(String),
}

impl From<String> for SourceLost {
    fn from(reason: String) -> Self {
        SourceLost::Failed(reason)
    }
}

impl From<EdgeError> for SourceLost {
    fn from(error: EdgeError) -> Self {
        match error {
            EdgeError::Diverged => SourceLost::Diverged,
            other => SourceLost::Failed(other.to_string()),
        }
    }
}

/// Chooses the source of an edge, and applies the log that the source sends.
#[derive(Clone, Copy)]
pub(crate) struct EdgeFollower<'a>(pub(crate) &'a Cluster);

impl EdgeFollower<'_> {
    /// Follows the log until this node leaves the cluster or its store stops.
    pub(crate) async fn follow(self, mut seeds: Vec<Seed>) {
        let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX);
        let mut joined = self.find_sources(&mut seeds).await;
        let mut logged = String::new();
        let mut next_source = None;
        let mut zone_search = ZoneSearch::new(self.0);
        loop {
            let mut was_steady = false;
            for source in next_source
                .take()
                .into_iter()
                .chain(self.sources(&joined, &seeds))
            {
                let started = Instant::now();
                let others = || self.sources(&joined, &seeds);
                // An edge follows a relay only if it was configured to, so the zone search considers only other relays.
                let is_relay = joined.relays.iter().any(|relay| relay.id == source.id);
                let peers = || if is_relay { joined.relays.clone() } else { others() };
                let Err(lost) = self
                    .follow_one(&source, others, zone_search.find(&source, peers))
                    .await;
                let was_followed = !self.0.edges.path().is_empty();
                self.0.edges.set_path(Vec::new());
                self.0.freshness.source.send_replace(None);
                if self.0.has_departed() || self.0.store.status().stopped.is_some() {
                    return;
                }
                was_steady =
                    was_followed && started.elapsed() >= STEADY || !matches!(lost, SourceLost::Failed(_));
                match lost {
                    // Stay with the source that sent the snapshot. Another node may have purged the log entries that
                    // follow it.
                    SourceLost::Replaced => next_source = Some(source),
                    SourceLost::Diverged => {
                        was_steady = self.take_state_of(&source).await;
                        next_source = was_steady.then_some(source);
                    }
                    SourceLost::Outdated(better) => {
                        tracing::info!(
                            left = source.id,
                            next = better.id,
                            "the source has no quorum; following another"
                        );
                        next_source = Some(better);
                    }
                    SourceLost::Distant(near) => {
                        tracing::info!(
                            left = source.id,
                            next = near.id,
                            "following a source in the zone of this edge"
                        );
                        next_source = Some(near);
                    }
                    SourceLost::Failed(reason) => {
                        let reason = format!("node {} at {}: {reason}", source.id, source.address);
                        if was_steady || reason != logged {
                            tracing::info!(reason, "source lost; looking for another");
                            logged = reason;
                        }
                        // Retry a load balancer's address first. The members behind it may not be directly reachable,
                        // and each failed attempt takes seconds.
                        if was_steady && self.is_shared(&joined, &source.address) {
                            next_source = Some(source);
                        }
                    }
                }
                if was_steady {
                    break;
                }
            }
            if was_steady {
                backoff.reset();
                // The local store now has the member list. The seeds from startup may have been removed from the
                // cluster since.
                seeds.clear();
                continue;
            }
            sleep(backoff.next_delay(rand::random())).await;
            joined = self.find_sources(&mut seeds).await;
        }
    }

    /// Asks the nodes in `join` for the members' latest addresses.
    async fn find_sources(self, seeds: &mut Vec<Seed>) -> JoinResponders {
        let addresses = self.0.join.iter().filter(|address| **address != self.0.advertise);
        let asking = addresses
            .map(|address| async move { (address, Announcer(self.0).announce_at(address, true).await) });
        let mut at_join = JoinResponders::default();
        for (address, reply) in join_all(asking).await {
            let Some(reply) = reply else { continue };
            at_join.nodes.push(Seed {
                id: reply.node_id,
                address: address.clone(),
            });
            for member in reply.members {
                let is_relay = reply.is_edge && member.node_id == reply.node_id;
                let found = Seed {
                    id: member.node_id,
                    address: member.address,
                };
                if is_relay {
                    at_join.relays.push(found);
                } else if found.id != self.0.node_id() {
                    self.0.store.set_member_address(found.id, &found.address);
                    seeds.retain(|known| known.id != found.id);
                    seeds.push(found);
                }
            }
        }
        at_join
    }

    /// Returns the candidate sources in order of preference.
    fn sources(self, at_join: &JoinResponders, seeds: &[Seed]) -> Vec<Seed> {
        let relays = &at_join.relays;
        let leader = self.0.store.status().leader;
        let members = self.0.store.members().into_iter().map(|member| Seed {
            id: member.id,
            address: member.address,
        });
        let mut members: Vec<Seed> = members.collect();
        for seed in seeds {
            // Add seeds that the local store does not know, such as a node that became a member while this edge was
            // disconnected.
            if members.iter().all(|member| member.id != seed.id) {
                members.push(seed.clone());
            }
        }
        let me = self.0.node_id();
        members.retain(|member| member.id != me && relays.iter().all(|relay| relay.id != member.id));
        // Shuffle, with the leader last, so that the edges spread across the members.
        members.sort_by_cached_key(|member| (Some(member.id) == leader, rand::random::<u64>()));
        let mut sources: Vec<Seed> = relays.iter().cloned().chain(members).collect();
        for node in &at_join.nodes {
            if sources.iter().all(|source| source.address != node.address) {
                sources.push(node.clone());
            }
        }
        sources
    }

    /// Whether `address` belongs to no known node, as with a load balancer. A different node may then respond on the
    /// next connection.
    fn is_shared(self, at_join: &JoinResponders, address: &str) -> bool {
        let members = self.0.store.members();
        let of_members = members.iter().map(|member| &member.address);
        let mut known = of_members.chain(at_join.relays.iter().map(|relay| &relay.address));
        known.all(|known| known != address)
    }

    /// Waits until the source has no quorum while another node has one, and returns that node. If no node has a quorum,
    /// switching would not help.
    async fn find_better(
        self,
        source: &Seed,
        mut has_quorum: watch::Receiver<bool>,
        others: impl Fn() -> Vec<Seed>,
    ) -> Seed {
        loop {
            // The sender lives longer than this future.
            let _ = has_quorum.wait_for(|has| !has).await;
            let searching = async {
                sleep(NO_QUORUM_TIMEOUT).await;
                let others = others()
                    .into_iter()
                    .filter(|other| other.address != source.address);
                let mut searches: FuturesUnordered<_> =
                    others.map(|other| self.until_quorum_at(other)).collect();
                searches.next().await
            };
            let is_back = async { has_quorum.wait_for(|has| *has).await.is_ok() };
            tokio::select! {
                Some(better) = searching => return better,
                _ = is_back => {}
            }
        }
    }

    async fn until_quorum_at(self, node: Seed) -> Seed {
        let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX);
        loop {
            let reply = Announcer(self.0).announce_at(&node.address, true).await;
            if reply.is_some_and(|reply| reply.has_quorum) {
                return node;
            }
            sleep(backoff.next_delay(rand::random())).await;
        }
    }

    /// Follows one source until it is lost or a better one is found. The edge switches only between two messages, so
    /// that it can tell the next source its exact log position.
    async fn follow_one(
        self,
        source: &Seed,
        others: impl Fn() -> Vec<Seed>,
        nearer: impl Future<Output = Seed>,
    ) -> Result<Infallible, SourceLost> {
        let mut nearer = pin!(nearer);
        let (has_quorum, watched) = watch::channel(true);
        let mut searching = pin!(self.find_better(source, watched, others));
        let authority = self.0.identity.load().ca_fingerprint();
        let arrivals = Arc::default();
        let (node_id, mut client, asking) = self.open(&source.address, Arc::clone(&arrivals)).await?;
        let mut comparing = pin!(self.compare_clocks());
        let (reports, requests) = mpsc::channel(REPORTS_AHEAD);
        let send = |part| {
            // Drop the report if the queue is full, because the source is not reading anyway.
            let _ = reports.try_send(wire::FollowRequest { part: Some(part) });
        };
        let start = self.0.store.follow_start().map_err(|e| e.to_string())?;
        send(follow_request::Part::Start(start));
        // The source sends nothing before the first report, so reporting at once saves a round trip.
        send(self.reports());
        let opened = within(OPEN_TIMEOUT, client.follow(ReceiverStream::new(requests))).await;
        let mut incoming = Source::new(opened.map_err(|status| self.lost_by(&status))?, arrivals);
        self.0.freshness.source.send_replace(Some(asking));
        let mut had_path_at = Instant::now();
        let mut report_due = interval(REPORT_INTERVAL);
        report_due.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut awaited, mut reported) = (0, 0);
        let mut is_new = true;
        loop {
            tokio::select! {
                message = incoming.next() => {
                    match message.map_err(|status| self.lost_by(&status))? {
                        SourceMessage::Entries(entries) => {
                            self.0.store.append_committed(entries).await?;
                        }
                        SourceMessage::Piece(piece) => {
                            if let Some(entries) = self.0.store.add_piece(piece).map_err(EdgeError::from)? {
                                self.0.store.append_committed(entries).await?;
                            }
                        }
                        SourceMessage::Status(status) => {
                            has_quorum.send_replace(status.has_quorum);
                            if self.take_status(&status)? {
                                had_path_at = Instant::now();
                            } else if had_path_at.elapsed() > NO_PATH_TIMEOUT {
                                return Err(SourceLost::Failed("it has lost its own source".into()));
                            }
                            if is_new && self.0.store.status().applied_index >= status.applied_index {
                                is_new = false;
                                self.has_caught_up(node_id, &source.address);
                            }
                        }
                        SourceMessage::Awaited(revision) => {
                            awaited = revision.max(awaited);
                            self.0.edges.await_revision(revision);
                        }
                        SourceMessage::Arriving => self.0.freshness.record_slow_transfer(),
                        SourceMessage::Purged => {
                            self.fetch(node_id, &mut client, || send(self.reports())).await?;
                            return Err(SourceLost::Replaced);
                        }
                    }
                    continue;
                }
                better = &mut searching => return Err(SourceLost::Outdated(better)),
                near = &mut nearer => return Err(SourceLost::Distant(near)),
                never = &mut comparing => match never {},
                () = self.0.edges.came_or_went.notified() => {}
                _ = report_due.tick() => {}
                () = self.serves_more_than(reported), if reported < awaited => {}
            }
            // Reconnect with the new certificate before reporting it. The report would allow the cluster to retire the
            // old CA, and so to refuse this stream.
            if self.0.identity.load().ca_fingerprint() != authority {
                return Err(SourceLost::Replaced);
            }
            let reports = self.reports();
            reported = self.least_served();
            send(reports);
            if let Some(mark) = self.0.store.content_marks().latest() {
                send(follow_request::Part::Content(mark));
            }
        }
    }

    /// Returns the reports of this edge and of the edges that follow the log through it.
    fn reports(self) -> follow_request::Part {
        let edges = std::iter::once(Reporter(self.0).edge_report()).chain(self.0.edges.live());
        follow_request::Part::Reports(wire::EdgeReports {
            edges: edges.collect(),
        })
    }

    async fn compare_clocks(self) -> Infallible {
        loop {
            let asked = Instant::now();
            // Errors are ignored: a failure also ends the log stream.
            if let Ok(reply) = self.0.channel().ask(0, TIME, ()).await {
                self.0.time.record_source(&reply, asked.elapsed());
            }
            sleep(TIME_INTERVAL).await;
        }
    }

    fn has_caught_up(self, source: u64, address: &str) {
        tracing::info!(source, address, "following the cluster");
        delete_edge_seeds(self.0);
    }

    /// Opens a dedicated connection to a source, so that the log does not wait behind other calls. Behind a load
    /// balancer each connection may lead to a different node, so the responding node is first asked for its id. Fails
    /// if the release of that node is refused.
    async fn open(
        self,
        address: &str,
        arrivals: Arc<Arrivals>,
    ) -> Result<(u64, EdgesPeer, ClusterPeer), SourceLost> {
        let identity = self.0.identity.load();
        let channel = announce::any_node(&identity, &self.0.runtime, address, OPEN_TIMEOUT, arrivals);
        let request = wire::AnnounceRequest {
            address: self.0.advertise.clone(),
            process: None,
            only_asks: true,
        };
        let reply = announce::call_over(&identity, channel.clone(), request, OPEN_TIMEOUT).await;
        let node_id = reply.map_err(|status| self.lost_by(&status))?.node_id;
        let mut asking = self.0.client_over(channel.clone(), node_id);
        let report = within(OPEN_TIMEOUT, asking.report(wire::Empty {})).await;
        let level = report.map_err(|status| self.lost_by(&status))?.feature_level;
        let old_nodes = &self.0.connector.old_nodes;
        old_nodes.record(node_id, level);
        old_nodes.check(node_id).map_err(|status| self.lost_by(&status))?;
        let client = EdgeTracker(self.0).edges_client_over(node_id, channel);
        Ok((
            node_id,
            client.max_decoding_message_size(MESSAGE_MAX_BYTES),
            asking,
        ))
    }

    /// Replaces the state with a snapshot from the source, whose log begins after the end of this node's log. The edge
    /// keeps reporting meanwhile, so that the cluster status shows its progress.
    async fn fetch(self, source: u64, client: &mut EdgesPeer, report: impl Fn()) -> Result<(), SourceLost> {
        tracing::info!("the log does not reach back to this node's state; getting a snapshot");
        let installing = async {
            let parts = client.fetch(self.0.store.fetch_request(source).await).await;
            let parts = parts.map_err(|status| self.lost_by(&status))?.into_inner();
            let installed = self.0.store.install_newer(parts).await;
            installed.map_err(SourceLost::from)
        };
        let mut installing = pin!(timeout(SNAPSHOT_TIMEOUT, installing));
        loop {
            match timeout(REPORT_INTERVAL, &mut installing).await {
                Ok(Ok(installed)) => return installed,
                Ok(Err(_)) => {
                    return Err(SourceLost::Failed(format!(
                        "no snapshot within {SNAPSHOT_TIMEOUT:?}"
                    )));
                }
                Err(_) => report(),
            }
        }
    }

    /// Processes a status message from the source, and returns whether the source is receiving entries itself. Fails if
    /// the source gets its entries from this node, or is too many relays away from a member.
    fn take_status(self, status: &wire::SourceStatus) -> Result<bool, String> {
        if status.path.contains(&self.0.node_id()) {
            return Err("it gets its entries from this node".into());
        }
        if status.path.len() > RELAYS_MAX + 1 {
            return Err(format!(
                "more than {RELAYS_MAX} edges are between it and a member"
            ));
        }
        self.0.endpoints.set_expected(status.has_endpoints);
        self.0.channel().set_idle_topics(status.idle_topics.clone());
        if status.has_quorum {
            // A source with a quorum has accepted this node's state, so the state has not diverged.
            self.end_divergence();
            self.0.store.record_leader_contact();
        }
        take_duplicates(self.0, &status.duplicates);
        let has_path = !status.path.is_empty();
        self.0.edges.set_path(status.path.clone());
        self.0.edges.record_source_index(status.applied_index);
        Ok(has_path)
    }

    /// Returns the oldest revision served by this node or by any live edge that follows the log through it.
    fn least_served(self) -> u64 {
        let local = self.0.served().map_or(0, |served| served.borrow().get());
        let below = self.0.edges.least_served();
        below.map_or(local, |below| below.min(local))
    }

    /// Completes when this node and all edges that follow the log through it serve a revision newer than `revision`.
    async fn serves_more_than(self, revision: u64) {
        let mut reported = self.0.edges.reported();
        // The served revision is not available while the node starts. The next periodic report is due soon anyway.
        let Some(mut served) = self.0.served().cloned() else {
            return std::future::pending().await;
        };
        while self.least_served() <= revision {
            let ended = tokio::select! {
                changed = served.changed() => changed.is_err(),
                changed = reported.changed() => changed.is_err(),
            };
            if ended {
                return std::future::pending().await;
            }
        }
    }

    /// Converts an error from the source into the reason for leaving it. The error may mean that this node was removed,
    /// or that the cluster has lost changes that this node has.
    fn lost_by(self, status: &Status) -> SourceLost {
        match status.code() {
            Code::DataLoss => SourceLost::Diverged,
            _ => SourceLost::Failed(self.0.check_refusal(status)),
        }
    }

    /// Replaces this edge's diverged state with the state of `source`. Returns whether that succeeded.
    async fn take_state_of(self, source: &Seed) -> bool {
        if !self.0.edges.set_diverged(true) {
            tracing::error!(
                "this edge has changes that the cluster has lost, by `troop recover` or with restored disks"
            );
        }
        let Ok((node_id, client, _)) = self.open(&source.address, Arc::default()).await else {
            return false;
        };
        let Err(status) = replace_state(self.0, node_id, client).await else {
            self.end_divergence();
            return true;
        };
        let reason = self.0.check_refusal(&status);
        incident::report(EdgeDiverged, "own", || {
            format!("this edge cannot replace its state: {reason}")
        });
        false
    }

    fn end_divergence(self) {
        if self.0.edges.set_diverged(false) {
            incident::resolve(EdgeDiverged, "own");
        }
    }
}
