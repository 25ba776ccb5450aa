//! Reads and writes on a follower that is behind or has no quorum.

use crate::test_admin::TestAdmin;
use serde_json::{Value, json};
use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use troop_admin::Options;
use troop_catalog::PLUGIN_CODE;
use troop_store::{Key, MemoryStore, Op, RequestId, Txn};

#[tokio::test]
async fn an_error_never_comes_from_stale_state() {
    let (test_admin, store) = TestAdmin::behind();
    for (name, method, path, body, status) in [
        ("a", "GET", "/services/a", None, 200),
        ("b", "PATCH", "/services/b", Some(json!({"port": 1})), 200),
        (
            "c",
            "POST",
            "/services",
            Some(json!({"name": "c", "host": "h"})),
            409,
        ),
        (
            "d",
            "POST",
            "/services/d/routes",
            Some(json!({"paths": ["/"]})),
            201,
        ),
    ] {
        let leader = TestAdmin::on(store.clone());
        store.slow.store(true, Ordering::SeqCst);
        leader
            .post(
                "/services?wait=local&timeout=0",
                json!({"name": name, "host": "h"}),
            )
            .await;
        store.slow.store(false, Ordering::SeqCst);
        assert_eq!(
            test_admin
                .get(&format!("/services/{name}?consistency=local"))
                .await
                .status,
            404,
            "{name}"
        );
        assert_eq!(test_admin.send(method, path, body).await.status, status, "{name}");
    }
}

#[tokio::test]
async fn a_delete_on_stale_state_works() {
    let (test_admin, store) = TestAdmin::behind();
    store.slow.store(true, Ordering::SeqCst);
    test_admin
        .post(
            "/services?wait=local&timeout=0",
            json!({"name": "s", "host": "h"}),
        )
        .await;
    store.slow.store(false, Ordering::SeqCst);
    assert_eq!(test_admin.send("DELETE", "/services/s", None).await.status, 204);
    assert_eq!(test_admin.get("/services/s").await.status, 404);
}

#[tokio::test]
async fn a_role_and_a_new_token_of_it_see_each_other() {
    let (test_admin, store) = TestAdmin::behind();
    let role = "/troop/admin-roles/team";
    test_admin.send("PUT", role, Some(json!({"all": true}))).await;
    // What is written next is not known here yet.
    let elsewhere = async |method: &str, path: &str, body: Value| {
        store.slow.store(true, Ordering::SeqCst);
        let path = format!("{path}?wait=local&timeout=0");
        let written = test_admin.send(method, &path, Some(body)).await;
        store.slow.store(false, Ordering::SeqCst);
        assert!(written.status < 300, "{written:?}");
    };
    elsewhere("PUT", role, json!({"tags": ["t"]})).await;
    let token = json!({"name": "ann", "role": "team"});
    elsewhere("POST", "/troop/admin-tokens", token).await;
    let deleted = test_admin.send("DELETE", role, None).await;
    assert_eq!(deleted.status, 409, "{deleted:?}");
    let roles = test_admin.get("/troop/admin-roles").await.body;
    assert_eq!(roles["roles"][2]["tags"], json!(["t"]), "{roles}");
}

#[tokio::test]
async fn a_write_that_is_not_served_in_time_has_a_header_and_keeps_its_status() {
    let (test_admin, store) = TestAdmin::behind();
    store.slow.store(true, Ordering::SeqCst);
    let partial = test_admin
        .post("/services?wait=local&timeout=1ms", json!({"host": "h"}))
        .await;
    assert_eq!((partial.status, partial.header("x-troop-wait")), (201, "partial"));
    let strict = test_admin
        .post("/services?strict=1&timeout=1ms", json!({"host": "h"}))
        .await;
    assert_eq!((strict.status, &strict.body["revision"]), (504, &json!(2)));
}

