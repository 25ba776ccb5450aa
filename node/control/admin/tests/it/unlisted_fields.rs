//! `GET /schemas/{entity}?unlisted=1`.

use crate::test_admin::TestAdmin;
use serde_json::json;

#[tokio::test]
async fn fields_that_kongs_tools_do_not_know_are_listed_only_on_request() {
    let test_admin = TestAdmin::new();
    let usual = test_admin.get("/schemas/plugins/rate-limiting").await.body;
    assert!(!usual.to_string().contains("\"sentinel_nodes\":"), "{usual}");
    let path = "/schemas/plugins?unlisted=1&subschema=";
    let whole = test_admin.get(&format!("{path}rate-limiting")).await.body;
    for part in ["\"sentinel_nodes\":", "\"unlisted\":true", "\"instance_name\":"] {
        assert!(whole.to_string().contains(part), "{part}: {whole}");
    }
    let routes = test_admin.get("/schemas/routes?unlisted=1").await.body;
    assert!(routes["fields"].to_string().contains("\"wss\""), "{routes}");
    let first = &whole["descriptors"][0];
    assert_eq!(first["name"], "acl");
    assert_eq!(first["category"], "Authentication and security");
    assert_eq!(whole["subschemas"]["key"], "name");
    assert!(
        whole["subschemas"]["names"]
            .as_array()
            .unwrap()
            .contains(&json!("cors"))
    );
    assert_eq!(test_admin.get(&format!("{path}nothing")).await.status, 404);
}
