//! Invalid input to the Admin API gets the responses of Kong, and the node keeps working.

use serde_json::{Value, json};
use troop_tests::{
    node::Node,
    response::Response,
    wire::{Connection, Request},
};

fn post(target: &str, content_type: &str, body: &str) -> Request {
    Request::new("POST", target)
        .header("Content-Type", content_type)
        .body(body)
}

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";

#[test]
fn a_name_that_is_not_utf8_is_refused_and_not_stored() {
    let node = Node::single(&[]);
    let part = b"--b\r\nContent-Disposition: form-data; name=username\r\n\r\nJ\xfcrgen\r\n--b--";
    let multipart = post("/consumers", "multipart/form-data; boundary=b", "").body(part.to_vec());
    let unescaped = post("/consumers", FORM, "").body(b"username=J\xfcrgen".to_vec());
    for (request, subject) in [
        (post("/consumers", FORM, "username=J%FCrgen"), "username"),
        (unescaped, "username"),
        (multipart, "username"),
        (
            post("/consumers", FORM, "username=a&%FC=1"),
            "the name of a field",
        ),
        (
            Request::new("PUT", "/consumers/J%FCrgen").json(&json!({})),
            "the path",
        ),
        (Request::get("/consumers?custom_id=J%FCrgen"), "custom_id"),
    ] {
        let refused = node.admin().send(&request).expecting(400);
        assert_eq!(refused.json(), message(&format!("{subject}: not valid UTF-8")));
    }
    assert_eq!(node.admin().get("/consumers").json()["data"], json!([]));
    let made = node
        .admin()
        .send(&post("/consumers", FORM, "username=J%C3%BCrgen"));
    assert_eq!(made.expecting(201).json()["username"], "Jürgen");
}

#[test]
fn invalid_requests_get_the_responses_of_kong() {
    let node = Node::single(&[]);
    let cases: Vec<(Request, u16, Value)> = vec![
        (
            post("/services", JSON, "{"),
            400,
            message("Cannot parse JSON body"),
        ),
        (
            post("/services", JSON, "{\"name\":\"a\",}"),
            400,
            message("Cannot parse JSON body"),
        ),
        (
            post("/services", JSON, ""),
            400,
            message("Cannot parse JSON body"),
        ),
        (Request::get("/nothing/here"), 404, message("Not found")),
        (Request::get("/services/none"), 404, message("Not found")),
        (
            Request::new("POST", "/nothing").json(&json!({})),
            404,
            message("Not found"),
        ),
        (
            Request::new("DELETE", "/services"),
            405,
            message("Method not allowed"),
        ),
        (
            Request::new("FOO", "/services"),
            405,
            message("Method not allowed"),
        ),
        (
            Request::get("/schemas/nothing"),
            404,
            message("No entity named 'nothing'"),
        ),
        (
            Request::get("/schemas/plugins/nothing"),
            404,
            message("No plugin named 'nothing'"),
        ),
    ];
    for (request, status, body) in cases {
        let response = node.admin().send(&request).expecting(status);
        assert_eq!(response.json(), body, "{request:?}");
        has_headers_of_kong(&response);
    }
}

fn message(text: &str) -> Value {
    json!({"message": text})
}

fn has_headers_of_kong(response: &Response) {
    assert_eq!(
        response.required_header("Content-Type"),
        "application/json; charset=utf-8"
    );
    assert_eq!(response.required_header("Server"), "kong/3.9.1");
    assert_eq!(response.required_header("Access-Control-Allow-Origin"), "*");
    let latency = response.required_header("X-Kong-Admin-Latency");
    assert!(latency.parse::<u64>().is_ok(), "{latency}");
}

