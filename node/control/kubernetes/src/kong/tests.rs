//! Tests the translation of Kong's resources and of Service annotations into entities, statuses and Events.

use crate::{ingress::fixtures::*, testing::Cluster};
use serde_json::{Value, json};
use troop_test_kit::tls_files::TlsFiles;

fn plugins(names: &str) -> Value {
    json!({ "konghq.com/plugins": names, "kubernetes.io/ingress.class": "troop" })
}

fn route_with(names: &str) -> Value {
    ingress("a", plugins(names), &["a.test Prefix / web"])
}

fn plugin(name: &str, plugin: &str, config: Value) -> Value {
    object(
        "KongPlugin",
        name,
        json!({}),
        json!({ "plugin": plugin, "config": config }),
    )
}

fn limit(name: &str) -> Value {
    plugin(name, "rate-limiting", json!({ "minute": 5 }))
}

fn global(name: &str, plugin: &str, config: Value) -> Value {
    let body = json!({ "plugin": plugin, "config": config });
    let mut object = object("KongClusterPlugin", name, plugins(""), body);
    object["metadata"]["labels"] = json!({ "global": "true" });
    object
}

fn consumer(name: &str, names: &str, mut body: Value) -> Value {
    body["username"] = json!(name.rsplit('/').next());
    object("KongConsumer", name, plugins(names), body)
}

fn group(name: &str, names: &str) -> Value {
    object("KongConsumerGroup", name, plugins(names), json!({}))
}

/// Returns a sorted list that describes each plugin instance by its name and the kinds of entities that it is scoped
/// to.
fn instances(cluster: &Cluster) -> Vec<String> {
    let describe = |plugin: &Value| {
        let scopes = ["route", "service", "consumer", "consumer_group"].into_iter();
        let scopes = scopes.filter(|scope| !plugin[*scope].is_null());
        let words: Vec<_> = plugin["name"].as_str().into_iter().chain(scopes).collect();
        words.join(" ")
    };
    let mut all: Vec<_> = cluster.entities("plugins").iter().map(describe).collect();
    all.sort();
    all
}

fn programmed(cluster: &Cluster, kind: &str, namespace: &str, name: &str) -> Value {
    cluster.status(kind, namespace, name)["conditions"][0]["status"].clone()
}

#[track_caller]
fn assert_closed(cluster: &Cluster, reason: &str) {
    assert!(is_closed(&only(cluster, "routes")), "open despite {reason:?}");
    assert_event(cluster, "Ingress default/a", reason);
}

#[test]
fn plugins_are_attached_to_what_names_them() {
    let mut named = plugin("auth", "key-auth", json!({}));
    named["instance_name"] = "auth".into();
    let mut disabled = plugin("off", "no-such-plugin", json!({}));
    disabled["disabled"] = true.into();
    let cluster = cluster(&[
        named,
        disabled,
        limit("limit"),
        limit("unused"),
        object(
            "KongClusterPlugin",
            "cors",
            json!({}),
            json!({ "plugin": "cors" }),
        ),
        service("web", plugins("limit,auth")),
        route_with("auth, cors,off,auth"),
        ingress("b", json!({}), &["b.test Prefix / web"]),
    ]);
    assert_no_event(&cluster);
    let expected = [
        "cors route",
        "key-auth route",
        "key-auth service",
        "rate-limiting service",
    ];
    assert_eq!(instances(&cluster), expected);
    let names = column(&cluster, "plugins", "instance_name");
    assert!(names[2].starts_with("auth-") && names[2] != names[3], "{names:?}");
    assert_eq!(programmed(&cluster, "KongPlugin", "default", "auth"), "True");
    assert_eq!(programmed(&cluster, "KongClusterPlugin", "", "cors"), "True");
    assert_eq!(programmed(&cluster, "KongPlugin", "default", "off"), "False");
    assert_eq!(
        programmed(&cluster, "KongPlugin", "default", "unused"),
        Value::Null
    );
}

#[test]
fn instances_whose_ids_begin_alike_have_different_names() {
    let mut named = plugin("auth", "key-auth", json!({}));
    named["instance_name"] = "auth".into();
    let route = |name: &str| ingress(name, plugins("auth"), &["- Prefix / web"]);
    let cluster = cluster(&[named, route("i180"), route("i252")]);
    let ids = column(&cluster, "plugins", "id");
    assert_eq!(ids[0][..10], ids[1][..10]);
    let names = column(&cluster, "plugins", "instance_name");
    assert_ne!(names[0], names[1]);
}

