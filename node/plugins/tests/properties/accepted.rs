//! What is accepted can be served: every entity that passes validation compiles.
//! The configurations of the bundled plugins are in `accepted_plugins.rs`, one folder up.

use crate::{
    node::Cluster,
    rounds::rounds,
    values::{blanked, changed_entity, members},
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use troop_gateway::Plugins;
use troop_schema::{Flavor, Registry};
use troop_test_kit::raw_client::get;
use uuid::Uuid;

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
