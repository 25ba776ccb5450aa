//! A simulation of the replicated state machine with lost, duplicated and delayed messages.
//!
//! Raft is reduced to its guarantee: one log, and a new leader may lose uncommitted entries. Nodes restart
//! from synced state or receive a snapshot, and requests are retried with the same id until they are
//! answered. Each request must take effect at most once, all its responses must be equal and correct, and all
//! nodes must reach the same state. With a new id for each retry the same test must fail.

use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::collections::BTreeSet;
use troop_store::{
    EventBody, Guard, Key, Op, Outcome, Overlay, RequestId, StateView, Table, Txn,
    state::{MemoryState, StateSummary},
    state_machine,
};

const NODES: usize = 3;
const REQUESTS: usize = 14;
const KEYS: u8 = 3;
/// Long enough for all requests. After it there are no more faults, so that all responses arrive.
const FAULTY_TICKS: u64 = 250;
const CALM_TICKS: u64 = 150;
/// Ticks after which an unanswered request is sent again.
const RESEND_TICKS: u64 = 12;
const SEEDS: u64 = 2_000;

#[derive(Clone)]
enum Message {
    Proposal { request: usize, txn: Txn },
    Response { request: usize, outcome: Outcome },
}

struct InFlight {
    due: u64,
    message: Message,
}

#[derive(Clone, Default)]
struct Node {
    state: MemoryState,
    applied: usize,
}

struct Request {
    txn: Txn,
    sent: u64,
    responses: Vec<Outcome>,
}

struct World {
    random: StdRng,
    tick: u64,
    /// Committed entries, each with the index of its request.
    log: Vec<(usize, Txn)>,
    /// Entries that the leader has but that are not committed.
    uncommitted: Vec<(usize, Txn)>,
    leader: usize,
    nodes: Vec<Node>,
    synced: Vec<Node>,
    in_flight: Vec<InFlight>,
    requests: Vec<Request>,
    /// A deliberate bug: each retry gets a new request id.
    new_ids: bool,
    ids_used: u64,
}

impl World {
    fn new(seed: u64, new_ids: bool) -> Self {
        World {
            random: StdRng::seed_from_u64(seed),
            tick: 0,
            log: Vec::new(),
            uncommitted: Vec::new(),
            leader: 0,
            nodes: vec![Node::default(); NODES],
            synced: vec![Node::default(); NODES],
            in_flight: Vec::new(),
            requests: Vec::new(),
            new_ids,
            ids_used: 0,
        }
    }

    fn run(mut self) -> Self {
        for tick in 0..FAULTY_TICKS + CALM_TICKS {
            self.tick = tick;
            let has_faults = tick < FAULTY_TICKS;
            if has_faults && self.requests.len() < REQUESTS && self.random.random_bool(0.15) {
                self.new_request();
            }
            if has_faults {
                self.inject_faults();
            }
            self.retry();
            self.deliver();
            self.commit();
            self.apply();
        }
        self
    }

    /// A client sends a request to a node, which prepares it with its own, possibly old, state.
    fn new_request(&mut self) {
        let number = self.requests.len();
        let node = self.random.random_range(0..NODES);
        let key = Key::record("things", &[self.random.random_range(0..KEYS)]);
        let seen = state_machine::row(&self.nodes[node].state, &key).expect("an in-memory state can be read");
        let guards = match (self.random.random_range(0..3), seen) {
            (0, _) => Vec::new(),
            (_, Some(row)) => vec![Guard::RevisionIs {
                key: key.clone(),
                revision: row.modified,
            }],
            (_, None) => vec![Guard::Absent(key.clone())],
        };
        let mark = Bytes::copy_from_slice(&(number as u64).to_be_bytes());
        let txn = Txn {
            request: RequestId {
                client: 1,
                sequence: number as u64,
            },
            guards,
            ops: vec![
                Op::Put {
                    key,
                    value: mark.clone(),
                },
                Op::Emit {
                    channel: "marks".into(),
                    data: mark,
                    not_before_ms: None,
                },
            ],
            ensures: Vec::new(),
            stamped_at_ms: self.tick,
            actor: "client".into(),
        };
        self.requests.push(Request {
            txn: txn.clone(),
            sent: self.tick,
            responses: Vec::new(),
        });
        self.send(Message::Proposal { request: number, txn });
    }

    fn retry(&mut self) {
        for number in 0..self.requests.len() {
            let request = &mut self.requests[number];
            if !request.responses.is_empty() || self.tick < request.sent + RESEND_TICKS {
                continue;
            }
            request.sent = self.tick;
            let mut txn = request.txn.clone();
            if self.new_ids {
                self.ids_used += 1;
                txn.request.client = 1 + u128::from(self.ids_used);
            }
            self.send(Message::Proposal { request: number, txn });
        }
    }

    fn send(&mut self, message: Message) {
        let has_faults = self.tick < FAULTY_TICKS;
        if has_faults && self.random.random_bool(0.25) {
            return;
        }
        let copies = if has_faults && self.random.random_bool(0.15) {
            2
        } else {
            1
        };
        for _ in 0..copies {
            let delay = self.random.random_range(1..if has_faults { 40 } else { 3 });
            self.in_flight.push(InFlight {
                due: self.tick + delay,
                message: message.clone(),
            });
        }
    }

    fn deliver(&mut self) {
        let now = self.tick;
        let (due, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.in_flight)
            .into_iter()
            .partition(|delivery| delivery.due <= now);
        self.in_flight = later;
        for delivery in due {
            match delivery.message {
                Message::Proposal { request, txn } => self.uncommitted.push((request, txn)),
                Message::Response { request, outcome } => self.requests[request].responses.push(outcome),
            }
        }
    }

