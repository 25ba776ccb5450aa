//! Tests with three members and 50 edge nodes on a simulated network that loses, delays and duplicates messages.

use super::{ClusterCounters, counter_sender::CounterSender, counter_update};
use crate::limits::{
    counters::{Counters, Key},
    eviction::Tag,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

const MEMBERS: usize = 3;
const NODES: usize = MEMBERS + 50;
const NOW_S: u64 = 1_000;
/// The time step of the simulation. Ten steps make one round.
const STEP: Duration = Duration::from_millis(10);
const KEY: Key = Key {
    name: 9,
    window: 0,
    ends_s: 4_000_000_000,
    unit: 0,
    tag: Tag::REMOTE,
};

fn start(node: usize, slots: usize) -> (Arc<ClusterCounters>, CounterSender) {
    let node = Arc::new(ClusterCounters {
        slots,
        ..ClusterCounters::new(node as u64, 77)
    });
    (Arc::clone(&node), CounterSender::new(node))
}

enum Message {
    Call(Vec<u8>),
    Duplicate(Vec<u8>),
    Reply(Option<Vec<u8>>),
}

/// Identifies a connection by the calling node, the caller's incarnation and the member that is called.
type Link = (usize, u64, usize);

struct Fleet {
    nodes: Vec<(Arc<ClusterCounters>, CounterSender)>,
    loss: f64,
    random: StdRng,
    arrivals: BTreeMap<usize, Vec<(Link, Message)>>,
    step: usize,
    now: Instant,
    edge_bytes: usize,
}

impl Fleet {
    fn new(seed: u64, id: fn(usize) -> usize) -> Self {
        Fleet {
            nodes: (0..NODES).map(|at| start(id(at), 64)).collect(),
            loss: 0.0,
            random: StdRng::seed_from_u64(seed),
            arrivals: BTreeMap::new(),
            step: 0,
            now: Instant::now(),
            edge_bytes: 0,
        }
    }

    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            self.step += 1;
            self.now += STEP;
            for (link, message) in self.arrivals.remove(&self.step).unwrap_or_default() {
                self.deliver(link, message);
            }
            for from in (self.step % 10..NODES).step_by(10) {
                let others: Vec<u64> = (0..MEMBERS as u64).filter(|to| *to != from as u64).collect();
                self.nodes[from].1.round(&others, self.now);
                for to in others {
                    if let Some(call) = self.nodes[from].1.update_for(to, NOW_S, self.now) {
                        let link = (from, self.nodes[from].0.incarnation, to as usize);
                        if self.random.random_bool(self.loss) {
                            self.send(link, Message::Duplicate(call.clone()));
                        }
                        self.send(link, Message::Call(call));
                    }
                }
            }
        }
    }

    fn send(&mut self, link: Link, message: Message) {
        let (message, steps_max): (_, usize) = match message {
            Message::Duplicate(_) => (message, 300),
            _ if self.random.random_bool(self.loss) => (Message::Reply(None), 5),
            _ => (message, 3),
        };
        let step = self.step + self.random.random_range(1..=steps_max);
        self.arrivals.entry(step).or_default().push((link, message));
    }

    fn deliver(&mut self, link: Link, message: Message) {
        let (from, incarnation, to) = link;
        match message {
            Message::Duplicate(call) => drop(self.respond(from, to, &call)),
            Message::Call(call) => {
                let reply = self.respond(from, to, &call);
                self.send(link, Message::Reply(Some(reply)));
            }
            Message::Reply(_) if self.nodes[from].0.incarnation != incarnation => {}
            Message::Reply(None) => self.nodes[from].1.lost(to as u64),
            Message::Reply(Some(reply)) if from < MEMBERS => {
                self.nodes[from].1.delivered(to as u64, &reply, self.now)
            }
            Message::Reply(Some(reply)) => self.nodes[from].1.delivered_by_edge(to as u64, &reply, self.now),
        }
    }

    fn respond(&mut self, from: usize, to: usize, call: &[u8]) -> Vec<u8> {
        let member = &self.nodes[to].0;
        if from < MEMBERS {
            return member.receive(call, NOW_S).expect("a reply");
        }
        let reply = member.receive_from_edge(call, NOW_S).expect("a reply");
        self.edge_bytes += call.len() + reply.len();
        reply
    }

    fn restart(&mut self, at: usize) {
        self.nodes[at] = start(self.nodes[at].0.node as usize, 64);
    }

    /// Sends one request to node `at`, and then lets 0.4 s pass without traffic. Returns whether the request was
    /// admitted.
    fn request(&mut self, at: usize, limit: u64) -> bool {
        let counters = self.nodes[at].0.counters();
        while counters.first_sync.is_pending() {
            self.run(1);
        }
        let is_admitted = counters.add(KEY, 1) <= limit;
        if !is_admitted {
            counters.take_back(KEY, 1);
        }
        self.run(40);
        is_admitted
    }

    fn totals(&self) -> Vec<u64> {
        self.nodes
            .iter()
            .map(|(node, _)| node.counters().read(KEY))
            .collect()
    }
}

