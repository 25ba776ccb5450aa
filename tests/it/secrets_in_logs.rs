//! A credential in a request reaches no log, whoever answers the request.

use serde_json::json;
use troop_tests::{deadline::lines, node::Node, origin::Origin, wire::Request};

#[test]
fn no_log_has_the_key_of_a_request_that_matched_a_route() {
    let (origin, home) = (Origin::start("origin"), tempfile::tempdir().unwrap());
    let (access_log, file_log) = (home.path().join("access"), home.path().join("file"));
    let node = Node::single(&[("proxy_access_log", access_log.to_str().unwrap())]);
    let key_auth = json!({"name": "key-auth", "config": {"key_names": ["pass"]}});
    let redirect =
        json!({"name": "redirect", "config": {"location": "https://b.test", "keep_incoming_path": true}});
    let routes = json!([
        {"paths": ["/426"], "protocols": ["https"], "plugins": [key_auth]},
        {"paths": ["/308"], "protocols": ["https"], "https_redirect_status_code": 308, "plugins": [key_auth]},
        {"paths": ["/301"], "plugins": [key_auth, redirect]},
        {"paths": ["/200"]},
    ]);
    let file = json!({
        "_format_version": "3.0",
        "services": [{"name": "s", "url": format!("http://{}", origin.address()), "routes": routes}],
        "consumers": [{"username": "ann", "keyauth_credentials": [{"key": "hush"}]}],
        "plugins": [{"name": "file-log", "config": {"path": file_log}}],
    });
    node.admin().post("/config", &file).expecting(201);
    for status in [426, 308, 301] {
        let target = format!("/{status}?pass=hush");
        let request = Request::get(&target).header("pass", "hush");
        node.proxy(&request.header("Referer", &format!("http://a.test{target}")))
            .expecting(status);
    }
    node.fetch("/200?access_token=hush").expecting(200);
    for line in [access_log, file_log].iter().flat_map(|log| lines(log, 4)) {
        assert!(!line.contains("hush") && line.contains("=***"), "{line}");
    }
}

#[test]
fn commands_mask_the_credential_in_a_condition_of_a_route() {
    let node = Node::single(&[]);
    let route = json!({"name": "r", "headers": {"authorization": ["hush"]}});
    node.admin().post("/routes", &route).expecting(201);
    for command in [
        "route list",
        "route show r",
        "route list --output json",
        "route show r --output json",
    ] {
        let printed = crate::blocks::run(&node, command);
        assert!(
            printed.contains("******") && !printed.contains("hush"),
            "{printed}"
        );
    }
}

#[test]
fn log_plugins_mask_usual_headers_conditions_and_the_cookie_of_a_token() {
    let (node, folder) = (Node::single(&[]), tempfile::tempdir().unwrap());
    let (run, log) = (
        |line: &str| crate::blocks::run(&node, line),
        folder.path().join("file.log"),
    );
    run(&format!("plugin enable file-log --global path={}", log.display()));
    let printed = run("route add r --path /r -H x-secret:hush");
    assert!(!printed.contains("hush"), "{printed}");
    run("route add j --path /j");
    run("plugin enable jwt --route j cookie_names=token");
    node.proxy(
        &Request::get("/none")
            .header("apikey", "hush")
            .header("X-API-Key", "hush"),
    )
    .expecting(404);
    node.proxy(&Request::get("/j").header("Cookie", "token=hush"))
        .expecting(401);
    node.proxy(&Request::get("/r").header("x-secret", "hush"))
        .expecting(200);
    for line in lines(&log, 3) {
        let mut entry: serde_json::Value = serde_json::from_str(&line).unwrap();
        entry["request"]["headers"]["x-secret"].take();
        assert!(!entry.to_string().contains("hush"), "{line}");
    }
}

#[test]
fn no_record_has_a_cookie_or_a_secret_that_the_configuration_adds() {
    let origin = Origin::start("origin");
    let node = Node::single(&[]);
    let log = node.data_dir().join("records.log");
    let request_transformer = json!({
        "add": {"headers": ["X-Internal:hush-header", "X-Tier:gold"], "querystring": ["key:hush", "tenant:hush/query"]},
        "rename": {"headers": ["badge:X-Passed"]},
    });
    let response_transformer = json!({"add": {"headers": ["X-Back:hush-response", "Set-Cookie:a=hush"]}});
    let script = "local entry = kong.log.serialize() kong.log.set_serialize_value('of_script', entry)";
    let line = json!([{"name": "X-Filtered", "value": "hush-filter"}]);
    let plugins = json!([
        {"name": "key-auth", "config": {"key_names": ["badge"], "hide_credentials": false}},
        {"name": "request-transformer", "config": request_transformer},
        {"name": "response-transformer", "config": response_transformer},
        {"name": "pre-function", "config": {"log": [script]}},
        {"name": "file-log", "config": {"path": log}},
    ]);
    let route = json!({"paths": ["/r"], "filters": {"request_headers": {"set": line}}, "plugins": plugins});
    let file = json!({
        "_format_version": "3.0",
        "services": [{"name": "s", "url": format!("http://{}", origin.address()), "routes": [route]}],
        "consumers": [{"username": "ann", "keyauth_credentials": [{"key": "hush-of-ann"}]}],
    });
    node.admin().post("/config", &file).expecting(201);
    let request = Request::get("/r?page=7&badge=hush-of-ann").header("badge", "hush-of-ann");
    let echoed = node
        .proxy(&request.header("Cookie", "id=hush"))
        .expecting(200)
        .text();
    assert!(
        echoed.contains("hush-header") && echoed.contains("hush-filter"),
        "{echoed}"
    );
    for line in lines(&log, 1) {
        assert!(!line.contains("hush"), "{line}");
        let record: serde_json::Value = serde_json::from_str(&line).unwrap();
        for request in [&record["request"], &record["of_script"]["request"]] {
            assert_eq!(request["headers"]["x-tier"], "gold", "{line}");
            assert_eq!(request["headers"]["x-passed"], "REDACTED", "{line}");
            assert_eq!(request["querystring"]["page"], "7", "{line}");
        }
    }
}