#[test]
fn invalid_entities_get_the_error_objects_of_kong() {
    let node = Node::single(&[]);
    let admin = node.admin();
    admin
        .post("/services", &json!({"name": "taken", "host": "a.test"}))
        .expecting(201);
    admin
        .post("/services/taken/routes", &json!({"name": "r", "paths": ["/r"]}))
        .expecting(201);
    let unknown_id = "00000000-0000-4000-8000-000000000000";
    let cases = [
        (
            post("/services", JSON, r#"{"name": 5, "host": "a.test"}"#),
            400,
            json!({"code": 2, "name": "schema violation", "message": "schema violation (name: expected a string)",
                "fields": {"name": "expected a string"}}),
        ),
        (
            post("/services", JSON, r#"{"name": "b"}"#),
            400,
            json!({"code": 2, "name": "schema violation", "message": "schema violation (host: required field missing)",
                "fields": {"host": "required field missing"}}),
        ),
        (
            post(
                "/services",
                JSON,
                r#"{"host": "a.test", "colour": "red", "port": "high"}"#,
            ),
            400,
            json!({"code": 2, "name": "schema violation",
                "message": "2 schema violations (colour: unknown field; port: expected an integer)",
                "fields": {"colour": "unknown field", "port": "expected an integer"}}),
        ),
        (
            post("/services", JSON, r#"{"name": "taken", "host": "b.test"}"#),
            409,
            json!({"code": 5, "name": "unique constraint violation",
                "message": "UNIQUE violation detected on '{name=\"taken\"}'", "fields": {"name": "taken"}}),
        ),
        (
            Request::new("DELETE", "/services/taken"),
            400,
            json!({"code": 4, "name": "foreign key violation",
                "message": "an existing 'routes' entity references this 'services' entity",
                "fields": {"@referenced_by": "routes"}}),
        ),
        (
            post(
                "/routes",
                JSON,
                &json!({"paths": ["/x"], "service": {"id": unknown_id}}).to_string(),
            ),
            400,
            json!({"code": 4, "name": "foreign key violation",
                "message": format!("the foreign key '{{id=\"{unknown_id}\"}}' does not reference an existing 'services' entity."),
                "fields": {"service": {"id": unknown_id}}}),
        ),
        (
            Request::new("PATCH", "/services/none").json(&json!({"port": 1})),
            404,
            json!({"code": 6, "name": "not found",
                "message": "could not find the entity with '{name=\"none\"}'", "fields": {"name": "none"}}),
        ),
        (
            Request::get("/services?size=0"),
            400,
            json!({"code": 9, "name": "invalid size", "message": "size must be an integer between 1 and 1000",
                "fields": {"size": "size must be an integer between 1 and 1000"}}),
        ),
    ];
    for (request, status, expected) in cases {
        let body = admin.send(&request).expecting(status).json();
        for field in ["code", "name", "message"] {
            assert_eq!(body[field], expected[field], "{request:?}: {body}");
        }
        if [2, 4].contains(&expected["code"].as_u64().unwrap_or_default()) {
            assert_eq!(body["fields"], expected["fields"], "{request:?}: {body}");
        }
    }
    let list = admin.get("/services").expecting(200).json();
    assert_eq!(
        list["data"].as_array().map(Vec::len),
        Some(1),
        "something was written: {list}"
    );
}

#[test]
fn an_unknown_content_type_gets_an_html_415() {
    let node = Node::single(&[]);
    for content_type in ["text/plain", "application/xml", "APPLICATION/JSON"] {
        let response = node
            .admin()
            .send(&post("/services", content_type, "name=a"))
            .expecting(415);
        assert!(
            response.required_header("Content-Type").starts_with("text/html"),
            "{response:?}"
        );
    }
    let form = post("/services", FORM, "name=f&host=f.test&port=81&tags=a&tags=b");
    let created = node.admin().send(&form).expecting(201).json();
    assert_eq!(
        (&created["port"], &created["tags"]),
        (&json!(81), &json!(["a", "b"]))
    );
}

#[test]
fn a_body_over_the_limit_is_refused() {
    let node = Node::single(&[("admin_client_max_body_size", "1k")]);
    let large = json!({"name": "a", "host": "a.test", "tags": ["x".repeat(2_000)]});
    let with_length = node.admin().post("/services", &large).expecting(413);
    assert!(
        with_length.text().contains("413 Request Entity Too Large"),
        "{}",
        with_length.text()
    );
    // Without a length, the limit is only found while reading.
    let chunked = Request::new("POST", "/services")
        .header("Transfer-Encoding", "chunked")
        .json(&large);
    node.admin().send(&chunked).expecting(413);
    node.admin().get("/services/a").expecting(404);
    node.admin()
        .post("/services", &json!({"name": "a", "host": "a.test"}))
        .expecting(201);
}

#[test]
fn an_entity_larger_than_a_log_entry_is_refused() {
    let node = Node::single(&[]);
    let tags: Vec<String> = (0..30_000).map(|n| format!("{n}-{}", "x".repeat(60))).collect();
    let huge = json!({"name": "a", "host": "a.test", "tags": tags});
    let refused = node.admin().post("/services", &huge).expecting(413);
    assert!(
        refused.text().contains("the change was not made"),
        "{}",
        refused.text()
    );
    node.admin().get("/services/a").expecting(404);
}

#[test]
fn a_connection_with_invalid_http_is_closed() {
    let node = Node::single(&[]);
    for bytes in [
        &b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"[..],
        b"GET\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
    ] {
        let mut connection = Connection::open(node.admin().address()).expect("it listens");
        connection.write(bytes).expect("it listens");
        if let Ok(response) = connection.receive("GET") {
            assert!((400..600).contains(&response.status), "{response:?}");
        }
        assert!(connection.is_closed());
    }
    let mut head = Connection::open(node.admin().address()).expect("it listens");
    let long = Request::get("/services").header("X-Long", &"x".repeat(100_000));
    if let Ok(response) = head.exchange(&long) {
        assert!((400..500).contains(&response.status), "{response:?}");
    }
    node.admin().get("/services").expecting(200);
}

#[test]
fn invalid_request_options_are_refused_before_the_write() {
    let node = Node::single(&[]);
    for option in [
        "wait=some",
        "wait=all&timeout=5h",
        "consistency=x",
        "min_revision=-1",
    ] {
        let service = json!({"name": "a", "host": "a.test"});
        let refused = node
            .admin()
            .post(&format!("/services?{option}"), &service)
            .expecting(400);
        let word = option.split('=').next().unwrap_or_default();
        let word = if option.contains("timeout") {
            "timeout"
        } else {
            word
        };
        assert!(refused.text().contains(word), "{option}: {}", refused.text());
    }
    node.admin().get("/services/a").expecting(404);
}
