//! `/tags`: which record has which tag.

use crate::test_admin::TestAdmin;
use serde_json::json;

/// The rows of a list, read page by page.
async fn rows(test_admin: &TestAdmin, list: &str, size: u8) -> Vec<String> {
    let mut rows = Vec::new();
    let mut next = json!(format!("{list}?size={size}"));
    while let Some(path) = next.as_str() {
        let page = test_admin.get(path).await.body;
        for row in page["data"].as_array().unwrap() {
            let (entity, tag) = (row["entity_name"].as_str(), row["tag"].as_str());
            rows.push(format!("{} {}", entity.unwrap(), tag.unwrap()));
        }
        next = page["next"].clone();
    }
    rows
}

#[tokio::test]
async fn tags_are_listed_in_order_of_records_over_several_pages() {
    let test_admin = TestAdmin::new();
    let path = |collection: &str, n: u8| format!("/{collection}/0000000{n}-1111-4111-8111-111111111111");
    for (path, record) in [
        (path("services", 1), json!({"host": "h", "tags": ["b", "a"]})),
        (path("consumers", 2), json!({"username": "c", "tags": ["a"]})),
        (path("services", 3), json!({"host": "h", "tags": ["a"]})),
        (path("services", 4), json!({"host": "h"})),
    ] {
        assert_eq!(test_admin.send("PUT", &path, Some(record)).await.status, 200);
    }
    let everybody = ["services b", "services a", "consumers a", "services a"];
    for (list, size, expected) in [
        ("/tags", 100, &everybody[..]),
        ("/tags", 1, &everybody),
        ("/tags", 3, &everybody),
        ("/tags/a", 1, &everybody[1..]),
        ("/tags/none", 1, &[]),
    ] {
        assert_eq!(rows(&test_admin, list, size).await, expected, "{list} by {size}");
    }
    let first = test_admin.get("/tags?size=1").await.body;
    let next = first["next"].as_str().unwrap();
    assert!(
        next.starts_with("/tags?offset=") && next.ends_with("&size=1"),
        "{next}"
    );
    let first = test_admin.get("/tags/a?size=1").await.body;
    assert!(!first["next"].as_str().unwrap().contains("size"), "{first}");
    assert_eq!(test_admin.get("/tags?offset=x").await.body["code"], 7);
    let refused = test_admin.get("/tags/a%2Cb").await.body;
    assert_eq!(refused["name"], "invalid unique tag", "{refused}");
}

#[tokio::test]
async fn records_of_several_entities_with_one_id_are_all_listed() {
    let test_admin = TestAdmin::new();
    for (collection, record) in [
        ("upstreams", json!({"name": "u", "tags": ["a"]})),
        ("services", json!({"host": "h", "tags": ["a", "b"]})),
        ("consumers", json!({"username": "c", "tags": ["a"]})),
    ] {
        let path = format!("/{collection}/00000001-1111-4111-8111-111111111111");
        assert_eq!(test_admin.send("PUT", &path, Some(record)).await.status, 200);
    }
    let all = ["consumers a", "services a", "upstreams a", "services b"];
    assert_eq!(rows(&test_admin, "/tags", 1).await, all);
    assert_eq!(rows(&test_admin, "/tags/a", 1).await, all[..3]);
}

#[tokio::test]
async fn tags_cannot_be_written_directly() {
    let test_admin = TestAdmin::new();
    let text = "schema violation (tags: does not support insert/upsert/update/delete operations)";
    for (method, path) in [
        ("POST", "/tags"),
        ("PUT", "/tags/a"),
        ("PATCH", "/tags/a"),
        ("DELETE", "/tags/a"),
    ] {
        let refused = test_admin.send(method, path, Some(json!({"tag": "x"}))).await;
        assert_eq!(refused.message(), (400, text), "{method}");
    }
}
