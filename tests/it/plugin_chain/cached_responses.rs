//! `proxy-cache` never sends a response to a request that the service could tell from the one it was for,
//! and other plugins change a stored response as they change a new one.

use super::{Gateway, in_access, oauth2};
use serde_json::{Value, json};
use std::{fs, io::Write as _};
use tempfile::TempDir;
use troop_tests::{
    admin::merged, http_server::HttpServer, listener::Listener, received::Requests, response::Response,
};

/// Responds with the target and the value of `header`. `more` are headers of the response.
fn service(header: &'static str, more: &'static [(&'static str, &'static str)]) -> HttpServer {
    HttpServer::start(move |request| {
        let headers = [("Content-Type", "text/plain")].iter().chain(more);
        let body = format!(
            "{} {}",
            request.target.as_str(),
            request.header(header).unwrap_or("-")
        );
        (
            200,
            headers
                .map(|(name, value)| (*name, (*value).to_owned()))
                .collect(),
            body,
        )
    })
}

fn cache(changes: Value) -> Value {
    merged(json!({"strategy": "memory"}), changes)
}

/// Copies the client's `Name` into `X-User`.
const NAME_USER: &str = "local name = kong.request.get_header('name')
    if name then kong.service.request.set_header('X-User', name) end";

#[track_caller]
fn check(gateway: &Gateway, target: &str, headers: &[(&str, &str)], expected: (&str, &str)) {
    let response = gateway.get(target, headers).expecting(200);
    let seen = (response.required_header("X-Cache-Status"), &*response.text());
    assert_eq!(seen, expected, "{target} {headers:?}");
}

#[test]
fn users_of_one_application_have_their_own_responses() {
    let gateway = Gateway::start();
    gateway.oauth2_tokens(&["bea", "carl"]);
    let (plain, varying) = (
        service("X-Authenticated-Userid", &[]),
        service("X-Authenticated-Userid", &[("Vary", "X-Authenticated-Userid")]),
    );
    for (name, service, config) in [
        (
            "configured",
            &plain,
            json!({"vary_headers": ["X-Authenticated-Userid"]}),
        ),
        ("vary", &varying, json!({})),
        ("neither", &plain, json!({})),
    ] {
        let plugins = json!({"oauth2": oauth2(json!({})), "proxy-cache": cache(config)});
        gateway.route_to(service.address(), name, &plugins);
        for (status, user) in [("Miss", "bea"), ("Miss", "carl"), ("Hit", "bea"), ("Hit", "carl")] {
            let token = format!("Bearer token-of-{user}");
            check(
                &gateway,
                &format!("/{name}"),
                &[("Authorization", &token)],
                (status, &format!("/ {user}")),
            );
        }
    }
}

#[test]
fn headers_count_whether_a_plugin_sets_them_before_or_after_the_cache() {
    let gateway = Gateway::start();
    let (plain, varying) = (service("X-User", &[]), service("X-User", &[("Vary", "X-User")]));
    for plugin in ["pre-function", "post-function"] {
        for (name, service, config) in [
            ("configured", &plain, json!({"vary_headers": ["X-User"]})),
            ("vary", &varying, json!({})),
        ] {
            let name = format!("{plugin}-{name}");
            let plugins = json!({plugin: in_access(NAME_USER), "proxy-cache": cache(config)});
            gateway.route_to(service.address(), &name, &plugins);
            let target = format!("/{name}");
            for status in ["Miss", "Hit"] {
                check(&gateway, &target, &[], (status, "/ -"));
                check(&gateway, &target, &[("Name", "bea")], (status, "/ bea"));
                check(&gateway, &target, &[("Name", "carl")], (status, "/ carl"));
            }
            check(
                &gateway,
                &target,
                &[("Name", "carl"), ("X-User", "bea")],
                ("Hit", "/ carl"),
            );
        }
    }
}

#[test]
fn paths_and_queries_that_plugins_set_count() {
    let (gateway, service) = (Gateway::start(), service("X-None", &[]));
    for plugin in ["pre-function", "post-function"] {
        for (function, start, sent) in [("set_path", "/", "/"), ("set_raw_query", "user=", "/?user=")] {
            let script =
                format!("kong.service.request.{function}('{start}' .. kong.request.get_header('name'))");
            let name = format!("{plugin}-{function}");
            let plugins = json!({plugin: in_access(&script), "proxy-cache": cache(json!({}))});
            gateway.route_to(service.address(), &name, &plugins);
            for (status, user) in [("Miss", "bea"), ("Miss", "carl"), ("Hit", "bea")] {
                check(
                    &gateway,
                    &format!("/{name}"),
                    &[("Name", user)],
                    (status, &format!("{sent}{user} -")),
                );
            }
        }
    }
    // The query that the plugin made for another user opens nothing.
    check(
        &gateway,
        "/post-function-set_raw_query?user=bea",
        &[("Name", "carl")],
        ("Miss", "/?user=carl -"),
    );
}

