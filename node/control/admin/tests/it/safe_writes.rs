//! `If-Match`, dry runs, idempotency keys, batches and change sets.

use crate::test_admin::{TestAdmin, TestResponse};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_store::{MemoryStore, Store};

fn test_admin() -> (TestAdmin, Arc<MemoryStore>) {
    let store = Arc::new(MemoryStore::new());
    (TestAdmin::on(store.clone()), store)
}

fn revision(store: &MemoryStore) -> u64 {
    store.applied().borrow().get()
}

fn service(name: &str) -> Value {
    json!({"name": name, "host": "h"})
}

async fn with(
    test_admin: &TestAdmin,
    method: &str,
    path: &str,
    header: (&str, &str),
    body: Value,
) -> TestResponse {
    test_admin.send_with(method, path, &[header], Some(body)).await
}

#[tokio::test]
async fn an_unchanged_entity_is_not_sent_again() {
    let (test_admin, _) = test_admin();
    test_admin.post("/services", service("s")).await;
    let tag = test_admin
        .get("/services/s?wait=local")
        .await
        .header("etag")
        .to_owned();
    let again = test_admin
        .send_with("GET", "/services/s", &[("if-none-match", &tag)], None)
        .await;
    assert_eq!((again.status, again.header("etag")), (304, tag.as_str()));
    test_admin
        .send("PATCH", "/services/s", Some(json!({"retries": 1})))
        .await;
    let again = test_admin
        .send_with("GET", "/services/s", &[("if-none-match", &tag)], None)
        .await;
    assert_eq!(again.status, 200);
}

#[tokio::test]
async fn a_put_with_if_none_match_creates_or_fails() {
    let (test_admin, _) = test_admin();
    let none = ("if-none-match", "*");
    assert_eq!(
        with(&test_admin, "PUT", "/services/s", none, json!({"host": "a"}))
            .await
            .status,
        200
    );
    assert_eq!(
        with(&test_admin, "PUT", "/services/s", none, json!({"host": "b"}))
            .await
            .status,
        412
    );
    assert_eq!(test_admin.get("/services/s").await.body["host"], "a");
}

#[tokio::test]
async fn a_dry_run_is_validated_and_changes_nothing() {
    let (test_admin, store) = test_admin();
    test_admin.post("/services", service("s")).await;
    let before = revision(&store);
    let created = test_admin.post("/services?dry_run=1", service("t")).await;
    assert_eq!((created.status, &created.body["retries"]), (201, &json!(5)));
    assert_eq!(
        test_admin.post("/services?dry_run=1", service("s")).await.status,
        409
    );
    assert_eq!(
        test_admin
            .post("/services?dry_run=1", json!({"host": 5}))
            .await
            .status,
        400
    );
    assert_eq!(
        test_admin
            .send("DELETE", "/services/s?dry_run=1", None)
            .await
            .status,
        204
    );
    let batch = json!({"operations": [{"op": "delete", "entity": "services", "key": "s"}]});
    assert_eq!(test_admin.post("/troop/batch?dry_run=1", batch).await.status, 200);
    assert_eq!(revision(&store), before);
}

#[tokio::test]
async fn a_repeated_write_with_the_same_key_is_applied_once() {
    let (test_admin, store) = test_admin();
    let key = ("idempotency-key", "k-1");
    let first = with(&test_admin, "POST", "/services", key, json!({"host": "h"})).await;
    let before = revision(&store);
    let again = with(&test_admin, "POST", "/services", key, json!({"host": "h"})).await;
    assert_eq!((again.status, &again.body), (201, &first.body));
    assert_eq!(revision(&store), before);
    let other = with(&test_admin, "POST", "/services", key, json!({"host": "i"})).await;
    assert_eq!(
        other.message(),
        (422, "this Idempotency-Key was used for another request")
    );
    let next = with(
        &test_admin,
        "POST",
        "/services",
        ("idempotency-key", "k-2"),
        json!({"host": "h"}),
    )
    .await;
    assert_ne!(next.body["id"], first.body["id"]);
}

