//! Tests which entities the ingress-nginx annotations produce. The effects on requests are tested in
//! `tests/it/kubernetes/nginx_annotations.rs`.

use super::support::{CLOSING, IGNORED, NEEDLESS, SUPPORTED};
use crate::{
    ingress_kinds::NGINX_PREFIX,
    testing::{Cluster, translate},
};
use serde_json::{Value, json};

const OBJECTS: &str = "
kind: Service
metadata: {name: web}
spec: {clusterIP: 10.96.0.5, ports: [{name: http, port: 80}]}
---
kind: Service
metadata: {name: web, namespace: other}
spec: {ports: [{name: http, port: 80}]}
---
kind: Secret
metadata: {name: users}
stringData: {auth: 'ann:{PLAIN}x'}
---
kind: Secret
metadata: {name: users, namespace: other}
stringData: {auth: 'ann:{PLAIN}x'}
---
kind: Secret
metadata: {name: vault}
stringData: {auth: '{vault://env/home}'}
---
kind: ConfigMap
metadata: {name: vault}
data: {X-Key: '{vault://env/home}'}
";

fn prefixed(annotations: &Value) -> Value {
    let all = annotations.as_object().into_iter().flatten();
    Value::Object(
        all.map(|(name, value)| (format!("{NGINX_PREFIX}{name}"), value.clone()))
            .collect(),
    )
}

/// Returns the manifest of an Ingress with one path. `name` may be prefixed with `namespace/`.
fn ingress(name: &str, path: &str, annotations: &Value) -> String {
    let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
    let object = json!({
        "kind": "Ingress",
        "metadata": {"namespace": namespace, "name": name, "annotations": prefixed(annotations)},
        "spec": {"ingressClassName": "troop", "rules": [{"host": "a.test", "http": {"paths": paths}}]},
    });
    object.to_string()
}

pub(super) fn cluster(ingresses: &[(&str, &str, Value)]) -> Cluster {
    let mut cluster = translate(OBJECTS);
    for (name, path, annotations) in ingresses {
        cluster.apply(&ingress(name, path, annotations));
    }
    assert_eq!(cluster.refusals(), [""; 0], "{ingresses:?}");
    cluster
}

/// Returns the first route of the Ingress `name`, which is given as `NAMESPACE.NAME`.
fn route(cluster: &Cluster, name: &str) -> Value {
    let is_own = |route: &Value| {
        route["name"]
            .as_str()
            .is_some_and(|own| own.starts_with(&format!("{name}.")))
    };
    cluster
        .entities("routes")
        .into_iter()
        .find(is_own)
        .expect("a route")
}

fn is_closed(route: &Value) -> bool {
    route["backends"] == json!([{"status": 503}])
}

pub(super) fn events(cluster: &Cluster) -> String {
    let problems = cluster.problems().into_iter();
    problems
        .map(|problem| format!("{}: {}\n", problem.reason, problem.message))
        .collect()
}

/// Returns one JSON object with the only route, its service and upstream, and the configuration of each plugin under
/// the plugin's name.
pub(super) fn entities(cluster: &Cluster) -> Value {
    let first = |collection| cluster.entities(collection).into_iter().next();
    let mut all =
        json!({"route": first("routes"), "service": first("services"), "upstream": first("upstreams")});
    for plugin in cluster.entities("plugins") {
        all[plugin["name"].as_str().expect("a name")] = plugin["config"].clone();
    }
    all
}

#[track_caller]
pub(super) fn check(annotations: Value, pointer: &str, expected: Value) {
    let all = entities(&cluster(&[("a", "/a", annotations)]));
    assert!(!is_closed(&all["route"]), "{all}");
    assert_eq!(
        all.pointer(pointer).unwrap_or(&Value::Null),
        &expected,
        "{pointer} in {all}"
    );
}

#[test]
fn defaults_apply_only_to_ingresses_that_were_written_for_nginx() {
    let size = "/request-size-limiting/allowed_payload_size";
    check(json!({}), size, Value::Null);
    check(json!({"ssl-redirect": "true"}), size, json!(1 << 20));
    check(
        json!({"ssl-redirect": "true"}),
        "/route/protocols",
        json!(["http", "https"]),
    );
    check(
        json!({"force-ssl-redirect": "true"}),
        "/route/https_redirect_status_code",
        json!(308),
    );
    check(json!({"proxy-body-size": "8M"}), size, json!(8 << 20));
    check(json!({"proxy-body-size": "0"}), size, Value::Null);
    check(json!({"backend-protocol": "GRPC"}), size, Value::Null);
    let timeouts = json!({"connect": 5000, "read": 3_600_000, "write": 60_000});
    check(
        json!({"proxy-read-timeout": "3600", "proxy-send-timeout": "9s"}),
        "/route/timeouts",
        timeouts,
    );
}

