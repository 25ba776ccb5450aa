//! The records that log plugins write: the upstream URI of refused requests, and the masking of credentials.

use serde_json::{Value, json};
use troop_tests::{deadline::lines, node::Node, origin::Origin, wire::Request};

#[test]
fn upstream_uri_is_where_a_refused_request_would_have_gone_and_empty_without_a_route() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let (admin, file) = (node.admin(), node.data_dir().join("records.log"));
    admin.publish("r", origin.address(), "/r");
    admin
        .post("/plugins", &json!({"name": "key-auth"}))
        .expecting(201);
    admin
        .post("/plugins", &json!({"name": "file-log", "config": {"path": file}}))
        .expecting(201);
    node.fetch("/r/a?b=1").expecting(401);
    node.fetch("/other").expecting(404);
    let records = lines(&file, 2)
        .into_iter()
        .map(|line| serde_json::from_str(&line).expect("JSON"));
    let mut uris: Vec<String> = records
        .map(|record: Value| record["upstream_uri"].to_string())
        .collect();
    uris.sort();
    assert_eq!(uris, [r#""""#, r#""/a?b=1""#]);
}

#[test]
fn a_record_has_no_credential_wherever_the_client_put_it_and_whether_or_not_it_is_valid() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let (admin, file) = (node.admin(), node.data_dir().join("records.log"));
    admin.create("/consumers", &json!({"username": "anna"}));
    admin.create("/consumers/anna/key-auth", &json!({"key": "s3cret"}));
    admin.create("/plugins", &json!({"name": "file-log", "config": {"path": file}}));
    for (route, plugin, config) in [
        ("key", "key-auth", json!({"key_names": ["apikey", "X_Badge"]})),
        ("jwt", "jwt", json!({"header_names": ["x-token"]})),
        ("oauth", "oauth2", json!({"enable_client_credentials": true})),
    ] {
        admin.publish(route, origin.address(), &format!("/{route}"));
        let plugin = json!({"name": plugin, "config": config});
        admin.create(&format!("/routes/{route}/plugins"), &plugin);
    }
    let get = |target: &str| Request::get(&format!("{target}page=7"));
    let requests = [
        (get("/key?apikey=s3cret&"), 200),
        (get("/key?api%6bey=s3cret&"), 200),
        (get("/key?X_Badge=s3cret&"), 200),
        (get("/key?apikey=s3cret-mistyped&"), 401),
        (get("/key?apikey=s3cret&apikey=s3cret&"), 401),
        (get("/key?").header("ApiKey", "s3cret"), 200),
        (get("/key?").header("x_badge", "s3cret"), 200),
        (get("/key?").header("X-Badge", "s3cret"), 200),
        (get("/jwt?jwt=s3cret&"), 401),
        (get("/jwt?").header("X-Token", "Bearer s3cret"), 401),
        (get("/oauth?access_token=s3cret&"), 401),
    ];
    for (request, status) in &requests {
        node.proxy(request).expecting(*status);
    }
    for line in lines(&file, requests.len()) {
        assert!(!line.contains("s3cret"), "{line}");
        let record: Value = serde_json::from_str(&line).expect("JSON");
        assert_eq!(record["request"]["querystring"]["page"], "7", "{line}");
        for target in [&record["request"]["uri"], &record["upstream_uri"]] {
            assert!(target.as_str().unwrap().ends_with("page=7"), "{line}");
        }
    }
}
