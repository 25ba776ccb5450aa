//! Plugins, scripts and logs read the request as earlier plugins left it.

use super::{Gateway, in_access};
use serde_json::{Value, json};
use troop_tests::{
    deadline::{DEADLINE, eventually, lines},
    http_server::HttpServer,
    wire::Request,
};

#[test]
fn cors_and_errors_follow_changed_headers() {
    let gateway = Gateway::start();
    let script = "kong.service.request.set_headers({Origin = 'http://a.test', Accept = 'application/json'})";
    let cors = json!({"origins": ["http://a.test", "http://b.test"]});
    gateway.route(
        "a",
        &json!({"pre-function": in_access(script), "cors": cors, "key-auth": {}}),
    );
    let headers = [("Accept", "text/html"), ("Access-Control-Request-Method", "GET")];
    for (method, status) in [("OPTIONS", 200), ("GET", 401)] {
        let response = gateway.send(method, "/a", &headers).expecting(status);
        assert_eq!(
            response.header("Access-Control-Allow-Origin"),
            Some("http://a.test"),
            "{method}"
        );
        assert!(!response.text().contains("<html>"), "{response:?}");
    }
}

#[test]
fn hmac_auth_checks_a_signature_that_a_script_moved() {
    let gateway = Gateway::start();
    gateway.create(
        "/consumers/ann/hmac-auth",
        &json!({"username": "ann", "secret": "secret-of-ann"}),
    );
    let script = "kong.service.request.set_headers({
        Authorization = kong.request.get_header('signature'), Date = kong.request.get_header('signed-at')})";
    gateway.route(
        "a",
        &json!({"pre-function": in_access(script), "hmac-auth": {"clock_skew": 10_000_000_000_u64}}),
    );
    let signature = r#"hmac username="ann", algorithm="hmac-sha256", headers="date", signature="6mpeA1gVV60mz0IsjdSnzXswwef0Ng6D0GQJVr7AeHs=""#;
    for (date, status) in [
        ("Thu, 22 Jun 2017 17:15:21 GMT", 200),
        ("Thu, 22 Jun 2017 17:15:22 GMT", 401),
    ] {
        gateway
            .get("/a", &[("Signature", signature), ("Signed-At", date)])
            .expecting(status);
    }
}

#[test]
fn later_phases_have_the_changed_method_query_and_host() {
    let (gateway, folder) = (Gateway::start(), tempfile::tempdir().expect("a folder"));
    let change = "local request = kong.service.request
        request.set_method('PUT') request.set_raw_query('b=2') request.set_header('Host', 'B.test:81')";
    let show = |name: &str| {
        format!(
            "kong.response.set_header('{name}', table.concat({{kong.request.get_method(),
            kong.request.get_raw_query(), kong.request.get_query_arg('b'), kong.request.get_host()}}, ' '))"
        )
    };
    let path = folder.path().join("log");
    gateway.route(
        "a",
        &json!({
            "pre-function": in_access(change), "file-log": {"path": path},
            "post-function": {"access": [show("Early")], "header_filter": [show("Late")]},
        }),
    );
    let response = gateway.get("/a?a=1", &[]).expecting(200);
    for name in ["Early", "Late"] {
        assert_eq!(response.header(name), Some("PUT b=2 2 b.test"), "{name}");
    }
    let entry: Value = serde_json::from_str(&lines(&path, 1)[0]).expect("JSON");
    let request = &entry["request"];
    assert_eq!(
        json!([request["method"], request["querystring"], request["uri"]]),
        json!(["PUT", {"b": "2"}, "/a?a=1"])
    );
}

#[test]
fn a_script_reads_the_body_as_a_built_in_plugin_left_it() {
    let gateway = Gateway::start();
    gateway.route("a", &json!({
        "pre-function": in_access("kong.request.get_raw_body()"),
        "key-auth": {"key_in_body": true, "hide_credentials": true},
        "post-function": in_access("kong.service.request.set_raw_body(kong.request.get_raw_body() .. '&b=2')"),
    }));
    let request = Request::new("POST", "/a").header("Content-Type", "application/x-www-form-urlencoded");
    let response = gateway.node.proxy(&request.body("a=1&apikey=key-of-ann"));
    assert_eq!(response.expecting(200).json()["body"], "a=1&b=2");
}

#[test]
fn zipkin_has_the_tags_that_a_script_left() {
    let (gateway, collector) = (
        Gateway::start(),
        HttpServer::start(|_| (202, Vec::new(), String::new())),
    );
    let script = in_access("kong.service.request.set_header('Zipkin-Tags', 'user=of-script')");
    let zipkin = json!({"http_endpoint": format!("http://{}", collector.address()), "sample_ratio": 1});
    gateway.route("a", &json!({"pre-function": script, "zipkin": zipkin}));
    gateway
        .get("/a", &[("Zipkin-Tags", "user=forged")])
        .expecting(200);
    let spans = eventually(DEADLINE, "the spans arrive", || {
        let spans = collector.bodies().concat();
        spans.contains(r#""user""#).then_some(spans).ok_or("no tags")
    });
    assert!(
        spans.contains("of-script") && !spans.contains("forged"),
        "{spans}"
    );
}

#[test]
fn the_access_log_has_changed_headers() {
    let gateway = Gateway::start();
    // A value from a transformer's configuration may be a secret, and is not logged.
    let plugins = json!({
        "pre-function": {"access": ["kong.service.request.set_header('User-Agent', 'of-' .. 'plugin')"]},
        "request-transformer": {"add": {"headers": ["Referer:of-transformer"]}},
    });
    gateway.route("a", &plugins);
    gateway.get("/a", &[]).expecting(200);
    eventually(DEADLINE, "the request is logged", || {
        let lines = gateway.node.access_log();
        let is_logged = lines
            .iter()
            .any(|line| line.contains("of-plugin") && !line.contains("of-transformer"));
        is_logged.then_some(()).ok_or_else(|| lines.join("\n"))
    });
}
