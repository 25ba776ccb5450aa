//! Sets: clients create and delete services with a common tag, and list them page by page.

use super::{
    client::{Client, Effect},
    context::RunContext,
    interface::{Task, Workload, WorkloadResult},
    objects::{ClientGroups, TestObject},
    stream,
};
use crate::{
    check::set_full::{self, Response, Set},
    cluster::node_table::NodeEntry,
    connection::{AdminRequest, Reply},
    history::{End, Invocation as _, edn},
};
use http::Method;
use rand::RngExt as _;
use serde_json::json;
use std::{
    collections::BTreeSet,
    future::Future,
    pin::Pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

const NAME: &str = "set";
const GROUPS: usize = 1;
const CLIENTS: u64 = 5;
/// Per set. Listings grow with it.
const OPERATIONS: u64 = 400;
/// Small, so that listings take several pages.
const PAGE: usize = 50;
/// Reads at the end with which the latest sets are read at all nodes: eight sets at five nodes. A run of hours has
/// hundreds of sets.
const READS_EVERYWHERE: usize = 40;
/// The number of the client that reads at the end, after those of all others.
const LAST_READER: u64 = CLIENTS;

/// With the acknowledged elements that no client has started to remove.
type Object = TestObject<Set, Mutex<Vec<u64>>>;

pub struct Sets {
    shared: Arc<Shared>,
}

struct Shared {
    context: RunContext,
    groups: ClientGroups<Set, Mutex<Vec<u64>>>,
    /// Whether the last reads were made. A run that failed has none.
    has_finished: AtomicBool,
}

impl Sets {
    pub fn new(context: &RunContext) -> Self {
        Sets {
            shared: Arc::new(Shared {
                context: context.clone(),
                groups: ClientGroups::new(GROUPS),
                has_finished: AtomicBool::new(false),
            }),
        }
    }
}

impl Workload for Sets {
    fn name(&self) -> &'static str {
        NAME
    }

    fn clients(&self, context: &RunContext) -> Vec<Task> {
        let task = |number: u64| -> Task {
            let client = Client::new(context, NAME, number, CLIENTS + 1);
            let shared = Arc::clone(&self.shared);
            Box::pin(async move { shared.run_client(client).await })
        };
        (0..CLIENTS).map(task).collect()
    }

    /// Reads the latest sets once more at every node, and each older one at one node.
    fn finish<'a>(&'a self, context: &'a RunContext) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async move {
            self.shared.has_finished.store(true, Ordering::Relaxed);
            let mut client = Client::new(context, NAME, LAST_READER, CLIENTS + 1);
            let node_entries = context.node_table.node_entries();
            let objects = self.shared.groups.all();
            let latest = READS_EVERYWHERE.div_ceil(node_entries.len().max(1));
            let older = objects.len().saturating_sub(latest);
            for (at, object) in objects.iter().enumerate() {
                for (node, node_entry) in node_entries.iter().enumerate() {
                    if at >= older || at % node_entries.len() == node {
                        self.shared
                            .run_operation(&mut client, node_entry, object, Set::Read)
                            .await;
                    }
                }
            }
        })
    }

    fn evaluate(&self) -> WorkloadResult {
        let (histories, counts) = self.shared.groups.histories();
        let mut workload_result = WorkloadResult {
            counts,
            ..WorkloadResult::default()
        };
        for (name, history) in &histories {
            workload_result.findings.add(set_full::check(name, history));
            if self.shared.has_finished.load(Ordering::Relaxed) && !has_last_read(history) {
                workload_result
                    .findings
                    .undecided("set", name, "no last read was answered");
            }
            stream::sample(
                history,
                |invocation| !matches!(invocation, Set::Read),
                &mut workload_result,
            );
        }
        let keyed = histories.iter().map(|(name, history)| (name.as_str(), history));
        workload_result
            .files
            .push((format!("{NAME}.edn"), edn::write_keyed(keyed)));
        workload_result.remarks.push(format!(
            "{} sets, {} elements",
            histories.len(),
            workload_result.findings.checked
        ));
        workload_result
    }
}

/// Whether there was a read after all other operations. Without it, lost elements may go unnoticed.
fn has_last_read(history: &crate::history::History<Set>) -> bool {
    let is_last_reader = |process: u64| process % (CLIENTS + 1) == LAST_READER;
    history
        .operations()
        .iter()
        .any(|operation| is_last_reader(operation.process) && operation.response().is_some())
}