#[tokio::test]
async fn a_batch_or_document_that_is_not_served_in_time_has_the_same_header() {
    let (test_admin, store) = TestAdmin::behind();
    test_admin.post("/services", json!({"host": "h"})).await;
    let opened = test_admin.post("/troop/changes", json!({"revision": 1})).await;
    let commit = format!("/troop/changes/{}/commit", opened.body["id"].as_str().unwrap());
    let create = json!({"op": "create", "entity": "services", "body": {"host": "h"}});
    let document = json!({"_format_version": "3.0", "services": [{"name": "s", "host": "h"}]});
    store.slow.store(true, Ordering::SeqCst);
    for (path, body, status) in [
        (commit.as_str(), json!({}), 200),
        ("/troop/batch", json!({"operations": [create]}), 200),
        ("/troop/history/rollback", json!({"to": 1}), 200),
        ("/config", document, 201),
    ] {
        let path = format!("{path}?wait=local&timeout=1ms");
        let partial = test_admin.post(&path, body).await;
        assert_eq!(
            (partial.status, partial.header("x-troop-wait")),
            (status, "partial"),
            "{path}: {}",
            partial.body
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_needs_newer_plugins_waits_for_a_lagging_node_once() {
    const SERVE_TIMEOUT: Duration = Duration::from_secs(3);
    let store = Arc::new(MemoryStore::new());
    let options = Options {
        serve_timeout: SERVE_TIMEOUT,
        ..Options::default()
    };
    let test_admin = TestAdmin::with(store.clone(), options);
    test_admin.node.lags.store(true, Ordering::SeqCst);
    let code_changed = Txn {
        request: RequestId {
            client: 1,
            sequence: 1,
        },
        guards: Vec::new(),
        ops: vec![Op::Put {
            key: Key::index(PLUGIN_CODE, "changed", &[]),
            value: Vec::new().into(),
        }],
        ensures: Vec::new(),
        stamped_at_ms: 0,
        actor: "test".to_owned(),
    };
    store.apply(&code_changed).unwrap();
    let (started, started_paused) = (Instant::now(), tokio::time::Instant::now());
    let refused = test_admin.post("/plugins", json!({"name": "cors"})).await;
    assert_eq!((refused.status, &refused.body["code"]), (503, &json!(20)));
    // The real time that the request has taken is deducted from its wait.
    let (worked, waited) = (started.elapsed(), started_paused.elapsed());
    assert!(worked + waited >= SERVE_TIMEOUT, "{worked:?} + {waited:?}");
    assert!(waited < SERVE_TIMEOUT * 2, "{waited:?}");
}

#[tokio::test]
async fn without_a_quorum_only_local_reads_answer() {
    let (test_admin, store) = TestAdmin::behind();
    test_admin
        .post("/services", json!({"name": "s", "host": "h"}))
        .await;
    store.cut_off.store(true, Ordering::SeqCst);
    for (method, path, body, status) in [
        ("POST", "/services", Some(json!({"host": "h"})), 503),
        ("DELETE", "/services/none", None, 503),
        ("GET", "/services/s", None, 503),
        ("GET", "/services/s?consistency=local", None, 200),
        ("GET", "/troop/status", None, 200),
    ] {
        let response = test_admin.send(method, path, body).await;
        assert_eq!(response.status, status, "{method} {path}");
        let says_why = response.body["message"]
            .as_str()
            .is_some_and(|text| text.contains("1 of 3 voters answers"));
        assert_eq!(says_why, status == 503, "{method} {path}: {}", response.body);
    }
}

#[tokio::test]
async fn an_unknown_outcome_is_reported_with_the_request_id() {
    let (test_admin, store) = TestAdmin::behind();
    store.mute.store(true, Ordering::SeqCst);
    let response = test_admin.post("/services", json!({"host": "h"})).await;
    assert_eq!(response.status, 504);
    assert!(
        response.body["request_id"]
            .as_str()
            .is_some_and(|id| id.ends_with("-1")),
        "{}",
        response.body
    );
}

#[tokio::test]
async fn a_read_waits_for_min_revision() {
    let (test_admin, store) = TestAdmin::behind();
    store.slow.store(true, Ordering::SeqCst);
    test_admin
        .post(
            "/services?wait=local&timeout=0",
            json!({"name": "s", "host": "h"}),
        )
        .await;
    let late = test_admin
        .get("/services/s?min_revision=1&timeout=1ms&consistency=local")
        .await;
    assert_eq!(
        (late.status, &late.body["wanted"], &late.body["applied"]),
        (504, &json!(1), &json!(0))
    );
    store.catch_up();
    let headers = [("x-troop-min-revision", "1")];
    assert_eq!(
        test_admin
            .send_with("GET", "/services/s?consistency=local", &headers, None)
            .await
            .status,
        200
    );
}

#[tokio::test]
async fn one_of_many_concurrent_writers_gets_a_name_and_the_others_a_conflict() {
    let (test_admin, _) = TestAdmin::behind();
    let posts = (0..50).map(|_| test_admin.post("/services", json!({"name": "one", "host": "h"})));
    let statuses: Vec<u16> = futures_util::future::join_all(posts)
        .await
        .iter()
        .map(|response| response.status)
        .collect();
    assert_eq!(statuses.iter().filter(|status| **status == 201).count(), 1);
    assert_eq!(statuses.iter().filter(|status| **status == 409).count(), 49);
}
