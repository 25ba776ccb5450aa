//! The impact of a change: 10,000 sampled requests through 10,000 routes, before and after. It includes building the
//! second router and model, but not collecting the sample from other nodes.

use crate::{config::TestGateway, cpu_clock::CpuClock};
use criterion::Criterion;
use serde_json::{Value, json};
use std::sync::Arc;
use troop_access::{Proposal, Reader, Revoked, StoredEntities};
use troop_api_types::impact::AccessChange;
use troop_declarative::Records;
use troop_impact::{Change, ClusterSample, Observations, Preview, ProposedChange, SampledRequest};
use troop_model::Model;
use troop_schema::Registry;
use troop_store::{Key, read, scan_all};
use uuid::Uuid;

const ROUTES: u64 = 10_000;

pub fn benches(criterion: &mut Criterion<CpuClock>) {
    let test_gateway = TestGateway::with(ROUTES);
    let routes: Vec<Value> = read(&*test_gateway.store, |view| {
        let prefix = Key::record("routes", &[]);
        let rows = scan_all(view, &prefix, 1_000).flatten();
        rows.filter_map(|(_, row)| serde_json::from_slice(&row.value).ok())
            .collect()
    });
    let sample = ClusterSample {
        requests: routes
            .iter()
            .map(|route| (Arc::new(request_to(route)), 10))
            .collect(),
        nodes: 3,
        ..ClusterSample::default()
    };
    let status = test_gateway.gateway.status();
    let catalog = status.plugins().catalog().load();
    for (name, count) in [("one route moves", 1), ("all routes move", routes.len())] {
        let changes: Vec<Change> = routes[..count].iter().map(moved).collect();
        let evaluate = || {
            let [before, after] = status.routers(&changes).expect("the routes compile");
            let impact = read(&*test_gateway.store, |view| {
                let proposed = ProposedChange {
                    registry: catalog.registry(),
                    entities: &StoredEntities::new(&catalog, view, 0),
                    reader: Reader::OF_EVERYTHING,
                    is_limited_to_role: false,
                    may_write: true,
                    model: &status.snapshot().expect("the configuration is loaded").model,
                    changes: &changes,
                    now_ms: 0,
                };
                Preview::new(
                    &proposed,
                    &Revoked::default(),
                    sample.clone(),
                    Some([&*before, &*after]),
                )
                .conclude(&proposed, &Observations::default())
            });
            assert_eq!(impact.findings[0].requests, 10 * count as u64);
        };
        let name = format!("impact/10k requests, 10k routes, {name}");
        criterion.bench_function(&name, |bencher| bencher.iter(evaluate));
    }
    test_gateway.close();
    for routes in [1_000, 100_000] {
        access(criterion, routes, "own servers", |at| {
            (format!("{at}.internal"), "/".to_owned())
        });
        access(criterion, routes, "one server", |at| {
            ("all.internal".to_owned(), format!("/{at}/"))
        });
    }
}

/// Computes what it opens that one of many protected routes loses its host. The time must not grow with their number.
/// `address` returns the host and the path of a route's service.
fn access(
    criterion: &mut Criterion<CpuClock>,
    routes: u128,
    layout: &str,
    address: fn(u128) -> (String, String),
) {
    let registry = Registry::new(
        troop_plugins::bundled()
            .iter()
            .map(|plugin| plugin.schema())
            .collect(),
    );
    let registry = registry.expect("the bundled plugins have distinct names");
    let route = |at: u128, hosts: Value| {
        let (paths, service) = ([format!("/{at}/")], json!({"id": Uuid::from_u128(at)}));
        json!({"protocols": ["http"], "hosts": hosts, "paths": paths, "service": service}).to_string()
    };
    let mut before = Model::new(registry.descriptors().clone());
    for at in 0..routes {
        let (id, (host, path)) = (Uuid::from_u128(at), address(at));
        let service = json!({"protocol": "http", "host": host, "port": 80, "path": path, "enabled": true});
        let plugin = json!({"name": "key-auth", "enabled": true, "route": {"id": id}});
        for (entity, record) in [
            ("services", service.to_string()),
            ("routes", route(at, json!([format!("{at}.test")]))),
            ("plugins", plugin.to_string()),
        ] {
            before.apply(entity, id, Some(record.as_bytes()), 1);
        }
    }
    let changes = [Change {
        entity: "routes".to_owned(),
        id: Uuid::from_u128(7),
        after: Some(route(7, Value::Null).into()),
    }];
    let compute = || {
        let report = troop_access::compare(&Proposal {
            registry: &registry,
            before: &before,
            after: &Change::applied_to(&changes, &before),
            changes: &changes,
            entities: &Records::new(),
            revoked: &Revoked::default(),
            reader: Reader::OF_EVERYTHING,
            now_ms: 0,
        });
        assert_eq!(report.access(), AccessChange::Open);
    };
    criterion.bench_function(
        &format!("impact/access, one of {routes} routes, {layout}"),
        |bencher| bencher.iter(compute),
    );
}

fn id_of(route: &Value) -> Uuid {
    let id = route["id"].as_str().and_then(|id| id.parse().ok());
    id.expect("invariant: a stored route has an id")
}

fn request_to(route: &Value) -> SampledRequest {
    let first = |field: &str| route[field][0].as_str().unwrap_or_default().to_owned();
    SampledRequest {
        method: "GET".to_owned(),
        host: first("hosts"),
        path: format!("{}/4711", first("paths")),
        header_names: Some("host user-agent accept ".to_owned()),
        route: Some(id_of(route)),
        ..SampledRequest::default()
    }
}

/// The route with another path, so that its request gets 404.
fn moved(route: &Value) -> Change {
    let mut after = route.clone();
    after["paths"] = json!([format!("/v2{}", route["paths"][0].as_str().unwrap_or_default())]);
    Change {
        entity: "routes".to_owned(),
        id: id_of(route),
        after: Some(after.to_string().into()),
    }
}
