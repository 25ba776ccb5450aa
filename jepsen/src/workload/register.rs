//! Registers: the tag of a service is read (`GET`), written (`PATCH`) and swapped (`PATCH` with `If-Match`)
//! through all nodes.
//!
//! A swap uses the value and `ETag` that a client of the group saw last, so some succeed and some fail. More
//! clients only read, so that some request always hits the moment when a node resumes or loses leadership.
//! The search for an order could not include so many reads; they are checked by their revisions.

use super::{
    client::{Client, Effect},
    context::RunContext,
    interface::{Task, Workload, WorkloadResult},
    objects::{ClientGroups, TestObject},
    stream,
};
use crate::{
    check::{
        revisions::{self, Observation},
        wgl,
    },
    cluster::node_table::NodeEntry,
    connection::{AdminRequest, Reply},
    history::{Counts, End, History, Invocation as _, Operation, edn},
    model::register::{Register, Response},
};
use http::Method;
use rand::RngExt as _;
use serde_json::json;
use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
};

const NAME: &str = "register";
/// Groups, clients per group and operations per object: as many as the search for an order can handle.
const GROUPS: usize = 2;
const CLIENTS: u64 = 5;
const OPERATIONS: u64 = 400;
/// Clients that only read.
const READERS: u64 = 12;
/// In exported histories, the process that created the registers. Clients have small numbers.
const CREATOR: u64 = 1 << 40;

/// The value that the group's clients saw last, and the revision that wrote it.
type LastSeen = Mutex<(u64, u64)>;
type Object = TestObject<Register, Extra>;

struct Extra {
    initial: u64,
    last_seen: LastSeen,
}

pub struct Registers {
    shared: Arc<Shared>,
}

struct Shared {
    context: RunContext,
    groups: ClientGroups<Register, Extra>,
    observations: Mutex<Vec<Observation>>,
    /// How the requests of the readers ended.
    reads: Mutex<Counts>,
}

impl Registers {
    pub fn new(context: &RunContext) -> Self {
        let groups = ClientGroups::new(GROUPS);
        Registers {
            shared: Arc::new(Shared {
                context: context.clone(),
                groups,
                observations: Mutex::default(),
                reads: Mutex::default(),
            }),
        }
    }
}

impl Workload for Registers {
    fn name(&self) -> &'static str {
        NAME
    }

    fn clients(&self, context: &RunContext) -> Vec<Task> {
        let writers = GROUPS as u64 * CLIENTS;
        let clients = writers + READERS;
        let task = |number: u64| -> Task {
            let client = Client::new(context, NAME, number, clients);
            let shared = Arc::clone(&self.shared);
            if number >= writers {
                return Box::pin(async move { shared.read(client).await });
            }
            Box::pin(async move { shared.run_client(client, (number / CLIENTS) as usize).await })
        };
        (0..clients).map(task).collect()
    }

    fn finish<'a>(&'a self, _: &'a RunContext) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async {})
    }

    fn evaluate(&self) -> WorkloadResult {
        let (histories, mut counts) = self.shared.groups.histories();
        counts.add(*self.shared.reads.lock().unwrap_or_else(PoisonError::into_inner));
        let mut workload_result = WorkloadResult {
            counts,
            ..WorkloadResult::default()
        };
        let mut exported = Vec::new();
        for (target, (name, history)) in self.shared.groups.all().iter().zip(&histories) {
            let findings = wgl::check::<Register>(name, target.extra.initial, history, wgl::BUDGET);
            let whole = with_creation(target.extra.initial, history);
            if !findings.is_clean() {
                workload_result
                    .files
                    .push((format!("{NAME}-{name}.edn"), edn::write(&whole)));
            }
            exported.push((name.as_str(), whole));
            workload_result.findings.add(findings);
            stream::sample(
                history,
                |invocation| !matches!(invocation, Register::Read),
                &mut workload_result,
            );
        }
        let observations = self
            .shared
            .observations
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        workload_result.findings.add(revisions::check(&observations));
        let keyed = || exported.iter().map(|(name, history)| (*name, history));
        workload_result.files.extend([
            (format!("{NAME}.edn"), edn::write_keyed(keyed())),
            (
                format!("{NAME}-elle.edn"),
                edn::write_transactions(keyed(), Register::transaction),
            ),
        ]);
        workload_result.remarks.push(format!(
            "{} registers, {} revisions observed",
            histories.len(),
            observations.len()
        ));
        workload_result
    }
}

impl Shared {
    async fn run_client(&self, mut client: Client, group: usize) {
        while client.pause().await {
            let Some(node_entry) = client.node_entry().await else {
                continue;
            };
            let set_up = self.set_up(&mut client, &node_entry);
            let Some(object) = self.groups.object(group, set_up).await else {
                continue;
            };
            let (from, at) = *object
                .extra
                .last_seen
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            let invocation = match client.random.random_range(0..4) {
                0 | 1 => Register::Read,
                2 => Register::Write(self.context.number()),
                _ => Register::Cas {
                    from,
                    to: self.context.number(),
                },
            };
            self.run_operation(&mut client, &node_entry, &object, invocation, at)
                .await;
        }
    }

