//! What `request-transformer-advanced` and `response-transformer-advanced` do beyond the basic plugins.

use crate::one_route::{add_route_with, assert_refused, wait_logged};
use flate2::{
    Compression,
    bufread::{GzDecoder, GzEncoder},
};
use serde_json::{Value, json};
use std::io::Read as _;
use troop_tests::{
    http_server::{HttpServer, response},
    node::Node,
    origin::{Origin, echoed},
    permits::ProcessPermits,
    wire::{self, Request},
};

const REQUESTS: &str = "request-transformer-advanced";
const RESPONSES: &str = "response-transformer-advanced";

const DOCUMENT: &str =
    r#"{"id":12345678901234567890123,"users":[{"name":"ann","pin":1},{"name":"bob"}],"a.b":[]}"#;

fn post(path: &str, content_type: &str, body: &str) -> Request {
    Request::new("POST", path)
        .header("Content-Type", content_type)
        .body(body)
}

#[test]
fn request_bodies_are_changed_along_paths_with_types() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let config = json!({
        "dots_in_keys": false,
        "remove": {"body": ["users[*].pin"]},
        "rename": {"body": ["users[1].name:first"]},
        "add": {"body": ["meta.n:$(query_params.n)", "on:true"], "json_types": ["number", "boolean"], "headers": ["x-a:1"]},
    });
    add_route_with(&node, "paths", origin.address(), REQUESTS, config);
    let seen = node.proxy(&post("/paths?n=7", "application/vnd.api+json", DOCUMENT));
    let seen = seen.expecting(200).json();
    assert_eq!(
        seen["body"],
        r#"{"id":12345678901234567890123,"users":[{"first":"ann"},{"name":"bob"}],"a.b":[],"meta":{"n":7},"on":true}"#
    );
    assert_eq!(echoed(&seen, "x-a"), ["1"]);
    node.proxy(&post("/paths?n=x", "application/json", "{}"))
        .expecting(400);

    add_route_with(
        &node,
        "dots",
        origin.address(),
        REQUESTS,
        json!({"remove": {"body": ["a.b"]}}),
    );
    let seen = node.proxy(&post("/dots", "application/json", r#"{"a.b":1,"a":{"b":2}}"#));
    assert_eq!(seen.json()["body"], r#"{"a":{"b":2}}"#);

    for (config, error) in [
        (
            json!({"dots_in_keys": false, "remove": {"body": ["a[0]"]}}),
            "is not a path",
        ),
        (
            json!({"dots_in_keys": false, "rename": {"body": ["a[*].b:c.d"]}}),
            "cannot become",
        ),
        (
            json!({"add": {"body": ["a:x"], "json_types": ["number"]}}),
            "is not a number",
        ),
    ] {
        assert_refused(&node, REQUESTS, config, error);
    }
}

#[test]
fn only_allowed_fields_reach_the_service_in_any_format() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let config = json!({"allow": {"body": ["name"]}, "add": {"body": ["role:user"]}});
    add_route_with(&node, "r", origin.address(), REQUESTS, config);
    let part =
        |name, value| format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n");
    for (content_type, sent, expected) in [
        (
            "application/json",
            r#"{"name":"a","role":"admin"}"#,
            r#"{"name":"a","role":"user"}"#,
        ),
        (
            "application/x-www-form-urlencoded",
            "r%6fle=admin&name=a&x",
            "name=a&role=user",
        ),
        (
            "multipart/form-data; boundary=b",
            &format!("{}{}--b--\r\n", part("role", "admin"), part("name", "a")),
            &format!("{}{}--b--\r\n", part("name", "a"), part("role", "user")),
        ),
    ] {
        let seen = node.proxy(&post("/r", content_type, sent)).expecting(200).json();
        assert_eq!(seen["body"], expected);
    }
    node.fetch("/r").expecting(200);
    let hits = origin.hits();
    node.proxy(&post("/r", "text/plain", r#"{"role":"admin"}"#))
        .expecting(415);
    node.proxy(&post("/r", "application/json", "{'role':'admin'}"))
        .expecting(400);
    let twice = post("/r", "application/json", "{}").header("Content-Type", "text/plain");
    node.proxy(&twice).expecting(400);
    assert_eq!(origin.hits(), hits);
}

#[test]
fn a_header_comes_from_a_vault_and_stays_out_of_logs() {
    let (_permits, origin) = (ProcessPermits::take(1), Origin::start("origin"));
    let mut node = Node::new("alone", &[]);
    node.start_with_env(&[("SERVICE_KEY", "x-api-key:s3cret")]);
    node.wait_healthy();
    let config = json!({"add": {"headers": ["{vault://env/service-key}"]}});
    add_route_with(&node, "r", origin.address(), REQUESTS, config);
    let file = node.data_dir().join("requests.log");
    let log = json!({"name": "file-log", "config": {"path": file}});
    node.admin().post("/plugins", &log).expecting(201);
    assert_eq!(echoed(&node.fetch("/r").json(), "x-api-key"), ["s3cret"]);
    let entries = troop_tests::deadline::lines(&file, 1);
    assert!(!entries[0].contains("s3cret"), "{entries:?}");
}

/// Responds with [`DOCUMENT`], and with the status and the encoding that the request asks for.
fn service() -> HttpServer {
    HttpServer::start(|request| {
        let status = request
            .header("X-Status")
            .map_or(200, |status| status.parse().expect("a status"));
        let mut body = match request.header("X-Body") {
            Some("huge") => format!("[{}1]", " ".repeat(9 << 20)).into_bytes(),
            body => body.unwrap_or(DOCUMENT).as_bytes().to_vec(),
        };
        let encoding = request.header("X-Encoding").unwrap_or("identity");
        if encoding == "gzip" {
            let plain = std::mem::take(&mut body);
            GzEncoder::new(&plain[..], Compression::fast())
                .read_to_end(&mut body)
                .expect("gzip");
        }
        let mut response = response(status, body);
        for (name, value) in [
            ("content-type", "application/json"),
            ("content-encoding", encoding),
        ] {
            response
                .headers_mut()
                .insert(name, value.parse().expect("a header"));
        }
        response
    })
}

#[test]
fn a_request_body_is_edited_whatever_its_content_encoding_or_else_refused() {
    let (service, node) = (service(), Node::single(&[]));
    let part =
        |name, value| format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n");
    let multipart = part("a", "kept") + &part("b", "2") + "--b--\r\n";
    let bodies = [
        ("application/x-www-form-urlencoded", "a=kept&b=2"),
        ("application/json", r#"{"a":"kept","b":2}"#),
        ("multipart/form-data; boundary=b", &format!("\r\n{multipart}")),
    ];
    let changes = [
        ("add", "c:3"),
        ("append", "c:3"),
        ("rename", "b:c"),
        ("replace", "b:3"),
        ("remove", "b"),
    ];
    for plugin in ["request-transformer", REQUESTS] {
        for (action, entry) in changes {
            let name = format!("{plugin}.{action}");
            add_route_with(
                &node,
                &name,
                service.address(),
                plugin,
                json!({action: {"body": [entry]}}),
            );
            for (content_type, text) in bodies {
                let received = |encoding: &str, body: &[u8]| {
                    let request =
                        post(&format!("/{name}"), content_type, "").header("Content-Encoding", encoding);
                    let status = node.proxy(&request.body(body.to_vec())).status;
                    (status == 200)
                        .then(|| service.requests().pop().expect("a request").text())
                        .ok_or(status)
                };
                // Kong: nothing can be appended to a multipart form.
                let has_no_effect = action == "append" && content_type.starts_with("multipart");
                let edited = received("identity", text.as_bytes());
                assert!(
                    edited
                        .as_ref()
                        .is_ok_and(|edited| (edited != text || has_no_effect) && edited.contains("kept")),
                    "{name}: {edited:?}"
                );
                for label in ["UTF8", "utf-8", "ISO-8859-1", "none"] {
                    assert_eq!(received(label, text.as_bytes()), edited, "{name}: {label}");
                }
                for level in [Compression::none(), Compression::best()] {
                    let mut packed = Vec::new();
                    GzEncoder::new(text.as_bytes(), level)
                        .read_to_end(&mut packed)
                        .expect("gzip");
                    assert_eq!(received("gzip", &packed), edited, "{name}: {content_type}");
                }
                assert_eq!(received("br", b"packed"), Err(415), "{name}: {content_type}");
            }
        }
    }
}

#[test]
fn responses_are_changed_by_status() {
    let (service, node) = (service(), Node::single(&[]));
    let config = json!({
        "dots_in_keys": false,
        "remove": {"json": ["users[*].pin"], "if_status": ["200-299"]},
        "add": {"headers": ["x-missing:yes"], "json": ["code:404"], "json_types": ["number"], "if_status": ["404"]},
        "replace": {"body": "{\"error\":\"internal\"}", "if_status": ["500", "502-504"]},
    });
    add_route_with(&node, "r", service.address(), RESPONSES, config);
    let get = |status| node.proxy(&Request::get("/r").header("X-Status", status));
    assert_eq!(get("201").text(), DOCUMENT.replace(r#","pin":1"#, ""));
    assert_eq!(
        (get("400").text(), get("400").header("x-missing")),
        (DOCUMENT.to_owned(), None)
    );
    assert_eq!(get("404").header("x-missing"), Some("yes"));
    assert_eq!(get("404").text(), DOCUMENT.replace("[]}", r#"[],"code":404}"#));
    let packed = Request::get("/r")
        .header("X-Status", "503")
        .header("X-Encoding", "gzip");
    let replaced = node.proxy(&packed).expecting(503);
    assert_eq!(replaced.text(), r#"{"error":"internal"}"#);
    assert_eq!(replaced.header("content-encoding"), None);
    assert_refused(
        &node,
        RESPONSES,
        json!({"add": {"if_status": ["5xx"]}}),
        "must be a status",
    );
}

#[test]
fn what_is_not_allowed_never_reaches_the_client() {
    let (service, node) = (service(), Node::single(&[]));
    let config = json!({"dots_in_keys": false, "allow": {"json": ["users[*].name"]}});
    add_route_with(&node, "r", service.address(), RESPONSES, config);
    let expected = r#"{"users":[{"name":"ann"},{"name":"bob"}]}"#;
    let partial = Request::get("/r")
        .header("Range", "bytes=1-")
        .header("Accept-Encoding", "br");
    assert_eq!(node.proxy(&partial).text(), expected);
    let seen = &service.requests()[0];
    assert_eq!(
        (seen.header("range"), seen.header("accept-encoding")),
        (None, Some("identity"))
    );

    let packed = Request::get("/r").header("X-Encoding", "gzip");
    let mut text = String::new();
    GzDecoder::new(&node.proxy(&packed).body[..])
        .read_to_string(&mut text)
        .expect("gzip");
    assert_eq!(text, expected);

    node.proxy(&Request::get("/r").header("X-Encoding", "br"))
        .expecting(500);
    for broken in [
        Request::get("/r").header("X-Body", r#"{"pin":1"#),
        Request::get("/r").header("X-Body", "huge"),
        packed.header("X-Body", "huge"),
    ] {
        assert!(wire::send(node.addresses().proxy, &broken).is_err());
    }
}

#[test]
fn no_way_of_hiding_a_member_lets_it_pass_in_invalid_json() {
    let (service, node) = (service(), Node::single(&[]));
    let whole = "return function(data) data.pin = nil; return data end";
    for (name, config) in [
        ("remove", json!({"remove": {"json": ["pin"]}})),
        ("replace", json!({"replace": {"json": ["pin:0"]}})),
        ("allow", json!({"allow": {"json": ["a"]}})),
        ("whole", json!({"transform": {"functions": [whole]}})),
        (
            "member",
            json!({"transform": {"functions": ["return function() return 0 end"], "json": ["pin"]}}),
        ),
    ] {
        add_route_with(&node, name, service.address(), RESPONSES, config);
        let request = |body: &str| Request::get(&format!("/{name}")).header("X-Body", body);
        let valid = r#"{"pin":4711,"a":1}"#;
        assert!(
            !node.proxy(&request(valid)).expecting(200).text().contains("4711"),
            "{name}"
        );
        for invalid in [
            valid.replace(":1", ":NaN"),
            valid.replace('}', ""),
            valid.replace('"', "'"),
            valid.repeat(2),
            format!("callback({valid})"),
        ] {
            for encoding in ["identity", "gzip"] {
                let sent = wire::send(
                    node.addresses().proxy,
                    &request(&invalid).header("X-Encoding", encoding),
                );
                assert!(sent.is_err(), "{name} forwarded {invalid} ({encoding})");
            }
        }
    }
    let error_page = Request::get("/whole").header("X-Body", "Bad Gateway");
    assert_eq!(node.proxy(&error_page).text(), "Bad Gateway");
}

#[test]
fn functions_in_lua_change_the_body_or_its_members() {
    let (service, node) = (service(), Node::single(&[]));
    let route = |name, transform: Value| {
        let config = json!({"dots_in_keys": false, "transform": transform});
        add_route_with(&node, name, service.address(), RESPONSES, config);
    };
    let count =
        "return function(data) data.count = #data.users; data.users = nil; data.id = nil; return data end";
    route("whole", json!({"functions": [count], "if_status": ["200"]}));
    assert_eq!(node.fetch("/whole").json(), json!({"count": 2, "a.b": []}));
    assert_eq!(
        node.proxy(&Request::get("/whole").header("X-Status", "404"))
            .text(),
        DOCUMENT
    );

    let functions = [
        "return string.upper",
        "return function(name) return name .. '!' end",
    ];
    route(
        "members",
        json!({"functions": functions, "json": ["users[*].name"]}),
    );
    assert_eq!(
        node.fetch("/members").text(),
        DOCUMENT.replace("ann", "ANN!").replace("bob", "BOB!")
    );

    route("failing", json!({"functions": ["return function() end"]}));
    assert!(wire::send(node.addresses().proxy, &Request::get("/failing")).is_err());
    wait_logged(&node, "the function returned nothing");
    assert_refused(
        &node,
        RESPONSES,
        json!({"transform": {"functions": ["return ("]}}),
        "Error parsing",
    );
}
