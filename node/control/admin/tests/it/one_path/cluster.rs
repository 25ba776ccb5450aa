//! An Admin API on a store that keeps its log. A copy can start from any point of that log, and writes of others can
//! overtake a proposal.

use crate::single_node::SingleNode;
use bytes::Bytes;
use futures_util::{StreamExt as _, future::BoxFuture};
use http::Request;
use serde_json::Value;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, LazyLock, Mutex},
    time::Duration,
};
use tokio::sync::watch;
use troop_admin::{Admin, AdminParts, Body, Caller, ConfigStore, Options, Role};
use troop_catalog::Catalog;
use troop_schema::Registry;
use troop_store::{
    EventBody, EventPage, EventsError, MemoryStore, Outcome, ProposeError, ReadError, ReadView, Revision,
    Store, Txn, ViewError, WritableStore, read, state::StateSummary,
};
use troop_writer::feature_level::{LackingNodes, NodeVersions};

static CATALOG: LazyLock<Arc<Catalog>> = LazyLock::new(|| {
    let schemas = troop_plugins::bundled()
        .iter()
        .map(|plugin| plugin.schema())
        .collect();
    Arc::new(Catalog::new(Arc::new(Registry::new(schemas).unwrap())))
});

pub struct Cluster {
    pub admin: Arc<Admin>,
    pub store: Arc<LoggedStore>,
    /// The newest feature level that another node knows.
    level: u32,
}

#[derive(Default)]
pub struct LoggedStore {
    memory: MemoryStore,
    /// The entry of revision N is at index N - 1.
    log: Mutex<Vec<Txn>>,
    /// Before each proposal, the next group of these entries is applied.
    pub overtaking: Mutex<VecDeque<Vec<Txn>>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Reply {
    pub status: u16,
    pub body: Value,
    pub warnings: Vec<String>,
    /// The revision that names the guard which the write has begun.
    pub guard: Option<u64>,
}

/// Records by their entity and id. `None` stands for a deletion.
pub type Records = BTreeMap<(String, String), Option<Value>>;

struct OtherNode(u32);

impl NodeVersions for OtherNode {
    fn lacking(&self, level: u32) -> BoxFuture<'_, Result<LackingNodes, String>> {
        let older = Vec::from_iter((level > self.0).then(|| "n2".to_owned()));
        Box::pin(async {
            Ok(LackingNodes {
                older,
                silent: Vec::new(),
            })
        })
    }
}

impl Cluster {
    pub fn new(level: u32) -> Cluster {
        let store = Arc::new(LoggedStore::default());
        let node = SingleNode::new(store.clone(), Vec::new());
        let plugins = CATALOG.registry().descriptors().clone();
        let admin = Admin::new(AdminParts {
            store: ConfigStore::new(store.clone(), Arc::new(OtherNode(level)), None, plugins),
            catalog: Arc::clone(&CATALOG).into(),
            serving: node.clone(),
            cluster: node.clone(),
            node_info: node,
            options: Options::default(),
        });
        Cluster { admin, store, level }
    }

    pub fn revision(&self) -> u64 {
        self.store.applied().borrow().get()
    }

    pub fn log_len(&self) -> usize {
        self.store.log.lock().unwrap().len()
    }

    pub fn log_after(&self, len: usize) -> Vec<Txn> {
        self.store.log.lock().unwrap()[len..].to_vec()
    }

    /// Another cluster with the first entries of this one.
    pub fn copy(&self, len: usize) -> Cluster {
        let copy = Cluster::new(self.level);
        for txn in &self.store.log.lock().unwrap()[..len] {
            copy.store.apply(txn).unwrap();
        }
        copy
    }

    /// The same cluster, after its other node has changed to a release that knows `level`.
    pub fn beside_a_node_of(mut self, level: u32) -> Cluster {
        self.level = level;
        self.copy(self.log_len())
    }

    /// What the revisions after `since` have written, each with its revision.
    pub fn written_after(&self, since: u64) -> BTreeMap<u64, Records> {
        let mut written = BTreeMap::<u64, Records>::new();
        for event in self
            .store
            .events(Revision::new(since), usize::MAX)
            .unwrap()
            .events
        {
            if let EventBody::Crud {
                schema, id, entity, ..
            } = event.body
            {
                let id = uuid::Uuid::from_slice(&id).unwrap().to_string();
                let after = entity.map(|json| serde_json::from_slice(&json).unwrap());
                written
                    .entry(event.revision.get())
                    .or_default()
                    .insert((schema, id), after);
            }
        }
        written
    }