#[tokio::test]
async fn a_repeated_delete_or_batch_is_applied_once() {
    let (test_admin, store) = test_admin();
    test_admin.post("/services", service("s")).await;
    let key = &[("idempotency-key", "d")];
    assert_eq!(
        test_admin
            .send_with("DELETE", "/services/s", key, None)
            .await
            .status,
        204
    );
    test_admin.post("/services", service("s")).await;
    assert_eq!(
        test_admin
            .send_with("DELETE", "/services/s", key, None)
            .await
            .status,
        204
    );
    assert_eq!(
        test_admin.get("/services/s").await.status,
        200,
        "the second one is another service"
    );
    let batch = json!({"operations": [{"op": "create", "entity": "services", "body": {"host": "h"}}]});
    let key = ("idempotency-key", "b");
    let first = with(&test_admin, "POST", "/troop/batch", key, batch.clone()).await;
    let before = revision(&store);
    let again = with(&test_admin, "POST", "/troop/batch", key, batch).await;
    assert_eq!((again.status, again.body), (200, first.body));
    assert_eq!(revision(&store), before);
}

#[tokio::test]
async fn a_request_that_found_nothing_to_do_does_nothing_when_it_is_repeated() {
    let (test_admin, _) = test_admin();
    let batch = json!({"operations": [{"op": "delete", "entity": "services", "key": "b"}]});
    let delete = ("DELETE", "/services/a", None);
    for (name, (method, path, body)) in [("a", delete), ("b", ("POST", "/troop/batch", Some(batch)))] {
        let key = [("idempotency-key", name)];
        let first = test_admin.send_with(method, path, &key, body.clone()).await;
        test_admin.post("/services", service(name)).await;
        let again = test_admin.send_with(method, path, &key, body).await;
        assert_eq!((again.status, again.body), (first.status, first.body));
        let created = test_admin.get(&format!("/services/{name}")).await;
        assert_eq!(created.status, 200, "{path} deleted what was created later");
    }
}

#[tokio::test]
async fn an_error_is_not_stored_with_a_key() {
    let (test_admin, _) = test_admin();
    let key = ("idempotency-key", "k");
    let route = json!({"paths": ["/"], "service": {"name": "s"}});
    assert_eq!(
        with(&test_admin, "POST", "/routes", key, route.clone())
            .await
            .status,
        400
    );
    test_admin.post("/services", service("s")).await;
    assert_eq!(with(&test_admin, "POST", "/routes", key, route).await.status, 201);
}

#[tokio::test]
async fn stored_responses_expire_after_an_hour() {
    let (test_admin, store) = test_admin();
    with(
        &test_admin,
        "POST",
        "/services",
        ("idempotency-key", "k"),
        json!({"host": "h"}),
    )
    .await;
    let now_ms = || {
        let since = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap();
        u64::try_from(since.as_millis()).unwrap()
    };
    let stale = |now_ms| {
        troop_store::read(&*store, |view| troop_writer::stale_rows(view, now_ms, 10))
            .unwrap()
            .len()
    };
    assert_eq!(stale(now_ms()), 0);
    assert_eq!(stale(now_ms() + 60 * 60 * 1_000 + 1), 2);
}

#[tokio::test]
async fn operations_of_a_batch_see_earlier_ones_and_share_a_revision() {
    let (test_admin, store) = test_admin();
    let before = store.applied().borrow().to_owned();
    let batch = json!({"operations": [
        {"op": "create", "entity": "services", "body": service("s")},
        {"method": "POST", "path": "/services/s/routes", "body": {"name": "r", "paths": ["/"]}},
        {"op": "upsert", "entity": "consumers", "key": "c", "body": {}},
        {"op": "update", "entity": "services", "key": "s", "body": {"retries": 1}},
        {"method": "DELETE", "path": "/routes/r"},
        {"op": "delete", "entity": "services", "key": "s"},
        {"op": "create", "entity": "services", "body": service("s")},
    ]});
    let created = test_admin.post("/troop/batch", batch).await;
    let statuses: Vec<_> = created.body["results"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| r["status"].clone())
        .collect();
    assert_eq!(statuses, [201, 201, 200, 200, 204, 204, 201]);
    let events = store.events(before, 100).unwrap().events;
    assert!(
        events
            .iter()
            .all(|event| json!(event.revision.get()) == created.body["revision"])
    );
    assert_eq!(
        test_admin.get("/services/s").await.body["id"],
        created.body["results"][6]["body"]["id"]
    );
    assert_eq!(test_admin.get("/routes/r").await.status, 404);
}

