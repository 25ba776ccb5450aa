//! A `PUT` of one of Kong's tools loses no field that the tool cannot know. Other clients replace, and are warned.

use crate::{
    teams::{Teams, batch},
    test_admin::{TestAdmin, TestResponse},
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const DECK: &str = "decK/v1.64.0";
/// It knows none of the fields that Kong 3.9 lacks, except in the `config` of a plugin.
const OLD_DECK: &str = "decK/v1.12.0";
const TERRAFORM: &str = "speakeasy-sdk/terraform 1.1.0 2.881.4 3.14.0 github.com/kong/terraform-provider-kong-gateway/internal/sdk";
const CONTROLLER: &str = "kong-ingress-controller/3.4.1";

const ID: &str = "00000001-1111-4111-8111-111111111111";
const GROUP: &str = "00000002-1111-4111-8111-111111111111";

/// An entity in two parts.
struct Sample {
    schema: &'static str,
    /// All lead to the entity. The first creates it.
    paths: Vec<String>,
    of_kong: Value,
    own: Value,
}

fn sample(schema: &'static str, paths: &str, of_kong: Value, own: Value) -> Sample {
    let paths = paths.split(' ').map(|path| path.replace("ID", ID)).collect();
    Sample {
        schema,
        paths,
        of_kong,
        own,
    }
}

fn entities() -> Vec<Sample> {
    let filters = json!({"request_headers": {"set": [{"name": "x-a", "value": "s3cret"}]}});
    vec![
        sample(
            "routes",
            "/routes/ID /routes/x /services/s/routes/ID /services/s/routes/x",
            json!({"name": "x", "hosts": ["a.test"], "service": {"name": "s"}}),
            json!({
                "match": {"rules": [{"path": {"exact": "/public"}, "methods": ["GET"]}]}, "filters": filters,
                "timeouts": {"request": 5}, "retry": {"attempts": 2}, "listeners": ["inner"],
                "https_redirect_port": 8443, "preserve_port": true, "preserve_path": true,
                "full_request_buffering": true, "exempt_from": ["acl"], "access_log": "off",
                "allow_ambiguous_paths": true, "ingress_nginx": true,
            }),
        ),
        sample(
            "routes",
            "/routes/ID",
            json!({"paths": ["/a"]}),
            json!({"backends": [{"service": "s", "weight": 2}]}),
        ),
        sample(
            "services",
            "/services/ID /services/x /routes/r/service",
            json!({"name": "x", "host": "h", "protocol": "https"}),
            json!({
                "tls_sans": {"dnsnames": ["a.test"], "exclusive": true}, "tls_server_name": "a.test", "http2": true,
                "max_concurrent_requests": 5, "max_waiting_requests": 6,
            }),
        ),
        sample(
            "services",
            "/services/ID",
            json!({"host": "h", "protocol": "tcp"}),
            json!({"proxy_protocol": "v2"}),
        ),
        sample(
            "routes",
            "/routes/ID",
            json!({"protocols": ["tls"], "snis": ["a.test"]}),
            json!({"alpn": ["postgresql"]}),
        ),
        sample(
            "upstreams",
            "/upstreams/ID /upstreams/x",
            json!({"name": "x"}),
            json!({
                "sticky_sessions_cookie": "c", "sticky_sessions_cookie_path": "/c", "ejection_time": 3,
                "max_ejection_percent": 50, "slow_start": 4, "prefer_zone": true,
            }),
        ),
        sample(
            "listeners",
            "/listeners/ID /listeners/x",
            json!({"name": "x", "protocol": "https", "port": 9443}),
            json!({"quic": true}),
        ),
        sample(
            "targets",
            "/upstreams/u/targets/ID /upstreams/u/targets/a.test:80",
            json!({"target": "a.test:80"}),
            json!({"failover": true, "zone": "a", "external_only": true}),
        ),
        sample(
            "plugins",
            "/plugins/ID /services/s/plugins/ID",
            json!({"name": "request-termination", "service": {"name": "s"}}),
            json!({"ordering": {"before": {"access": ["acl"]}}, "external_only": true}),
        ),
        sample(
            "plugins",
            "/plugins/ID",
            json!({"name": "request-termination"}),
            json!({"consumer_group": {"id": GROUP}}),
        ),
    ]
}

fn plugins() -> Vec<Sample> {
    let plugin = |name: &str, of_kong: Value, own: Value| {
        let of_kong = json!({"name": name, "config": of_kong});
        sample("plugins", "/plugins/ID", of_kong, json!({ "config": own }))
    };
    let sentinel = json!({"sentinel_master": "m", "sentinel_nodes": [{"host": "a.test", "port": 1}]});
    vec![
        plugin("key-auth", json!({}), json!({"key_in_bearer": true})),
        plugin(
            "rate-limiting",
            json!({"minute": 1}),
            json!({ "redis": sentinel }),
        ),
        plugin(
            "mtls-auth",
            json!({"ca_certificates": [GROUP]}),
            json!({"subject_regex": "O=Shop", "verify_depth": 1, "pass_certificate": true}),
        ),
        plugin(
            "opa",
            json!({"opa_path": "/v1/data/allow"}),
            json!({"identity_headers": ["x-user"], "timeout": 5}),
        ),
    ]
}

fn merged(one: &Value, other: &Value) -> Value {
    let (Some(mut all), Some(more)) = (one.as_object().cloned(), other.as_object()) else {
        return other.clone();
    };
    for (name, value) in more {
        all.insert(name.clone(), merged(&one[name], value));
    }
    all.into()
}

async fn put(test_admin: &TestAdmin, agent: &str, path: &str, body: Value) -> TestResponse {
    let headers = [("user-agent", agent)];
    let response = test_admin.send_with("PUT", path, &headers, Some(body)).await;
    assert_eq!(response.status, 200, "{agent} {path}: {}", response.body);
    response
}

/// An Admin API with what the samples refer to, and with the whole sample.
async fn with(sample: &Sample) -> (TestAdmin, Value) {
    let test_admin = TestAdmin::new();
    put(&test_admin, "curl", "/services/s", json!({"host": "h"})).await;
    put(&test_admin, "curl", "/upstreams/u", json!({})).await;
    let group = format!("/consumer_groups/{GROUP}");
    put(&test_admin, "curl", &group, json!({"name": "g"})).await;
    let whole = merged(&sample.of_kong, &sample.own);
    if sample.schema == "targets" {
        let target = json!({"id": ID, "target": "a.test:80"});
        test_admin.post("/upstreams/u/targets", target).await;
    }
    let created = put(&test_admin, "curl", &sample.paths[0], whole).await.body;
    if sample.schema == "services" {
        let route = json!({"paths": ["/r"], "service": {"id": ID}});
        put(&test_admin, "curl", "/routes/r", route).await;
    }
    (test_admin, created)
}

fn without_times(mut entity: Value) -> Value {
    (entity["created_at"], entity["updated_at"]) = (Value::Null, Value::Null);
    entity
}

fn warnings(response: &TestResponse) -> String {
    let all = response.headers.get_all("x-troop-warning").iter();
    all.map(|warning| warning.to_str().unwrap()).collect()
}

#[tokio::test]
async fn the_samples_have_every_field_of_an_entity_that_kong_lacks() {
    let test_admin = TestAdmin::new();
    // Every client's `PUT` keeps these two, which the tests of rotated keys and of tokens check.
    let state = [
        "keyauth_credentials.is_replaced",
        "oauth2_credentials.kept_fingerprint",
    ];
    let mut sampled = BTreeSet::from(state.map(str::to_owned));
    for Sample { schema, own, .. } in entities() {
        sampled.extend(
            own.as_object()
                .unwrap()
                .keys()
                .map(|name| format!("{schema}.{name}")),
        );
    }
    let mut unlisted = BTreeSet::new();
    for entity in troop_schema::Registry::new(Vec::new()).unwrap().entities() {
        let path = format!("/schemas/{}?unlisted=1", entity.name());
        let document = test_admin.get(&path).await.body;
        let fields = document["fields"].as_array().into_iter().flatten();
        let fields = fields.flat_map(|field| field.as_object().unwrap());
        let fields = fields.filter(|(_, field)| field["unlisted"] == true);
        unlisted.extend(fields.map(|(name, _)| format!("{}.{name}", entity.name())));
    }
    assert_eq!(sampled, unlisted);
}

#[tokio::test]
async fn a_tool_that_adds_a_tag_changes_nothing_else() {
    let tag = json!({"tags": ["new"]});
    for (samples, agents) in [
        (entities(), &[OLD_DECK, TERRAFORM][..]),
        (plugins(), &[TERRAFORM]),
    ] {
        for sample in samples {
            let (test_admin, created) = with(&sample).await;
            let expected = without_times(merged(&created, &tag));
            let prefixed = sample.paths.iter().map(|path| format!("/default{path}"));
            for path in prefixed.chain(sample.paths.clone()) {
                for agent in agents {
                    let response = put(&test_admin, agent, &path, merged(&sample.of_kong, &tag)).await;
                    assert!(!warnings(&response).contains("did not name"));
                    let stored = test_admin.get(&sample.paths[0]).await.body;
                    assert_eq!(without_times(stored), expected, "{agent} {path}");
                }
            }
        }
    }
}

#[tokio::test]
async fn another_client_replaces_the_entity_and_is_told_what_it_has_dropped() {
    // Kong: the `PUT` of a target changes it as a `PATCH` does.
    let samples = entities().into_iter().filter(|sample| sample.schema != "targets");
    for sample in samples.chain(plugins()) {
        for path in &sample.paths {
            let (test_admin, created) = with(&sample).await;
            let dry_run = format!("{path}?dry_run=1");
            for path in [&dry_run, path] {
                let response = put(&test_admin, "Go-http-client/1.1", path, sample.of_kong.clone()).await;
                for (name, value) in sample.own.as_object().unwrap() {
                    assert_ne!(response.body[name], created[name], "{path} {value}");
                    assert!(warnings(&response).contains(name), "{name}: {response:?}");
                }
            }
            let again = put(&test_admin, "curl", path, sample.of_kong.clone()).await;
            assert!(!warnings(&again).contains("did not name"), "{again:?}");
        }
    }
}

#[tokio::test]
async fn a_batch_has_the_warnings_of_its_operations() {
    let sample = entities().remove(0);
    let (test_admin, _) = with(&sample).await;
    let operations = batch("PUT", "/routes/x", sample.of_kong);
    let response = test_admin.post("/troop/batch", operations).await;
    assert!(warnings(&response).contains("match"), "{response:?}");
}

#[tokio::test]
async fn what_a_body_names_takes_effect() {
    let sample = entities().remove(0);
    for agent in [DECK, TERRAFORM, CONTROLLER, "curl"] {
        let (test_admin, _) = with(&sample).await;
        let named = json!({"match": null, "timeouts": {"read": 7}});
        let response = put(&test_admin, agent, "/routes/x", merged(&sample.of_kong, &named)).await;
        let route = &response.body;
        assert!(route["match"].is_null() && route["timeouts"]["request"].is_null());
        assert_eq!(route["timeouts"]["read"], 7);
        assert_eq!(route["filters"].is_null(), agent == "curl");
        assert!(!warnings(&response).contains("timeouts"), "{response:?}");
    }
}

#[tokio::test]
async fn a_change_that_contradicts_a_kept_field_is_refused() {
    let sample = entities().remove(0);
    let (test_admin, _) = with(&sample).await;
    let body = merged(&sample.of_kong, &json!({"paths": ["/"]}));
    let headers = [("user-agent", DECK)];
    let refused = test_admin
        .send_with("PUT", "/routes/x", &headers, Some(body))
        .await;
    assert!(refused.message().1.contains("cannot set 'paths' with 'match'"));
}

#[tokio::test]
async fn deck_removes_what_its_files_can_hold() {
    let service = entities().remove(2);
    for agent in [DECK, "decK/dev"] {
        let (test_admin, _) = with(&service).await;
        let names = json!({"tls_sans": {"dnsnames": ["b.test"]}});
        let changed = put(
            &test_admin,
            agent,
            "/services/x",
            merged(&service.of_kong, &names),
        )
        .await;
        assert_eq!(changed.body["tls_sans"]["exclusive"], true);
        let removed = put(&test_admin, agent, "/services/x", service.of_kong.clone()).await;
        assert!(removed.body["tls_sans"].is_null() && removed.body["http2"] == true);
    }
    let plugin = plugins().remove(0);
    let (test_admin, _) = with(&plugin).await;
    let removed = put(&test_admin, DECK, &plugin.paths[0], plugin.of_kong).await;
    assert!(removed.body["config"]["key_in_bearer"].is_null());
}

#[tokio::test]
async fn own_fields_stay_with_their_elements_of_a_list() {
    let target = |name: &str, options: Value| {
        json!({"route_type": "llm/v1/chat", "auth": {"header_name": "a", "header_value": "b"},
               "model": {"provider": "openai", "name": name, "options": options}})
    };
    let plugin = |targets: &[Value]| json!({"name": "ai-proxy-advanced", "config": {"targets": targets}});
    let (test_admin, path) = (TestAdmin::new(), format!("/plugins/{ID}"));
    let costly = |name, cost: u32| target(name, json!({"max_tokens": 9, "cache_read_cost": cost}));
    put(
        &test_admin,
        "curl",
        &path,
        plugin(&[costly("a", 1), costly("b", 2)]),
    )
    .await;
    for (names, expected) in [
        ("b a", json!([2, 1])),
        ("b renamed", json!([2, 1])),
        ("new renamed b", json!([null, 1, 2])),
        ("b", json!([2])),
    ] {
        let targets = names
            .split(' ')
            .map(|name| target(name, json!({"max_tokens": 9})));
        let stored = put(
            &test_admin,
            TERRAFORM,
            &path,
            plugin(&targets.collect::<Vec<_>>()),
        )
        .await;
        let targets = stored.body["config"]["targets"].as_array().unwrap().iter();
        let costs = targets.map(|target| target["model"]["options"]["cache_read_cost"].clone());
        assert_eq!(costs.collect::<Value>(), expected, "{names}");
    }
}

#[tokio::test]
async fn a_tool_prolongs_a_key_only_with_a_ttl_that_is_new() {
    let test_admin = TestAdmin::new();
    put(&test_admin, "curl", "/consumers/ann", json!({})).await;
    let path = format!("/consumers/ann/key-auth/{ID}");
    let old_key = json!({"key": "k", "created_at": 1_000, "ttl": 100});
    for (sent, expected) in [
        (json!({}), 100),
        (json!({"ttl": 500}), 100),
        (json!({"ttl": 50}), 50),
    ] {
        put(&test_admin, "curl", &path, old_key.clone()).await;
        let key = put(&test_admin, DECK, &path, merged(&json!({"key": "k"}), &sent)).await;
        let left = key.body["ttl"].as_u64().unwrap();
        assert!((expected - 30..=expected).contains(&left), "{sent}: {left}");
    }
    let endless = put(&test_admin, DECK, &path, json!({"key": "k", "ttl": 0})).await;
    assert!(endless.body["ttl"].is_null());
    put(&test_admin, "curl", &path, old_key).await;
    let replaced = put(&test_admin, "curl", &path, json!({"key": "k"})).await;
    assert!(replaced.body["ttl"].is_null() && warnings(&replaced).contains("ttl"));
}

#[tokio::test]
async fn a_kept_secret_is_not_shown_to_a_role_without_secrets() {
    let teams = Teams::new().await;
    let route = json!({"hosts": ["a.test"], "service": {"name": "a"}, "tags": ["a"]});
    let own = json!({"filters": entities()[0].own["filters"]});
    let guarded = &teams.guarded;
    guarded.prepare("PUT", "/routes/x", merged(&route, &own)).await;
    let headers = [("user-agent", DECK), ("kong-admin-token", &teams.a)];
    let seen = guarded
        .send_with(&headers, "PUT", "/routes/x", Some(&route))
        .await;
    assert!(seen.status == 200 && !seen.text.contains("s3cret"), "{seen:?}");
    assert!(guarded.test_admin.whole("/routes/x").await.contains("s3cret"));
}
