//! Tests of incremental changes to the compiled configuration, with records arriving in any order.

use super::*;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use troop_plugin_api::{BackgroundTasks, LookupError};
use troop_router::{NoHeaders, RequestHead, Tls, UNSPECIFIED_ADDRESS};

fn service(id: u128, host: &str, enabled: bool) -> Value {
    json!({
        "id": Uuid::from_u128(id), "name": null, "host": host, "port": 80, "protocol": "http", "path": null, "retries": 5,
        "connect_timeout": 1000, "write_timeout": 1000, "read_timeout": 1000, "tls_verify": null, "enabled": enabled,
    })
}

fn route(id: u128, path: &str, service: Option<u128>) -> Value {
    json!({
        "id": Uuid::from_u128(id), "name": null, "protocols": ["http", "https"], "paths": [path],
        "service": service.map(|s| json!({"id": Uuid::from_u128(s)})),
    })
}

pub(super) fn write(builder: &mut ConfigBuilder, schema: &str, record: &Value) -> Result<(), CompileError> {
    let id = record["id"]
        .as_str()
        .and_then(|id| id.parse().ok())
        .expect("an id");
    builder.apply(schema, id, Some(record.to_string().as_bytes()))
}

/// A `BackgroundTasks` implementation that discards every task.
pub(super) struct NoTasks;

impl BackgroundTasks for NoTasks {
    fn spawn(&self, _name: &'static str, _task: BoxFuture<'static, ()>) {}

    fn closing(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    fn record(
        &self,
        _entity: &'static str,
        _id: Uuid,
    ) -> BoxFuture<'static, Result<Option<troop_schema::Record>, LookupError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
}

struct TestConfig {
    plugin_registry: Arc<PluginRegistry>,
    resolver: Arc<Resolver>,
    compiled: CompiledConfig,
}

impl TestConfig {
    fn new() -> Self {
        TestConfig {
            plugin_registry: Arc::new(PluginRegistry::new(Vec::new(), Arc::new(NoTasks))),
            resolver: Resolver::new(Handle::current(), &Default::default(), Arc::default()),
            compiled: CompiledConfig::default(),
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut ConfigBuilder)) {
        let mut builder = ConfigBuilder::new(self.compiled.clone(), Arc::clone(&self.plugin_registry));
        change(&mut builder);
        self.compiled = builder.finish(Revision::new(1), &self.resolver).0;
    }

    fn put(&mut self, schema: &str, record: Value) {
        self.change(|builder| write(builder, schema, &record).expect("a record"));
    }

    fn remove(&mut self, schema: &str, id: u128) {
        self.change(|builder| {
            builder
                .apply(schema, Uuid::from_u128(id), None)
                .expect("a deletion")
        });
    }

