//! The work of a request follows what it asks for, and not the size of the cluster.

use crate::{follower::Follower, test_admin::TestAdmin};
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::Request;
use serde_json::{Value, json};
use std::sync::{Arc, atomic::Ordering::SeqCst};
use troop_admin::Body;
use troop_store::{Key, Op, RequestId, Txn};
use uuid::Uuid;

const CONSUMERS: usize = 30_000;

/// The consumer `Anna` has a plugin, and comes last in a scan.
async fn cluster() -> (TestAdmin, Arc<Follower>) {
    let (test_admin, store) = TestAdmin::behind();
    let anna = json!({"id": "ffffffff-1111-4111-8111-111111111111", "username": "Anna", "tags": ["gold"]});
    assert_eq!(test_admin.post("/consumers", anna).await.status, 201);
    let plugin = json!({"name": "request-termination"});
    assert_eq!(
        test_admin.post("/consumers/Anna/plugins", plugin).await.status,
        201
    );
    let consumer = |number: usize| {
        let id = Uuid::from_u128(number as u128);
        Op::Put {
            key: Key::record("consumers", id.as_bytes()),
            value: format!(r#"{{"id":"{id}","username":"user-{number}"}}"#).into(),
        }
    };
    for first in (0..CONSUMERS).step_by(5_000) {
        store.elsewhere(Txn {
            request: RequestId {
                client: 1,
                sequence: first as u64,
            },
            guards: Vec::new(),
            ops: (first.max(1)..first + 5_000).map(consumer).collect(),
            ensures: Vec::new(),
            stamped_at_ms: 0,
            actor: "test".to_owned(),
        });
    }
    store.catch_up();
    store.rows_read.store(0, SeqCst);
    (test_admin, store)
}

#[tokio::test]
async fn entities_are_read_only_as_fast_as_the_client_takes_them() {
    let (test_admin, store) = cluster().await;
    let request = Request::get("/troop/records").body(Bytes::new()).unwrap();
    let body = test_admin.admin.respond(request).await.into_body();
    assert!(store.rows_read.load(SeqCst) < CONSUMERS / 2);
    let Body::File(pieces) = body else {
        panic!("{body:?} cannot report an error")
    };
    let pieces: Vec<Bytes> = pieces.map(Result::unwrap).collect().await;
    let ends_with_a_line = |piece: &&Bytes| piece.ends_with(b"]") || piece.ends_with(b"\n");
    assert_eq!(
        pieces.iter().filter(ends_with_a_line).count(),
        1,
        "a cut must not look like the end"
    );
    let text = String::from_utf8(pieces.concat()).unwrap();
    let lines = text
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert_eq!(lines.filter(|line| line[0] == "consumers").count(), CONSUMERS);
}

#[tokio::test]
async fn skipped_consumers_are_read_only_if_something_refers_to_them() {
    let (test_admin, store) = cluster().await;
    let text = test_admin.whole("/troop/records?skip_consumers=1").await;
    assert!(store.rows_read.load(SeqCst) < 100);
    assert_eq!(
        (text.lines().count(), text.matches("Anna").count()),
        (3, 1),
        "{text}"
    );
}

#[tokio::test]
async fn a_search_reads_all_consumers_only_if_no_name_begins_with_its_text() {
    let (test_admin, store) = cluster().await;
    for (words, reads_all) in [("ann", false), ("gold", true)] {
        let found = test_admin.get(&format!("/troop/search?q={words}")).await.body;
        assert_eq!(
            (&found["data"][0]["name"], &found["more"]),
            (&json!("Anna"), &json!(!reads_all))
        );
        assert_eq!(store.rows_read.swap(0, SeqCst) >= CONSUMERS, reads_all, "{words}");
    }
}

#[tokio::test]
async fn a_selection_by_tag_reads_only_its_own_entities() {
    let (test_admin, store) = cluster().await;
    let query = json!({"select_tags": ["gold"], "count_up_to": 5});
    let request = Request::post("/troop/records")
        .header("content-type", "application/json")
        .body(query.to_string().into());
    let Body::File(pieces) = test_admin.admin.respond(request.unwrap()).await.into_body() else {
        panic!("refused")
    };
    let text = String::from_utf8(pieces.map(Result::unwrap).collect::<Vec<_>>().await.concat()).unwrap();
    assert!(
        text.lines().count() == 3 && text.contains(r#""counted":5"#),
        "{text}"
    );
    assert!(store.rows_read.load(SeqCst) < 100);
}