    /// A client that only reads.
    async fn read(&self, mut client: Client) {
        while client.pause().await {
            let (Some(node_entry), Some(object)) = (client.node_entry().await, self.groups.newest()) else {
                continue;
            };
            let invoked = self.context.clock.now();
            let request = AdminRequest::new(Method::GET, format!("/services/{}?wait=local", object.name));
            let result = client.send(&node_entry, request).await;
            let reply_copy = result.as_ref().ok().cloned();
            let end = client.outcome("read", Effect::Read, result, |reply| {
                response(Register::Read, reply)
            });
            let mut count = Counts::default();
            match end {
                End::Ok(_) => count.ok = 1,
                End::Fail(_) | End::Info(_) => count.fail = 1,
            }
            self.reads
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .add(count);
            if let (End::Ok(response), Some(reply)) = (end, reply_copy) {
                let client_name = format!("read by client {} at node {}", client.number, node_entry.number);
                self.observe(&object, invoked, Register::Read, response, &reply, client_name);
            }
        }
    }

    /// Creates a register. If the outcome is unknown, it is not used.
    async fn set_up(&self, client: &mut Client, node_entry: &NodeEntry) -> Option<Object> {
        let value = self.context.number();
        let name = format!("register-{value}");
        let body = json!({"name": name, "host": "origin.test", "tags": [tag(value)]});
        let request = AdminRequest::new(Method::POST, "/services?wait=local").json(body);
        let reply = client
            .send(node_entry, request)
            .await
            .ok()
            .filter(|reply| reply.status == 201)?;
        let extra = Extra {
            initial: value,
            last_seen: Mutex::new((value, reply.etag()?)),
        };
        Some(TestObject::new(self.context.clock, name, OPERATIONS, extra))
    }

    async fn run_operation(
        &self,
        client: &mut Client,
        node_entry: &NodeEntry,
        object: &Object,
        invocation: Register,
        at: u64,
    ) {
        let target = format!("/services/{}?wait=local", object.name);
        let request = match invocation {
            Register::Read => AdminRequest::new(Method::GET, target),
            Register::Write(value) => {
                AdminRequest::new(Method::PATCH, target).json(json!({"tags": [tag(value)]}))
            }
            Register::Cas { to, .. } => {
                let request = AdminRequest::new(Method::PATCH, target).json(json!({"tags": [tag(to)]}));
                request.header("if-match", format!("\"{at}\""))
            }
        };
        let effect = if invocation == Register::Read {
            Effect::Read
        } else {
            Effect::Write
        };
        let invoked = self.context.clock.now();
        let (mut process, mut reply_copy) = (client.process, None);
        let action = async {
            let result = client.send(node_entry, request).await;
            reply_copy = result.as_ref().ok().cloned();
            client.outcome(invocation.name(), effect, result, |reply| {
                response(invocation, reply)
            })
        };
        let end = object
            .record(&mut process, node_entry.number, invocation, action)
            .await;
        client.process = process;
        if let (End::Ok(response), Some(reply)) = (end, reply_copy) {
            let client_name = format!(
                "{} by process {} at node {}",
                invocation.name(),
                client.process.id(),
                node_entry.number
            );
            self.observe(object, invoked, invocation, response, &reply, client_name);
        }
    }

    /// Records the value and revisions of a response, for later swaps and for the check of revisions.
    fn observe(
        &self,
        object: &Object,
        invoked: u64,
        invocation: Register,
        response: Response,
        reply: &Reply,
        client_name: String,
    ) {
        let value = match (invocation, response) {
            (_, Response::Differs) => return,
            (Register::Read, Response::Value(value))
            | (Register::Write(value), _)
            | (Register::Cas { to: value, .. }, _) => value,
            (Register::Read, Response::Done) => return,
        };
        let (Some(revision), Some(changed)) = (reply.revision(), reply.etag()) else {
            self.context.unexpected_responses.record(format!(
                "{}: a response without a revision: {}",
                invocation.name(),
                reply.summary()
            ));
            return;
        };
        {
            let mut last_seen = object
                .extra
                .last_seen
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            if changed > last_seen.1 {
                *last_seen = (value, changed);
            }
        }
        let observation = Observation {
            invoked,
            ended: self.context.clock.now(),
            revision,
            is_write: invocation != Register::Read,
            value: Some((object.name.clone(), changed, value)),
            client_name,
        };
        self.observations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(observation);
    }
}

/// Other checkers do not know the value with which a register was created, so it becomes a first write.
fn with_creation(initial: u64, history: &History<Register>) -> History<Register> {
    let creation = Operation {
        process: CREATOR,
        node: 0,
        invocation: Register::Write(initial),
        invoked: 0,
        ended: 0,
        end: End::Ok(Response::Done),
    };
    let operations = history.operations().iter().cloned();
    History::new([creation].into_iter().chain(operations).collect())
}

fn tag(value: u64) -> String {
    format!("v{value}")
}

fn response(invocation: Register, reply: &Reply) -> Option<Response> {
    match (invocation, reply.status) {
        (Register::Read, 200) => {
            let tags = reply.json()["tags"].clone();
            let value = tags[0].as_str()?.strip_prefix('v')?.parse().ok()?;
            Some(Response::Value(value))
        }
        (Register::Write(_) | Register::Cas { .. }, 200) => Some(Response::Done),
        (Register::Cas { .. }, 412) => Some(Response::Differs),
        _ => None,
    }
}