#[test]
fn a_missing_or_invalid_plugin_keeps_the_route_closed_until_it_is_corrected() {
    for (broken, reason) in [
        (
            limit("other/p"),
            "there is no KongPlugin default/p and no KongClusterPlugin p",
        ),
        (plugin("p", "key-aut", json!({})), "did you mean 'key-auth'?"),
        (plugin("p", "saml", json!({})), "Kong Enterprise"),
        (
            plugin("p", "key-auth", json!({ "names": [] })),
            "config.names: unknown field",
        ),
        (plugin("p", "cors", json!({})), "are both cors"),
        (
            plugin(
                "p",
                "rate-limiting",
                json!({ "minute": 1, "redis_password": "hunter2", "redis": { "password": "hunter3" } }),
            ),
            "redis_password = ****** vs redis.password = ******",
        ),
        (
            plugin("p", "jwt", json!({ "claims_to_verify": ["iat"] })),
            "config.claims_to_verify: { ",
        ),
    ] {
        for named_by in [service("web", plugins("p,q")), route_with("p,q")] {
            let cors = plugin("q", "cors", json!({}));
            let mut cluster = cluster(&[route_with(""), named_by, cors, broken.clone()]);
            assert_closed(&cluster, reason);
            assert_eq!(instances(&cluster), [""; 0]);
            apply(&mut cluster, &[limit("p")]);
            assert!(!is_closed(&only(&cluster, "routes")));
            assert_eq!(instances(&cluster).len(), 2);
        }
    }
}

/// Simulates a new leader after a plugin was edited. Kubernetes has the object `now`, and the store has the instance
/// that `before` produced while its namespace was trusted.
fn after_edit(before: &Value, now: &Value, named: &str) -> Cluster {
    let around = [service("web", json!({})), route_with(named)];
    let mut old = Cluster::new(|options| options.trusted_namespaces = vec!["*".into()]);
    apply(&mut old, &around);
    old.apply(&before.to_string());
    let mut new = cluster(&around);
    new.store_plugins_of(&old);
    new.apply(&now.to_string());
    new
}

#[test]
fn the_last_valid_version_of_a_plugin_stays_and_protects_new_routes_too() {
    let mut valid = limit("p");
    valid["instance_name"] = "per-minute".into();
    let name = only(&after_edit(&valid, &valid, "p"), "plugins")["instance_name"].clone();
    let mut cluster = after_edit(
        &valid,
        &plugin("p", "rate-limiting", json!({ "minutes": 9 })),
        "p",
    );
    assert!(!is_closed(&only(&cluster, "routes")));
    assert_eq!(only(&cluster, "plugins")["config"]["minute"], 5);
    assert_eq!(only(&cluster, "plugins")["instance_name"], name);
    assert_eq!(programmed(&cluster, "KongPlugin", "default", "p"), "False");
    assert_event(&cluster, "KongPlugin default/p", "still served");
    apply(
        &mut cluster,
        &[ingress("b", plugins("p"), &["b.test Prefix / web"])],
    );
    assert_eq!(instances(&cluster), ["rate-limiting route"; 2]);
    cluster.delete("KongPlugin", "default", "p");
    assert!(cluster.entities("routes").iter().all(is_closed));

    let [valid, invalid] = [json!({}), json!({ "typo": 1 })].map(|config| global("g", "key-auth", config));
    assert!(!is_closed(&only(&after_edit(&valid, &invalid, ""), "routes")));

    let [valid, invalid] =
        ["enable_client_credentials", "typo"].map(|field| plugin("p", "oauth2", json!({ field: true })));
    assert!(only(&after_edit(&valid, &invalid, "p"), "plugins")["config"]["provision_key"].is_null());
}

