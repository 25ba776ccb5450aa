//! A gateway with a store in memory, and helpers that write entities.

use crate::{origin::Origin, raw_client::TIMEOUT};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};
use troop_balancer::HealthOverride;
use troop_catalog::{Catalog, Selector};
use troop_gateway::{Gateway, GatewayOptions, ListenOptions, Plugins};
use troop_plugin_api::Plugin;
use troop_schema::{Registry, WriteContext};
use troop_store::{MemoryStore, Op, Outcome, RequestId, Revision, Txn, WritableStore, read};
use uuid::Uuid;

pub struct TestGateway {
    pub gateway: Gateway,
    pub store: Arc<MemoryStore>,
    requests: AtomicU64,
}

/// One plain listener on any port.
pub fn options() -> GatewayOptions {
    GatewayOptions {
        listeners: vec![ListenOptions::plain(any_port())],
        ..GatewayOptions::default()
    }
}

pub fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().expect("an address")
}

impl TestGateway {
    /// Starts a gateway with these options and plugins.
    pub async fn build(options: GatewayOptions, plugins: Vec<Arc<dyn Plugin>>) -> TestGateway {
        let schemas = plugins.iter().map(|p| p.schema()).collect();
        let registry = Arc::new(Registry::of_flavor(options.router_flavor, schemas).expect("a registry"));
        TestGateway::with(options, Plugins::new(registry, plugins)).await
    }

    pub async fn with(options: GatewayOptions, plugins: Plugins) -> TestGateway {
        let store = Arc::new(MemoryStore::new());
        let held = troop_gateway::ConfigStore::alone(store.clone());
        let gateway = Gateway::start(options, held, Arc::new(plugins))
            .await
            .expect("a gateway");
        TestGateway {
            gateway,
            store,
            requests: AtomicU64::new(1),
        }
    }

    /// Starts a gateway with default options and without plugins.
    pub async fn plain() -> TestGateway {
        TestGateway::build(options(), Vec::new()).await
    }

    pub fn catalog(&self) -> Arc<Catalog> {
        self.gateway.status().plugins().catalog().load()
    }

    pub fn address(&self) -> SocketAddr {
        self.gateway.addresses()[0].address.ip().expect("no unix socket")
    }

    /// Creates a service for an origin.
    pub async fn service(&self, origin: &Origin, more: Value) -> Uuid {
        let body = json!({"host": origin.address.ip().to_string(), "port": origin.address.port()});
        self.insert("services", merged(body, more)).await
    }

    /// Creates a route for a path.
    pub async fn route(&self, path: &str, service: Option<Uuid>, more: Value) -> Uuid {
        let body = json!({"paths": [path], "service": service.map(|id| json!({"id": id}))});
        self.insert("routes", merged(body, more)).await
    }

    /// Creates a service for an origin and a route for a path.
    pub async fn route_to(&self, path: &str, origin: &Origin, service: Value) -> Uuid {
        let service = self.service(origin, service).await;
        self.route(path, Some(service), json!({})).await
    }

    /// Creates an upstream with these targets, all of one weight, and a route `/x` to it.
    pub async fn upstream(&self, targets: &[String], more: Value) -> Uuid {
        let upstream = self.insert("upstreams", merged(json!({"name": "u"}), more)).await;
        for target in targets {
            let target = json!({"upstream": {"id": upstream}, "target": target});
            self.insert("targets", target).await;
        }
        let service = self.insert("services", json!({"host": "u"})).await;
        self.route("/x", Some(service), json!({})).await;
        upstream
    }

    /// Sets the health of a target, or of one of its addresses.
    pub async fn override_health(&self, upstream: Uuid, target: &str, address: Option<&str>, healthy: bool) {
        let mark = HealthOverride {
            upstream,
            target: target.to_owned(),
            address: address.map(str::to_owned),
            healthy,
        };
        let op = Op::Emit {
            channel: HealthOverride::CHANNEL.to_owned(),
            data: mark.to_bytes().into(),
            not_before_ms: None,
        };
        self.commit(Vec::new(), vec![op], Vec::new()).await;
    }