#[track_caller]
fn is_refused(response: &TestResponse, status: u16, operation: u64, text: &str) {
    assert_eq!(
        (response.status, &response.body["operation"]),
        (status, &json!(operation)),
        "{}",
        response.body
    );
    assert!(
        response.body["message"].as_str().unwrap().contains(text),
        "{}",
        response.body
    );
}

#[tokio::test]
async fn the_first_error_ends_a_batch_and_nothing_is_changed() {
    let (test_admin, store) = test_admin();
    test_admin.post("/services", service("s")).await;
    let before = revision(&store);
    let create = json!({"op": "create", "entity": "services", "body": service("t")});
    for (line, status, text) in [
        (
            json!({"op": "create", "entity": "services", "body": service("t")}),
            409,
            "UNIQUE violation",
        ),
        (
            json!({"op": "create", "entity": "services", "body": {"host": 5}}),
            400,
            "schema violation",
        ),
        (
            json!({"op": "update", "entity": "services", "key": "none", "body": {}}),
            404,
            "could not find",
        ),
        (json!({"method": "POST", "path": "/none"}), 404, "Not found"),
        (
            json!({"method": "PUT", "path": "/services"}),
            405,
            "Method not allowed",
        ),
        (
            json!({"method": "POST", "path": "/troop/stop"}),
            400,
            "can only write entities",
        ),
        (
            json!({"method": "GET", "path": "/services"}),
            400,
            "method: expected",
        ),
        (
            json!({"op": "create", "entity": "targets", "body": {}}),
            400,
            "use a path",
        ),
        (
            json!({"op": "delete", "entity": "services", "key": "s", "if_match": 99}),
            412,
            "which is not what if_match asks for",
        ),
        (
            json!({"op": "upsert", "entity": "services", "key": "s", "data": {"host": "i"}}),
            400,
            "data: unknown",
        ),
        (json!(5), 400, "expected an object"),
    ] {
        let response = test_admin
            .post("/troop/batch", json!({"operations": [create, line]}))
            .await;
        is_refused(&response, status, 1, text);
    }
    assert_eq!(revision(&store), before);
}

#[tokio::test]
async fn a_batch_with_if_revision_is_refused_after_a_record_changed() {
    let (test_admin, store) = test_admin();
    test_admin.post("/services", service("s")).await;
    let response = revision(&store);
    let batch = |name: &str| json!({"if_revision": response, "operations": [{"op": "create", "entity": "services", "body": service(name)}]});
    let future = json!({"if_revision": response + 1, "operations": []});
    assert_eq!(test_admin.post("/troop/batch", future).await.status, 400);
    assert_eq!(test_admin.post("/troop/batch", batch("t")).await.status, 200);
    let late = test_admin.post("/troop/batch", batch("u")).await;
    assert_eq!((late.status, &late.body["revision"]), (412, &json!(response + 1)));
    let (_, error_text) = late.message();
    assert!(
        error_text.contains("if_revision") && !error_text.contains("If-Match"),
        "{error_text}"
    );
}

#[tokio::test]
async fn a_batch_larger_than_a_log_entry_is_applied() {
    let (test_admin, _) = test_admin();
    let lines: Vec<_> = (0..1_500)
        .map(|n| json!({"op": "create", "entity": "services", "body": service(&format!("s{n}"))}))
        .collect();
    let created = test_admin
        .post("/troop/batch", json!({ "operations": lines }))
        .await;
    assert_eq!(created.status, 200);
    assert_eq!(test_admin.get("/services/s1499").await.status, 200);
}

async fn inventory(test_admin: &TestAdmin) -> (u64, Vec<(String, Value)>) {
    let mut lines = test_admin.first_piece("/troop/records").await;
    lines.truncate(lines.trim_end().len());
    let mut lines = lines.lines();
    let head: Value = serde_json::from_str(lines.next().unwrap()).unwrap();
    let records = lines.map(|line| serde_json::from_str(line).unwrap());
    (head["revision"].as_u64().unwrap(), records.collect())
}

