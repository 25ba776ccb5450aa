//! How much one batch may change.

use crate::test_admin::TestAdmin;
use serde_json::json;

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
