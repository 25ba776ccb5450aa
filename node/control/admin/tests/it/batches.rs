//! `/troop/batch`: several writes at one revision.

use crate::{
    test_admin::TestAdmin,
    writes::{is_refused, revision, service, test_admin},
};
use serde_json::json;
use troop_store::Store;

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

#[tokio::test]
async fn short_operations_cannot_fill_the_memory_with_a_large_record() {
    let test_admin = TestAdmin::new();
    let description = "x".repeat(600_000);
    let vault =
        json!({"name": "env", "prefix": "large", "config": {"prefix": "X"}, "description": description});
    assert_eq!(test_admin.post("/vaults", vault).await.status, 201);
    let change = json!({"op": "update", "entity": "vaults", "key": "large", "body": {"tags": ["t"]}});
    let batch = json!({"operations": vec![change; 120]});
    let refused = test_admin.post("/troop/batch", batch).await;
    assert_eq!((refused.status, &refused.body["operation"]), (413, &json!(111)));
    assert!(refused.message().1.contains("send several batches"));
    let vault = test_admin.get("/vaults/large").await;
    assert!(vault.body["tags"].is_null());
}
