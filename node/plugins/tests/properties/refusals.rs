//! Whenever a bundled plugin that authenticates, authorizes or limits refuses a request, the cause names that instance and
//! a reason. The plugins are taken from their descriptors, so a new one fails here until it has an example.

use crate::{node::Cluster, rounds::rounds};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};
use troop_gateway::Plugins;
use troop_router::ExplainRequest;
use troop_schema::{Flavor, Registry};
use troop_test_kit::http_server::HttpServer;
use uuid::Uuid;

const SERVICE: Uuid = Uuid::from_u128(1);
const ROUTE: Uuid = Uuid::from_u128(2);
const PLUGIN: Uuid = Uuid::from_u128(3);
const MODEL: Uuid = Uuid::from_u128(4);
const AUTHORITY: Uuid = Uuid::from_u128(5);

const REQUESTS: usize = 40;
/// The last token has the claims `{"iss":"a"}` and a wrong signature.
const HEADERS: [(&str, &str); 14] = [
    ("apikey", "a"),
    ("apikey", ""),
    ("authorization", "Basic YTpi"),
    ("authorization", "ldap YTpi"),
    ("authorization", "Bearer a"),
    (
        "authorization",
        "hmac username=\"a\", algorithm=\"hmac-sha256\", headers=\"date\", signature=\"YQ==\"",
    ),
    (
        "authorization",
        "Bearer eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJhIn0.YQ",
    ),
    ("accept", "text/html"),
    ("content-encoding", "gzip"),
    ("content-type", "application/json"),
    ("content-type", "text/plain"),
    ("date", "Thu, 01 Jan 2015 00:00:00 GMT"),
    ("user-agent", "bad"),
    ("user-agent", "good"),
];
const BODIES: [&str; 4] = [
    "",
    "{",
    "[1]",
    r#"{"messages": [{"role": "user", "content": "bad"}]}"#,
];