#[test]
fn annotations_choose_how_backends_are_reached() {
    check(
        json!({"backend-protocol": "grpcs"}),
        "/service/protocol",
        json!("https"),
    );
    check(json!({"backend-protocol": "GRPC"}), "/service/http2", json!(true));
    check(
        json!({"backend-protocol": "HTTPS", "proxy-ssl-verify": "on"}),
        "/service/tls_verify",
        json!(true),
    );
    check(
        json!({"backend-protocol": "HTTPS", "proxy-ssl-verify": "off"}),
        "/service/tls_verify",
        json!(false),
    );
    check(
        json!({"service-upstream": "true"}),
        "/service/host",
        json!("10.96.0.5"),
    );
    check(
        json!({"proxy-next-upstream-tries": "3"}),
        "/service/retries",
        json!(2),
    );
    check(
        json!({"affinity": "cookie"}),
        "/upstream/sticky_sessions_cookie",
        json!("INGRESSCOOKIE"),
    );
    check(
        json!({"affinity": "cookie"}),
        "/upstream/sticky_sessions_cookie_path",
        json!("/a"),
    );
    check(
        json!({"upstream-hash-by": "$http_x_user"}),
        "/upstream/hash_on_header",
        json!("x-user"),
    );
    check(
        json!({"upstream-hash-by": "$host"}),
        "/upstream/hash_on",
        json!("header"),
    );
    check(
        json!({"load-balance": "ewma"}),
        "/upstream/algorithm",
        json!("latency"),
    );
    let host = json!({"upstream-vhost": "$service_name.$namespace.svc:${service_port}"});
    check(
        host,
        "/route/filters/request_headers/set/0/value",
        json!("web.default.svc:80"),
    );
}

#[test]
fn annotations_become_plugins() {
    let authorizer =
        json!({"auth-url": "https://$host/auth?h=$best_http_host", "auth-signin": "https://$host/in"});
    check(
        authorizer.clone(),
        "/forward-auth/url",
        json!("https://a.test/auth?h=${http_host}"),
    );
    check(authorizer.clone(), "/forward-auth/ssl_verify", json!(true));
    check(authorizer, "/forward-auth/signin_url", json!("https://$host/in"));
    let returning = json!({"auth-url": "http://b.test", "auth-request-redirect": "$escaped_request_uri"});
    check(returning, "/forward-auth/extra_headers", json!({}));
    let users = json!({"auth-type": "basic", "auth-secret": "default/users", "limit-rps": "2"});
    check(users.clone(), "/htpasswd-auth/htpasswd", json!("ann:{PLAIN}x"));
    check(users, "/rate-limiting-advanced/limit", json!([10]));
    check(
        json!({"limit-rpm": "6", "limit-burst-multiplier": "2"}),
        "/rate-limiting-advanced/window_size",
        json!([120]),
    );
    check(
        json!({"whitelist-source-range": "10.0.0.0/8, ::1"}),
        "/ip-restriction/allow",
        json!(["10.0.0.0/8", "::1"]),
    );
    let cors = |origins: &str| json!({"enable-cors": "true", "cors-allow-origin": origins});
    check(
        cors("https://*.a.test, .*"),
        "/cors/origins",
        json!([r"https://[A-Za-z0-9-]+\.a\.test"]),
    );
    check(cors("a.test"), "/cors", Value::Null);
    check(
        json!({"permanent-redirect": "https://b.test$request_uri"}),
        "/redirect/keep_incoming_path",
        json!(true),
    );
    check(
        json!({"rewrite-target": "https://b.test/$1"}),
        "/route/filters/redirect/path/template",
        json!("/$1"),
    );
}

