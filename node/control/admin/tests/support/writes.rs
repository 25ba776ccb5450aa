//! What the tests of single writes, batches and change sets share.

use crate::test_admin::{TestAdmin, TestResponse};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_store::{MemoryStore, Store};

pub fn test_admin() -> (TestAdmin, Arc<MemoryStore>) {
    let store = Arc::new(MemoryStore::new());
    (TestAdmin::on(store.clone()), store)
}

pub fn revision(store: &MemoryStore) -> u64 {
    store.applied().borrow().get()
}

pub fn service(name: &str) -> Value {
    json!({"name": name, "host": "h"})
}

#[track_caller]
pub fn is_refused(response: &TestResponse, status: u16, operation: u64, text: &str) {
    assert_eq!(
        (response.status, &response.body["operation"]),
        (status, &json!(operation)),
        "{}",
        response.body
    );
    assert!(
        response.body["message"].as_str().unwrap().contains(text),
        "{}",
        response.body
    );
}
