//! `/config`: declarative documents.

use crate::test_admin::{TestAdmin, TestResponse};
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use troop_admin::{Database, Options};
use troop_catalog::Catalog;
use troop_schema::Registry;
use troop_store::{MemoryStore, Store};
use troop_writer::{DocumentResult, DocumentWriter};

const YAML: &[(&str, &str)] = &[("content-type", "application/yaml")];

fn document() -> Value {
    json!({
        "_format_version": "3.0",
        "services": [{"name": "s", "host": "h", "routes": [{"name": "r", "paths": ["/x"]}]}],
        "consumers": [{"username": "c", "keyauth_credentials": [{"key": "k"}]}],
    })
}

async fn load(test_admin: &TestAdmin, document: Value) -> TestResponse {
    let response = test_admin.post("/config", document).await;
    assert_eq!(response.status, 201, "{}", response.body);
    response
}

fn revision(store: &dyn Store) -> u64 {
    store.applied().borrow().get()
}

#[tokio::test]
async fn a_document_becomes_the_configuration_at_one_revision() {
    let store = Arc::new(MemoryStore::new());
    let test_admin = TestAdmin::on(store.clone());
    test_admin
        .post("/services", json!({"name": "old", "host": "h"}))
        .await;
    let before = store.applied().borrow().to_owned();
    let response = load(&test_admin, document()).await;
    let services = response.body["services"].as_object().unwrap();
    assert_eq!(services.len(), 1);
    let page = store.events(before, 100).unwrap();
    let revisions: Vec<_> = page.events.iter().map(|event| event.revision.get()).collect();
    // Five records, and who changed them.
    assert_eq!(revisions, [before.get() + 1; 6]);
    assert_eq!(test_admin.get("/services/old").await.status, 404);
    assert_eq!(
        test_admin.get("/consumers/c/key-auth").await.body["data"][0]["key"],
        "k"
    );
}

#[tokio::test]
async fn a_dry_run_lists_the_changes_and_makes_none() {
    let store = Arc::new(MemoryStore::new());
    let test_admin = TestAdmin::on(store.clone());
    test_admin
        .post("/services", json!({"name": "old", "host": "h"}))
        .await;
    test_admin
        .post("/services", json!({"name": "s", "host": "other"}))
        .await;
    let before = revision(&*store);
    let preview = test_admin.post("/config?dry_run=1", document()).await;
    assert_eq!(preview.status, 200, "{}", preview.body);
    let counts = ["create", "update", "delete"].map(|name| preview.body[name].as_u64().unwrap());
    assert_eq!(
        (counts, preview.body["changes"].as_array().unwrap().len()),
        ([3, 1, 1], 5)
    );
    assert!(!preview.body.to_string().contains("\"k\""), "{}", preview.body);
    assert_eq!(revision(&*store), before);
    let invalid = test_admin
        .post("/config?dry_run=1", json!({"services": [{"port": "x"}]}))
        .await;
    assert_eq!(invalid.status, 400, "{}", invalid.body);
}

#[tokio::test]
async fn loading_a_document_again_changes_nothing() {
    let store = Arc::new(MemoryStore::new());
    let test_admin = TestAdmin::on(store.clone());
    let created = test_admin
        .post("/services", json!({"name": "s", "host": "other"}))
        .await;
    load(&test_admin, document()).await;
    let service = test_admin.get("/services/s").await.body;
    assert_eq!(
        (&service["id"], &service["host"]),
        (&created.body["id"], &json!("h"))
    );
    let before = revision(&*store);
    load(&test_admin, document()).await;
    assert_eq!(revision(&*store), before);
}

#[tokio::test]
async fn an_invalid_document_changes_nothing() {
    let store = Arc::new(MemoryStore::new());
    let test_admin = TestAdmin::on(store.clone());
    load(&test_admin, document()).await;
    let before = revision(&*store);
    for wrong in [
        json!({"_format_version": "3.0", "services": [{"name": "t", "host": "h"}, {"host": 5}]}),
        json!({"_format_version": "3.0", "routes": [{"paths": ["/"], "service": "nobody"}]}),
        json!({"_format_version": "3.0", "services": [{"name": "t", "host": "h"}, {"name": "t", "host": "h"}]}),
    ] {
        let response = test_admin.post("/config", wrong).await;
        assert_eq!(
            (response.status, &response.body["code"]),
            (400, &json!(14)),
            "{}",
            response.body
        );
    }
    assert_eq!(revision(&*store), before);
}

