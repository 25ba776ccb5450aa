//! Foreign keys: clients create and delete a service and its routes.

use super::{
    client::{Client, Effect},
    context::RunContext,
    interface::{Task, Workload, WorkloadResult},
    objects::{ClientGroups, TestObject},
    stream,
};
use crate::{
    check::wgl,
    cluster::node_table::NodeEntry,
    connection::{AdminRequest, Reply},
    history::{End, Invocation as _, edn},
    model::family::{CHILDREN_MAX, Family, Response, State},
};
use http::Method;
use rand::RngExt as _;
use serde_json::json;
use std::{
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};
use uuid::Uuid;

const NAME: &str = "family";
const GROUPS: usize = 2;
const CLIENTS: u64 = 4;
const OPERATIONS: u64 = 250;

struct Extra {
    /// The service always has the same id, so that routes can refer to it by id.
    id: Uuid,
    next_child: AtomicU32,
}

type Object = TestObject<Family, Extra>;

pub struct Families {
    shared: Arc<Shared>,
}

struct Shared {
    context: RunContext,
    groups: ClientGroups<Family, Extra>,
}

impl Families {
    pub fn new(context: &RunContext) -> Self {
        Families {
            shared: Arc::new(Shared {
                context: context.clone(),
                groups: ClientGroups::new(GROUPS),
            }),
        }
    }
}

impl Workload for Families {
    fn name(&self) -> &'static str {
        NAME
    }

    fn clients(&self, context: &RunContext) -> Vec<Task> {
        let clients = GROUPS as u64 * CLIENTS;
        let task = |number: u64| -> Task {
            let client = Client::new(context, NAME, number, clients);
            let shared = Arc::clone(&self.shared);
            Box::pin(async move { shared.run_client(client, (number / CLIENTS) as usize).await })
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
        for (name, history) in &histories {
            let findings = wgl::check::<Family>(name, State::default(), history, wgl::BUDGET);
            if !findings.is_clean() {
                workload_result
                    .files
                    .push((format!("{NAME}-{name}.edn"), edn::write(history)));
            }
            workload_result.findings.add(findings);
            stream::sample(
                history,
                |invocation| !matches!(invocation, Family::Read),
                &mut workload_result,
            );
        }
        let keyed = histories.iter().map(|(name, history)| (name.as_str(), history));
        workload_result
            .files
            .push((format!("{NAME}.edn"), edn::write_keyed(keyed)));
        workload_result
            .remarks
            .push(format!("{} families", histories.len()));
        workload_result
    }
}

impl Shared {
    async fn run_client(&self, mut client: Client, group: usize) {
        while client.pause().await {
            let Some(node_entry) = client.node_entry().await else {
                continue;
            };
            let new_object = async {
                let number = self.context.number();
                let extra = Extra {
                    id: Uuid::from_u64_pair(0x6661_6d69_6c79_4000, 0x8000_0000_0000_0000 | number),
                    next_child: AtomicU32::new(0),
                };
                Some(TestObject::new(
                    self.context.clock,
                    format!("family-{number}"),
                    OPERATIONS,
                    extra,
                ))
            };
            let Some(object) = self.groups.object(group, new_object).await else {
                continue;
            };
            let invocation = self.draw(&mut client, &object);
            self.run_operation(&mut client, &node_entry, &object, invocation)
                .await;
        }
    }

    fn draw(&self, client: &mut Client, object: &Object) -> Family {
        let created = object.extra.next_child.load(Ordering::Relaxed).min(CHILDREN_MAX);
        match client.random.random_range(0..20) {
            0..=3 => Family::CreateParent,
            4..=6 => Family::DeleteParent,
            7..=11 if created < CHILDREN_MAX => {
                let child = object.extra.next_child.fetch_add(1, Ordering::Relaxed);
                if child < CHILDREN_MAX {
                    Family::CreateChild(child)
                } else {
                    Family::Read
                }
            }
            // The last few, because older ones have mostly been deleted.
            12..=16 if created > 0 => {
                Family::DeleteChild(client.random.random_range(created.saturating_sub(4)..created))
            }
            _ => Family::Read,
        }
    }

    async fn run_operation(
        &self,
        client: &mut Client,
        node_entry: &NodeEntry,
        object: &Object,
        invocation: Family,
    ) {
        let effect = if invocation == Family::Read {
            Effect::Read
        } else {
            Effect::Write
        };
        let request = request(object, invocation);
        let mut process = client.process;
        let action = async {
            let result = client.send(node_entry, request).await;
            client.outcome(invocation.name(), effect, result, |reply| {
                response(object, invocation, reply)
            })
        };
        let _: End<Response> = object
            .record(&mut process, node_entry.number, invocation, action)
            .await;
        client.process = process;
    }
}

fn request(object: &Object, invocation: Family) -> AdminRequest {
    let (name, id) = (&object.name, object.extra.id);
    match invocation {
        Family::CreateParent => {
            let body = json!({"id": id, "name": name, "host": "origin.test"});
            AdminRequest::new(Method::POST, "/services?wait=local").json(body)
        }
        Family::DeleteParent => AdminRequest::new(Method::DELETE, format!("/services/{name}?wait=local")),
        Family::CreateChild(child) => {
            let mut body = json!({"name": route(name, child), "paths": [format!("/{}", route(name, child))]});
            // Uses both ways to create a route: below the service, and with a reference to it.
            if child % 2 == 0 {
                return AdminRequest::new(Method::POST, format!("/services/{name}/routes?wait=local"))
                    .json(body);
            }
            body["service"] = json!({"id": id});
            AdminRequest::new(Method::POST, "/routes?wait=local").json(body)
        }
        Family::DeleteChild(child) => AdminRequest::new(
            Method::DELETE,
            format!("/routes/{}?wait=local", route(name, child)),
        ),
        Family::Read => AdminRequest::new(
            Method::GET,
            format!("/services/{name}/routes?size=1000&min_revision=0"),
        ),
    }
}

fn route(family: &str, child: u32) -> String {
    format!("{family}-{child}")
}

fn response(object: &Object, invocation: Family, reply: &Reply) -> Option<Response> {
    match (invocation, reply.status) {
        (Family::CreateParent | Family::CreateChild(_), 201)
        | (Family::DeleteParent | Family::DeleteChild(_), 204) => Some(Response::Done),
        // Kong: an id that is taken is a 400, a name that is taken a 409; both are here, and either may be
        // returned.
        (Family::CreateParent, 400 | 409) | (Family::DeleteParent, 400) => Some(Response::Refused),
        (Family::CreateChild(child), 404) if child % 2 == 0 => Some(Response::Refused),
        (Family::CreateChild(child), 400) if child % 2 == 1 => Some(Response::Refused),
        (Family::Read, 404) => Some(Response::Children(None)),
        (Family::Read, 200) => {
            children(&object.name, reply).map(|children| Response::Children(Some(children)))
        }
        _ => None,
    }
}

fn children(family: &str, reply: &Reply) -> Option<u64> {
    let prefix = format!("{family}-");
    let mut children = 0;
    for route in reply.json()["data"].as_array()? {
        let child: u32 = route["name"].as_str()?.strip_prefix(&prefix)?.parse().ok()?;
        children |= 1_u64.checked_shl(child)?;
    }
    Some(children)
}
