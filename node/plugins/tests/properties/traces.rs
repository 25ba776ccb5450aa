//! A secret that a transformer or a route's filter puts into a message is not in the trace of a test request, also if
//! the service echoes the request. Nor is a secret in the warning about a route that cannot be used, or in the cause of
//! a request that fails because a plugin cannot reach its server.

use crate::{
    node::Cluster,
    rounds::rounds,
    secret_fields::{Form, examples, has_marker, marker},
};
use rand::seq::IndexedRandom;
use serde_json::json;
use std::sync::Arc;
use troop_gateway::Plugins;
use troop_router::ExplainRequest;
use troop_schema::{Flavor, Registry};
use troop_test_kit::http_server::HttpServer;
use uuid::Uuid;

const SERVICE: Uuid = Uuid::from_u128(1);
const ROUTE: Uuid = Uuid::from_u128(2);
const PLUGIN: Uuid = Uuid::from_u128(3);

/// A token that looks signed, so that a plugin asks its issuer for the keys.
const BEARER: &str = "Bearer eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln";

/// The content type and the body of a test request.
const BODIES: [(&str, &str); 2] = [
    ("application/json", "{}"),
    ("application/x-www-form-urlencoded", "a=b"),
];

fn transformers() -> Plugins {
    let mut own = troop_plugins::bundled();
    own.retain(|plugin| plugin.name().starts_with("re") && plugin.name().contains("-transformer"));
    let registry = Registry::new(own.iter().map(|plugin| plugin.schema()).collect());
    Plugins::new(Arc::new(registry.expect("a registry")), own)
}

#[tokio::test]
async fn a_secret_that_is_put_into_a_message_is_not_in_the_trace() {
    let cluster = Cluster::new().await;
    let node = cluster.start(transformers(), Flavor::default()).await;
    let (catalog, status) = (node.catalog(), node.gateway.status());
    let echo = HttpServer::start(|request| {
        let body =
            json!({"request": [request.target, request.headers, String::from_utf8_lossy(&request.body)]});
        (
            200,
            vec![("content-type", "application/json".to_owned())],
            body.to_string(),
        )
    });
    let service = json!({"name": "echo", "url": format!("http://{}", echo.address())});
    cluster
        .put(&catalog, "services", SERVICE, &service)
        .expect("a service");
    let route = json!({"hosts": ["a.test"], "service": {"id": SERVICE}});
    let (mut leaks, mut masked) = (Vec::new(), 0);
    for mut round in rounds(4) {
        let random = &mut round.random;
        for example in examples(catalog.registry()) {
            for field in example.secret_fields().0 {
                let is_filter = field.path.iter().any(|name| name == "filters");
                if field.form != Form::Entry && !is_filter {
                    continue;
                }
                let mut body = example.with(&field, &marker(random), random);
                match body.get_mut("backends") {
                    Some(backends) => backends[0]["service"] = json!("echo"),
                    None => body["service"] = json!({"id": SERVICE}),
                }
                cluster.delete(&catalog, "plugins", PLUGIN);
                cluster.put(&catalog, "routes", ROUTE, &route).expect("a route");
                let id = if is_filter { ROUTE } else { PLUGIN };
                cluster
                    .put(&catalog, example.entity, id, &body)
                    .expect("a valid entity");
                node.catch_up().await;
                let (content_type, text) = *BODIES.choose(random).expect("a body");
                let request = ExplainRequest {
                    method: "POST".to_owned(),
                    url: "http://a.test/".to_owned(),
                    headers: vec![("content-type".to_owned(), content_type.to_owned())],
                };
                let tried = status.try_request(&request, text.to_owned()).await;
                let trace = json!(tried.expect("a trace")).to_string();
                masked += usize::from(trace.contains("******"));
                if has_marker(&trace) {
                    leaks.push(format!("{}: {body}", round.replay));
                }
            }
        }
        assert!(leaks.is_empty(), "{} leaks\n{}", leaks.len(), leaks.join("\n"));
    }
    assert!(masked >= 80, "only {masked} traces had a secret");
    node.stop().await;
}

#[tokio::test]
async fn the_credentials_of_an_unreachable_url_are_not_in_the_cause() {
    let mut own = troop_plugins::bundled();
    // These plugins ask the machine's metadata service or a public authority, whatever their URLs are.
    own.retain(|plugin| !["aws-lambda", "acme"].contains(&plugin.name()));
    let registry = Registry::new(own.iter().map(|plugin| plugin.schema()).collect());
    let cluster = Cluster::new().await;
    let plugins = Plugins::new(Arc::new(registry.expect("a registry")), own);
    let node = cluster.start(plugins, Flavor::default()).await;
    let (catalog, status) = (node.catalog(), node.gateway.status());
    let route = json!({"hosts": ["a.test"]});
    cluster.put(&catalog, "routes", ROUTE, &route).expect("a route");
    let (mut leaks, mut masked) = (Vec::new(), 0);
    for mut round in rounds(3) {
        let random = &mut round.random;
        for example in examples(catalog.registry()) {
            let fields = example.secret_fields().0.into_iter();
            for field in fields.filter(|field| example.entity == "plugins" && field.form == Form::Url) {
                let body = example.with(&field, &marker(random), random);
                cluster.delete(&catalog, "plugins", PLUGIN);
                // A redirect sends its URL to the client on purpose.
                if example.name == "redirect" || cluster.put(&catalog, "plugins", PLUGIN, &body).is_none() {
                    continue;
                }
                node.catch_up().await;
                let request = ExplainRequest {
                    method: "GET".to_owned(),
                    url: "http://a.test/".to_owned(),
                    headers: vec![("authorization".to_owned(), BEARER.to_owned())],
                };
                let tried = status.try_request(&request, String::new()).await;
                let seen = format!("{} {:?}", json!(tried.expect("a trace")), status.warnings());
                masked += usize::from(seen.contains("******@") || seen.contains("=******"));
                if has_marker(&seen) {
                    leaks.push(format!("{}: {body}: {seen}", round.replay));
                }
            }
        }
        assert!(leaks.is_empty(), "{} leaks\n{}", leaks.len(), leaks.join("\n"));
    }
    assert!(masked > 0, "no cause has quoted a URL");
    node.stop().await;
}

#[tokio::test]
async fn the_warning_about_an_invalid_header_regex_does_not_quote_it() {
    let cluster = Cluster::new().await;
    let node = cluster.start(transformers(), Flavor::default()).await;
    let route = json!({"headers": {"x-api-key": ["~*(sesame"]}});
    cluster
        .put(&node.catalog(), "routes", ROUTE, &route)
        .expect("a route");
    node.catch_up().await;
    let warnings = node.gateway.status().warnings().join("\n");
    assert!(
        warnings.contains("x-api-key") && !warnings.contains("sesame"),
        "{warnings}"
    );
    node.stop().await;
}
