//! What is accepted can be served: every entity that passes validation compiles.
//!
//! What a node lacks is not part of the configuration: the files that an instance names, and the region of AWS, which may
//! come from the environment. A null is never refused where the default of its field would be accepted.

use crate::{
    node::Cluster,
    rounds::rounds,
    values::{blanked, changed, changed_entity, members, with_defaults},
};
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use troop_gateway::Plugins;
use troop_plugin_api::{BackgroundTasks, LookupError, Misconfigured, Plugin, Scope, Setup};
use troop_schema::{Flavor, Meaning, Record, Registry, ValidationError, WriteContext};
use troop_test_kit::raw_client::get;
use uuid::Uuid;

/// The fields without which a plugin cannot work.
const NEEDED: &str = include_str!("../../src/typed_configurations.json");

/// The first of the entities that others refer to.
const PARENT: Uuid = Uuid::from_u128(1);
const GENERATED: Uuid = Uuid::from_u128(2);

fn plugins(flavor: Flavor) -> Plugins {
    let mut own = troop_plugins::bundled();
    own.retain(|plugin| plugin.name() == "correlation-id");
    let registry = Registry::of_flavor(flavor, own.iter().map(|plugin| plugin.schema()).collect());
    Plugins::new(Arc::new(registry.expect("a registry")), own)
}

/// An entity of each kind that the proxy compiles, with its subschema. The upstream of the target has no health checks.
fn examples(cluster: &Cluster) -> Vec<(&'static str, Option<&'static str>, Value)> {
    let (parent, files) = (json!({"id": PARENT}), &cluster.files);
    let lines = json!({"set": [{"name": "a", "value": "b"}]});
    let filters = json!({
        "request_headers": lines, "response_headers": lines, "rewrite": {"path": {"full": "/"}},
        "cors": {"origins": ["*"]}, "mirrors": [{"service": "a"}],
    });
    let rule = json!({"path": {"prefix": "/"}, "headers": [{"name": "a"}], "query": [{"name": "a"}]});
    let forwarding = json!({
        "match": {"rules": [rule]}, "filters": filters, "timeouts": {"read": 1}, "retry": {"attempts": 2},
        "backends": [{"service": "a", "filters": {"redirect": {"port": 1}}}],
    });
    vec![
        (
            "certificates",
            None,
            json!({"cert": files.read("0.pem"), "key": files.read("0.key")}),
        ),
        ("upstreams", None, json!({"name": "u.test"})),
        ("snis", None, json!({"name": "a.test", "certificate": parent})),
        (
            "ca_certificates",
            None,
            json!({"cert": files.read("authorities.pem")}),
        ),
        (
            "keys",
            None,
            json!({"kid": "a", "pem": {"private_key": files.read("1.key")}}),
        ),
        (
            "listeners",
            None,
            json!({"name": "a", "protocol": "https", "port": 1}),
        ),
        ("services", None, json!({"host": "a.test"})),
        (
            "services",
            None,
            json!({"host": "a.test", "protocol": "https", "tls_sans": {"dnsnames": ["a.test"]}}),
        ),
        ("routes", Some("http"), json!({"paths": ["/a"]})),
        ("routes", Some("http"), forwarding),
        (
            "routes",
            Some("tcp"),
            json!({"protocols": ["tcp"], "sources": [{"port": 1}]}),
        ),
        ("targets", None, json!({"upstream": parent, "target": "a.test:1"})),
        (
            "plugins",
            Some("correlation-id"),
            json!({"name": "correlation-id", "ordering": {"before": {"access": ["a"]}}}),
        ),
        ("vaults", Some("env"), json!({"name": "env", "prefix": "own"})),
    ]
}