    /// Returns the host of the service that `path` is routed to.
    fn host_of_path(&self, path: &str) -> Option<String> {
        let head = RequestHead {
            method: "GET",
            host: "a.test",
            port: 80,
            path,
            query: "",
            headers: &NoHeaders,
            tls: Tls::Plain,
            source: UNSPECIFIED_ADDRESS,
            destination: UNSPECIFIED_ADDRESS,
        };
        let found = self.compiled.router.find(&head)?;
        Some(
            found
                .payload
                .service
                .as_ref()
                .map_or_else(String::new, |s| s.host_header.to_string()),
        )
    }
}

#[tokio::test]
async fn a_route_finds_its_service_in_any_order_of_creation() {
    let mut config = TestConfig::new();
    config.put("routes", route(1, "/x", Some(9)));
    assert_eq!(config.host_of_path("/x"), None);
    config.put("services", service(9, "one", true));
    assert_eq!(config.host_of_path("/x").as_deref(), Some("one"));
    config.put("routes", route(2, "/y", Some(9)));
    config.put("services", service(9, "two", true));
    assert_eq!(config.host_of_path("/x").as_deref(), Some("two"));
    assert_eq!(config.host_of_path("/y").as_deref(), Some("two"));
}

#[tokio::test]
async fn routes_of_a_disabled_service_do_not_match() {
    let mut config = TestConfig::new();
    config.put("services", service(9, "one", true));
    config.put("routes", route(1, "/x", Some(9)));
    config.put("services", service(9, "one", false));
    assert_eq!(config.host_of_path("/x"), None);
    config.put("services", service(9, "one", true));
    assert!(config.host_of_path("/x").is_some());
    config.remove("routes", 1);
    assert_eq!(config.host_of_path("/x"), None);
}

#[tokio::test]
async fn a_route_may_change_its_service_or_have_none() {
    let mut config = TestConfig::new();
    config.put("services", service(8, "one", true));
    config.put("services", service(9, "two", true));
    config.put("routes", route(1, "/x", Some(8)));
    config.put("routes", route(1, "/x", Some(9)));
    config.put("services", service(8, "changed", true));
    assert_eq!(config.host_of_path("/x").as_deref(), Some("two"));
    config.put("routes", route(1, "/x", None));
    assert_eq!(config.host_of_path("/x").as_deref(), Some(""));
}

#[tokio::test]
async fn targets_are_ordered_by_creation_time() {
    let mut config = TestConfig::new();
    config.put(
        "upstreams",
        json!({"id": Uuid::from_u128(5), "name": "u", "host_header": null}),
    );
    for (id, to, at) in [
        (1, "10.0.0.1:81", 3.001),
        (2, "10.0.0.2:82", 3.0),
        (3, "10.0.0.3:83", 3.001),
    ] {
        let upstream = Uuid::from_u128(5);
        let target = json!({"id": Uuid::from_u128(id), "upstream": {"id": upstream}, "target": to, "weight": 1, "created_at": at});
        config.put("targets", target);
    }
    let upstream = config.compiled.upstreams.get("u").expect("an upstream");
    let ids: Vec<_> = upstream.targets.iter().map(|entry| entry.id.as_u128()).collect();
    assert_eq!(ids, [2, 1, 3]);
}

#[tokio::test]
async fn an_upstream_has_the_backends_of_its_targets() {
    let mut config = TestConfig::new();
    let target = |id: u128, to: &str, weight: u32| json!({"id": Uuid::from_u128(id), "upstream": {"id": Uuid::from_u128(5)}, "target": to, "weight": weight});
    config.put("targets", target(1, "10.0.0.1:81", 100));
    config.put(
        "upstreams",
        json!({"id": Uuid::from_u128(5), "name": "u", "host_header": null}),
    );
    config.put("targets", target(2, "10.0.0.2:82", 50));
    let backends = |config: &TestConfig| {
        let backends = config
            .compiled
            .upstreams
            .get("u")
            .expect("an upstream")
            .backends();
        backends
            .entries()
            .iter()
            .map(|entry| (entry.backend.address.to_string(), entry.backend.weight))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        backends(&config),
        [("10.0.0.1:81".to_owned(), 100), ("10.0.0.2:82".to_owned(), 50)]
    );
    config.remove("targets", 1);
    assert_eq!(backends(&config), [("10.0.0.2:82".to_owned(), 50)]);
    config.put(
        "upstreams",
        json!({"id": Uuid::from_u128(5), "name": "v", "host_header": null}),
    );
    assert!(config.compiled.upstreams.get("u").is_none() && config.compiled.upstreams.get("v").is_some());
    config.remove("upstreams", 5);
    assert!(config.compiled.upstream_records.is_empty());
}

#[tokio::test]
async fn an_invalid_record_replaces_its_previous_version_and_is_named() {
    let mut config = TestConfig::new();
    config.put("services", service(9, "one", true));
    config.put("routes", route(1, "/x", Some(9)));
    config.change(|builder| {
        for (schema, bad) in [
            ("routes", json!({"id": Uuid::from_u128(1)})),
            ("services", json!({"id": Uuid::from_u128(9), "host": 5})),
            (
                "plugins",
                json!({"id": Uuid::from_u128(2), "name": "unheard-of", "enabled": true}),
            ),
        ] {
            assert!(write(builder, schema, &bad).is_err(), "{schema}");
        }
    });
    assert_eq!(config.host_of_path("/x"), None);
    assert_eq!(config.compiled.unusable.warnings().len(), 3);
}

/// Adds many routes one at a time and returns the shortest duration, because other work on the machine adds noise.
fn time_to_add_a_route(config: &mut TestConfig) -> Duration {
    let add = |id: u128| {
        let record = route(id + 1_000_000, &format!("/new{id}"), Some(9));
        let started = Instant::now();
        config.put("routes", record);
        started.elapsed()
    };
    (0..100).map(add).min().unwrap_or_default()
}

#[tokio::test]
async fn the_cost_of_adding_a_route_does_not_grow_with_the_configuration() {
    let mut config = TestConfig::new();
    config.put("services", service(9, "one", true));
    let alone = time_to_add_a_route(&mut config);
    config.change(|builder| {
        for id in 0..20_000u128 {
            let mut record = route(id + 100, "/x", Some(9));
            record["hosts"] = json!([format!("h{}.test", id / 10)]);
            record["paths"] = json!([format!("/p{id}")]);
            write(builder, "routes", &record).expect("a route");
        }
    });
    for id in 0..100 {
        config.remove("routes", id + 1_000_000);
    }
    let among_many = time_to_add_a_route(&mut config);
    assert!(
        among_many < alone * 20,
        "{among_many:?} among many routes, {alone:?} alone"
    );
    assert_eq!(config.compiled.router.len(), 20_100);
}
