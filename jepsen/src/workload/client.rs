//! One client of a workload: its process id, its node, its random numbers and its connections.

use super::context::RunContext;
use crate::{
    cluster::node_table::NodeEntry,
    connection::{AdminRequest, Connection, NoResponse, Reply},
    history::{End, recorder::Process},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::{collections::HashMap, time::Duration};
use tokio::time::sleep;

/// Longer than a node searches for a quorum (5 s), so that the client receives the node's own response.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_millis(6_500);
/// Every fourth client uses a random node, so that it can observe one node behind another. Not all do,
/// because a paused node blocks its clients, and soon none would be left for the others.
const ROAMING_EVERY: u64 = 4;
/// Pause after a failed connection, so that a dead node does not get thousands of requests.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub struct Client {
    /// Its number within the workload.
    pub number: u64,
    pub process: Process,
    pub random: StdRng,
    context: RunContext,
    connections: HashMap<usize, Connection>,
    /// Whether the node was up during the whole last request, so that an unexpected response is an error.
    was_up: bool,
}

/// What a lost response means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The operation has no effect, so a lost response counts as a failure.
    Read,
    /// Without a response it is unknown whether the operation took effect.
    Write,
}

impl Client {
    pub fn new(context: &RunContext, workload: &str, number: u64, clients: u64) -> Self {
        let salt = workload.bytes().fold(number, |salt, byte| {
            salt.wrapping_mul(257).wrapping_add(u64::from(byte))
        });
        Client {
            number,
            process: Process::first(number, clients),
            random: StdRng::seed_from_u64(context.seed ^ salt),
            context: context.clone(),
            connections: HashMap::new(),
            was_up: false,
        }
    }

    /// The node for the next request.
    pub async fn node_entry(&mut self) -> Option<NodeEntry> {
        let node_entries = self.context.node_table.node_entries();
        if node_entries.is_empty() {
            sleep(RETRY_PAUSE).await;
            return None;
        }
        let roams = self.number % ROAMING_EVERY == ROAMING_EVERY - 1;
        let at = if roams {
            self.random.random_range(0..node_entries.len())
        } else {
            self.number as usize % node_entries.len()
        };
        Some(node_entries[at].clone())
    }

    /// Sends a request to a node's Admin API.
    pub async fn send(&mut self, node_entry: &NodeEntry, request: AdminRequest) -> Result<Reply, NoResponse> {
        // By number and not by address, because a replacement node has the same address.
        let connection = self
            .connections
            .entry(node_entry.number)
            .or_insert_with(|| Connection::to(node_entry.host.admin));
        let up = self.context.node_table.up_since(node_entry.number);
        let result = connection.send(request, RESPONSE_TIMEOUT).await;
        self.was_up = up.is_some() && self.context.node_table.up_since(node_entry.number) == up;
        if matches!(result, Err(NoResponse::NotSent(_))) {
            sleep(RETRY_PAUSE).await;
        }
        result
    }

    /// The outcome of an operation. `parse` accepts the responses that the API guarantees.
    pub fn outcome<A>(
        &self,
        what: &str,
        effect: Effect,
        result: Result<Reply, NoResponse>,
        parse: impl FnOnce(&Reply) -> Option<A>,
    ) -> End<A> {
        let unknown = |reason: String| match effect {
            Effect::Read => End::Fail(reason),
            Effect::Write => End::Info(reason),
        };
        let reply = match result {
            Ok(reply) => reply,
            Err(NoResponse::NotSent(reason)) => return End::Fail(format!("not sent: {reason}")),
            Err(no_response) => return unknown(no_response.to_string()),
        };
        if let Some(response) = parse(&reply) {
            return End::Ok(response);
        }
        match reply.status {
            // 503 guarantees that nothing was changed. The checkers verify that.
            503 => End::Fail(reply.summary()),
            504 => unknown(reply.summary()),
            _ => {
                if self.was_up {
                    self.context
                        .unexpected_responses
                        .record(format!("{what}: {}", reply.summary()));
                }
                unknown(reply.summary())
            }
        }
    }

    /// Pauses between two operations. Returns `false` when the client must stop.
    pub async fn pause(&mut self) -> bool {
        let pause = self
            .context
            .mean_pause
            .mul_f64(self.random.random_range(0.0..2.0));
        let mut stop = self.context.stop.clone();
        let _ = tokio::time::timeout(pause, stop.wait_for(|stop| *stop)).await;
        !self.context.is_over()
    }
}