/// A configuration with which the plugin refuses some of the generated requests.
fn example(plugin: &str, server: SocketAddr) -> Value {
    let (url, discovery) = (
        format!("http://{server}"),
        format!("http://{server}/.well-known/openid-configuration"),
    );
    let paths = json!({"/": {"get": {"responses": {"200": {"description": "a"}}}}});
    let document = json!({"openapi": "3.0.0", "info": {"title": "a", "version": "1"}, "paths": paths});
    match plugin {
        "basic-auth" | "hmac-auth" | "jwt" => json!({}),
        "acl" => json!({"allow": ["a"]}),
        "ai-budget" => json!({"budgets": [{"name": "a", "limit": 1, "per": "all"}]}),
        "ai-prompt-guard" => json!({"deny_patterns": ["bad"], "max_request_body_size": 100}),
        "ai-rate-limiting-advanced" => {
            json!({"llm_providers": [{"name": "openai", "limit": [1], "window_size": [3600]}]})
        }
        "bot-detection" => json!({"deny": ["bad"]}),
        "country-restriction" => {
            let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/refusals.mmdb");
            std::fs::write(
                file,
                troop_test_kit::countries::database(&[("127.0.0.0/8", "FR")]),
            )
            .expect("a file");
            json!({"database": file, "deny": ["FR"]})
        }
        "forward-auth" => json!({"url": format!("{url}/forbidden")}),
        "htpasswd-auth" => json!({"htpasswd": "a:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="}),
        "ip-restriction" => json!({"deny": ["127.0.0.0/8"]}),
        "jwt-keycloak" => json!({"allowed_iss": [url]}),
        "key-auth" => json!({"key_in_body": true}),
        "ldap-auth" => json!({"ldap_host": "ldap.test", "base_dn": "dc=a", "attribute": "uid"}),
        "mtls-auth" => json!({"ca_certificates": [AUTHORITY]}),
        "oas-validation" => json!({"api_spec": document.to_string(), "api_spec_encoded": false}),
        "oauth2" => json!({"enable_client_credentials": true, "global_credentials": true}),
        "oidc" => json!({"discovery": discovery, "client_id": "a", "client_secret": "b"}),
        "oidcify" => {
            json!({"issuer": url, "client_id": "a", "client_secret": "b", "redirect_uri": "http://a.test/cb", "consumer_name": "a"})
        }
        "opa" => json!({"opa_host": "127.0.0.1", "opa_port": server.port(), "opa_path": "/v1/data/a"}),
        "openid-connect" => json!({"issuer": url, "auth_methods": ["bearer"]}),
        "rate-limiting" => json!({"hour": 1, "policy": "local"}),
        "rate-limiting-advanced" => json!({"limit": [1], "window_size": [3600]}),
        "request-size-limiting" => json!({"allowed_payload_size": 2, "size_unit": "bytes"}),
        "request-validator" => json!({"version": "draft4", "body_schema": r#"{"type": "object"}"#}),
        "response-ratelimiting" => {
            json!({"limits": {"a": {"hour": 1}}, "block_on_first_violation": true, "policy": "local"})
        }
        "standard-webhooks" => json!({"secret_v1": "a"}),
        _ => panic!("{plugin} can refuse requests, and needs an example here"),
    }
}

/// It is the service, the identity provider, the authorizer and the model.
fn server() -> HttpServer {
    HttpServer::start(|request| {
        let host = request
            .headers
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case("host"));
        let own = format!("http://{}", host.map_or("", |(_, value)| value));
        let document = json!({
            "issuer": own, "jwks_uri": format!("{own}/keys"), "keys": [],
            "authorization_endpoint": format!("{own}/login"), "token_endpoint": format!("{own}/token"),
            "result": false, "choices": [], "usage": {"prompt_tokens": 5, "completion_tokens": 5, "total_tokens": 10},
        });
        let status = if request.target.starts_with("/forbidden") {
            403
        } else {
            200
        };
        let headers = [("content-type", "application/json"), ("x-kong-limit", "a=1")];
        (
            status,
            Vec::from(headers.map(|(name, value)| (name, value.to_owned()))),
            document.to_string(),
        )
    })
}

fn request(random: &mut StdRng) -> (ExplainRequest, String) {
    let count = random.random_range(0..4);
    let headers = HEADERS.sample(random, count);
    let headers = headers
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    let body = *BODIES.choose(random).expect("a body");
    let request = ExplainRequest {
        method: if body.is_empty() { "GET" } else { "POST" }.to_owned(),
        url: format!(
            "http://a.test{}",
            ["/", "/", "/oauth2/token"].choose(random).expect("a path")
        ),
        headers,
    };
    (request, body.to_owned())
}

#[tokio::test]
async fn every_refusal_of_a_protecting_plugin_names_its_instance_and_a_reason() {
    let (cluster, server, bundled) = (Cluster::new().await, server(), troop_plugins::bundled());
    let registry = Registry::new(bundled.iter().map(|plugin| plugin.schema()).collect());
    let registry = Arc::new(registry.expect("a registry"));
    let node = cluster
        .start(Plugins::new(Arc::clone(&registry), bundled), Flavor::default())
        .await;
    let (catalog, status, url) = (
        node.catalog(),
        node.gateway.status(),
        format!("http://{}", server.address()),
    );
    let put = |entity, id, body: Value| {
        let stored = cluster.put(&catalog, entity, id, &body);
        assert!(stored.is_some(), "not accepted: {body}");
    };
    put("services", SERVICE, json!({"url": url}));
    put(
        "routes",
        ROUTE,
        json!({"hosts": ["a.test"], "service": {"id": SERVICE}}),
    );
    put(
        "ca_certificates",
        AUTHORITY,
        json!({"cert": cluster.files.read("authorities.pem")}),
    );
    let protecting = registry
        .descriptors()
        .iter()
        .filter(|(_, own)| own.effect.protects());
    let (mut faults, mut reasons) = (BTreeSet::new(), BTreeSet::new());
    for (name, _) in protecting {
        cluster.delete(&catalog, "plugins", PLUGIN);
        cluster.delete(&catalog, "plugins", MODEL);
        put(
            "plugins",
            PLUGIN,
            json!({"name": name, "config": example(name, server.address())}),
        );
        if ["ai-budget", "ai-rate-limiting-advanced"].contains(&name) {
            let model = json!({"provider": "openai", "name": "m", "options": {"upstream_url": url}});
            let auth = json!({"header_name": "authorization", "header_value": "Bearer secret"});
            let config = json!({"route_type": "llm/v1/chat", "model": model, "auth": auth});
            put("plugins", MODEL, json!({"name": "ai-proxy", "config": config}));
        }
        node.catch_up().await;
        let mut refusals = 0;
        for mut round in rounds(1) {
            for _ in 0..REQUESTS {
                let (request, body) = request(&mut round.random);
                let tried = status.try_request(&request, body).await.expect("a trace");
                let Some(cause) = tried.cause.filter(|own| own.plugin.as_deref() == Some(name)) else {
                    continue;
                };
                if cause.cause == "plugin_response" && cause.status >= 300 {
                    refusals += 1;
                    reasons.extend(cause.reason.map(|reason| reason.as_str()));
                    if cause.reason.is_none() || cause.entity != Some(PLUGIN) {
                        faults.insert(format!("{}: {} {}", round.replay, cause.status, cause.message));
                    }
                }
            }
        }
        if refusals == 0 {
            faults.insert(format!("{name} has refused nothing"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
    assert!(reasons.len() >= 12, "only these reasons occurred: {reasons:?}");
    node.stop().await;
}