    /// Health of an upstream's addresses, by port.
    pub fn up(&self, upstream: Uuid) -> BTreeMap<u16, bool> {
        let status = self
            .gateway
            .status()
            .upstream_status(upstream)
            .expect("an upstream");
        let addresses = status.targets.iter().flat_map(|target| &target.addresses);
        addresses.map(|address| (address.port, address.up)).collect()
    }

    /// Creates an entity and waits until it is served.
    pub async fn insert(&self, schema: &str, body: Value) -> Uuid {
        let body = body.as_object().cloned().expect("an object");
        let prepared = read(&*self.store, |view| {
            self.catalog()
                .insert(view, schema, body, &mut write_context(&mut random))
        })
        .expect("a prepared write");
        let id = prepared.id;
        self.commit(prepared.guards, prepared.ops, prepared.ensures).await;
        id
    }

    /// Updates an entity and waits until the change is served.
    pub async fn update(&self, schema: &str, id: Uuid, body: Value) {
        let body = body.as_object().cloned().expect("an object");
        let selector = Selector::Id(id);
        let prepared = read(&*self.store, |view| {
            self.catalog()
                .update(view, schema, &selector, body, &mut write_context(&mut random))
        })
        .expect("a prepared write");
        self.commit(prepared.guards, prepared.ops, prepared.ensures).await;
    }

    /// Deletes an entity and waits until the change is served.
    pub async fn delete(&self, schema: &str, id: Uuid) {
        let prepared = read(&*self.store, |view| {
            self.catalog().delete(view, schema, &Selector::Id(id), 1)
        });
        let prepared = prepared.expect("a prepared write").expect("something to delete");
        self.commit(prepared.guards, prepared.ops, prepared.ensures).await;
    }

    pub async fn commit(
        &self,
        guards: Vec<troop_store::Guard>,
        ops: Vec<troop_store::Op>,
        ensures: Vec<troop_store::Ensure>,
    ) {
        let txn = Txn {
            request: RequestId {
                client: 1,
                sequence: self.requests.fetch_add(1, SeqCst),
            },
            guards,
            ops,
            ensures,
            stamped_at_ms: 1,
            actor: "test".into(),
        };
        match self.store.propose(txn, TIMEOUT).await.expect("an outcome") {
            Outcome::Applied(revision) => self.served(revision).await,
            refused => panic!("{refused:?}"),
        }
    }

    pub async fn served(&self, revision: Revision) {
        let mut served = self.gateway.served();
        let reached = served.wait_for(|now| *now >= revision);
        tokio::time::timeout(TIMEOUT, reached)
            .await
            .expect("served in time")
            .expect("a gateway");
    }

    /// Stops the gateway at once. Draining takes a second or more if the test still has a connection.
    pub async fn close(self) {
        self.gateway.join(Duration::ZERO).await;
    }

    /// Stops the gateway when its connections have ended. Returns the number of those that were cut off.
    pub async fn drain_and_close(self) -> u64 {
        // Less than the 30 s after which a silent connection ends by itself.
        self.gateway.join(Duration::from_secs(20)).await.connections_cut
    }
}

fn random() -> [u8; 16] {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let mut bytes = [0x5a; 16];
    bytes[8..].copy_from_slice(&NEXT.fetch_add(1, SeqCst).to_be_bytes());
    bytes
}

fn write_context(random: &mut dyn FnMut() -> [u8; 16]) -> WriteContext<'_> {
    WriteContext::new(1_700_000_000_000, random)
}

fn merged(mut body: Value, more: Value) -> Value {
    let object = body.as_object_mut().expect("an object");
    object.extend(more.as_object().cloned().expect("an object"));
    body
}