    /// The actor and the comment of a revision.
    pub fn note(&self, revision: u64) -> (String, String) {
        let note = read(&*self.store, |view| view.history().note(Revision::new(revision)));
        let note = note.unwrap().unwrap();
        (note.actor, note.comment.unwrap_or_default())
    }

    /// The entities that a role sees.
    pub async fn records(&self, role: &str) -> Records {
        let (_, text) = self.respond(role, "GET /troop/records", &Value::Null, None).await;
        let lines = text.lines().skip(1);
        let records = lines.map(|line| serde_json::from_str::<(String, Value)>(line).unwrap());
        let keyed = |(entity, record): (String, Value)| {
            ((entity, record["id"].as_str().unwrap().to_owned()), Some(record))
        };
        records.map(keyed).collect()
    }

    /// `request` is a method and a path. The token has the name of its role.
    pub async fn send(&self, role: &str, request: &str, body: &Value) -> Reply {
        self.send_with_key(role, request, body, None).await
    }

    pub async fn send_with_key(&self, role: &str, request: &str, body: &Value, key: Option<&str>) -> Reply {
        let (head, text) = self.respond(role, request, body, key).await;
        let values = |name| {
            head.headers
                .get_all(name)
                .iter()
                .map(|value| value.to_str().unwrap())
        };
        Reply {
            status: head.status.as_u16(),
            body: serde_json::from_str(&text).unwrap_or_default(),
            warnings: values("x-troop-warning").map(str::to_owned).collect(),
            guard: values("x-troop-guard").next().map(|text| text.parse().unwrap()),
        }
    }

    /// Sends a request that must succeed.
    pub async fn must(&self, role: &str, request: &str, body: Value) -> Reply {
        let reply = self.send(role, request, &body).await;
        assert!(reply.status < 300, "{request} {body}: {reply:?}");
        reply
    }

    async fn respond(
        &self,
        role: &str,
        request: &str,
        body: &Value,
        key: Option<&str>,
    ) -> (http::response::Parts, String) {
        let (method, path) = request.split_once(' ').unwrap();
        let caller = Caller {
            name: role.to_owned(),
            role: read(&*self.store, |view| Role::find(view, role))
                .unwrap()
                .unwrap(),
            token: Some(role.to_owned()),
        };
        let mut request = Request::builder().method(method).uri(path).extension(caller);
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        let request = request.header("content-type", "application/json");
        let response = self
            .admin
            .respond(request.body(Bytes::from(body.to_string())).unwrap());
        let (head, body) = response.await.into_parts();
        let bytes = match body {
            Body::Whole(bytes) => bytes.to_vec(),
            Body::Stream(stream) => stream.collect::<Vec<_>>().await.concat(),
            Body::File(parts) => parts.map(Result::unwrap).collect::<Vec<_>>().await.concat(),
        };
        (head, String::from_utf8(bytes).unwrap())
    }
}

impl Reply {
    pub fn message(&self) -> &str {
        self.body["message"].as_str().unwrap_or_default()
    }
}

impl LoggedStore {
    fn apply(&self, txn: &Txn) -> Result<Outcome, ProposeError> {
        let outcome = self.memory.apply(txn)?;
        self.log.lock().unwrap().push(txn.clone());
        Ok(outcome)
    }
}

impl WritableStore for LoggedStore {
    fn propose(&self, txn: Txn, _: Duration) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        let others = self.overtaking.lock().unwrap().pop_front();
        for other in others.iter().flatten() {
            self.apply(other).unwrap();
        }
        let outcome = self.apply(&txn);
        Box::pin(async { outcome })
    }
}

impl Store for LoggedStore {
    fn read_dyn(&self, f: &mut dyn FnMut(&dyn ReadView)) {
        self.memory.read_dyn(f);
    }

    fn summary(&self) -> Result<StateSummary, ViewError> {
        self.memory.summary()
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.memory.applied()
    }

    fn linearize(&self, within: Duration) -> BoxFuture<'_, Result<Revision, ReadError>> {
        self.memory.linearize(within)
    }

    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
        self.memory.events(after, limit)
    }
}