#[test]
fn what_may_protect_and_cannot_be_applied_closes_the_route() {
    for (annotations, reason) in [
        (
            json!({"configuration-snippet": "internal;"}),
            "configuration-snippet has the directive `internal`",
        ),
        (json!({"enable-modsecurity": "true"}), "no ModSecurity"),
        (json!({"ssl-passthrough": "yes"}), "true or false"),
        (json!({"whitelist-source-ranges": "10.0.0.0/8"}), "is unknown"),
        (json!({"whitelist-source-range": " "}), "is empty"),
        (
            json!({"whitelist-source-range": "10.0.0.0/88"}),
            "invalid plugin ip-restriction",
        ),
        (
            json!({"auth-url": "http://$arg_host/"}),
            "invalid plugin forward-auth",
        ),
        (json!({"limit-rps": "many"}), "limit-rps must be"),
        (json!({"auth-url": ""}), "auth-url is empty"),
        (
            json!({"auth-url": "http://LocalHost.:1?a=$host"}),
            "the node itself",
        ),
        (
            json!({"auth-url": "http://[::ffff:127.0.0.1]:1/"}),
            "the node itself",
        ),
        (
            json!({"auth-type": "digest", "auth-secret": "users"}),
            "must be basic",
        ),
        (json!({"auth-secret": "users"}), "must be basic"),
        (
            json!({"auth-type": "basic", "auth-secret": "none"}),
            "does not exist",
        ),
        (
            json!({"auth-type": "basic", "auth-secret": "other/users"}),
            "another namespace",
        ),
        (
            json!({"auth-type": "basic", "auth-secret": "vault"}),
            "reference to a vault",
        ),
        (
            json!({"auth-url": "http://b.test", "auth-proxy-set-headers": "vault"}),
            "reference to a vault",
        ),
        (
            json!({"auth-tls-secret": "default/users"}),
            "`ca.crt` cannot be used",
        ),
        (json!({"auth-tls-verify-client": "on"}), "needs auth-tls-secret"),
        (json!({"backend-protocol": "FCGI"}), "backend-protocol must be"),
        (json!({"rewrite-target": "/$request_uri"}), "has a variable"),
        (
            json!({"permanent-redirect": "https://b.test/$args"}),
            "must be a URL",
        ),
    ] {
        let cluster = cluster(&[("a", "/a", annotations)]);
        let events = events(&cluster);
        assert!(is_closed(&route(&cluster, "default.a")), "{reason}");
        assert!(
            events.contains("RouteClosed") && events.contains(reason),
            "{reason}: {events}"
        );
    }
}

#[test]
fn a_protection_under_the_old_prefix_closes_the_route() {
    let manifest = ingress(
        "a",
        "/a",
        &json!({"ssl-redirect": "true", "auth-url": "http://b.test"}),
    );
    let mut cluster = translate(OBJECTS);
    cluster.apply(&manifest.replace(
        "nginx.ingress.kubernetes.io/auth-url",
        "ingress.kubernetes.io/auth-url",
    ));
    assert!(is_closed(&route(&cluster, "default.a")));
}

#[test]
fn a_grant_lets_an_ingress_use_a_secret_of_another_namespace() {
    let mut cluster = cluster(&[(
        "a",
        "/a",
        json!({"auth-type": "basic", "auth-secret": "other/users"}),
    )]);
    assert!(is_closed(&route(&cluster, "default.a")));
    cluster.apply(
        "
kind: ReferenceGrant
metadata: {namespace: other, name: users}
spec: {from: [{group: networking.k8s.io, kind: Ingress, namespace: default}], to: [{group: '', kind: Secret}]}",
    );
    assert_eq!(entities(&cluster)["htpasswd-auth"]["htpasswd"], "ann:{PLAIN}x");
}

#[test]
fn what_is_harmless_is_named_and_the_route_is_served() {
    for (name, value, event) in [
        ("proxy-buffer-size", "16k", "AnnotationWithoutEffect"),
        ("default-backend", "errors", "is not supported"),
        ("rewrite-tagret", "/", "is unknown"),
        ("proxy-body-size", "large", "must be a size"),
        ("satisfy", "any", "every check"),
    ] {
        let cluster = cluster(&[(
            "a",
            "/a",
            json!({name: value, "enable-modsecurity": "false", "server-snippet": ""}),
        )]);
        let events = events(&cluster);
        assert!(!is_closed(&route(&cluster, "default.a")), "{name}");
        assert!(events.contains(name) && events.contains(event), "{events}");
    }
}

