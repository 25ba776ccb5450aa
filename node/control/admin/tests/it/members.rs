//! Endpoints for voters, certificates of nodes and encryption at rest.

use crate::test_admin::TestAdmin;
use serde_json::json;

#[tokio::test]
async fn voters_are_changed_by_number_or_text_and_errors_name_the_reason() {
    let test_admin = TestAdmin::new();
    for promote in [json!([1]), json!(["1"]), json!("1"), json!(1)] {
        let response = test_admin
            .post("/troop/voters", json!({ "promote": promote }))
            .await;
        let expected = json!({"promoted": [1], "demoted": [], "removed": false});
        assert_eq!((response.status, response.body), (200, expected), "{promote}");
    }
    for (body, status, words) in [
        (json!({}), 400, "promote or demote"),
        (json!({"promote": ["first"]}), 400, "promote: expected ids"),
        (json!({"promote": [1], "remove": "x"}), 400, "remove: expected"),
        (json!({"promote": [7]}), 404, "no node 7"),
        (json!({"demote": [1]}), 409, "needs a voter"),
    ] {
        let response = test_admin.post("/troop/voters", body.clone()).await;
        let (found, message) = response.message();
        assert!(
            found == status && message.contains(words),
            "{body}: {found} {message}"
        );
    }
}

#[tokio::test]
async fn certificates_are_listed_and_renewed() {
    let test_admin = TestAdmin::new();
    let listed = test_admin.get("/troop/certificates").await.body;
    let node = json!({"id": 1, "name": "lone", "issued_at": 2, "expires_at": 8, "current_authority": true});
    assert_eq!(listed["nodes"], json!([node]));
    assert_eq!(listed["authority"]["expires_at"], 9);
    assert_eq!(listed["replacement"], json!(null));
    for (body, status) in [(json!({}), 200), (json!({"id": 1}), 200), (json!({"id": 7}), 404)] {
        let renewed = test_admin.post("/troop/certificates/renew", body).await;
        assert_eq!(renewed.status, status);
    }
    let refused = test_admin.post("/troop/certificates/authority", json!({})).await;
    assert_eq!(refused.message(), (409, "it is being replaced already"));
}

#[tokio::test]
async fn encryption_is_turned_on_and_off_and_gets_new_data_keys() {
    let test_admin = TestAdmin::new();
    let path = "/troop/encryption";
    let refused = test_admin.post("/troop/encryption/data-key", json!({})).await;
    assert_eq!(refused.status, 409);
    for wrong in [json!({}), json!({"state": "maybe"})] {
        let refused = test_admin.send("PUT", path, Some(wrong)).await;
        let (status, message) = refused.message();
        assert!(
            status == 400 && message.contains("expected on or off"),
            "{message}"
        );
    }
    let on = json!({
        "state": "on", "key": "0123", "data_key": 1, "plain_history": 7, "nodes_without_key": [],
    });
    let begun = test_admin.send("PUT", path, Some(json!({"state": "on"}))).await;
    assert_eq!((begun.status, &begun.body), (202, &on));
    let renewed = test_admin.post("/troop/encryption/data-key", json!({})).await;
    assert_eq!((renewed.status, &renewed.body), (202, &on));
    let ended = test_admin.send("PUT", path, Some(json!({"state": "off"}))).await;
    assert_eq!((ended.status, &ended.body["state"]), (202, &json!("off")));
    assert_eq!(test_admin.get(path).await.body, ended.body);
}
