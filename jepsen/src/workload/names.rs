//! Unique names: clients create consumers with the same username and different ids, and delete them again.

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
    model::unique_name::{Response, UniqueName},
};
use http::Method;
use rand::RngExt as _;
use serde_json::json;
use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
};
use uuid::Uuid;

const NAME: &str = "names";
const GROUPS: usize = 2;
const CLIENTS: u64 = 4;
const OPERATIONS: u64 = 300;

/// With the id that was last seen as the owner of the name, to be deleted next.
type Object = TestObject<UniqueName, Mutex<Option<u64>>>;

pub struct UniqueNames {
    shared: Arc<Shared>,
}

struct Shared {
    context: RunContext,
    groups: ClientGroups<UniqueName, Mutex<Option<u64>>>,
}

impl UniqueNames {
    pub fn new(context: &RunContext) -> Self {
        UniqueNames {
            shared: Arc::new(Shared {
                context: context.clone(),
                groups: ClientGroups::new(GROUPS),
            }),
        }
    }
}

impl Workload for UniqueNames {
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
            let findings = wgl::check::<UniqueName>(name, None, history, wgl::BUDGET);
            if !findings.is_clean() {
                workload_result
                    .files
                    .push((format!("{NAME}-{name}.edn"), edn::write(history)));
            }
            workload_result.findings.add(findings);
            stream::sample(
                history,
                |invocation| !matches!(invocation, UniqueName::Read),
                &mut workload_result,
            );
        }
        let keyed = histories.iter().map(|(name, history)| (name.as_str(), history));
        workload_result
            .files
            .push((format!("{NAME}.edn"), edn::write_keyed(keyed)));
        workload_result.remarks.push(format!("{} names", histories.len()));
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
                let name = format!("name-{}", self.context.number());
                Some(TestObject::new(
                    self.context.clock,
                    name,
                    OPERATIONS,
                    Mutex::new(None),
                ))
            };
            let Some(object) = self.groups.object(group, new_object).await else {
                continue;
            };
            let owner = *object.extra.lock().unwrap_or_else(PoisonError::into_inner);
            let invocation = match (client.random.random_range(0..6), owner) {
                (0..=1, Some(owner)) => UniqueName::Delete(owner),
                (0..=3, _) => UniqueName::Create(self.context.number()),
                _ => UniqueName::Read,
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
        invocation: UniqueName,
    ) {
        let name = &object.name;
        let (request, effect) = match invocation {
            UniqueName::Create(id) => {
                let body = json!({"id": uuid(id), "username": name});
                (
                    AdminRequest::new(Method::POST, "/consumers?wait=local").json(body),
                    Effect::Write,
                )
            }
            UniqueName::Delete(id) => (
                AdminRequest::new(Method::DELETE, format!("/consumers/{}?wait=local", uuid(id))),
                Effect::Write,
            ),
            UniqueName::Read => (
                AdminRequest::new(Method::GET, format!("/consumers/{name}?min_revision=0")),
                Effect::Read,
            ),
        };
        let mut process = client.process;
        let action = async {
            let result = client.send(node_entry, request).await;
            client.outcome(invocation.name(), effect, result, |reply| {
                response(invocation, reply)
            })
        };
        let end = object
            .record(&mut process, node_entry.number, invocation, action)
            .await;
        client.process = process;
        let mut owner = object.extra.lock().unwrap_or_else(PoisonError::into_inner);
        match (invocation, end) {
            (UniqueName::Create(id), End::Ok(Response::Done) | End::Info(_)) => *owner = Some(id),
            (UniqueName::Read, End::Ok(Response::Owner(seen))) => *owner = seen,
            _ => {}
        }
    }
}

fn uuid(id: u64) -> Uuid {
    // Kong: ids must have a valid version and variant. The number is in the low half.
    Uuid::from_u64_pair(0x7472_6f6f_7000_4000, 0x8000_0000_0000_0000 | id)
}

fn number(id: &str) -> Option<u64> {
    let (high, low) = id.parse::<Uuid>().ok()?.as_u64_pair();
    (high == 0x7472_6f6f_7000_4000).then_some(low & 0x3fff_ffff_ffff_ffff)
}

fn response(invocation: UniqueName, reply: &Reply) -> Option<Response> {
    match (invocation, reply.status) {
        (UniqueName::Create(_), 201) | (UniqueName::Delete(_), 204) => Some(Response::Done),
        (UniqueName::Create(_), 409) => Some(Response::Taken),
        (UniqueName::Read, 404) => Some(Response::Owner(None)),
        (UniqueName::Read, 200) => Some(Response::Owner(Some(number(reply.json()["id"].as_str()?)?))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_recovered_from_its_id() {
        for id in [0, 1, 77, 1 << 40] {
            assert_eq!(number(&uuid(id).to_string()), Some(id));
        }
        assert_eq!(number("00000000-0000-4000-8000-000000000001"), None);
    }
}
