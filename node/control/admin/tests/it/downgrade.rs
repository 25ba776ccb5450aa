//! How the feature level follows the entities, and how a downgrade lowers and holds it.

use crate::test_admin::TestAdmin;
use serde_json::{Value, json};
use std::sync::Arc;
use troop_store::{MemoryStore, feature_level::read_level, read};

const DOWNGRADE: &str = "/troop/downgrade";

fn level(store: &MemoryStore) -> u32 {
    read(store, read_level).unwrap().level
}

fn newer_route() -> Value {
    json!({"name": "newer", "paths": ["/newer"], "allow_ambiguous_paths": true})
}

#[tokio::test]
async fn an_entity_that_needs_a_higher_level_prevents_a_downgrade_and_is_named() {
    let store = Arc::new(MemoryStore::new());
    let admin = TestAdmin::on(store.clone());
    let older = json!({"name": "older", "paths": ["/older"], "access_log": "off"});
    assert_eq!(admin.post("/routes", older).await.status, 201);
    assert_eq!(level(&store), 9);
    assert_eq!(admin.post("/routes", newer_route()).await.status, 201);
    assert_eq!(level(&store), 10);
    for body in [json!({}), json!({"level": 9})] {
        let refused = admin.post(DOWNGRADE, body).await;
        let (status, message) = refused.message();
        assert!(
            status == 409 && message.ends_with("uses allow_ambiguous_paths"),
            "{message}"
        );
        assert!(
            message.contains("route newer (") && !message.contains("route older"),
            "{message}"
        );
    }
    assert_eq!(admin.send("DELETE", "/routes/newer", None).await.status, 204);
    assert_eq!(level(&store), 9);
}

#[tokio::test]
async fn only_a_downgrade_without_a_level_holds_the_level_until_it_is_cancelled() {
    for (body, status_meanwhile) in [(json!({}), 409), (json!({"level": "9"}), 201)] {
        let store = Arc::new(MemoryStore::new());
        let admin = TestAdmin::on(store.clone());
        let prepared = admin.post(DOWNGRADE, body).await;
        assert_eq!(
            (prepared.status, prepared.body),
            (200, json!({"feature_level": 9}))
        );
        let meanwhile = admin.post("/routes", newer_route()).await;
        assert_eq!(meanwhile.status, status_meanwhile, "{meanwhile:?}");
        assert_eq!(admin.send("DELETE", DOWNGRADE, None).await.status, 204);
        let afterwards = admin.send("PUT", "/routes/newer", Some(newer_route())).await;
        assert_eq!((afterwards.status, level(&store)), (200, 10));
    }
}

#[tokio::test]
async fn a_level_below_the_base_level_or_without_an_older_release_is_refused() {
    let store = Arc::new(MemoryStore::new());
    let admin = TestAdmin::on(store.clone());
    let too_low = (0..9).map(|level| (json!(level), "the lowest feature level is 9"));
    let others =
        [json!(10), json!(-1), json!("old")].map(|level| (level, "expected a feature level below 10"));
    for (level, expected) in too_low.chain(others) {
        let refused = admin.post(DOWNGRADE, json!({"level": level})).await;
        let (status, message) = refused.message();
        assert!(status == 400 && message.contains(expected), "{level}: {message}");
    }
    assert_eq!(level(&store), 9);
}