#[test]
fn no_earlier_version_stands_in_for_another_plugin_a_missing_secret_or_lost_trust() {
    let mut from_secret = plugin("p", "rate-limiting", json!({}));
    from_secret["configFrom"] = json!({ "secretKeyRef": { "name": "s", "key": "k" } });
    let log = plugin("p", "file-log", json!({ "path": "/tmp/log" }));
    for (before, now, reason) in [
        (
            limit("p"),
            plugin("p", "key-auth", json!({ "typo": 1 })),
            "unknown field",
        ),
        (limit("p"), from_secret, "there is no Secret"),
        (log.clone(), log, "writes files"),
    ] {
        assert_closed(&after_edit(&before, &now, "p"), reason);
    }
}

#[test]
fn a_configuration_that_is_nested_too_deeply_closes_its_route() {
    let mut deep = plugin("p", "cors", json!({}));
    let source = json!({ "secretKeyRef": { "name": "s", "key": "deep" } });
    deep["configPatches"] = json!([{ "path": "/origins", "valueFrom": source }]);
    let value = secret(
        "s",
        json!({ "deep": format!("{}{}", "[".repeat(64), "]".repeat(64)) }),
    );
    assert_closed(
        &cluster(&[value, deep, route_with("p")]),
        "more than 64 levels deep",
    );
}

#[test]
fn a_long_message_is_cut_so_that_kubernetes_takes_the_status() {
    let config: Value = (0..3_000)
        .map(|number| (format!("field{number:0>60}"), 1))
        .collect();
    let cluster = cluster(&[plugin("p", "cors", config), route_with("p")]);
    let status = cluster.status("KongPlugin", "default", "p");
    assert_eq!(
        status["conditions"][0]["message"].as_str().map(str::len),
        Some(4_096)
    );
}

#[test]
fn a_plugin_of_another_namespace_needs_a_grant() {
    let mut cluster = cluster(&[limit("other/p"), route_with("other:p")]);
    assert_closed(&cluster, "no ReferenceGrant allows the use of KongPlugin other/p");
    let spec = json!({
        "from": [{ "group": "networking.k8s.io", "kind": "Ingress", "namespace": "default" }],
        "to": [{ "group": "configuration.konghq.com", "kind": "KongPlugin" }],
    });
    apply(
        &mut cluster,
        &[object(
            "ReferenceGrant",
            "other/g",
            json!({}),
            json!({ "spec": spec }),
        )],
    );
    assert_eq!(instances(&cluster), ["rate-limiting route"]);
}

#[test]
fn a_configuration_takes_values_from_secrets_and_no_error_quotes_them() {
    let from = |key: &str| json!({ "secretKeyRef": { "name": "s", "key": key } });
    let whole = |key: &str| json!({ "configFrom": from(key) });
    let patch = |key: &str| json!({ "configPatches": [{ "path": "/allow/-", "valueFrom": from(key) }] });
    let mut foreign = whole("yaml");
    foreign["configFrom"]["secretKeyRef"]["namespace"] = "other".into();
    let data = json!({
        "yaml": "allow:\n- 10.0.0.1", "quoted": "\"10.0.0.1\"", "bare": "hunter2", "wrong": "\"hunter2\"",
    });
    for (mut body, error) in [
        (whole("yaml"), None),
        (patch("quoted"), None),
        (whole("bare"), Some("is not an object")),
        (
            whole("gone"),
            Some("the key gone of the Secret default/s is missing"),
        ),
        (patch("bare"), Some("a string needs quotes")),
        (patch("wrong"), Some("config.allow: invalid value")),
        (foreign, Some("only Secrets of its own namespace")),
    ] {
        body["plugin"] = "ip-restriction".into();
        let source = object("KongPlugin", "p", json!({}), body);
        let cluster = cluster(&[secret("s", data.clone()), source, route_with("p")]);
        match error {
            Some(error) => assert_closed(&cluster, error),
            None => assert_eq!(
                only(&cluster, "plugins")["config"],
                json!({ "allow": ["10.0.0.1"] })
            ),
        }
        let told = format!(
            "{:?} {}",
            cluster.problems(),
            cluster.status("KongPlugin", "default", "p")
        );
        assert!(!told.contains("hunter2"), "{told}");
    }
}

