//! Writes with request options, and writes below a parent.

use crate::test_admin::TestAdmin;
use serde_json::json;
use std::sync::atomic::Ordering;

#[tokio::test]
async fn a_password_can_be_changed_below_its_consumer() {
    let test_admin = TestAdmin::new();
    test_admin.post("/consumers", json!({"username": "bob"})).await;
    let first = test_admin
        .post(
            "/consumers/bob/basic-auth",
            json!({"username": "b", "password": "one"}),
        )
        .await;
    let change = json!({"password": "two"});
    let second = test_admin
        .send("PATCH", "/consumers/bob/basic-auth/b", Some(change.clone()))
        .await;
    assert_eq!((first.status, second.status), (201, 200));
    assert_ne!(first.body["password"], second.body["password"]);
    assert_ne!(second.body["password"], "two");
    assert_eq!(first.body["consumer"], second.body["consumer"]);
    let alone = test_admin.send("PATCH", "/basic-auths/b", Some(change)).await;
    assert_eq!(alone.status, 400, "{:?}", alone.body);
}

#[tokio::test]
async fn transform_0_stores_a_hash_unchanged() {
    let test_admin = TestAdmin::new();
    test_admin.post("/consumers", json!({"username": "bob"})).await;
    let copied = json!({"username": "b", "password": "a-hash"});
    let put = test_admin
        .send(
            "PUT",
            "/consumers/bob/basic-auth/b?transform=0",
            Some(copied.clone()),
        )
        .await;
    assert_eq!((put.status, &put.body["password"]), (200, &json!("a-hash")));
    let hashed = test_admin
        .send("PUT", "/consumers/bob/basic-auth/b", Some(copied))
        .await;
    assert_ne!(hashed.body["password"], "a-hash");
}

#[tokio::test]
async fn transform_0_holds_in_batches_and_for_what_an_entity_refers_to() {
    let test_admin = TestAdmin::new();
    test_admin.post("/consumers", json!({"username": "bob"})).await;
    let bob = json!({"username": "bob"});
    let credential = json!({"username": "b", "password": "a-hash", "consumer": bob});
    let create = json!({"op": "create", "entity": "basicauth_credentials", "body": credential});
    let batch = json!({"operations": [create]});
    let created = test_admin.post("/troop/batch?transform=0", batch).await.body;
    assert_eq!(created["results"][0]["body"]["password"], "a-hash", "{created}");

    let application = json!({"name": "app"});
    let application = test_admin.post("/consumers/bob/oauth2", application).await.body;
    let token = json!({"credential": {"id": application["id"]}, "expires_in": 60});
    let token = test_admin.post("/oauth2_tokens", token).await.body;
    let path = format!(
        "/oauth2_tokens/{}/credential?transform=0",
        token["id"].as_str().unwrap()
    );
    let copied = json!({"name": "app", "client_secret": "a-hash", "hash_secret": true, "consumer": bob});
    for method in ["PATCH", "PUT"] {
        let changed = test_admin.send(method, &path, Some(copied.clone())).await;
        assert_eq!(
            (changed.status, &changed.body["client_secret"]),
            (200, &json!("a-hash")),
            "{method}: {}",
            changed.body
        );
    }
}

#[tokio::test]
async fn a_request_that_would_not_be_a_dry_run_is_refused() {
    let test_admin = TestAdmin::new();
    for (method, path) in [
        ("POST", "/troop/stop"),
        ("POST", "/troop/tokens"),
        ("DELETE", "/troop/nodes/1"),
        ("PUT", "/troop/encryption"),
        ("PUT", "/debug/node/log-level/debug"),
    ] {
        let refused = test_admin
            .send(method, &format!("{path}?dry_run=1"), Some(json!({"state": "on"})))
            .await;
        let (status, error_text) = refused.message();
        assert_eq!(status, 400, "{method} {path}: {error_text}");
        assert!(
            error_text.contains("does not have it; nothing was done"),
            "{error_text}"
        );
    }
    assert!(!test_admin.node.stopped.load(Ordering::SeqCst));
    let tokens = test_admin.get("/troop/tokens").await.body;
    assert_eq!(tokens, json!({"tokens": []}));
    let encryption = test_admin.get("/troop/encryption").await.body;
    assert_eq!(encryption["state"], "off");
}

#[tokio::test]
async fn a_request_that_a_key_would_not_protect_is_refused() {
    let test_admin = TestAdmin::new();
    let headers = [("idempotency-key", "k")];
    for (method, path) in [
        ("POST", "/config"),
        ("POST", "/troop/admin-tokens"),
        ("POST", "/troop/changes"),
        ("POST", "/troop/stop"),
        ("POST", "/troop/tokens"),
        ("DELETE", "/troop/nodes/1"),
    ] {
        let refused = test_admin
            .send_with(method, path, &headers, Some(json!({"_format_version": "3.0"})))
            .await;
        let text =
            format!("invalid option (Idempotency-Key: {method} {path} does not have it; nothing was done)");
        let text = text.replace("/nodes/1", "/nodes/{id}");
        assert_eq!(refused.message(), (400, text.as_str()));
    }
    assert!(!test_admin.node.stopped.load(Ordering::SeqCst));
}

#[tokio::test]
async fn if_match_changes_only_what_the_client_has_read() {
    let test_admin = TestAdmin::new();
    test_admin
        .post("/services", json!({"name": "s", "host": "h"}))
        .await;
    for (method, tag, status) in [
        ("PATCH", "\"9\"", 412),
        ("PATCH", "\"1\"", 200),
        ("PATCH", "\"1\"", 412),
        ("PUT", "\"1\"", 412),
        ("DELETE", "\"1\"", 412),
        ("PUT", "*", 200),
        ("DELETE", "*", 204),
        ("DELETE", "*", 412),
    ] {
        let body = (method != "DELETE").then(|| json!({"host": "i"}));
        let response = test_admin
            .send_with(method, "/services/s", &[("if-match", tag)], body)
            .await;
        assert_eq!(response.status, status, "{method} {tag}");
    }
}

#[tokio::test]
async fn revision_headers_are_sent_only_with_troops_own_options() {
    let test_admin = TestAdmin::new();
    let plain = test_admin
        .post("/services", json!({"name": "s", "host": "h"}))
        .await;
    assert_eq!((plain.header("x-troop-revision"), plain.header("etag")), ("", ""));
    let response = test_admin
        .send("PATCH", "/services/s?wait=all", Some(json!({"port": 1})))
        .await;
    assert_eq!(
        (response.header("x-troop-revision"), response.header("etag")),
        ("2", "\"2\"")
    );
    assert_eq!(
        (
            response.header("x-troop-wait"),
            response.header("x-troop-served-by")
        ),
        ("complete", "1")
    );
    let read = test_admin.get("/services/s?consistency=local").await;
    assert_eq!(
        (read.header("x-troop-revision"), read.header("etag")),
        ("2", "\"2\"")
    );
    assert_eq!(test_admin.get("/services?wait=some").await.status, 400);
}