#[tokio::test]
async fn every_entity_that_is_accepted_compiles() {
    let (mut failures, mut accepted) = (BTreeMap::new(), 0);
    let flavors = [
        Flavor::TraditionalCompatible,
        Flavor::Expressions,
        Flavor::Traditional,
    ];
    for (number, mut round) in rounds(3).enumerate() {
        let (cluster, flavor) = (Cluster::new().await, flavors[(round.seed % 3) as usize]);
        let node = cluster.start(plugins(flavor), flavor).await;
        let (catalog, status, examples) = (node.catalog(), node.gateway.status(), examples(&cluster));
        cluster
            .put(&catalog, "certificates", PARENT, &examples[0].2)
            .expect("a certificate");
        cluster
            .put(&catalog, "upstreams", PARENT, &json!({"name": "parent.test"}))
            .expect("an upstream");
        for (entity, subschema, example) in examples {
            let table = catalog.registry().entity(entity).expect("an entity");
            let schema = catalog
                .registry()
                .document_with_unlisted(table, subschema)
                .expect("a schema");
            let mut record = cluster.put(&catalog, entity, GENERATED, &example).expect(entity);
            let mut write = async |body: &Value| {
                let skipped = status.counters().records_skipped_total;
                let stored = cluster.put(&catalog, entity, GENERATED, body)?;
                node.catch_up().await;
                accepted += 1;
                if status.counters().records_skipped_total == skipped {
                    return Some(stored);
                }
                let problem = status
                    .warnings()
                    .into_iter()
                    .find(|one| one.contains(&GENERATED.to_string()));
                let problem = problem.unwrap_or_default();
                let reason = problem.split(" at line").next().unwrap_or_default().to_owned();
                failures
                    .entry(reason)
                    .or_insert(format!("{}: {body}", round.replay));
                None
            };
            for (_, body) in blanked(&schema, &record).iter().filter(|_| number == 0) {
                write(body).await;
            }
            for _ in 0..4 * members(&schema).len() {
                let body = changed_entity(&schema, &record, &mut round.random);
                record = write(&body).await.unwrap_or(record);
            }
            assert!(cluster.delete(&catalog, entity, GENERATED), "{entity}");
        }
        node.stop().await;
    }
    assert!(failures.is_empty(), "{failures:#?}");
    assert!(accepted > 1_000, "{accepted}");
}

#[tokio::test]
async fn a_field_that_is_null_has_its_default_also_after_a_restart() {
    let (cluster, flavor) = (Cluster::new().await, Flavor::default());
    let running = cluster.start(plugins(flavor), flavor).await;
    let (catalog, parent) = (running.catalog(), json!({"id": PARENT}));
    let checks = json!({"threshold": null, "passive": {"unhealthy": {"http_statuses": null}}});
    for (entity, body) in [
        (
            "upstreams",
            json!({"name": "u.test", "slots": null, "healthchecks": checks}),
        ),
        (
            "targets",
            json!({"upstream": parent, "target": cluster.origins[0].address()}),
        ),
        (
            "services",
            json!({"host": "u.test", "retries": null, "read_timeout": null}),
        ),
        ("routes", json!({"paths": ["/"], "service": parent})),
    ] {
        cluster.put(&catalog, entity, PARENT, &body).expect(entity);
    }
    running.catch_up().await;
    for node in [running, cluster.start(plugins(flavor), flavor).await] {
        assert_eq!(get(node.address(0), "/", "").await.status, 200);
        node.stop().await;
    }
}

/// Drops the tasks of plugins, so that no host of a generated configuration is contacted.
struct NoTasks;

impl BackgroundTasks for NoTasks {
    fn spawn(&self, _: &'static str, _: BoxFuture<'static, ()>) {}