#[test]
fn a_response_that_varies_by_nothing_is_sent_without_later_plugins() {
    let (gateway, service) = (Gateway::start(), service("X-None", &[]));
    let later = in_access("if kong.request.get_header('stop') then kong.response.exit(418) end");
    gateway.route_to(
        service.address(),
        "a",
        &json!({"post-function": later, "proxy-cache": cache(json!({}))}),
    );
    check(&gateway, "/a", &[], ("Miss", "/ -"));
    check(&gateway, "/a", &[("Stop", "1")], ("Hit", "/ -"));
}

#[test]
fn what_the_service_does_not_get_or_reads_otherwise_is_not_stored_for_others() {
    let (gateway, service) = (Gateway::start(), service("X-Tenant", &[("Vary", "X-Tenant")]));
    gateway.route_to(service.address(), "a", &json!({"proxy-cache": cache(json!({}))}));
    check(
        &gateway,
        "/a",
        &[("X-Tenant", "b"), ("Connection", "x-tenant")],
        ("Miss", "/ -"),
    );
    check(&gateway, "/a", &[("X-Tenant", "b")], ("Miss", "/ b"));
    check(&gateway, "/a", &[("X_Tenant", "c")], ("Miss", "/ -"));
    check(&gateway, "/a", &[], ("Miss", "/ -"));
    check(&gateway, "/a?q=1&q=2", &[], ("Miss", "/?q=1&q=2 -"));
    check(&gateway, "/a?q=2&q=1", &[], ("Miss", "/?q=2&q=1 -"));
}

#[test]
fn a_response_may_vary_by_the_address_that_the_gateway_reports() {
    let gateway = Gateway::with(&[("trusted_ips", "127.0.0.1"), ("real_ip_header", "X-Client")]);
    let service = service("X-Real-IP", &[("Vary", "X-Real-IP")]);
    gateway.route_to(service.address(), "a", &json!({"proxy-cache": cache(json!({}))}));
    for (status, address) in [("Miss", "192.0.2.1"), ("Miss", "192.0.2.2"), ("Hit", "192.0.2.1")] {
        check(
            &gateway,
            "/a",
            &[("X-Client", address)],
            (status, &format!("/ {address}")),
        );
    }
}

#[test]
fn method_and_cache_control_count_as_plugins_left_them() {
    let (gateway, service) = (
        Gateway::start(),
        service("X-None", &[("Cache-Control", "max-age=600")]),
    );
    for (name, change, statuses) in [
        ("post", json!({"http_method": "POST"}), ["Bypass", "Bypass"]),
        (
            "added",
            json!({"append": {"headers": ["Cache-Control:no-store"]}}),
            ["Bypass", "Bypass"],
        ),
        (
            "removed",
            json!({"remove": {"headers": ["Cache-Control"]}}),
            ["Miss", "Hit"],
        ),
    ] {
        let plugins =
            json!({"request-transformer": change, "proxy-cache": cache(json!({"cache_control": true}))});
        gateway.route_to(service.address(), name, &plugins);
        let directive = if name == "removed" {
            "no-cache"
        } else {
            "max-age=600"
        };
        for status in statuses {
            check(
                &gateway,
                &format!("/{name}"),
                &[("Cache-Control", directive)],
                (status, "/ -"),
            );
        }
    }
}

#[test]
fn credentials_that_only_the_service_checks_are_not_shared() {
    let gateway = Gateway::start();
    let service = service("Authorization", &[("Cache-Control", "max-age=600")]);
    let cache = cache(json!({"cache_control": true}));
    let plugins = json!({"key-auth": {"anonymous": "guest"}, "proxy-cache": cache});
    gateway.route_to(service.address(), "sent", &plugins);
    let script = in_access(&NAME_USER.replace("X-User", "Authorization"));
    gateway.route_to(
        service.address(),
        "set",
        &json!({"pre-function": script, "proxy-cache": cache}),
    );
    for (status, user) in [("Miss", "bea"), ("Miss", "carl"), ("Hit", "bea")] {
        let body = format!("/ {user}");
        check(&gateway, "/set", &[("Name", user)], (status, &body));
        check(
            &gateway,
            "/sent",
            &[("Authorization", user), ("apikey", "key-of-ann")],
            (status, &body),
        );
        check(&gateway, "/sent", &[("Authorization", user)], ("Bypass", &body));
    }
}

