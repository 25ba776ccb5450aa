//! `X-Troop-Warning` for values that are valid.

use crate::test_admin::TestAdmin;
use serde_json::json;

#[tokio::test]
async fn a_wildcard_in_an_origin_is_stored_with_a_warning_that_has_the_pattern() {
    let cors = json!({"name": "cors", "config": {"origins": ["https://*.a.test"]}});
    let response = TestAdmin::new().post("/plugins", cors).await;
    assert_eq!(response.status, 201);
    let warning = response.header("x-troop-warning");
    assert!(warning.contains("write https://[^.]+[.]a[.]test;"), "{warning}");
}
