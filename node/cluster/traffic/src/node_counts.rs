//! All traffic counts of one node, including those received from the edges that follow it.
//!
//! Members do not call edges, of which there may be thousands. So an edge pushes its counts to the node that it
//! follows, and queries go only to the members. Both messages are JSON, so fields may be added but never renamed.

use crate::{
    answer::Answer,
    baseline::NodeBaseline,
    callers::{CallerHistory, CallerSlice, add_callers},
    history::History,
    load::{LOAD_WINDOW_S, LoadQuestion, NodeLoad},
    question::Question,
    route_sources::RouteSources,
    served_routes::{LocalRoutes, RouteGroups, group_of},
    slice::Slice,
    tally::Tally,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use troop_api_types::{
    cluster::NodeId,
    traffic::{TrafficGroup, is_baseline_id},
};
use troop_stdx::memory::Part;

/// The memory limit for the counts that wait on an edge for the next delivery. As JSON, they fit into a message of 4
/// MiB.
const OUTBOX_MAX_BYTES: usize = 1 << 20;
/// An edge without traffic sends an empty delivery at this interval.
const HEARTBEAT_S: u64 = 3;
/// An edge counts as up to date for this long after a delivery.
const LEASE_S: u64 = 8;
/// The most edges for which a relay passes on per-route counts, which take up to 18 KiB each. Further edges appear to
/// have no traffic.
const RELAYED_ROUTES_MAX: usize = 64;

#[derive(Debug)]
pub struct NodeCounts {
    since: u64,
    is_restarted: bool,
    history: History,
    own_routes: LocalRoutes,
    sources: RouteSources,
    baseline: NodeBaseline,
    /// On an edge, the counts that have not been delivered to its source yet. It is created at the first delivery.
    outbox: Option<History>,
    callers: CallerHistory,
    /// The callers that an edge has counted and not yet delivered to its member.
    undelivered_callers: CallerSlice,
    /// The kinds of callers that this node counts.
    caller_groups: Vec<TrafficGroup>,
    workers: u64,
    delivered_at: u64,
    edges: BTreeMap<NodeId, Edge>,
    /// When counts from a worker were last lost before they reached this collector.
    lost_at: Option<u64>,
}

#[derive(Debug)]
struct Edge {
    since: u64,
    heard_at: u64,
    /// The edge's recent requests by route.
    routes: RouteGroups,
    /// The kinds of callers that the edge counts.
    caller_groups: Vec<TrafficGroup>,
    workers: u64,
}

/// A batch of traffic counts that an edge sends to the node that it follows.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Delivery {
    /// The sender and its downstream edges, each with the time at which it started counting.
    edges: Vec<(NodeId, u64)>,
    slices: Vec<Slice>,
    /// The traffic that each edge served just before a roll-out, as a baseline. It is separate from `slices`, because
    /// these requests have been counted already.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    own_pasts: Vec<Slice>,
    routes: BTreeMap<NodeId, RouteGroups>,
    callers: CallerSlice,
    caller_groups: BTreeMap<NodeId, Vec<TrafficGroup>>,
    workers: BTreeMap<NodeId, u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeAnswer {
    pub since: u64,
    /// Whether the node had other counts before `since`.
    pub is_restarted: bool,
    /// The edges whose counts are up to date on this node, each with the time at which it started counting.
    pub edges: Vec<(NodeId, u64)>,
    pub answer: Answer,
    /// How many requests the node itself has recently served on the selected routes.
    pub requests: u64,
    /// How many requests each of the node's edges has recently served on the selected routes.
    pub edge_requests: Vec<(NodeId, u64)>,
    /// Whether the query is about a kind of caller that the node itself does not count.
    pub lacks_callers: bool,
    /// The edges that do not count the kind of caller that the query is about.
    pub edges_without_callers: Vec<NodeId>,
    /// Always true. Without this, release 0.6.0 assumes that the node reports no causes of responses.
    pub has_causes: bool,
    /// Always true. Without this, release 0.6.0 assumes that the node counts neither attempts nor contents.
    pub has_contents: bool,
}

impl Delivery {
    fn all_slices(&self) -> impl Iterator<Item = &Slice> {
        self.slices.iter().chain(&self.own_pasts)
    }
}

impl NodeCounts {
    /// Creates the counts with histories of the full size.
    pub fn new(now_s: u64) -> Self {
        NodeCounts {
            since: now_s,
            is_restarted: false,
            history: History::new(Part::TrafficHistory.full_bytes()),
            own_routes: LocalRoutes::default(),
            sources: RouteSources::default(),
            baseline: NodeBaseline::default(),
            outbox: None,
            callers: CallerHistory::default(),
            undelivered_callers: CallerSlice::default(),
            caller_groups: vec![TrafficGroup::Consumers, TrafficGroup::Clients],
            workers: 1,
            delivered_at: 0,
            edges: BTreeMap::new(),
            lost_at: None,
        }
    }

    /// Marks this node as one whose workers do not count client addresses.
    #[must_use]
    pub fn without_clients(mut self) -> Self {
        self.caller_groups.retain(|group| *group != TrafficGroup::Clients);
        self
    }

    /// Sets the number of workers, each of which measures only its own part of a service's concurrency.
    #[must_use]
    pub fn with_workers(mut self, workers: usize) -> Self {
        self.workers = workers as u64;
        self
    }

    /// Sets the memory limit of the history of services, routes and targets, and drops the rows that exceed it.
    pub fn resize_history(&mut self, bytes_max: usize) {
        self.history.resize(bytes_max);
    }

    /// Sets the memory limit of the history of callers, and drops the lightest callers that exceed it.
    pub fn resize_callers(&mut self, bytes_max: usize) {
        self.callers.resize(bytes_max);
    }

    pub fn history_bytes(&self) -> usize {
        self.history.bytes()
    }

    pub fn callers_bytes(&self) -> usize {
        self.callers.bytes()
    }

    pub fn add_tallies(&mut self, tallies: &[Tally], now_s: u64) {
        self.add_callers(&CallerSlice::of(tallies), now_s);
        self.own_routes.add_tallies(tallies);
        self.sources
            .add(None, tallies.iter().map(|tally| group_of(&tally.routing.route)));
        let pasts = self.baseline.add_tallies(tallies, now_s);
        for history in self.histories() {
            history.add_tallies(tallies, now_s);
            if !pasts.is_empty() {
                history.add_slices(&pasts, now_s);
            }
        }
    }

    pub fn add_delivery(&mut self, delivery: &Delivery, now_s: u64) {
        self.histories()
            .for_each(|history| history.add_slices(delivery.all_slices(), now_s));
        self.add_callers(&delivery.callers, now_s);
        for &(id, since) in &delivery.edges {
            let (heard_at, routes) = (now_s, delivery.routes.get(&id).cloned().unwrap_or_default());
            self.sources.add(Some(id), routes.iter().map(|(group, _)| *group));
            self.edges.insert(
                id,
                Edge {
                    since,
                    heard_at,
                    routes,
                    caller_groups: delivery.caller_groups.get(&id).cloned().unwrap_or_default(),
                    workers: delivery.workers.get(&id).copied().unwrap_or(1),
                },
            );
        }
    }

    /// Notes that an earlier process of this node had counts, which are lost.
    pub fn mark_as_restarted(&mut self) {
        self.is_restarted = true;
    }

    pub fn record_loss(&mut self, now_s: u64) {
        self.lost_at = Some(now_s);
    }

    /// Merges old slices, and drops expired counts and silent edges. Call it every second.
    pub fn age(&mut self, now_s: u64) {
        self.own_routes.age(now_s);
        self.sources.age(now_s);
        self.callers.age(now_s);
        self.histories().for_each(|history| history.age(now_s));
        self.edges
            .retain(|_, edge| edge.heard_at.abs_diff(now_s) <= LEASE_S);
    }

    pub fn answer(&self, question: &Question) -> NodeAnswer {
        let group = question.query.group;
        let lacks = |counted: &[TrafficGroup]| group.is_of_callers() && !counted.contains(&group);
        let lacking = self.edges.iter().filter(|(_, edge)| lacks(&edge.caller_groups));
        let mut answer = match group.is_of_callers() {
            true => Answer::of_callers(self.callers.answer(question)),
            false => Answer::of_entities(question, &self.history),
        };
        answer.is_trimmed |= self.lost_at.is_some_and(|at| at >= question.from);
        let routes = question.query.routes.as_ref();
        let selected: Option<BTreeSet<u16>> = routes.map(|routes| routes.iter().map(group_of).collect());
        let requests = |groups: &RouteGroups| -> u64 {
            let groups = groups
                .iter()
                .filter(|(group, _)| selected.as_ref().is_none_or(|set| set.contains(group)));
            groups.map(|(_, count)| u64::from(*count)).sum()
        };
        NodeAnswer {
            requests: requests(&self.own_routes.groups()),
            edge_requests: self
                .edge_routes()
                .map(|(id, groups)| (id, requests(groups)))
                .collect(),
            lacks_callers: lacks(&self.caller_groups),
            edges_without_callers: lacking.map(|(id, _)| *id).collect(),
            has_causes: true,
            has_contents: true,
            since: self.since,
            is_restarted: self.is_restarted,
            edges: self.edges().collect(),
            answer,
        }
    }

    pub fn load(&self, question: &LoadQuestion, now_s: u64) -> NodeLoad {
        let groups = self.edges.values().map(|edge| &edge.caller_groups);
        let has_clients = groups
            .chain([&self.caller_groups])
            .all(|groups| groups.contains(&TrafficGroup::Clients));
        let mut load = NodeLoad::of(question, &self.history, has_clients, now_s);
        add_callers(&mut load, question, &self.callers, now_s);
        load.is_trimmed |= self.lost_at.is_some_and(|at| at + LOAD_WINDOW_S >= now_s);
        load.routes
            .iter_mut()
            .for_each(|(route, row)| row.sources = self.sources.of(route));
        load.workers = self.workers;
        for (id, edge) in &self.edges {
            load.edges.push(*id);
            load.workers = load.workers.max(edge.workers);
        }
        load
    }

    /// Whether this edge has counts that no delivery has taken yet.
    pub fn has_undelivered(&self) -> bool {
        self.outbox.as_ref().is_some_and(|outbox| !outbox.is_empty())
    }

    /// Takes the counts that edge `me` has not delivered yet. Returns `None` if there are none and no heartbeat is due.
    pub fn take_delivery(&mut self, me: NodeId, now_s: u64) -> Option<Delivery> {
        let outbox = self.outbox.get_or_insert_with(|| History::new(OUTBOX_MAX_BYTES));
        if outbox.is_empty() && self.delivered_at.abs_diff(now_s) < HEARTBEAT_S {
            return None;
        }
        self.delivered_at = now_s;
        let taken = outbox.take_slices().into_iter();
        let (own_pasts, slices) = taken.partition(|slice| is_baseline_id(slice.rollout));
        let edges = self.edges().chain([(me, self.since)]).collect();
        let mut routes = BTreeMap::from([(me, self.own_routes.groups())]);
        for (id, groups) in self.edge_routes() {
            let has_room = routes.len() <= RELAYED_ROUTES_MAX;
            routes
                .entry(id)
                .or_insert_with(|| if has_room { groups.clone() } else { Vec::new() });
        }
        let of_edges = self
            .edges
            .iter()
            .map(|(id, edge)| (*id, edge.caller_groups.clone()));
        let workers = self.edges.iter().map(|(id, edge)| (*id, edge.workers));
        Some(Delivery {
            workers: workers.chain([(me, self.workers)]).collect(),
            edges,
            slices,
            own_pasts,
            routes,
            caller_groups: of_edges.chain([(me, self.caller_groups.clone())]).collect(),
            callers: std::mem::take(&mut self.undelivered_callers),
        })
    }

    /// Returns a delivery to the outbox. Call it only if the delivery has certainly not arrived, or it would be counted
    /// twice.
    pub fn put_back(&mut self, delivery: &Delivery, now_s: u64) {
        if let Some(outbox) = &mut self.outbox {
            outbox.add_slices(delivery.all_slices(), now_s);
            self.undelivered_callers.add_all(&delivery.callers);
        }
    }

    fn add_callers(&mut self, callers: &CallerSlice, now_s: u64) {
        self.callers.add(callers, now_s);
        if self.outbox.is_some() {
            self.undelivered_callers.add_all(callers);
        }
    }

    fn histories(&mut self) -> impl Iterator<Item = &mut History> {
        std::iter::once(&mut self.history).chain(&mut self.outbox)
    }

    fn edge_routes(&self) -> impl Iterator<Item = (NodeId, &RouteGroups)> {
        self.edges.iter().map(|(id, edge)| (*id, &edge.routes))
    }

    fn edges(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.edges.iter().map(|(id, edge)| (*id, edge.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{answer::report, tally::Routing};
    use troop_api_types::traffic::{TrafficGroup, TrafficQuery, baseline_id_of};

    #[test]
    fn a_request_of_an_edge_behind_another_is_counted_once_though_a_delivery_was_refused() {
        let [mut member, mut relay, mut edge] = [(); 3].map(|()| NodeCounts::new(100));
        assert!(relay.take_delivery(2, 100).is_some() && edge.take_delivery(3, 100).is_some());
        assert!(edge.take_delivery(3, 101).is_none());
        let mut tally = Tally::new(Routing::default(), None);
        tally.count_response(1);
        let mut routed = tally.clone();
        routed.routing.route = uuid::Uuid::from_u128(1);
        edge.add_tallies(&[tally, routed], 101);
        let refused = edge.take_delivery(3, 101).unwrap();
        edge.put_back(&refused, 101);
        for now in [102, 106] {
            relay.add_delivery(&edge.take_delivery(3, now).unwrap(), now);
            member.add_delivery(&relay.take_delivery(2, now).unwrap(), now);
        }
        let query = TrafficQuery {
            window_s: 30,
            ..TrafficQuery::default()
        };
        let question = Question::new(query, 107);
        let answer = member.answer(&question);
        assert_eq!(answer.edges, [(2, 100), (3, 100)]);
        assert_eq!(answer.edge_requests, [(2, 0), (3, 1)]);
        assert_eq!(report(&question, &[answer.answer]).unrouted.requests, 1);
        member.age(107 + LEASE_S);
        assert_eq!(member.answer(&question).edges, []);
    }

    #[test]
    fn a_staged_edge_shares_its_own_past_once_and_no_other_query_counts_it() {
        let [mut member, mut edge] = [(); 2].map(|()| NodeCounts::new(0));
        edge.take_delivery(2, 0);
        let request = |rollout| {
            let mut tally = Tally::new(Routing::default(), None);
            (tally.routing.route, tally.routing.rollout) = (uuid::Uuid::from_u128(1), rollout);
            tally.count_response(1);
            [tally]
        };
        for (now, rollout) in [(10, 0), (190, 0), (195, 0), (200, 7), (201, 7)] {
            member.add_tallies(&request(0), now);
            edge.add_tallies(&request(rollout), now);
            member.add_delivery(&edge.take_delivery(2, now).unwrap(), now);
        }
        for (with_rollout, expected) in [(None, 10), (Some(7), 2), (Some(baseline_id_of(7)), 2)] {
            let query = TrafficQuery {
                group: TrafficGroup::Routes,
                window_s: 300,
                with_rollout,
                ..TrafficQuery::default()
            };
            let question = Question::new(query, 202);
            let report = report(&question, &[member.answer(&question).answer]);
            assert_eq!(report.total.requests, expected, "{with_rollout:?}");
        }
    }
}
