//! Nodes that serve the generated requests, and count them with the real code of `troop_traffic`. The first three are
//! voters, of which node 1 leads. Further ones are edges, which deliver their counts to it.

use super::proxy::{End, Proxy, Request, Response};
use crate::single_node;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
};
use troop_api_types::{
    cluster::{MemberRole, MemberStatus},
    signals::{LATE_MS, Signal},
    traffic::{CountedNode, TrafficQuery, TrafficReport},
};
use troop_impact::{ClusterSample, SampledRequest};
use troop_traffic::{
    Caller, CallerCounts, Cause, ErrorKind, NodeCounts, Question, Routing, Tally, latency, report,
};
use uuid::Uuid;

const VOTERS: usize = 3;

pub struct Fleet(Mutex<Nodes>);

pub struct Nodes {
    counts: Vec<NodeCounts>,
    now_s: u64,
    /// What each node will count, by the second.
    due: BTreeMap<(u64, usize), Vec<Tally>>,
    /// The number of requests by their path and their route, for the preview.
    sample: BTreeMap<(&'static str, Uuid), u64>,
    /// The documents before and after the change that the next preview is about.
    pub previewed: Option<[Proxy; 2]>,
}

impl Fleet {
    pub fn new(nodes: usize, now_s: u64) -> Fleet {
        let counts = (0..nodes).map(|_| NodeCounts::new(now_s)).collect();
        Fleet(Mutex::new(Nodes {
            counts,
            now_s,
            due: BTreeMap::new(),
            sample: BTreeMap::new(),
            previewed: None,
        }))
    }

    pub fn nodes(&self) -> MutexGuard<'_, Nodes> {
        self.0.lock().unwrap()
    }
}

impl Nodes {
    /// Counts as the gateway does: each step of a wait when it is reached, and the response at its time.
    pub fn count(&mut self, request: &Request, response: &Response, routing: Routing) {
        if let Some(name) = request.server_name {
            let (group, signals) = (
                name.len() as u8,
                &mut self.tally(request.node, 0, routing, None).signals,
            );
            signals.count(Signal::Handshake(group));
            if response.end == End::Signal(Signal::HandshakeFailed(0)) {
                return signals.count(Signal::HandshakeFailed(group));
            }
        }
        *self.sample.entry((request.path, response.route)).or_default() += 1;
        let routing = Routing {
            route: response.route,
            service: response.service,
            ..routing
        };
        if let End::Signal(signal @ (Signal::BrokenTunnel | Signal::IdleTunnel)) = response.end {
            self.tally(request.node, response.after_s, routing, response.backend)
                .signals
                .count(signal);
            let upgrade = Response {
                end: End::Status(101),
                after_s: 0,
                ..response.clone()
            };
            return self.count_response(request, &upgrade, routing);
        }
        self.count_response(request, response, routing);
    }

    fn count_response(&mut self, request: &Request, response: &Response, routing: Routing) {
        let class = latency::class(1_000 * (response.work_ms + 1_000 * response.after_s));
        let steps = (0..)
            .zip(LATE_MS)
            .filter(|(_, ms)| u64::from(*ms) < response.after_s * 1_000);
        for (step, ms) in steps {
            let tally = self.tally(request.node, u64::from(ms) / 1_000, routing, None);
            tally.signals.count(Signal::Late(step));
        }
        if response.dead_target.is_some() {
            let refused = ErrorKind::new(502, Cause::ConnectionRefused);
            let tally = self.tally(request.node, 0, routing, response.dead_target);
            tally.count_failed_attempt(&refused);
            tally.count_earlier_attempts([&refused].into_iter());
        }
        let (tally, mut counts) = (
            self.tally(request.node, response.after_s, routing, response.backend),
            CallerCounts::default(),
        );
        if let End::Error(kind) = &response.end {
            tally.count_error(class, kind);
            counts.count(kind);
        } else {
            tally.count_response(class);
            counts.count_success();
        }
        let callers = response
            .consumer
            .map(Caller::Consumer)
            .into_iter()
            .chain([Caller::Client(request.client.into())]);
        tally.callers.extend(callers.map(|caller| (caller, counts)));
        let signal = match response.end {
            End::Status(101) => Some(Signal::Upgraded),
            End::Status(300..) => Some(Signal::Redirect),
            End::Signal(signal) => Some(signal),
            _ => None,
        };
        for signal in signal
            .into_iter()
            .chain((response.after_s > 0).then_some(Signal::LateEnded))
        {
            tally.signals.count(signal);
        }
    }

