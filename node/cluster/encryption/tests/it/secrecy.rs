//! What lies on a disk, and who can read it.

use crate::node::Node;
use serde_json::json;
use troop_api_types::encryption::EncryptionState;
use troop_encryption::{Change, ChangeError};
use troop_store::{
    EventBody, Key, Op, Outcome, ReadView, Revision, StageId, Store, WritableStore, read, stage,
};

const KEY: &str = "secrecy";
const SECRETS: [&str; 4] = ["anna-secret", "key-secret", "password-secret", "event-secret"];

fn configure(node: &Node) {
    node.insert("consumers", json!({ "username": "anna-secret" }))
        .expect("written");
    let credential = json!({ "key": "key-secret", "consumer": { "username": "anna-secret" } });
    node.insert("keyauth_credentials", credential).expect("written");
    let plugin = json!({ "name": "login", "config": { "password": "password-secret" } });
    node.insert("plugins", plugin).expect("written");
    let event = Op::Emit {
        channel: "event:x".into(),
        data: "event-secret".into(),
        not_before_ms: None,
    };
    assert!(matches!(node.propose(node.txn(vec![event])), Outcome::Applied(_)));
}

/// No secret lies on the disk, and a credential is found by its key all the same.
#[track_caller]
fn check_hidden(node: &Node) {
    for secret in SECRETS {
        assert!(!node.has_text(secret), "{secret}");
    }
    let found = node.find("keyauth_credentials", "key-secret");
    assert!(found.expect("readable").is_some());
}

#[test]
fn the_change_of_a_rollout_is_encrypted_whenever_it_was_stored() {
    let key = |number: u8| Key::system(troop_store::key::ROLLOUT_TABLE, &[number]);
    let put = |number| Op::Put {
        key: key(number),
        value: "pending-secret".into(),
    };
    let mut node = Node::new(&[KEY]);
    node.propose(node.txn(vec![put(0)]));
    node.change(Change::On);
    node.finish();
    node.propose(node.txn(vec![put(1)]));
    assert!(!node.has_text("pending-secret"));
    for number in [0, 1] {
        let row = read(&*node.store, |view| view.get(&key(number)));
        assert_eq!(row.unwrap().unwrap().value, "pending-secret");
    }
}

#[test]
fn nothing_that_is_written_with_a_key_lies_on_the_disk() {
    // The same search finds everything without a key.
    let plain = Node::new(&[]);
    configure(&plain);
    assert!(SECRETS.iter().all(|secret| plain.has_text(secret)));

    let node = Node::new(&[KEY]);
    node.change(Change::On);
    node.expect(EncryptionState::On);
    assert_eq!(node.status().plain_history, None);
    configure(&node);
    check_hidden(&node);
    let page = node.store.events(Revision::ZERO, 100).expect("events");
    let (mut records, mut messages) = (0, 0);
    for event in page.events {
        match event.body {
            EventBody::Crud { entity, .. } => {
                records += 1;
                assert!(entity.expect("a record").starts_with(b"{"));
            }
            EventBody::Broadcast { channel, data, .. } if channel == "event:x" => {
                messages += 1;
                assert_eq!(data, "event-secret");
            }
            EventBody::Broadcast { .. } => {}
        }
    }
    assert_eq!((records, messages), (3, 1));
}

#[test]
fn what_was_there_before_leaves_with_the_history() {
    let mut node = Node::new(&[KEY]);
    configure(&node);
    node.change(Change::On);
    node.expect(EncryptionState::Encrypting);
    let next = read(&*node.disk, |view| node.keys.change(view, Change::NewDataKey));
    assert!(matches!(next, Err(ChangeError::Unfinished)));
    node.finish();
    node.expect(EncryptionState::On);
    assert!(node.status().plain_history.is_some());
    assert!(node.has_text("key-secret"), "the history has it");
    node.purge();
    node.finish();
    assert_eq!(node.status().plain_history, None);
    check_hidden(&node);
}

#[test]
fn another_leader_continues_where_one_ended() {
    let mut node = Node::new(&[KEY]);
    let name = |n: usize| format!("consumer-{n:03}-{}", "x".repeat(4_096));
    for n in 0..200 {
        node.insert("consumers", json!({ "username": name(n) }))
            .expect("written");
    }
    node.purge();
    node.change(Change::On);
    assert!(node.step());
    assert!(node.has_text(&"x".repeat(64)), "it takes several steps");
    let mut next = Node::over(node.disk.clone(), &[KEY]);
    next.finish();
    next.expect(EncryptionState::On);
    assert!(!next.has_text(&"x".repeat(64)));
    assert!(next.find("consumers", &name(7)).expect("readable").is_some());
}