    fn inject_faults(&mut self) {
        if self.random.random_bool(0.04) {
            // A new leader has all committed entries, and perhaps some of the rest.
            let kept = self.random.random_range(0..=self.uncommitted.len());
            self.uncommitted.truncate(kept);
            self.leader = self.random.random_range(0..NODES);
        }
        let victim = self.random.random_range(0..NODES);
        if self.random.random_bool(0.1) {
            self.synced[victim] = self.nodes[victim].clone();
        } else if self.random.random_bool(0.04) {
            self.nodes[victim] = self.synced[victim].clone();
        } else if self.random.random_bool(0.04) {
            let source = self.random.random_range(0..NODES);
            if self.nodes[source].applied > self.nodes[victim].applied {
                self.nodes[victim] = self.nodes[source].clone();
                self.synced[victim] = self.nodes[source].clone();
            }
        }
    }

    fn commit(&mut self) {
        if !self.uncommitted.is_empty() && self.random.random_bool(0.3) {
            let count = self.random.random_range(1..=self.uncommitted.len());
            self.log.extend(self.uncommitted.drain(..count));
        }
    }

    /// Each node applies some committed entries. The leader responds.
    fn apply(&mut self) {
        for number in 0..NODES {
            let behind = self.log.len() - self.nodes[number].applied;
            let steps = if self.tick < FAULTY_TICKS {
                self.random.random_range(0..=behind)
            } else {
                behind
            };
            for _ in 0..steps {
                let at = self.nodes[number].applied;
                let (request, txn) = self.log[at].clone();
                let outcome = apply_one(&mut self.nodes[number].state, at, &txn);
                self.nodes[number].applied += 1;
                if number == self.leader {
                    self.send(Message::Response { request, outcome });
                }
            }
        }
    }

    /// What is wrong at the end.
    fn errors(&self) -> Vec<String> {
        let mut expected = MemoryState::default();
        for (at, (_, txn)) in self.log.iter().enumerate() {
            apply_one(&mut expected, at, txn);
        }
        let mut errors = Vec::new();
        for (number, node) in self.nodes.iter().enumerate() {
            if node.state != expected {
                errors.push(format!(
                    "node {number}: {:?} instead of {:?}",
                    summary(&node.state),
                    summary(&expected)
                ));
            }
        }
        let marks = marks(&expected);
        for (number, request) in self.requests.iter().enumerate() {
            let applied_at: Vec<u64> = marks
                .iter()
                .filter(|(_, mark)| *mark == number as u64)
                .map(|(revision, _)| *revision)
                .collect();
            if let Some(error) = request.error(&applied_at) {
                errors.push(format!("request {number}: {error}"));
            }
        }
        errors
    }
}

impl Request {
    /// `applied_at` has the revisions at which the request took effect.
    fn error(&self, applied_at: &[u64]) -> Option<String> {
        let outcomes: BTreeSet<String> = self
            .responses
            .iter()
            .map(|response| format!("{response:?}"))
            .collect();
        if applied_at.len() > 1 {
            return Some(format!("applied at {applied_at:?}"));
        }
        if outcomes.len() > 1 {
            return Some(format!("got different responses: {outcomes:?}"));
        }
        match (self.responses.first()?, applied_at) {
            (Outcome::Applied(revision), [at]) if revision.get() == *at => None,
            (Outcome::Refused { .. }, []) => None,
            (outcomes, applied_at) => Some(format!("got {outcomes:?} but was applied at {applied_at:?}")),
        }
    }
}

fn apply_one(state: &mut MemoryState, at: usize, txn: &Txn) -> Outcome {
    let mut batch = Overlay::new(state);
    let outcome =
        state_machine::apply(&mut batch, at as u64 + 1, txn).expect("an in-memory state can be read");
    let changes = batch.into_changes();
    state.write(changes);
    outcome
}

fn summary(state: &MemoryState) -> StateSummary {
    state_machine::summary(state).expect("an in-memory state can be read")
}

/// Revision and mark of every broadcast in the history.
fn marks(state: &MemoryState) -> Vec<(u64, u64)> {
    let pairs = state
        .scan(Table::Events, &[], None, usize::MAX)
        .expect("an in-memory state can be read");
    let mark = |(key, bytes): &(Bytes, Bytes)| {
        let event = state_machine::decode_event(key, bytes).expect("written by the state machine");
        match event.body {
            EventBody::Broadcast { data, .. } => {
                let mark = data[..].try_into().expect("marks have eight bytes");
                Some((event.revision.get(), u64::from_be_bytes(mark)))
            }
            EventBody::Crud { .. } => None,
        }
    };
    pairs.iter().filter_map(mark).collect()
}

#[test]
fn each_request_is_applied_at_most_once_and_all_nodes_agree() {
    let mut ok_value = 0;
    for seed in 0..SEEDS {
        let world = World::new(seed, false).run();
        let errors = world.errors();
        assert!(errors.is_empty(), "seed {seed}: {errors:#?}");
        ok_value += world
            .requests
            .iter()
            .filter(|request| !request.responses.is_empty())
            .count();
    }
    // Without enough answered requests the test would prove nothing.
    assert!(ok_value as u64 > SEEDS * 10, "{ok_value}");
}

#[test]
fn a_retry_with_a_new_id_is_detected_as_applied_twice() {
    let caught = (0..200)
        .filter(|seed| !World::new(*seed, true).run().errors().is_empty())
        .count();
    assert!(caught > 100, "{caught} of 200");
}
