//! Rollbacks: clients write the cells of an object, each a service, while another one rolls the object back to a
//! state that it has read before.

use super::{
    client::{Client, Effect},
    context::RunContext,
    interface::{Task, Workload, WorkloadResult},
    objects::{ClientGroups, TestObject},
    stream,
};
use crate::{
    check::rollbacks::{self, CELLS, Cells, Response, Values},
    cluster::node_table::NodeEntry,
    connection::{AdminRequest, Reply},
    history::{End, Invocation as _, edn},
};
use http::Method;
use rand::RngExt as _;
use serde_json::{Value, json};
use std::{future::Future, pin::Pin, sync::Arc};

const NAME: &str = "rollback";
const GROUPS: usize = 2;
/// The first client of a group rolls back, the others write.
const CLIENTS: u64 = 4;
const OPERATIONS: u64 = 300;

/// With the values at its creation.
type Object = TestObject<Cells, Values>;

pub struct Rollbacks {
    shared: Arc<Shared>,
}

struct Shared {
    context: RunContext,
    groups: ClientGroups<Cells, Values>,
}

impl Rollbacks {
    pub fn new(context: &RunContext) -> Self {
        Rollbacks {
            shared: Arc::new(Shared {
                context: context.clone(),
                groups: ClientGroups::new(GROUPS),
            }),
        }
    }
}