#[test]
fn a_regex_changes_the_paths_of_its_namespace_and_only_the_order_of_the_others() {
    let mut cluster = cluster(&[
        ("plain", "/plain", json!({})),
        ("other/foreign", "/foreign", json!({})),
        ("same", "/same", json!({"rewrite-target": "/same"})),
    ]);
    let rule = |cluster: &Cluster, name| route(cluster, name)["match"]["rules"][0].take();
    assert_eq!(
        rule(&cluster, "default.plain"),
        json!({"path": {"prefix": "/plain"}, "priority": 0})
    );
    cluster.apply(&ingress("api", "/api/(.*)", &json!({"rewrite-target": "/$1"})));
    assert_eq!(
        rule(&cluster, "default.api"),
        json!({"path": {"regex": "(?i)/api/(.*)"}, "priority": 9})
    );
    assert_eq!(
        rule(&cluster, "default.plain"),
        json!({"path": {"regex": "(?i)/plain"}, "priority": 6})
    );
    assert_eq!(
        rule(&cluster, "other.foreign"),
        json!({"path": {"prefix": "/foreign"}, "priority": 8})
    );
    cluster.apply(&ingress("late", "/foreign", &json!({})));
    assert_eq!(rule(&cluster, "default.late")["priority"], 7);
    cluster.apply(&ingress("look", "/x/(?!y)", &json!({})));
    assert!(!is_closed(&route(&cluster, "default.look")));
    cluster.apply(&ingress("look", "/x/(?<!y)", &json!({})));
    assert!(is_closed(&route(&cluster, "default.look")));
    assert_eq!(
        cluster.apply(&ingress("more", "/more", &json!({"use-regex": "true"}))),
        ["Ingress default/more"]
    );
}

#[test]
fn a_protection_of_a_host_covers_its_namespace_and_the_later_paths_of_others() {
    for protection in [
        json!({"server-snippet": "internal;"}),
        json!({"auth-tls-secret": "none"}),
    ] {
        let cluster = cluster(&[
            ("early", "/a", json!({})),
            ("other/early", "/b", json!({})),
            ("protected", "/c", protection),
            ("other/late", "/d", json!({})),
        ]);
        let names = ["default.early", "other.early", "default.protected", "other.late"];
        assert_eq!(
            names.map(|name| is_closed(&route(&cluster, name))),
            [true, false, true, true]
        );
        assert!(events(&cluster).contains("they are older, and in another namespace"));
    }
}

#[test]
fn a_younger_ingress_of_another_namespace_turns_no_redirect_on() {
    let mut cluster = cluster(&[("a", "/a", json!({"ssl-redirect": "true"}))]);
    for (name, protocols) in [("other/b", json!(["http", "https"])), ("c", json!(["https"]))] {
        let mut with_tls: Value = serde_json::from_str(&ingress(name, "/b", &json!({}))).unwrap();
        with_tls["spec"]["tls"] = json!([{"hosts": ["a.test"]}]);
        cluster.apply(&with_tls.to_string());
        assert_eq!(route(&cluster, "default.a")["protocols"], protocols);
    }
}

#[test]
fn a_canary_shares_the_routes_and_plugins_of_the_main_ingress_of_its_namespace() {
    let canary =
        json!({"canary": "true", "canary-weight": "30", "canary-by-header": "x-c", "canary-by-cookie": "c"});
    let main = json!({"auth-type": "basic", "auth-secret": "users"});
    let mut cluster = cluster(&[("other/foreign", "/a", canary.clone()), ("main", "/a", main)]);
    assert_eq!(cluster.entities("routes").len(), 1);
    assert!(events(&cluster).contains("CanaryIgnored"));
    cluster.apply(&ingress("canary", "/a", &canary));
    let routes = cluster.entities("routes");
    assert_eq!(routes.len(), 5);
    let plugins = cluster.entities("plugins");
    assert_eq!(
        plugins
            .iter()
            .filter(|plugin| plugin["name"] == "htpasswd-auth")
            .count(),
        5
    );
    let shares = &routes[4]["backends"];
    assert_eq!([&shares[0]["weight"], &shares[1]["weight"]], [70, 30]);
    assert_eq!(cluster.refusals(), [""; 0]);
}

#[test]
fn the_annotations_of_a_class_are_the_defaults_of_its_ingresses() {
    let defaults =
        json!({"proxy-body-size": "1k", "auth-url": "http://sso.test", "auth-signin": "https://sso.test"});
    let mut cluster = cluster(&[("a", "/a", json!({}))]);
    cluster.apply(
        &json!({"kind": "IngressClass", "metadata": {"name": "troop", "annotations": prefixed(&defaults)}})
            .to_string(),
    );
    assert_eq!(
        entities(&cluster)["request-size-limiting"]["allowed_payload_size"],
        1024
    );
    assert_eq!(
        entities(&cluster)["forward-auth"]["signin_url"],
        "https://sso.test"
    );
    cluster.apply(&ingress("a", "/a", &json!({"auth-url": "http://own.test"})));
    assert_eq!(entities(&cluster)["forward-auth"]["signin_url"], Value::Null);
    cluster.apply(&ingress("a", "/a", &json!({"enable-global-auth": "false"})));
    assert_eq!(entities(&cluster)["forward-auth"], Value::Null);
}