#[test]
fn the_versions_of_a_canary_are_stored_apart() {
    let (gateway, service) = (Gateway::start(), service("X-None", &[]));
    gateway.route_to(service.address(), "a", &json!({"proxy-cache": cache(json!({}))}));
    check(&gateway, "/a", &[], ("Miss", "/ -"));
    let canary = json!({"percentage": 0, "upstream_uri": "/new", "canary_by_header_name": "Canary"});
    gateway.plugins("/routes/a/plugins", &json!({"canary": canary}));
    for status in ["Miss", "Hit"] {
        check(&gateway, "/a", &[], (status, "/ -"));
        check(&gateway, "/a", &[("Canary", "always")], (status, "/new -"));
    }
}

fn document() -> HttpServer {
    HttpServer::start(|_| {
        let headers = [
            ("Content-Type", "application/json"),
            ("X-A", "a"),
            ("X-B", "b"),
            ("X-Kong-Limit", "sms=1"),
        ];
        let headers = headers.map(|(name, value)| (name, value.to_owned()));
        (200, Vec::from(headers), r#"{"list":["a"],"secret":1}"#.to_owned())
    })
}

pub(super) fn values<'a>(response: &'a Response, name: &str) -> Vec<&'a str> {
    let lines = response
        .headers
        .iter()
        .filter(|(own, _)| own.eq_ignore_ascii_case(name));
    lines.map(|(_, value)| value.as_str()).collect()
}

#[test]
fn a_stored_response_passes_the_bundled_response_plugins_once() {
    let (gateway, service) = (Gateway::start(), document());
    let transformer = json!({
        "rename": {"headers": ["X-B:X-C", "X-A:X-B"]},
        "append": {"headers": ["X-List:1"], "json": ["list:b"]},
    });
    let plugins = json!({
        "response-transformer": transformer, "cors": {"origins": ["http://a.test", "http://b.test"]},
        "zipkin": {"http_response_header_for_traceid": "X-Trace"},
        "response-ratelimiting": {"limits": {"sms": {"year": 1}}}, "proxy-cache": cache(json!({})),
    });
    gateway.route_to(service.address(), "a", &plugins);
    let mut traces = Vec::new();
    for status in ["Miss", "Hit", "Hit"] {
        let response = gateway.get("/a", &[("Origin", "http://a.test")]).expecting(200);
        assert_eq!(response.required_header("X-Cache-Status"), status);
        assert_eq!(response.json()["list"], json!(["a", "b"]), "{status}");
        for (name, value) in [("X-List", "1"), ("X-B", "a"), ("X-C", "b"), ("Vary", "Origin")] {
            assert_eq!(values(&response, name), [value], "{status} {name}");
        }
        assert_eq!(response.header("X-Kong-Limit"), None);
        assert_eq!(values(&response, "X-Trace").len(), 1, "{status}");
        traces.push(response.required_header("X-Trace").to_owned());
    }
    assert!(traces[0] != traces[1] && traces[1] != traces[2], "{traces:?}");
}

