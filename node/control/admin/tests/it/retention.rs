//! What stays in the history when clients cause more changes than it keeps.

use crate::history::{revision, roll_back, test_admin, write};
use serde_json::{Value, json};
use troop_schema::Registry;
use troop_stdx::clock::TrustedTime;
use troop_store::{Archive, Guard, Key, MemoryStore, Op, RequestId, Revision, Store, Txn, read};
use troop_writer::retention::{Compactor, Retention, Step};

const LIMITS: Retention = Retention {
    events: 100,
    bytes: None,
    age: None,
};

fn apply(store: &MemoryStore, actor: &str, guards: Vec<Guard>, ops: Vec<Op>) {
    let txn = Txn {
        request: RequestId {
            client: rand::random(),
            sequence: 1,
        },
        guards,
        ops,
        ensures: Vec::new(),
        stamped_at_ms: 1,
        actor: actor.into(),
    };
    store.apply(&txn.with_note(None)).expect("an entry that fits");
}

fn put(entity: &str, value: Vec<u8>) -> Op {
    Op::Put {
        key: Key::record(entity, &[7; 16]),
        value: value.into(),
    }
}

fn flood(store: &MemoryStore, actor: &str, entity: &str, changes: usize) {
    for _ in 0..changes {
        apply(store, actor, Vec::new(), vec![put(entity, b"{}".to_vec())]);
    }
}

fn next_step(store: &MemoryStore, compactor: &mut Compactor, limits: Retention) -> Option<Step> {
    let registry = Registry::new(Vec::new()).expect("the built-in schemas");
    let step = read(store, |view| {
        while compactor.count_more(&registry, view, &|_| false)? {}
        compactor.next_step(&registry, view, limits, TrustedTime::vouched_for(1))
    });
    step.expect("a history")
}

/// Does what a new leader does.
fn compact(store: &MemoryStore, limits: Retention) {
    let mut compactor = Compactor::default();
    for _ in 0..100 {
        let Some(step) = next_step(store, &mut compactor, limits) else {
            return;
        };
        apply(store, "leader", vec![step.guard], step.ops);
    }
    panic!("the compaction does not end");
}

fn copies(store: &MemoryStore) -> usize {
    read(store, |view| view.scan(&Archive::prefix(), None, 10_000))
        .expect("rows")
        .len()
}

fn service() -> Value {
    json!({"name": "s", "host": "h"})
}

#[tokio::test]
async fn what_clients_cause_does_not_push_out_changes_of_operators() {
    for (actor, entity) in [
        ("plugin", "oauth2_tokens"),
        ("admin@unix", "sessions"),
        ("plugin signup", "consumers"),
        ("troop", "keyauth_credentials"),
    ] {
        let (admin, store) = test_admin();
        write(&admin, "POST", "/services", service()).await;
        write(&admin, "PATCH", "/services/s", json!({"port": 81})).await;
        let (made, path) = (revision(&store), "/troop/history?entity=services/s");
        let listed = admin.get(path).await.body;
        flood(&store, actor, entity, 400);
        compact(&store, LIMITS);
        assert!(store.summary().unwrap().events_kept < 400);
        assert!(
            store.events(Revision::ZERO, 1).is_err(),
            "subscribers miss nothing silently"
        );
        assert_eq!((copies(&store), admin.get(path).await.body), (4, listed));
        assert_eq!(
            admin.get(&format!("/troop/history/{}", made + 1)).await.status,
            410
        );
        let undone = roll_back(&admin, json!({"only": made})).await;
        assert_eq!(admin.get("/services/s").await.body["port"], 80, "{undone:?}");
        write(
            &admin,
            "DELETE",
            &format!("/troop/history?before={made}"),
            Value::Null,
        )
        .await;
        assert_eq!(copies(&store), 2);
    }
}

#[tokio::test]
async fn a_pending_guard_keeps_its_change_beyond_the_limits() {
    let (admin, store) = test_admin();
    write(&admin, "POST", "/services", service()).await;
    let made = write(
        &admin,
        "PATCH",
        "/services/s?confirm_within=1h",
        json!({"port": 81}),
    )
    .await;
    let made = made.header("x-troop-guard");
    flood(&store, "admin@unix", "consumers", 400);
    flood(&store, "plugin", "sessions", 400);
    compact(&store, LIMITS);
    write(&admin, "POST", &format!("/troop/guards/{made}/undo"), json!({})).await;
    assert_eq!(admin.get("/services/s").await.body["port"], 80);
    compact(&store, LIMITS);
    assert_eq!(admin.get(&format!("/troop/history/{made}")).await.status, 410);
    assert!(copies(&store) < 400);
}

#[tokio::test]
async fn listing_and_rollback_skip_long_runs_of_tokens() {
    let (admin, store) = test_admin();
    write(&admin, "POST", "/services", service()).await;
    let to = revision(&store);
    flood(&store, "plugin", "sessions", 2_100);
    write(&admin, "PATCH", "/services/s", json!({"port": 81})).await;
    flood(&store, "plugin", "sessions", 100);
    compact(
        &store,
        Retention {
            events: u64::MAX,
            ..LIMITS
        },
    );
    for (query, count) in [("size=20", 2), ("run_time=1", 20), ("entity=sessions", 20)] {
        let listed = admin.get(&format!("/troop/history?{query}")).await.body;
        assert_eq!(listed["data"].as_array().unwrap().len(), count, "{query}");
    }
    let undone = roll_back(&admin, json!({"to": to})).await;
    assert_eq!(admin.get("/services/s").await.body["port"], 80, "{undone:?}");
}

#[test]
fn changing_leaders_copy_an_event_that_is_larger_than_a_log_entry_without_the_tokens_beside_it() {
    let store = MemoryStore::new();
    for byte in [1, 2] {
        let ops = vec![put("sessions", Vec::new()), put("services", vec![byte; 600_000])];
        apply(&store, "admin", Vec::new(), ops);
    }
    let second = Revision::new(2);
    let event = |ordinal| read(&store, |view| view.history().event(second, ordinal)).unwrap();
    let before = event(1);
    flood(&store, "plugin", "sessions", 200);
    while let Some(step) = next_step(&store, &mut Compactor::default(), LIMITS) {
        apply(&store, "leader", vec![step.guard], step.ops);
        assert_eq!(event(1), before);
    }
    assert_eq!(event(0), None);
    assert!(
        read(&store, |view| view.history().note(second))
            .unwrap()
            .is_some()
    );
}

#[tokio::test]
async fn an_archive_behind_which_an_older_version_has_compacted_is_not_read_and_is_deleted() {
    let (admin, store) = test_admin();
    write(&admin, "POST", "/services", service()).await;
    let to = revision(&store);
    flood(&store, "plugin", "sessions", 400);
    compact(&store, LIMITS);
    let below = Revision::new(revision(&store));
    apply(&store, "leader", Vec::new(), vec![Op::CompactEvents { below }]);
    assert_eq!(roll_back(&admin, json!({"to": to})).await.status, 410);
    assert_eq!(copies(&store), 2);
    compact(&store, LIMITS);
    assert_eq!(copies(&store), 0);
}