    fn closing(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    fn record(&self, _: &'static str, _: Uuid) -> BoxFuture<'static, Result<Option<Record>, LookupError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
}

/// The configuration as it is stored; `None` if it is refused.
fn validated(registry: &Registry, name: &str, config: &Value) -> Option<Value> {
    checked(registry, json!({"name": name, "config": config}))
        .ok()?
        .remove("config")
}

fn checked(registry: &Registry, body: Value) -> Result<Record, ValidationError> {
    let (plugins, mut random) = (registry.entity("plugins").expect("an entity"), || [7; 16]);
    let mut context = WriteContext::new(1_700_000_000_000, &mut random);
    let body = body.as_object().cloned().expect("an object");
    registry.validated(plugins, registry.new_record(plugins, body, &mut context)?, false)
}

fn problem(plugin: &dyn Plugin, config: &Value) -> Option<Misconfigured> {
    let tasks: Arc<dyn BackgroundTasks> = Arc::new(NoTasks);
    let setup = Setup {
        id: GENERATED,
        scope: Scope::GLOBAL,
        config: config.as_object().expect("an object"),
        background_tasks: &tasks,
    };
    plugin.configure(&setup).err()
}

/// It never yields, so no task of a plugin runs.
#[tokio::test]
async fn every_accepted_configuration_of_a_bundled_plugin_compiles() {
    let plugins = troop_plugins::bundled();
    let registry = Registry::new(troop_plugins::schemas(&plugins)).expect("a registry");
    let only_fields =
        Registry::new(plugins.iter().map(|plugin| plugin.schema()).collect()).expect("a registry");
    let needed: Value = serde_json::from_str(NEEDED).expect("JSON");
    let (mut failures, mut accepted, mut refused) = (BTreeMap::new(), 0, 0);
    for (number, mut round) in rounds(2).enumerate() {
        for plugin in &plugins {
            let (name, table) = (plugin.name(), registry.entity("plugins").expect("an entity"));
            let schema = registry
                .document_with_unlisted(table, Some(name))
                .expect("a schema");
            let (_, schema) = *members(&schema)
                .iter()
                .find(|(own, _)| *own == "config")
                .expect("a field");
            let mut config = validated(&registry, name, needed.get(name).unwrap_or(&json!({}))).expect(name);
            let mut write = |old: &Value, body: &Value| {
                let stored = validated(&only_fields, name, body)?;
                let is_accepted = validated(&registry, name, body).is_some();
                let wrong = match (is_accepted, problem(&**plugin, &stored)) {
                    (true, None) => {
                        accepted += 1;
                        return Some(stored);
                    }
                    (true, Some(problem)) => {
                        let mut files = registry.descriptors().get(name).values(Meaning::File, &stored);
                        let is_of_node = files.next().is_some() || problem.field == "aws_region";
                        (!is_of_node).then(|| format!("is accepted with {problem}"))
                    }
                    (false, None) => Some("is refused although it compiles".to_owned()),
                    (false, Some(problem)) => {
                        refused += 1;
                        let field = problem.field.split('.').next().unwrap_or_default();
                        let is_named = schema.to_string().contains(&format!("{{\"{field}\":"));
                        let is_for_null = self::problem(&**plugin, &with_defaults(schema, &stored)).is_none();
                        (!is_named || is_for_null).then(|| format!("is refused with {problem}"))
                    }
                };
                let mut changes = stored.as_object().cloned().unwrap_or_default();
                changes.retain(|field, value| old[field] != *value);
                let example = format!("{}: {}", round.replay, json!(changes));
                failures.entry(format!("{name} {}", wrong?)).or_insert(example);
                None
            };
            for (_, body) in blanked(schema, &config).iter().filter(|_| number == 0) {
                write(&config, body);
            }
            for _ in 0..20 + 2 * members(schema).len() {
                let body = changed(schema, &config, &mut round.random);
                config = write(&config, &body).unwrap_or(config);
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    assert!(
        accepted > 2_000 && refused > 30,
        "{accepted} accepted, {refused} refused"
    );
}

#[test]
fn a_null_in_the_address_of_redis_stands_for_its_default() {
    let registry = Registry::new(troop_plugins::schemas(&troop_plugins::bundled())).expect("a registry");
    for redis in [json!({"host": null}), json!({"port": null})] {
        let config =
            json!({"limit": [1], "window_size": [1], "strategy": "redis", "sync_rate": 0, "redis": redis});
        let body = json!({"name": "rate-limiting-advanced", "config": config});
        checked(&registry, body).expect("an instance");
    }
}

/// There is no runtime, as in a command that checks a file.
#[test]
fn a_value_that_a_plugin_cannot_use_is_an_error_of_its_field() {
    let registry = Registry::new(troop_plugins::schemas(&troop_plugins::bundled())).expect("a registry");
    let wrong = json!({"header_name": "a b"});
    let refusal = checked(&registry, json!({"name": "correlation-id", "config": wrong}));
    let errors = refusal.expect_err("a refusal").errors().to_json();
    assert_eq!(errors, json!({"config": {"header_name": "not a header name"}}));
    let needed: Value = serde_json::from_str(NEEDED).expect("JSON");
    let minimal = registry.plugins().map(
        |plugin| json!({"name": plugin.name(), "config": needed.get(plugin.name()).unwrap_or(&json!({}))}),
    );
    for body in minimal.chain([
        json!({"name": "correlation-id", "config": wrong, "enabled": false}),
        json!({"name": "oidc", "config": merged(&needed["oidc"], "session_secret", "{vault://env/none}")}),
        json!({"name": "grpc-web", "config": {"proto": "missing.proto"}}),
        json!({"name": "aws-lambda", "config": {"function_name": "f"}}),
        json!({"name": "ai-prompt-guard", "config": {"deny_patterns": ["[]"]}}),
    ]) {
        assert_eq!(checked(&registry, body.clone()).err(), None, "{body}");
    }
}

fn merged(config: &Value, field: &str, value: &str) -> Value {
    let mut config = config.clone();
    config[field] = value.into();
    config
}