#[test]
fn a_stored_response_passes_scripts_once() {
    let (gateway, service) = (Gateway::start(), document());
    let script = json!({
        "access": ["kong.response.add_header('X-A', kong.request.get_header('name'))"],
        "header_filter": ["kong.response.add_header('X-Source', kong.response.get_source())"],
        "body_filter": ["if kong.response.get_source() == 'service' and ngx.arg[2] then
            ngx.arg[1] = (ngx.arg[1] or '') .. kong.request.get_header('name') end"],
    });
    // A hit is sent before `access` of `post-function`, so what that wrote is stored.
    for (plugin, second) in [("pre-function", "carl"), ("post-function", "bea")] {
        let plugins = json!({plugin: script, "proxy-cache": cache(json!({}))});
        gateway.route_to(service.address(), plugin, &plugins);
        for (status, name, added) in [("Miss", "bea", "bea"), ("Hit", "carl", second)] {
            let response = gateway.get(&format!("/{plugin}"), &[("Name", name)]);
            assert_eq!(response.required_header("X-Cache-Status"), status);
            assert_eq!(response.text(), format!(r#"{{"list":["a"],"secret":1}}{name}"#));
            assert_eq!(values(&response, "X-A"), ["a", added], "{plugin} {status}");
            assert_eq!(values(&response, "X-Source"), ["service"], "{plugin} {status}");
        }
    }
}

#[test]
fn a_body_that_a_later_filter_replaces_is_not_stored() {
    let (gateway, service) = (Gateway::start(), document());
    let script = "if kong.request.get_header('stop') then kong.response.exit(403, 'no') end";
    let plugins = json!({"post-function": {"header_filter": [script]}, "proxy-cache": cache(json!({}))});
    gateway.route_to(service.address(), "a", &plugins);
    gateway.get("/a", &[("Stop", "1")]).expecting(403);
    check(&gateway, "/a", &[], ("Miss", r#"{"list":["a"],"secret":1}"#));
}

#[test]
fn a_filter_that_reads_the_whole_body_gets_it_for_a_hit_too() {
    let (gateway, service) = (Gateway::start(), service("X-None", &[]));
    let script = json!({
        "access": ["kong.service.request.enable_buffering()"],
        "header_filter": ["kong.response.set_header('X-Body', kong.service.response.get_raw_body())"],
    });
    let plugins = json!({"pre-function": script, "proxy-cache": cache(json!({}))});
    gateway.route_to(service.address(), "a", &plugins);
    for status in ["Miss", "Hit"] {
        let response = gateway.get("/a/page", &[]).expecting(200);
        assert_eq!(response.required_header("X-Cache-Status"), status);
        assert_eq!(response.header("X-Body"), Some("/page -"), "{status}");
    }
}

#[test]
fn a_translated_grpc_response_passes_the_filters_once() {
    let service = Listener::start(|mut stream, _| {
        let mut requests = Requests::new(stream);
        loop {
            requests.read()?;
            // One message whose field 1 is `a`.
            stream.write_all(
                b"HTTP/1.1 200 OK\r\nContent-Type: application/grpc\r\nTransfer-Encoding: chunked\r\n\r\n\
                  8\r\n\0\0\0\0\x03\x0a\x01a\r\n0\r\ngrpc-status: 0\r\n\r\n",
            )?;
        }
    });
    let (gateway, directory) = (Gateway::start(), TempDir::new().unwrap());
    let proto = directory.path().join("shop.proto");
    let definition = r#"syntax = "proto3"; import "google/api/annotations.proto";
        message Items { repeated string list = 1; }
        service Shop { rpc List(Items) returns (Items) { option (google.api.http) = { get: "/a" }; } }"#;
    fs::write(&proto, definition).unwrap();
    let plugins = json!({
        "grpc-gateway": {"proto": proto}, "response-transformer": {"append": {"json": ["list:b"]}},
        "proxy-cache": cache(json!({"request_method": ["POST"]})),
    });
    gateway.route_to(service.address(), "a", &plugins);
    for status in ["Miss", "Hit"] {
        check(&gateway, "/a", &[], (status, r#"{"list":["a","b"]}"#));
    }
}

#[test]
fn the_page_of_a_user_with_a_cookie_reaches_others_only_if_it_allows_that() {
    let gateway = Gateway::start();
    let private = service("Cookie", &[("Cache-Control", "private")]);
    let unmarked = service("Cookie", &[]);
    let public = service("Cookie", &[("Cache-Control", "public")]);
    for (name, service, expected) in [
        (
            "account",
            &private,
            [("Bypass", "/ a"), ("Bypass", "/ b"), ("Bypass", "/ a")],
        ),
        (
            "cart",
            &unmarked,
            [("Miss", "/ a"), ("Miss", "/ b"), ("Hit", "/ a")],
        ),
        (
            "catalog",
            &public,
            [("Miss", "/ a"), ("Hit", "/ a"), ("Hit", "/ a")],
        ),
    ] {
        gateway.route_to(service.address(), name, &json!({"proxy-cache": cache(json!({}))}));
        for (user, expected) in ["a", "b", "a"].into_iter().zip(expected) {
            check(&gateway, &format!("/{name}"), &[("Cookie", user)], expected);
        }
    }
}

#[test]
fn the_changes_of_a_filter_that_skips_hits_are_not_lost() {
    let (gateway, service) = (Gateway::start(), service("X-None", &[("X-Internal", "1")]));
    let skip = "if kong.ctx.shared.proxy_cache_hit then return end";
    let head = format!("{skip} kong.response.clear_header('X-Internal')");
    let body = format!("{skip} ngx.arg[1] = ngx.arg[1]:gsub('secret', 'hidden')");
    for (name, filter, text, header) in [
        ("head", json!({"header_filter": [head]}), "/secret -", None),
        ("body", json!({"body_filter": [body]}), "/hidden -", Some("1")),
    ] {
        let plugins = json!({"pre-function": filter, "proxy-cache": cache(json!({}))});
        gateway.route_to(service.address(), name, &plugins);
        let target = format!("/{name}/secret");
        for status in ["Miss", "Hit"] {
            check(&gateway, &target, &[], (status, text));
        }
        assert_eq!(gateway.get(&target, &[]).header("X-Internal"), header);
    }
}