#[test]
fn a_large_change_set_is_staged_in_its_encrypted_form() {
    let mut node = Node::new(&[KEY]);
    node.change(Change::On);
    let stage = StageId::new(5, 1);
    let ops = [
        Op::Put {
            key: Key::record("services", &[1; 16]),
            value: "staged-secret".into(),
        },
        Op::Put {
            key: Key::index("services", "unique:name", b"staged-secret"),
            value: vec![1; 16].into(),
        },
    ];
    let chunk = Op::Put {
        key: stage.chunk_key(0),
        value: stage::pack(&ops).expect("a small chunk"),
    };
    node.propose(node.txn(vec![chunk]));
    assert!(!node.has_text("staged-secret"));

    // The chunk has the form of now, so that stays until it is applied.
    let change = read(&*node.disk, |view| node.keys.change(view, Change::Off));
    let change = change.expect("a key").expect("a change");
    assert!(matches!(node.apply(change.clone()), Outcome::Refused { .. }));
    let unstage = Op::Unstage {
        stage: stage.chunks(),
    };
    assert!(matches!(
        node.propose(node.txn(vec![unstage])),
        Outcome::Applied(_)
    ));
    let value = |key: Key| {
        read(&*node.store, |view| view.get(&key))
            .expect("readable")
            .expect("a row")
            .value
    };
    assert_eq!(value(Key::record("services", &[1; 16])), "staged-secret");
    assert_eq!(
        value(Key::index("services", "unique:name", b"staged-secret")),
        vec![1; 16]
    );
    assert!(!node.has_text("staged-secret"));
    node.change(Change::Off);
    node.finish();
    assert!(node.has_text("staged-secret"));
}

#[test]
fn a_node_without_the_key_reads_and_writes_nothing() {
    let node = Node::new(&[KEY]);
    node.change(Change::On);
    configure(&node);
    for (keys, part) in [
        (&[][..], "encryption_key is not set on this node"),
        (&["other"][..], "set it to the key of the other nodes"),
    ] {
        let other = Node::over(node.disk.clone(), keys);
        let error = other.find("consumers", "anna-secret").expect_err("unreadable");
        assert!(error.contains(part), "{error}");
        let checked = read(&*other.disk, |view| other.keys.check(view));
        assert!(checked.expect_err("no key").to_string().contains(part));
        let put = Op::Put {
            key: Key::record("services", &[1; 16]),
            value: "{}".into(),
        };
        let proposed = other
            .store
            .propose(other.txn(vec![put]), std::time::Duration::ZERO);
        let proposed = futures_util::FutureExt::now_or_never(proposed).expect("at once");
        assert!(proposed.expect_err("refused").to_string().contains(part));
    }
    // With the key of before and a new one, it works; then the new one is used.
    let renewed = Node::over(node.disk.clone(), &["new", KEY]);
    let step = read(&*renewed.disk, |view| renewed.keys.change_operator_key(view));
    assert!(matches!(
        renewed.apply(step.expect("readable").expect("an old key")),
        Outcome::Applied(_)
    ));
    let only_new = Node::over(node.disk.clone(), &["new"]);
    assert!(
        only_new
            .find("consumers", "anna-secret")
            .expect("readable")
            .is_some()
    );
    assert!(node.find("consumers", "anna-secret").is_err());
}

#[test]
fn a_value_that_was_copied_to_another_record_is_refused() {
    let node = Node::new(&[KEY]);
    node.change(Change::On);
    let key = |n| Key::record("services", &[n; 16]);
    let put = Op::Put {
        key: key(1),
        value: "{}".into(),
    };
    node.propose(node.txn(vec![put]));
    let stored = read(&*node.disk, |view| view.get(&key(1)))
        .expect("readable")
        .expect("a row");
    let copy = Op::Put {
        key: key(2),
        value: stored.value,
    };
    node.disk.apply(&node.txn(vec![copy])).expect("an outcome");
    let get = |key| read(&*node.store, |view: &dyn ReadView| view.get(&key));
    assert_eq!(get(key(1)).expect("readable").expect("a row").value, "{}");
    assert!(
        get(key(2))
            .expect_err("refused")
            .to_string()
            .contains("copied from elsewhere")
    );
}