/// Sends one batch of changes and commits.
async fn change(test_admin: &TestAdmin, since: u64, changes: Value) -> TestResponse {
    let opened = test_admin
        .post("/troop/changes", json!({ "revision": since }))
        .await;
    let path = format!("/troop/changes/{}", opened.body["id"].as_str().unwrap());
    let added = test_admin.post(&path, json!({ "changes": changes })).await;
    if added.status != 200 {
        // It would stay open, and a node has room for four.
        test_admin.send("DELETE", &path, None).await;
        return added;
    }
    test_admin.post(&format!("{path}/commit"), json!({})).await
}

#[tokio::test]
async fn a_change_set_is_refused_if_a_record_changed_since_the_read() {
    let (test_admin, _) = test_admin();
    let created = test_admin.post("/services", service("s")).await.body;
    let (since, records) = inventory(&test_admin).await;
    assert_eq!(records.len(), 1);
    let (entity, mut record) = records[0].clone();
    assert_eq!((entity.as_str(), &record["id"]), ("services", &created["id"]));
    record["retries"] = json!(1);
    let changes = json!([{"entity": "services", "id": created["id"], "after": record}]);
    let response = change(&test_admin, since, changes.clone()).await;
    assert_eq!(
        (response.status, &response.body["changes"]),
        (200, &json!(1)),
        "{}",
        response.body
    );
    assert_eq!(test_admin.get("/services/s").await.body["retries"], 1);
    assert_eq!(change(&test_admin, since, changes).await.status, 409);
    let (since, _) = inventory(&test_admin).await;
    let changes = json!([{"entity": "services", "id": created["id"], "after": null}]);
    assert_eq!(change(&test_admin, since, changes).await.status, 200);
    assert_eq!(test_admin.get("/services/s").await.status, 404);
}

#[tokio::test]
async fn a_change_set_is_validated_and_the_invalid_change_is_named() {
    let (test_admin, store) = test_admin();
    let (since, _) = inventory(&test_admin).await;
    let id = "00000001-1111-4111-8111-111111111111";
    for (change_, status, text) in [
        (
            json!({"entity": "gadgets", "id": id, "after": null}),
            400,
            "there is no 'gadgets'",
        ),
        (
            json!({"entity": "services", "id": "x", "after": null}),
            400,
            "expected a UUID",
        ),
        (
            json!({"entity": "services", "id": id, "after": {"id": id}}),
            400,
            "schema violation",
        ),
        (
            json!({"entity": "services", "id": id, "after": 5}),
            400,
            "expected an object or null",
        ),
        (
            json!({"entity": "services", "id": id}),
            400,
            "expected an object or null",
        ),
    ] {
        is_refused(
            &change(&test_admin, since, json!([change_])).await,
            status,
            0,
            text,
        );
    }
    assert_eq!(revision(&store), since);
}

#[tokio::test]
async fn a_refused_part_of_a_change_set_adds_nothing() {
    let (test_admin, _) = test_admin();
    let created = test_admin.post("/services", service("s")).await.body;
    let opened = test_admin.post("/troop/changes", json!({"revision": 1})).await;
    let path = format!("/troop/changes/{}", opened.body["id"].as_str().unwrap());
    let delete = json!({"entity": "services", "id": created["id"], "after": null});
    let added = test_admin
        .post(&path, json!({"changes": [delete, {"entity": "gadgets"}]}))
        .await;
    let committed = test_admin.post(&format!("{path}/commit"), json!({})).await;
    assert_eq!((added.status, committed.status), (400, 200));
    assert_eq!(test_admin.get("/services/s").await.status, 200);
}

#[tokio::test]
async fn a_deleted_change_set_cannot_be_committed() {
    let (test_admin, _) = test_admin();
    let opened = test_admin.post("/troop/changes", json!({"revision": 0})).await;
    let path = format!("/troop/changes/{}", opened.body["id"].as_str().unwrap());
    assert_eq!(test_admin.send("DELETE", &path, None).await.status, 204);
    let committed = test_admin.post(&format!("{path}/commit"), json!({})).await;
    let (status, message) = committed.message();
    assert_eq!(status, 404);
    assert!(message.contains("not open at this node"), "{message}");
    for _ in 0..4 {
        assert_eq!(
            test_admin
                .post("/troop/changes", json!({"revision": 0}))
                .await
                .status,
            201
        );
    }
    assert_eq!(
        test_admin
            .post("/troop/changes", json!({"revision": 0}))
            .await
            .status,
        429
    );
}
