//! `/troop/records` and `/troop/changes`: change sets of whole records.

use crate::{
    test_admin::{TestAdmin, TestResponse},
    writes::{is_refused, revision, service, test_admin},
};
use serde_json::{Value, json};

async fn inventory(test_admin: &TestAdmin) -> (u64, Vec<(String, Value)>) {
    let mut lines = test_admin.whole("/troop/records").await;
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
async fn a_record_may_leave_out_the_fields_that_are_null() {
    let (test_admin, _) = test_admin();
    let created = test_admin
        .post("/plugins", json!({"name": "key-auth"}))
        .await
        .body;
    let (since, mut record) = (inventory(&test_admin).await.0, created.clone());
    record
        .as_object_mut()
        .unwrap()
        .retain(|_, value| !value.is_null());
    let other = "00000000-0000-4000-8000-000000000001";
    for (id, status) in [(json!(other), 409), (created["id"].clone(), 200)] {
        record["id"] = id.clone();
        let response = change(
            &test_admin,
            since,
            json!([{"entity": "plugins", "id": id, "after": record}]),
        )
        .await;
        assert_eq!(response.status, status, "{}", response.body);
    }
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
