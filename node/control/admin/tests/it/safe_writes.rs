//! `If-Match`, dry runs and idempotency keys.

use crate::{
    test_admin::{TestAdmin, TestResponse},
    writes::{revision, service, test_admin},
};
use serde_json::{Value, json};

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
        let since = troop_stdx::clock::now()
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