impl Workload for Rollbacks {
    fn name(&self) -> &'static str {
        NAME
    }

    fn clients(&self, context: &RunContext) -> Vec<Task> {
        let clients = GROUPS as u64 * CLIENTS;
        let task = |number: u64| -> Task {
            let client = Client::new(context, NAME, number, clients);
            let (shared, group) = (Arc::clone(&self.shared), (number / CLIENTS) as usize);
            Box::pin(async move { shared.run_client(client, group).await })
        };
        (0..clients).map(task).collect()
    }

    fn finish<'a>(&'a self, _: &'a RunContext) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async {})
    }

    fn evaluate(&self) -> WorkloadResult {
        let (histories, counts) = self.shared.groups.histories();
        let mut workload_result = WorkloadResult {
            counts,
            ..WorkloadResult::default()
        };
        let (mut done, mut refused) = (0, 0);
        for (object, (name, history)) in self.shared.groups.all().iter().zip(&histories) {
            workload_result
                .findings
                .add(rollbacks::check(name, object.extra, history));
            for operation in history.operations() {
                match (operation.invocation, operation.response()) {
                    (Cells::Rollback { .. }, Some(Response::Conflict)) => refused += 1,
                    (Cells::Rollback { .. }, Some(_)) => done += 1,
                    _ => {}
                }
            }
            let is_write = |invocation: &Cells| !matches!(invocation, Cells::Read);
            stream::sample(history, is_write, &mut workload_result);
        }
        let keyed = histories.iter().map(|(name, history)| (name.as_str(), history));
        workload_result
            .files
            .push((format!("{NAME}.edn"), edn::write_keyed(keyed)));
        workload_result.remarks.push(format!(
            "{done} rollbacks, {refused} refused because of a concurrent write"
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
            if client.number.is_multiple_of(CLIENTS) {
                self.roll_back(&mut client, &node_entry, &object).await;
                continue;
            }
            let invocation = match client.random.random_range(0..3) {
                0 => Cells::Read,
                _ => Cells::Write {
                    cell: client.random.random_range(0..CELLS),
                    value: self.context.number(),
                },
            };
            self.run_operation(&mut client, &node_entry, &object, invocation)
                .await;
        }
    }

    /// Reads a state, lets the others write, reads again, and restores the first state.
    async fn roll_back(&self, client: &mut Client, node_entry: &NodeEntry, object: &Object) {
        let Some(to) = self.read_revision(client, node_entry, object).await else {
            return;
        };
        if !client.pause().await || !client.pause().await {
            return;
        }
        if let Some(seen) = self.read_revision(client, node_entry, object).await {
            self.run_operation(client, node_entry, object, Cells::Rollback { to, seen })
                .await;
        }
    }

    async fn read_revision(
        &self,
        client: &mut Client,
        node_entry: &NodeEntry,
        object: &Object,
    ) -> Option<u64> {
        match self.run_operation(client, node_entry, object, Cells::Read).await {
            End::Ok(Response::State { revision, .. }) => Some(revision),
            _ => None,
        }
    }

    /// Creates the cells. If an outcome is unknown, they are not used.
    async fn set_up(&self, client: &mut Client, node_entry: &NodeEntry) -> Option<Object> {
        let name = format!("cells-{}", self.context.number());
        let mut values = [0; CELLS];
        for (cell, value) in values.iter_mut().enumerate() {
            *value = self.context.number();
            let body =
                json!({"name": service(&name, cell), "host": "origin.test", "tags": tags(&name, *value)});
            let request = AdminRequest::new(Method::POST, "/services?wait=local").json(body);
            let created = client.send(node_entry, request).await.ok();
            created.filter(|reply| reply.status == 201)?;
        }
        Some(TestObject::new(self.context.clock, name, OPERATIONS, values))
    }

    async fn run_operation(
        &self,
        client: &mut Client,
        node_entry: &NodeEntry,
        object: &Object,
        invocation: Cells,
    ) -> End<Response> {
        let name = &object.name;
        let (request, effect) = match invocation {
            Cells::Read => {
                let target = format!("/services?tags={name}&min_revision=0");
                (AdminRequest::new(Method::GET, target), Effect::Read)
            }
            Cells::Write { cell, value } => {
                let target = format!("/services/{}?wait=local", service(name, cell));
                let request = AdminRequest::new(Method::PATCH, target);
                (request.json(json!({"tags": tags(name, value)})), Effect::Write)
            }
            Cells::Rollback { to, seen } => {
                let cells = (0..CELLS).map(|cell| format!("services/{}", service(name, cell)));
                let body = json!({"to": to, "if_revision": seen, "entities": cells.collect::<Vec<_>>()});
                let request = AdminRequest::new(Method::POST, "/troop/history/rollback?wait=local");
                (request.json(body), Effect::Write)
            }
        };
        let mut process = client.process;
        let action = async {
            let result = client.send(node_entry, request).await;
            client.outcome(invocation.name(), effect, result, |reply| {
                response(name, invocation, reply)
            })
        };
        let end = object
            .record(&mut process, node_entry.number, invocation, action)
            .await;
        client.process = process;
        end
    }
}

fn service(object: &str, cell: usize) -> String {
    format!("{object}-{cell}")
}

fn tags(object: &str, value: u64) -> Value {
    json!([object, format!("v{value}")])
}

fn response(object: &str, invocation: Cells, reply: &Reply) -> Option<Response> {
    match (invocation, reply.status) {
        (Cells::Read, 200) => Some(Response::State {
            revision: reply.revision()?,
            values: values(object, &reply.json())?,
        }),
        (Cells::Write { .. } | Cells::Rollback { .. }, 200) => Some(Response::Done {
            revision: reply.revision()?,
        }),
        (Cells::Rollback { .. }, 409 | 412) => Some(Response::Conflict),
        _ => None,
    }
}

/// The value of each cell, from a list of services.
fn values(object: &str, list: &Value) -> Option<Values> {
    let services = list["data"].as_array()?;
    let mut values = [0; CELLS];
    for (cell, value) in values.iter_mut().enumerate() {
        let name = service(object, cell);
        let service = services.iter().find(|service| service["name"] == name.as_str())?;
        let mut tags = service["tags"].as_array()?.iter().filter_map(Value::as_str);
        *value = tags.find_map(|tag| tag.strip_prefix('v')?.parse().ok())?;
    }
    Some(values)
}