#[tokio::test]
async fn a_document_can_be_sent_as_yaml_json_or_form() {
    let test_admin = TestAdmin::new();
    let text = "_format_version: '3.0'\nconsumers:\n- username: hh\n";
    assert_eq!(test_admin.raw("POST", "/config", YAML, text).await.status, 201);
    let response = test_admin.raw("POST", "/config?check_hash=1", YAML, text).await;
    assert_eq!(response.status, 304);
    let response = test_admin
        .post("/config?check_hash=1", json!({"config": text}))
        .await;
    assert_eq!(response.status, 304);
    let form = &[("content-type", "application/x-www-form-urlencoded")];
    let response = test_admin
        .raw(
            "POST",
            "/config",
            form,
            "check_hash=1&config=_format_version%3A%20%223.0%22",
        )
        .await;
    assert_eq!((response.status, response.body), (201, json!({})));
    assert_eq!(test_admin.get("/consumers/hh").await.status, 404);
    assert_eq!(test_admin.raw("POST", "/services", YAML, text).await.status, 415);
}

#[tokio::test]
async fn the_database_is_reported_as_off_until_another_write() {
    let test_admin = TestAdmin::new();
    let database = async || test_admin.get("/").await.body["configuration"]["database"].clone();
    let hash = async || test_admin.get("/status").await.body["configuration_hash"].clone();
    assert_eq!((database().await, hash().await), (json!("postgres"), Value::Null));
    assert_eq!(test_admin.get("/config").await.status, 400);
    load(&test_admin, document()).await;
    assert_eq!(database().await, "off");
    assert_eq!(hash().await.as_str().unwrap().len(), 32);
    let text = test_admin.get("/config").await.body["config"]
        .as_str()
        .unwrap()
        .to_owned();
    assert!(text.starts_with("_format_version:"), "{text}");
    test_admin
        .post("/services", json!({"name": "t", "host": "h"}))
        .await;
    assert_eq!((database().await, hash().await), (json!("postgres"), Value::Null));
    let restored = test_admin.post("/config", json!({ "config": text })).await;
    assert_eq!(restored.status, 201, "{}", restored.body);
    assert_eq!(
        test_admin.get("/services").await.body["data"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

#[tokio::test]
async fn a_large_document_is_staged_and_visible_at_one_revision() {
    let store = Arc::new(MemoryStore::new());
    let test_admin = TestAdmin::on(store.clone());
    let consumers: Vec<_> = (0..4_000)
        .map(|n| json!({"username": format!("consumer-{n}"), "keyauth_credentials": [{"key": format!("key-{n}")}]}))
        .collect();
    let before = store.applied().borrow().to_owned();
    load(
        &test_admin,
        json!({"_format_version": "3.0", "consumers": consumers}),
    )
    .await;
    let after = store.applied().borrow().to_owned();
    assert!(after.get() > before.get() + 2, "the document is staged");
    let page = store.events(before, 1).unwrap();
    assert_eq!(page.events.len(), 8_000 + 1);
    assert!(page.events.iter().all(|event| event.revision == after));
    assert_eq!(
        test_admin
            .get("/consumers/consumer-3999/key-auth/key-3999")
            .await
            .status,
        200
    );
    let stale = troop_store::read(&*store, |view| troop_store::stage::stale(view, u64::MAX, 10)).unwrap();
    assert!(stale.is_empty(), "chunks are left");
}

#[tokio::test]
async fn concurrent_documents_are_applied_in_sequence_or_get_a_429() {
    let test_admin = TestAdmin::new();
    let first = test_admin.post("/config", document());
    let second = test_admin.post("/config", document());
    let (first, second) = tokio::join!(first, second);
    assert_eq!(first.status, 201);
    assert_eq!(
        second.message(),
        (429, "Currently loading previous configuration")
    );
    assert!(!second.header("retry-after").is_empty());
}

#[tokio::test]
async fn snis_nested_in_a_certificate_are_in_the_response_and_others_are_not() {
    let test_admin = TestAdmin::new();
    let id = "00000002-1111-4111-8111-111111111111";
    let certificate = json!({
        "id": id,
        "cert": include_str!("../../../../config/schema/tests/pem/ec.crt"),
        "key": include_str!("../../../../config/schema/tests/pem/ec.key"),
    });
    let mut holding = certificate.clone();
    holding["snis"] = json!([{"name": "b.test"}, {"name": "a.test"}]);
    let nested = json!({"_format_version": "3.0", "certificates": [holding]});
    for _ in 0..2 {
        let response = load(&test_admin, nested.clone()).await;
        let names = response.body["certificates"][id]["snis"].as_array().unwrap();
        let snis: Vec<_> = names
            .iter()
            .map(|name| (&name["name"], &name["certificate"]["id"]))
            .collect();
        assert_eq!(
            snis,
            [(&json!("b.test"), &json!(id)), (&json!("a.test"), &json!(id))]
        );
        assert!(
            names
                .iter()
                .all(|name| name.get("_comment") == Some(&Value::Null))
        );
        let apart = response.body["snis"].as_object().unwrap();
        assert!(apart.values().all(|name| name.get("_comment").is_none()));
    }
    let name = json!({"name": "a.test", "certificate": {"id": id}});
    let separate = json!({"_format_version": "3.0", "certificates": [certificate], "snis": [name]});
    let response = load(&test_admin, separate).await;
    assert_eq!(response.body["certificates"][id].get("snis"), Some(&Value::Null));
}

fn with_database(database: Database) -> TestAdmin {
    let options = Options {
        database,
        ..Options::default()
    };
    TestAdmin::with(Arc::new(MemoryStore::new()), options)
}

async fn database_and_hash(test_admin: &TestAdmin) -> (Value, Value) {
    let database = test_admin.get("/").await.body["configuration"]["database"].clone();
    let hash = test_admin.get("/status").await.body["configuration_hash"].clone();
    (database, hash)
}

#[tokio::test]
async fn without_a_database_only_documents_are_accepted() {
    let test_admin = with_database(Database::Off);
    let empty = json!("00000000000000000000000000000000");
    assert_eq!(
        database_and_hash(&test_admin).await,
        (json!("off"), empty.clone())
    );
    assert_eq!(test_admin.get("/config").await.status, 200);
    load(&test_admin, document()).await;
    let (database, hash) = database_and_hash(&test_admin).await;
    assert_eq!((database, hash.as_str().unwrap().len()), (json!("off"), 32));
    assert_ne!(hash, empty);

    let service = json!({"name": "t", "host": "h"});
    for (method, path, operation) in [
        ("POST", "/services", "create"),
        (
            "PUT",
            "/services/00000000-0000-4000-8000-000000000001",
            "create or update",
        ),
        ("PUT", "/services/t", "create or update"),
        ("PATCH", "/services/s", "update"),
        ("DELETE", "/routes/r", "remove"),
        // A route refers to it.
        ("DELETE", "/services/s", "remove"),
    ] {
        let entity = path.split('/').nth(1).unwrap();
        let body = (method != "DELETE").then(|| service.clone());
        let refused = test_admin.send(method, path, body).await;
        let by = if path.len() > 12 || method == "POST" {
            ""
        } else {
            "by 'name' "
        };
        let message = format!("cannot {operation} '{entity}' entities {by}when not using a database");
        let expected = json!({"code": 12, "name": "operation unsupported", "message": message});
        assert_eq!((refused.status, refused.body), (405, expected), "{method} {path}");
    }
    let missing = test_admin
        .send("PATCH", "/services/u", Some(service.clone()))
        .await;
    let expected = json!({
        "code": 6, "name": "not found", "fields": {"name": "u"},
        "message": "could not find the entity with '{name=\"u\"}'"
    });
    assert_eq!((missing.status, missing.body), (404, expected));
    let batch = json!({"operations": [{"op": "create", "entity": "services", "body": service}]});
    assert_eq!(test_admin.post("/troop/batch", batch).await.status, 405);
    assert_eq!(
        test_admin
            .post("/troop/changes", json!({"revision": 1}))
            .await
            .status,
        405
    );
    assert_eq!(
        test_admin.send("DELETE", "/services/unknown", None).await.status,
        204
    );
    assert_eq!(database_and_hash(&test_admin).await, (json!("off"), hash));
}

#[tokio::test]
async fn a_database_in_the_settings_is_reported_also_after_a_document() {
    let test_admin = with_database(Database::Postgres);
    load(&test_admin, document()).await;
    assert_eq!(
        database_and_hash(&test_admin).await,
        (json!("postgres"), Value::Null)
    );
}

#[tokio::test]
async fn a_document_for_a_new_cluster_never_replaces_a_configuration() {
    let store = Arc::new(MemoryStore::new());
    let test_admin = TestAdmin::on(store.clone());
    let registry = Registry::new(Vec::new()).unwrap();
    let writer = DocumentWriter {
        store: troop_admin::ConfigStore::alone(store.clone()),
        catalog: Arc::new(Catalog::new(Arc::new(registry))).into(),
        read_timeout: Duration::from_secs(5),
        actor: "test",
        only_first: true,
        rollout: None,
    };
    let text = |name: &str| format!("_format_version: '3.0'\nservices:\n- name: {name}\n  host: h\n");
    assert!(writer.known(&text("a")).unwrap().is_none() && !writer.has_configuration().unwrap());
    let result = writer.apply(text("a")).await.unwrap();
    assert!(matches!(result, DocumentResult::Changed(_)), "{result:?}");
    // Also not after everything was deleted by hand.
    test_admin.send("DELETE", "/services/a", None).await;
    let before = revision(&*store);
    for (name, expected) in [("a", true), ("b", false)] {
        let known = writer.known(&text(name)).unwrap();
        let applied = writer.apply(text(name)).await.unwrap();
        for result in [known, Some(applied)] {
            assert!(
                matches!(result, Some(DocumentResult::NotFirst { same_text }) if same_text == expected),
                "{result:?}"
            );
        }
    }
    assert_eq!(revision(&*store), before);
}