impl Shared {
    async fn run_client(&self, mut client: Client) {
        while client.pause().await {
            let Some(node_entry) = client.node_entry().await else {
                continue;
            };
            let new_object = async {
                let name = format!("set-{}", self.context.number());
                Some(TestObject::new(
                    self.context.clock,
                    name,
                    OPERATIONS,
                    Mutex::default(),
                ))
            };
            let Some(object) = self.groups.object(0, new_object).await else {
                continue;
            };
            // A set grows and then shrinks, so that long runs do not fill the store.
            let additions = if object.is_half_done() { 2 } else { 12 };
            let invocation = match client.random.random_range(0..20) {
                0..4 => Set::Read,
                drawn if drawn < 4 + additions => Set::Add(self.context.number()),
                _ => match take_one(&mut client, &object) {
                    Some(element) => Set::Remove(element),
                    None => Set::Add(self.context.number()),
                },
            };
            self.run_operation(&mut client, &node_entry, &object, invocation)
                .await;
        }
    }

    async fn run_operation(
        &self,
        client: &mut Client,
        node_entry: &NodeEntry,
        object: &Object,
        invocation: Set,
    ) {
        let (mut process, set) = (client.process, &object.name);
        let action = async {
            match invocation {
                Set::Add(element) => {
                    let body = json!({"name": service(set, element), "host": "origin.test", "tags": [set]});
                    let result = client
                        .send(
                            node_entry,
                            AdminRequest::new(Method::POST, "/services?wait=local").json(body),
                        )
                        .await;
                    client.outcome(invocation.name(), Effect::Write, result, |reply| {
                        (reply.status == 201).then_some(Response::Done)
                    })
                }
                Set::Remove(element) => {
                    let target = format!("/services/{}?wait=local", service(set, element));
                    let result = client
                        .send(node_entry, AdminRequest::new(Method::DELETE, target))
                        .await;
                    client.outcome(invocation.name(), Effect::Write, result, |reply| {
                        (reply.status == 204).then_some(Response::Done)
                    })
                }
                Set::Read => list(client, node_entry, set).await,
            }
        };
        let end = object
            .record(&mut process, node_entry.number, invocation, action)
            .await;
        client.process = process;
        if let (Set::Add(element), End::Ok(_)) = (invocation, end) {
            object
                .extra
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(element);
        }
    }
}

/// An element to remove. No other client gets it.
fn take_one(client: &mut Client, object: &Object) -> Option<u64> {
    let mut known = object.extra.lock().unwrap_or_else(PoisonError::into_inner);
    let at = client.random.random_range(0..known.len().max(1));
    (at < known.len()).then(|| known.swap_remove(at))
}

/// Reads all pages. An element that is added or removed meanwhile may be missing or not.
async fn list(client: &mut Client, node_entry: &NodeEntry, set: &str) -> End<Response> {
    let mut elements = BTreeSet::new();
    let mut target = format!("/services?tags={set}&size={PAGE}&min_revision=0");
    loop {
        let result = client
            .send(node_entry, AdminRequest::new(Method::GET, target))
            .await;
        match client.outcome("list", Effect::Read, result, |reply| page(reply, set)) {
            End::Ok((found, next)) => {
                elements.extend(found);
                match next {
                    Some(next) => target = next,
                    None => return End::Ok(Response::Elements(elements)),
                }
            }
            End::Fail(reason) => return End::Fail(reason),
            End::Info(reason) => return End::Info(reason),
        }
    }
}

/// The elements of a page, and the path of the next page.
fn page(reply: &Reply, set: &str) -> Option<(Vec<u64>, Option<String>)> {
    if reply.status != 200 {
        return None;
    }
    let document = reply.json();
    let prefix = format!("{set}-");
    let element = |service: &serde_json::Value| service["name"].as_str()?.strip_prefix(&prefix)?.parse().ok();
    let elements = document["data"]
        .as_array()?
        .iter()
        .map(element)
        .collect::<Option<Vec<u64>>>()?;
    // Kong: `next` repeats the offset and the size but not our own parameters.
    let next = document["offset"].as_str().map(|offset| {
        format!(
            "/services?tags={set}&size={PAGE}&min_revision=0&offset={}",
            escaped(offset)
        )
    });
    Some((elements, next))
}

/// Escapes an offset for a query.
fn escaped(offset: &str) -> String {
    let escape = |c: char| match c {
        '+' => "%2B".to_owned(),
        '/' => "%2F".to_owned(),
        '=' => "%3D".to_owned(),
        c => c.to_string(),
    };
    offset.chars().map(escape).collect()
}

fn service(set: &str, element: u64) -> String {
    format!("{set}-{element}")
}
