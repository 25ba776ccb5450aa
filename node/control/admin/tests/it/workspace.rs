//! Every endpoint does the same below `/default`, where Kong's tools send their requests.

use crate::{guarded::Guarded, test_admin::TestAdmin};
use serde_json::{Value, json};
use troop_admin::{AuditLog, Options};

const ID: &str = "00000001-1111-4111-8111-111111111111";

/// Each method and path of the OpenAPI description, with an id for each variable.
async fn operations() -> Vec<(String, String)> {
    let document = TestAdmin::new().get("/openapi.json").await.body;
    let mut found = Vec::new();
    for (pattern, item) in document["paths"].as_object().unwrap() {
        let segments = pattern.split('/');
        let segments = segments.map(|segment| if segment.starts_with('{') { ID } else { segment });
        let path = segments.collect::<Vec<_>>().join("/");
        let described = ["get", "post", "put", "patch", "delete"].into_iter();
        let described = described.filter(|method| item.get(method).is_some());
        let methods = described.map(str::to_uppercase).chain(["OPTIONS".to_owned()]);
        found.extend(methods.map(|method| (method, path.clone())));
    }
    assert!(found.len() > 400, "{}", found.len());
    found
}

/// The status of each request without a token, with that of a reader and with that of an administrator, and then the
/// audit log.
async fn observed(prefix: &str) -> Vec<String> {
    let name = format!("troop-workspace-{}-{}", std::process::id(), prefix.len());
    let directory = std::env::temp_dir().join(name);
    let _ = std::fs::remove_dir_all(&directory);
    let guarded = Guarded::new(Options {
        audit_log: Some(AuditLog::new(directory.clone(), 0)),
        ..Options::default()
    });
    let reader = format!("Bearer {}", guarded.token("read-only").await);
    let admin = format!("Bearer {}", guarded.local);
    let mut seen = Vec::new();
    for (method, path) in operations().await {
        for (who, token) in [("nobody", ""), ("reader", &reader), ("admin", &admin)] {
            let target = format!("{prefix}{path}");
            let status = guarded.status(token, &method, &target).await;
            seen.push(format!("{who} {method} {path} {status}"));
        }
    }
    let log = guarded
        .send(Some(&guarded.local), "GET", "/troop/audit", None)
        .await;
    let lines = log.text.lines().map(|line| serde_json::from_str(line).unwrap());
    let named = lines.filter(|line: &Value| line["who"].is_string());
    seen.extend(named.map(|line| format!("audit {} {} {}", line["method"], line["path"], line["status"])));
    std::fs::remove_dir_all(&directory).unwrap();
    seen
}

#[tokio::test]
async fn every_described_operation_has_the_same_status_and_audit_line_below_default() {
    let (plain, prefixed) = (observed("").await, observed("/default").await);
    let export = r#"audit "GET" "/troop/records" 200"#;
    assert!(plain.iter().any(|line| line == export));
    for (plain, prefixed) in plain.iter().zip(&prefixed) {
        assert_eq!(plain, prefixed);
    }
    assert_eq!(plain.len(), prefixed.len());
}

#[tokio::test]
async fn groups_of_a_consumer_are_paged_and_removed_below_default() {
    let test_admin = TestAdmin::new();
    test_admin
        .post("/default/consumers", json!({"username": "ann"}))
        .await;
    for group in ["a", "b"] {
        let body = json!({ "group": group });
        test_admin.post("/default/consumers/ann/acls", body).await;
    }
    let first = test_admin.get("/default/consumers/ann/acls?size=1").await.body;
    let second = test_admin.get(first["next"].as_str().unwrap()).await.body;
    for page in [first, second] {
        let id = page["data"][0]["id"].as_str().unwrap();
        let path = format!("/default/consumers/ann/acls/{id}");
        assert_eq!(test_admin.get(&path).await.status, 200);
        assert_eq!(test_admin.send("DELETE", &path, None).await.status, 204);
    }
    assert_eq!(test_admin.get("/acls").await.body["data"], json!([]));
}