/// Sends one request to each edge node, and checks how many are admitted. Every third edge node is restarted first.
fn check(mut fleet: Fleet, loss: f64, admitted_max: u64) {
    fleet.loss = loss;
    let mut admitted = 0;
    for edge in MEMBERS..NODES {
        if edge.is_multiple_of(3) {
            fleet.restart(edge);
        }
        match edge {
            20 => fleet.restart(0),
            30 => fleet.restart(MEMBERS),
            _ => {}
        }
        admitted += u64::from(fleet.request(edge, 5));
    }
    assert!((5..=admitted_max).contains(&admitted), "{admitted}");
    assert_eq!(fleet.totals(), [admitted; NODES]);
}

#[test]
fn fifty_edges_admit_at_most_one_request_more_than_the_limit() {
    for seed in 0..5 {
        check(Fleet::new(seed, |at| at), 0.05, 6);
    }
}

#[test]
fn clones_and_restarted_edges_count_each_request_once() {
    let mut fleet = Fleet::new(0, |at| at.min(MEMBERS));
    fleet.loss = 0.2;
    for _ in 0..2 {
        assert!((MEMBERS..13).all(|edge| fleet.request(edge, 20)));
        fleet.run(300);
        (MEMBERS..13).for_each(|edge| fleet.restart(edge));
    }
    fleet.run(400);
    assert_eq!(fleet.totals(), [20; NODES]);
}

#[test]
fn an_idle_edge_makes_less_than_four_empty_calls_a_second() {
    let mut fleet = Fleet::new(0, |at| at);
    assert!(fleet.request(0, 5));
    fleet.run(200);
    assert_eq!(fleet.totals(), [1; NODES]);
    fleet.edge_bytes = 0;
    fleet.run(1_000);
    assert!(fleet.edge_bytes < 50 * 10 * 4 * (41 + 25), "{}", fleet.edge_bytes);
}

#[test]
fn a_new_edge_gets_a_large_table_in_parts_and_does_not_send_it_back() {
    let [(member, mut collector), (edge, mut sender)] = [0, 1].map(|node| start(node, 1 << 15));
    let key = |n: u64| Key {
        name: n.wrapping_mul(0x9e37_79b9_7f4a_7c15),
        ..KEY
    };
    let (keys, now): (Vec<Key>, _) = ((1..=10_000).map(key).collect(), Instant::now());
    for key in &keys {
        member.counters().add(*key, 1);
    }
    collector.round(&[], now);
    let counters: Arc<Counters> = edge.counters();
    for _ in 0..3 {
        sender.round(&[0], now);
        assert!(counters.first_sync.is_pending());
        let call = sender.update_for(0, NOW_S, now).expect("a call");
        let reply = member.receive_from_edge(&call, NOW_S).expect("a reply");
        assert!(reply.len() <= 9 + 16 * counter_update::COUNTS_MAX);
        sender.delivered_by_edge(0, &reply, now);
    }
    sender.round(&[0, 2], now);
    assert!(!counters.first_sync.is_pending());
    assert!(keys.iter().all(|key| counters.read(*key) == 1));
    assert_eq!(sender.update_for(2, NOW_S, now).map(|call| call.len()), Some(41));
}

/// The size of a node's counter table follows from its memory limit, which may differ between nodes.
#[test]
fn members_and_edges_with_tables_of_different_sizes_agree_on_every_count() {
    let mut fleet = Fleet::new(0, |at| at);
    fleet.nodes = (0..NODES).map(|at| start(at, 1_000 + 328 * (at % 7))).collect();
    let mut expected = BTreeMap::new();
    for _ in 0..1_000 {
        let name = fleet
            .random
            .random_range(1..200_u64)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let (node, _) = &fleet.nodes[fleet.random.random_range(0..2 * MEMBERS)];
        node.counters().add(Key { name, ..KEY }, 1);
        *expected.entry(name).or_insert(0) += 1;
    }
    let tables: Vec<_> = fleet.nodes.iter().map(|(node, _)| node.counters()).collect();
    fleet.run(200);
    for (at, table) in tables.iter().enumerate() {
        for (&name, &count) in &expected {
            assert_eq!(table.read(Key { name, ..KEY }), count, "node {at}");
        }
    }
}