#[test]
fn an_authorizer_that_the_ingress_chooses_is_external_only() {
    for (of_class, own, expected) in [
        ("http://sso.test/$namespace", json!({}), false),
        ("http://sso.$namespace.svc/", json!({}), true),
        ("http://sso.test", json!({"auth-url": "http://own.test"}), true),
    ] {
        let mut cluster = cluster(&[("a", "/a", own)]);
        let metadata = json!({"name": "troop", "annotations": prefixed(&json!({"auth-url": of_class}))});
        cluster.apply(&json!({"kind": "IngressClass", "metadata": metadata}).to_string());
        let plugins = cluster.entities("plugins");
        let plugin = plugins
            .iter()
            .find(|plugin| plugin["name"] == "forward-auth")
            .unwrap();
        assert_eq!(plugin["external_only"] == true, expected, "{of_class}");
    }
}

#[test]
fn the_reference_has_each_annotation_in_the_section_for_what_becomes_of_it() {
    let page = include_str!("../../../../../docs/src/reference/ingress-nginx.md");
    let closing = CLOSING.map(|(name, _)| name).join(" ");
    for (title, names) in [
        ("Supported", SUPPORTED),
        ("Closing", closing.as_str()),
        ("Ignored", IGNORED),
        ("Without effect", NEEDLESS),
    ] {
        let section = page
            .split("\n## ")
            .find(|section| section.starts_with(title))
            .expect(title);
        for name in names.split(' ') {
            assert!(
                section.contains(&format!("`{name}`")),
                "{name} is not under {title}"
            );
        }
    }
}

#[test]
fn credentials_are_allowed_only_to_listed_origins() {
    for (origins, expected) in [
        ("", false),
        ("https://a.test, *", false),
        ("https://a.test", true),
    ] {
        check(
            json!({"enable-cors": "true", "cors-allow-origin": origins}),
            "/cors/credentials",
            json!(expected),
        );
    }
}

#[test]
fn the_cookie_of_a_sticky_client_chooses_its_side_of_a_canary() {
    for (behavior, sides) in [("sticky", 2), ("legacy", 1)] {
        let canary = json!({"canary": "true", "canary-weight": "50", "affinity-canary-behavior": behavior});
        let cluster = cluster(&[
            ("main", "/", json!({"affinity": "cookie"})),
            ("canary", "/", canary),
        ]);
        let (routes, upstreams) = (cluster.entities("routes"), cluster.entities("upstreams"));
        assert_eq!((routes.len(), upstreams.len()), (sides + 1, sides));
        for upstream in upstreams {
            let name = regex_syntax::escape(upstream["sticky_sessions_cookie"].as_str().unwrap());
            let regex = format!(r"(^|;)\s*{name}=");
            let route = routes
                .iter()
                .find(|route| route["match"]["rules"][0]["headers"][0]["regex"] == regex);
            let service = cluster
                .entities("services")
                .into_iter()
                .find(|own| own["host"] == upstream["name"]);
            assert_eq!(route.unwrap()["service"]["id"], service.unwrap()["id"]);
        }
    }
}

#[test]
fn open_and_closed_routes_have_the_field_by_which_the_gateway_acts_as_nginx() {
    for (annotations, expected) in [
        (json!({}), false),
        (json!({"hsts": "true"}), true),
        (json!({"auth-url": ""}), true),
    ] {
        let route = route(&cluster(&[("a", "/a", annotations)]), "default.a");
        assert_eq!(route["ingress_nginx"] == true, expected);
    }
}

#[test]
fn ssl_passthrough_has_tls_on_both_sides_and_http2_for_grpc() {
    let cluster = cluster(&[("argo", "/", json!({"ssl-passthrough": "true"}))]);
    let (routes, services) = (cluster.entities("routes"), cluster.entities("services"));
    assert_eq!(routes.len(), 2);
    for route in routes {
        let service = services
            .iter()
            .find(|own| own["id"] == route["service"]["id"])
            .unwrap();
        assert_eq!(route["protocols"], json!(["https"]));
        assert_eq!(service["protocol"], "https");
        assert_eq!(
            service["http2"] == json!(true),
            route["match"].to_string().contains("grpc")
        );
    }
    assert!(events(&cluster).contains("second TLS connection"));
}