    pub fn count_failed_probe(
        &mut self,
        node: usize,
        routing: Routing,
        (upstream, address): (Uuid, SocketAddr),
    ) {
        let routing = Routing {
            service: upstream,
            ..routing
        };
        self.tally(node, 0, routing, Some(address))
            .signals
            .count(Signal::FailedProbe(404));
    }

    pub fn end_second(&mut self) {
        let now_s = self.now_s;
        for node in 0..self.counts.len() {
            if let Some(tallies) = self.due.remove(&(now_s, node)) {
                self.counts[node].add_tallies(&tallies, now_s);
            }
            if now_s.is_multiple_of(10) {
                self.counts[node].age(now_s);
            }
            if node >= VOTERS
                && let Some(delivery) = self.counts[node].take_delivery(node as u64 + 1, now_s)
            {
                self.counts[0].add_delivery(&delivery, now_s);
            }
        }
        self.now_s += 1;
    }

    fn tally(
        &mut self,
        node: usize,
        after_s: u64,
        routing: Routing,
        backend: Option<SocketAddr>,
    ) -> &mut Tally {
        let tallies = self.due.entry((self.now_s + after_s, node)).or_default();
        let at = tallies
            .iter()
            .position(|tally| (tally.routing, tally.backend) == (routing, backend));
        let at = at.unwrap_or_else(|| {
            tallies.push(Tally::new(routing, backend));
            tallies.len() - 1
        });
        &mut tallies[at]
    }
}

impl single_node::Fleet for Fleet {
    fn members(&self) -> Vec<MemberStatus> {
        let member = |node: usize| MemberStatus {
            id: node as u64 + 1,
            name: format!("node-{}", node + 1),
            role: if node < VOTERS {
                MemberRole::Voter
            } else {
                MemberRole::Edge
            },
            served_revision: Some(1),
            ..MemberStatus::default()
        };
        (0..self.nodes().counts.len()).map(member).collect()
    }

    fn count(&self, query: TrafficQuery) -> TrafficReport {
        let nodes = self.nodes();
        let question = Question::new(query, nodes.now_s);
        let (mut counted, mut answers) = (Vec::new(), Vec::new());
        for (id, member) in (1..).zip(nodes.counts.iter().take(VOTERS)) {
            let answer = member.answer(&question);
            let own = [(id, answer.requests)].into_iter();
            counted.extend(own.chain(answer.edge_requests).map(|(id, requests)| CountedNode {
                id,
                since: answer.since,
                requests,
                ..CountedNode::default()
            }));
            answers.push(answer.answer);
        }
        TrafficReport {
            nodes: counted,
            ..report(&question, &answers)
        }
    }

    fn sample(&self) -> ClusterSample {
        let nodes = self.nodes();
        let weighted = |((path, route), count): (&(&str, Uuid), &u64)| {
            let (method, path, route) = (
                "GET".to_owned(),
                (*path).to_owned(),
                Some(*route).filter(|id| !id.is_nil()),
            );
            (
                Arc::new(SampledRequest {
                    method,
                    path,
                    route,
                    ..SampledRequest::default()
                }),
                *count,
            )
        };
        ClusterSample {
            requests: nodes.sample.iter().map(weighted).collect(),
            nodes: nodes.counts.len() as u64,
            ..ClusterSample::default()
        }
    }

    fn routers(&self) -> [Box<dyn troop_impact::Routing>; 2] {
        self.nodes()
            .previewed
            .clone()
            .unwrap()
            .map(|proxy| Box::new(proxy) as _)
    }
}
