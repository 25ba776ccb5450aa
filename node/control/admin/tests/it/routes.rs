//! Kong's errors about invalid routes and targets.

use crate::test_admin::TestAdmin;
use serde_json::{Value, json};

#[track_caller]
fn refused(response: &crate::test_admin::TestResponse, fields: Value, message: &str) {
    assert_eq!(
        (response.status, &response.body["fields"]),
        (400, &fields),
        "{}",
        response.body
    );
    assert_eq!(response.body["message"], format!("schema violation ({message})"));
}

#[tokio::test]
async fn invalid_paths_have_kongs_messages() {
    let test_admin = TestAdmin::new();
    for (path, error_text) in [
        ("", "length must be at least 1"),
        ("foo", "should start with: / (fixed path) or ~/ (regex path)"),
        ("~foo", "should start with: / (fixed path) or ~/ (regex path)"),
        ("/a//b", "must not have empty segments"),
        ("/some%2words", "invalid url-encoded value: '%2w'"),
        ("/some%20words%", "invalid url-encoded value: '%'"),
        ("/foo/../bar", "non-normalized path, consider use '/bar' instead"),
        (
            "~/users/(foo/profile",
            "invalid regex: '/users/(foo/profile' (PCRE returned: pcre2_compile() failed: missing closing parenthesis in \"/users/(foo/profile\")",
        ),
    ] {
        let response = test_admin.post("/routes", json!({ "paths": [path] })).await;
        refused(
            &response,
            json!({ "paths": [error_text] }),
            &format!("paths.1: {error_text}"),
        );
    }
}

#[tokio::test]
async fn sources_and_destinations_need_an_ip_or_a_port() {
    let test_admin = TestAdmin::new();
    for field in ["sources", "destinations"] {
        let route = |end: Value| json!({"protocols": ["tcp"], field: [end]});
        let empty = test_admin.post("/routes", route(json!({}))).await;
        let error_text = "at least one of these fields must be non-empty: 'ip', 'port'";
        assert_eq!(empty.status, 400, "{}", empty.body);
        assert_eq!(
            empty.body["fields"],
            json!({ field: [{"@entity": [error_text]}] })
        );
        let bad = test_admin.post("/routes", route(json!({"ip": "x.x.x.x"}))).await;
        let error_text = "invalid ip or cidr range: 'x.x.x.x'";
        assert_eq!(bad.body["fields"], json!({ field: [{"ip": error_text}] }));
        assert_eq!(
            test_admin
                .post("/routes", route(json!({"port": 80})))
                .await
                .status,
            201
        );
    }
}

#[tokio::test]
async fn an_empty_target_is_refused() {
    let test_admin = TestAdmin::new();
    test_admin.post("/upstreams", json!({"name": "u"})).await;
    let response = test_admin
        .post("/upstreams/u/targets", json!({"target": ""}))
        .await;
    let error_text = "Invalid target; not a valid hostname or ip address";
    refused(
        &response,
        json!({ "target": error_text }),
        &format!("target: {error_text}"),
    );
}

#[tokio::test]
async fn lists_of_records_can_be_sent_in_forms() {
    let test_admin = TestAdmin::new();
    let form = "protocols=tcp&sources[1].ip=10.0.0.1&sources[1].port=80&sources[2].port=81";
    let kind = [("content-type", "application/x-www-form-urlencoded")];
    let created = test_admin.raw("POST", "/routes", &kind, form).await;
    let sources = json!([{"ip": "10.0.0.1", "port": 80}, {"ip": null, "port": 81}]);
    assert_eq!(
        (created.status, &created.body["sources"]),
        (201, &sources),
        "{}",
        created.body
    );
}

#[tokio::test]
async fn the_schema_of_a_kid_is_not_unique() {
    let test_admin = TestAdmin::new();
    let fields = test_admin.get("/schemas/keys").await.body["fields"].clone();
    let kid = fields
        .as_array()
        .unwrap()
        .iter()
        .find_map(|field| field.get("kid"));
    assert_eq!(kid.unwrap()["unique"], false);
}
