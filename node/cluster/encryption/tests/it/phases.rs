//! Whether and how a cluster is encrypted makes no difference to those who read and write, also while it changes.

use crate::node::{Node, object};
use serde_json::{Value, json};
use troop_api_types::encryption::EncryptionState;
use troop_encryption::{Change, is_decided, is_used};
use troop_schema::Record;
use troop_store::{Op, read};

const KEY: &str = "phases";

/// Numbers that look random and are the same in each run.
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % limit
    }
}

/// One operation, with everything that its caller gets to know.
fn operate(node: &Node, kind: u64, one: u64, other: u64) -> Value {
    let (name, key) = (format!("user-{one}"), format!("key-{other}"));
    let result = |result: Result<Record, Value>| match result {
        Ok(record) => json!({ "written": record }),
        Err(error) => json!({ "refused": error }),
    };
    match kind {
        0 | 1 => result(node.insert("consumers", json!({ "username": name, "custom_id": key }))),
        2 | 3 => {
            let body = json!({ "key": key, "consumer": { "username": name } });
            result(node.insert("keyauth_credentials", body))
        }
        4 => {
            let body =
                json!({ "name": "login", "consumer": { "username": name }, "config": { "password": key } });
            result(node.insert("plugins", body))
        }
        5 => result(node.write(|catalog, view, context| {
            let selector = catalog.selector("consumers", &name)?;
            let body = object(json!({ "username": format!("user-{other}") }));
            catalog.update(view, "consumers", &selector, body, context)
        })),
        6 => result(node.write(|catalog, view, context| {
            let selector = catalog.selector("consumers", &name)?;
            let deleted = catalog.delete(view, "consumers", &selector, context.now_ms())?;
            // Deleting nothing is no error.
            Ok(deleted.unwrap_or_else(|| troop_catalog::PreparedWrite::of_record(Record::new())))
        })),
        7 => {
            // Two consumers swap their names in one change.
            let found = |name: &str| node.find("consumers", name).expect("readable");
            let (Some(mut first), Some(mut second)) = (found(&name), found(&format!("user-{other}"))) else {
                return Value::Null;
            };
            if first["id"] == second["id"] {
                return Value::Null;
            }
            std::mem::swap(&mut first["username"], &mut second["username"]);
            let replaced = node.replace(vec![("consumers", first), ("consumers", second)]);
            json!(replaced.map_err(|error| error.to_string()))
        }
        _ => json!([
            node.find("consumers", &name),
            node.find("keyauth_credentials", &key),
            node.has_plugin("login"),
        ]),
    }
}

#[test]
fn clients_notice_no_difference_in_any_phase() {
    let (plain, mut node) = (Node::new(&[]), Node::new(&[KEY]));
    let changes = [Change::On, Change::NewDataKey, Change::Off];
    for seed in 0..3 {
        let mut numbers = Numbers(seed);
        for round in 0..900 {
            let operation = (numbers.below(9), numbers.below(12), numbers.below(12));
            let (kind, one, other) = operation;
            let (wanted, got) = (
                operate(&plain, kind, one, other),
                operate(&node, kind, one, other),
            );
            assert_eq!(got, wanted, "round {round}: {operation:?} in {:?}", node.status());
            if round % 100 == 50 {
                node.change(changes[(round / 100) % 3]);
            }
            if round % 7 == 0 {
                node.step();
            }
            if round % 300 == 299 {
                node.purge();
                plain.purge();
            }
        }
        for entity in ["consumers", "keyauth_credentials", "plugins"] {
            let all = plain.all(entity);
            assert!(!all.is_empty(), "{entity}");
            assert_eq!(node.all(entity), all, "{entity}");
        }
        node.finish();
        node.expect(EncryptionState::Off);
    }
}

#[test]
fn a_new_cluster_can_be_left_in_plain_text() {
    let node = Node::new(&[KEY]);
    node.change(Change::On);
    node.change(Change::Off);
    node.expect(EncryptionState::Off);
    let (is_decided, is_used) = read(&*node.disk, |view| (is_decided(view), is_used(view)));
    assert!(is_decided.expect("readable") && !is_used.expect("readable"));
}

#[test]
fn encryption_that_ended_leaves_the_configuration_as_it_was() {
    let mut node = Node::new(&[KEY]);
    node.insert("consumers", json!({ "username": "anna" }))
        .expect("written");
    node.purge();
    let before = node.bytes();
    node.change(Change::On);
    node.finish();
    node.expect(EncryptionState::On);
    let message = Op::Emit {
        channel: "event:x".into(),
        data: "encrypted".into(),
        not_before_ms: None,
    };
    node.propose(node.txn(vec![message]));
    node.change(Change::Off);
    node.finish();
    node.expect(EncryptionState::Off);
    assert!(node.status().operator_key.is_some(), "the history needs it");
    node.purge();
    node.finish();
    assert_eq!(node.status().operator_key, None);
    // Rows of the cluster itself come last.
    assert!(node.bytes().starts_with(&before));
    assert!(!node.has_text("\"keys\":{\""));
    // A node without any key can go on.
    let without_key = Node::over(node.disk.clone(), &[]);
    assert!(without_key.find("consumers", "anna").expect("readable").is_some());
}