#[test]
fn only_trusted_namespaces_and_cluster_plugins_reach_the_node() {
    let mut ordered = limit("p");
    ordered["ordering"] = json!({ "before": { "access": ["key-auth"] } });
    let transformer = |value: &str| {
        plugin(
            "p",
            "request-transformer",
            json!({ "add": { "headers": [value] } }),
        )
    };
    let tokens = json!({ "enable_client_credentials": true, "global_credentials": true });
    for (privileged, reason) in [
        (
            plugin("p", "file-log", json!({ "path": "/tmp/log" })),
            "writes files",
        ),
        (transformer("a:$(shared.a)"), "has Lua"),
        (
            plugin("p", "session", json!({ "secret": "{vault://env/secret}" })),
            "refers to a vault",
        ),
        (
            plugin("p", "grpc-web", json!({ "proto": "/a.proto" })),
            "config.proto names a file",
        ),
        (plugin("p", "oauth2", tokens), "valid in other namespaces"),
        (ordered, "ordering"),
        (
            plugin("p", "http-log", json!({ "http_endpoint": "http://127.0.0.1:1/" })),
            "config.http_endpoint leads to the node",
        ),
        (
            plugin("p", "ai-mcp-proxy", json!({ "mode": "conversion-only" })),
            "shares tools among all namespaces",
        ),
        (
            plugin("p", "route-by-header", json!({})),
            "upstreams of other namespaces",
        ),
        (
            plugin("p", "canary", json!({ "upstream_host": "a.test" })),
            "config.upstream_host can name",
        ),
        (
            plugin("p", "route-transformer-advanced", json!({ "host": "a.test" })),
            "config.host can name",
        ),
        (
            plugin("p", "canary", json!({ "upstream_port": 81 })),
            "config.upstream_port can lead",
        ),
        (
            plugin("p", "route-transformer-advanced", json!({ "port": "81" })),
            "config.port can lead",
        ),
    ] {
        let objects = [service("web", json!({})), privileged.clone(), route_with("p")];
        let untrusted = cluster(&objects);
        assert_closed(&untrusted, reason);
        assert_eq!(programmed(&untrusted, "KongPlugin", "default", "p"), "False");

        let mut trusted = Cluster::new(|options| options.trusted_namespaces = vec!["default".into()]);
        apply(&mut trusted, &objects);
        assert_no_event(&trusted);

        let mut offered = privileged;
        offered["kind"] = "KongClusterPlugin".into();
        assert_eq!(
            instances(&cluster(&[offered, route_with("p")])).len(),
            1,
            "{reason}"
        );
    }
    assert_no_event(&cluster(&[
        transformer(r#"a:$(headers["x-b"])"#),
        route_with("p"),
    ]));
}

#[test]
fn only_plugins_of_untrusted_namespaces_are_external_only() {
    let is_restricted = |cluster: &Cluster| only(cluster, "plugins")["external_only"] == true;
    let objects = [service("web", json!({})), limit("p"), route_with("p")];
    assert!(is_restricted(&cluster(&objects)));
    let invalid = plugin("p", "rate-limiting", json!({ "minutes": 9 }));
    assert!(is_restricted(&after_edit(&limit("p"), &invalid, "p")));

    let mut trusted = Cluster::new(|options| options.trusted_namespaces = vec!["default".into()]);
    apply(&mut trusted, &objects);
    assert!(!is_restricted(&trusted));
    assert!(!is_restricted(&cluster(&[global("g", "cors", json!({}))])));
}

#[test]
fn a_namespace_cannot_use_up_the_counters_of_another() {
    let config = json!({ "limit": [5], "window_size": [60], "namespace": "shared" });
    let cluster = cluster(&[plugin("p", "rate-limiting-advanced", config), route_with("p")]);
    assert_eq!(only(&cluster, "plugins")["config"]["namespace"], "default.shared");
}

#[test]
fn the_oldest_global_plugin_of_our_classes_runs() {
    let mut foreign = global("foreign", "cors", json!({}));
    foreign["metadata"]["annotations"]["kubernetes.io/ingress.class"] = "kong".into();
    let cluster = cluster(&[
        foreign,
        global("old", "cors", json!({ "max_age": 1 })),
        global("new", "cors", json!({ "max_age": 2 })),
    ]);
    assert_eq!(instances(&cluster), ["cors"]);
    assert_eq!(only(&cluster, "plugins")["config"]["max_age"], 1);
    let statuses = ["foreign", "old", "new"].map(|name| programmed(&cluster, "KongClusterPlugin", "", name));
    assert_eq!(json!(statuses), json!([null, "True", "False"]));
}

#[test]
fn a_broken_global_plugin_closes_the_routes_if_it_may_control_access() {
    for (name, closes) in [("key-auth", true), ("company-auth", true), ("prometheus", false)] {
        let mut cluster = cluster(&[route_with("")]);
        cluster.apply(&global("g", name, json!({ "unknown": 1 })).to_string());
        assert_eq!(is_closed(&only(&cluster, "routes")), closes, "{name}");
        assert_eq!(programmed(&cluster, "KongClusterPlugin", "", "g"), "False");
        cluster.delete("KongClusterPlugin", "", "g");
        assert!(!is_closed(&only(&cluster, "routes")));
    }
}

#[test]
fn a_plugin_of_both_a_route_and_a_consumer_runs_for_the_pair_only() {
    let mut cluster = cluster(&[
        limit("gold"),
        limit("all"),
        consumer("ann", "gold", json!({})),
        group("g", "gold"),
    ]);
    let alone = ["rate-limiting consumer", "rate-limiting consumer_group"];
    assert_eq!(instances(&cluster), alone);
    apply(&mut cluster, &[route_with("gold,all")]);
    let pairs = [
        "rate-limiting route",
        "rate-limiting route consumer",
        "rate-limiting route consumer_group",
    ];
    assert_eq!(instances(&cluster), pairs);
    cluster.delete("Ingress", "default", "a");
    assert_eq!(instances(&cluster), alone);
}

#[test]
fn a_consumer_that_names_the_authentication_of_a_route_does_not_take_it_away() {
    let cluster = cluster(&[
        plugin("auth", "key-auth", json!({})),
        route_with("auth"),
        consumer("ann", "auth", json!({})),
    ]);
    assert_eq!(instances(&cluster), ["key-auth route"]);
    assert_event(&cluster, "KongConsumer default/ann", "it runs for all clients");
}

#[test]
fn secrets_become_credentials() {
    let credential = |label: &str, data: Value| {
        let mut secret = secret("c", data);
        secret["metadata"]["labels"] = json!({ "konghq.com/credential": label });
        cluster(&[secret, consumer("ann", "", json!({ "credentials": ["c"] }))])
    };
    let client = json!({ "name": "n", "client_id": "i", "hash_secret": "true", "redirect_uris": "https://a.test/a,https://a.test/b" });
    for (label, data, collection, field, expected) in [
        (
            "key-auth",
            json!({ "key": "k", "note": "n" }),
            "keyauth_credentials",
            "key",
            json!("k"),
        ),
        ("acl", json!({ "group": "g" }), "acls", "group", json!("g")),
        (
            "basic-auth",
            json!({ "username": "u", "password": "p" }),
            "basicauth_credentials",
            "password",
            json!("p"),
        ),
        (
            "hmac-auth",
            json!({ "username": "u", "secret": "s" }),
            "hmacauth_credentials",
            "secret",
            json!("s"),
        ),
        (
            "jwt",
            json!({ "key": "k", "secret": "s", "algorithm": "HS384\n" }),
            "jwt_secrets",
            "algorithm",
            json!("HS384"),
        ),
        (
            "mtls-auth",
            json!({ "subject_name": "n" }),
            "mtls_auth_credentials",
            "subject_name",
            json!("n"),
        ),
        (
            "oauth2",
            client,
            "oauth2_credentials",
            "redirect_uris",
            json!(["https://a.test/a", "https://a.test/b"]),
        ),
    ] {
        let cluster = credential(label, data);
        assert_no_event(&cluster);
        assert_eq!(only(&cluster, collection)[field], expected, "{label}");
        assert_eq!(programmed(&cluster, "KongConsumer", "default", "ann"), "True");
    }
    for (label, data, error) in [
        ("key", json!({ "key": "k" }), "is none of acl, basic-auth"),
        ("key-auth", json!({ "apikey": "k" }), "lacks the key key"),
        (
            "key-auth",
            json!({ "key": "k", "ttl": "60" }),
            "ttl is not supported",
        ),
        (
            "key-auth",
            json!({ "key": "{vault://env/a}" }),
            "refers to a vault",
        ),
        ("jwt", json!({ "key": "k" }), "lacks the key secret"),
    ] {
        let cluster = credential(label, data);
        assert_event(&cluster, "KongConsumer default/ann", error);
        assert_eq!(column(&cluster, "consumers", "username"), ["ann"]);
        assert_eq!(programmed(&cluster, "KongConsumer", "default", "ann"), "False");
    }
}

#[test]
fn the_oldest_consumer_and_group_keep_their_names() {
    let member = |name| consumer(name, "", json!({ "consumerGroups": ["gold"] }));
    let mut unclassed = consumer("bob", "", json!({}));
    unclassed["metadata"]["annotations"] = json!({});
    let objects = [
        group("gold", ""),
        member("ann"),
        unclassed,
        group("other/gold", ""),
        member("other/ann"),
    ];
    let mut cluster = cluster(&objects);
    assert_eq!(column(&cluster, "consumers", "username"), ["ann"]);
    let membership = only(&cluster, "consumer_group_consumers");
    assert_eq!(
        membership["consumer_group"]["id"],
        only(&cluster, "consumer_groups")["id"]
    );
    assert_event(
        &cluster,
        "KongConsumer other/ann",
        "KongConsumer default/ann had the same username first",
    );
    assert_event(
        &cluster,
        "KongConsumerGroup other/gold",
        "KongConsumerGroup default/gold had the same name first",
    );
    assert_event(
        &cluster,
        "KongConsumer default/bob",
        "it lacks kubernetes.io/ingress.class",
    );

    cluster.delete("KongConsumer", "default", "ann");
    assert_eq!(
        cluster.entities("consumer_group_consumers").len(),
        0,
        "joined a group of another namespace"
    );
    assert_eq!(instances(&cluster), ["request-termination consumer"]);
}

#[test]
fn a_consumer_or_group_without_its_plugin_is_refused_its_requests() {
    let cluster = cluster(&[consumer("anonymous", "deny", json!({})), group("g", "deny")]);
    let closed = [
        "request-termination consumer",
        "request-termination consumer_group",
    ];
    assert_eq!(instances(&cluster), closed);
    assert_event(
        &cluster,
        "KongConsumer default/anonymous",
        "answered with 503: there is no KongPlugin",
    );
}

#[test]
fn annotations_of_a_service_become_its_fields() {
    for (name, value, field, expected) in [
        ("konghq.com/protocol", "grpc", "protocol", json!("grpc")),
        ("konghq.com/protocol", "wss", "protocol", json!("https")),
        ("konghq.com/path", "/v1", "path", json!("/v1")),
        ("konghq.com/read-timeout", "1500", "read_timeout", json!(1500)),
        ("konghq.com/retries", "0", "retries", json!(0)),
        (
            "konghq.com/host-header",
            "b.test",
            "host",
            json!("web.default.80.svc"),
        ),
        (
            "ingress.kubernetes.io/service-upstream",
            "true",
            "host",
            json!("10.96.0.7"),
        ),
    ] {
        let cluster = cluster(&[service("web", json!({ name: value })), route_with("")]);
        assert_no_event(&cluster);
        assert_eq!(only(&cluster, "services")[field], expected, "{name}");
    }
    let unknown = service("web", json!({ "konghq.com/protocol": "htps" }));
    assert_closed(&cluster(&[unknown, route_with("")]), "protocol: expected one of");
}

#[test]
fn a_service_with_tls_needs_its_certificates() {
    let files = TlsFiles::make();
    let annotations = json!({
        "konghq.com/protocol": "grpcs",
        "konghq.com/tls-verify": "true",
        "konghq.com/client-cert": "client",
        "konghq.com/ca-certificates-secrets": "ca",
        "konghq.com/ca-certificates-configmaps": "ca",
    });
    let authority = files.read("authorities.pem");
    let map = json!({ "data": { "ca.crt": format!("# the same CA\n{authority}") } });
    let mut cluster = cluster(&[
        service("web", annotations),
        route_with(""),
        tls_secret("client", &files),
        object("ConfigMap", "ca", json!({}), map),
    ]);
    assert_closed(&cluster, "there is no Secret default/ca");
    apply(&mut cluster, &[secret("ca", json!({ "cert": authority }))]);
    let service = only(&cluster, "services");
    assert_eq!(
        json!([service["protocol"], service["http2"], service["tls_verify"]]),
        json!(["https", true, true])
    );
    assert_eq!(
        service["client_certificate"]["id"],
        only(&cluster, "certificates")["id"]
    );
    assert_eq!(
        service["ca_certificates"],
        json!([only(&cluster, "ca_certificates")["id"]])
    );
}

#[test]
fn an_external_name_is_a_target_unless_it_is_the_node() {
    let external = |name: &str, ports: Value| {
        let spec = json!({ "type": "ExternalName", "externalName": name, "ports": ports });
        cluster(&[
            object("Service", "web", json!({}), json!({ "spec": spec })),
            route_with(""),
        ])
    };
    let target = |cluster: Cluster| only(&cluster, "targets")["target"].clone();
    assert_eq!(target(external("api.test.", json!([]))), "api.test:80");
    let mut mapped = external("api.test", json!([{ "port": 80, "targetPort": 8080 }]));
    let controller = json!({ "spec": { "controller": "troop.internal/controller" } });
    let mut of_nginx = ingress("b", json!({}), &["b.test Prefix / web"]);
    of_nginx["spec"]["ingressClassName"] = "nginx".into();
    apply(
        &mut mapped,
        &[object("IngressClass", "nginx", json!({}), controller), of_nginx],
    );
    assert_eq!(
        column(&mapped, "targets", "target"),
        ["api.test:80", "api.test:8080"]
    );
    assert_eq!(mapped.entities("targets")[0]["external_only"], true);
    for name in ["localhost", "127.0.0.2", "db.other.svc.troop.internal"] {
        assert_closed(&external(name, json!([])), "the node itself");
    }
}

#[test]
fn an_upstream_policy_becomes_an_upstream() {
    let with_policy = |spec: Value| {
        let policy = object("KongUpstreamPolicy", "p", json!({}), json!({ "spec": spec }));
        cluster(&[
            service("web", json!({ "konghq.com/upstream-policy": "p" })),
            route_with(""),
            policy,
        ])
    };
    let accepted = |cluster: &Cluster| {
        cluster.status("KongUpstreamPolicy", "default", "p")["ancestors"][0]["conditions"][0]["status"]
            .clone()
    };
    for (spec, expected) in [
        (
            json!({ "algorithm": "consistent-hashing", "hashOn": { "queryArg": "q" }, "hashOnFallback": { "input": "ip" } }),
            json!({ "algorithm": "consistent-hashing", "hash_on": "query_arg", "hash_on_query_arg": "q", "hash_fallback": "ip" }),
        ),
        (
            json!({ "algorithm": "sticky-sessions", "hashOn": { "input": "none" }, "stickySessions": { "cookie": "s" } }),
            json!({ "algorithm": "sticky-sessions", "sticky_sessions_cookie": "s" }),
        ),
        (
            json!({ "healthchecks": { "active": { "type": "tcp", "unhealthy": { "tcpFailures": 2 } } } }),
            json!({ "healthchecks": { "active": { "type": "tcp", "unhealthy": { "tcp_failures": 2 } } } }),
        ),
    ] {
        let cluster = with_policy(spec);
        let mut upstream = only(&cluster, "upstreams");
        upstream
            .as_object_mut()
            .unwrap()
            .retain(|name, _| name != "id" && name != "name");
        assert_eq!(upstream, expected);
        assert_eq!(
            only(&cluster, "targets")["target"],
            "_http.web.default.svc.troop.internal:80"
        );
        assert_eq!(accepted(&cluster), "True");
    }
    let invalid = with_policy(json!({ "algorithm": "random" }));
    assert_eq!(accepted(&invalid), "False");
    assert!(!is_closed(&only(&invalid, "routes")));
    assert_event(
        &invalid,
        "Service default/web",
        "konghq.com/upstream-policy is ignored",
    );
}

#[test]
fn kinds_that_are_not_served_are_named() {
    let cluster = cluster(
        &["TCPIngress", "UDPIngress", "KongVault"].map(|kind| object(kind, "a", plugins(""), json!({}))),
    );
    assert_event(&cluster, "TCPIngress default/a", "use a TCPRoute");
    assert_event(&cluster, "UDPIngress default/a", "use a UDPRoute");
    assert_event(&cluster, "KongVault a", "through the Admin API");
}
