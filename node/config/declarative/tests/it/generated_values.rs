//! A generated value in a plugin's `config` that a document leaves out keeps its stored value.

use crate::fixture::{NOW_MS, document, one};
use serde_json::{Value, json};
use troop_declarative::{ChangeSet, Dialect, Loader, Records};
use troop_schema::{Auto, Field, PluginSchema, Registry, WriteContext};

fn registry() -> Registry {
    let secret = |auto| Field::string().auto(auto).secret();
    let fields = vec![
        ("secret", secret(Auto::UnreportedToken)),
        ("store", Field::record(vec![("key", secret(Auto::Token))])),
        ("timeout", Field::number()),
    ];
    Registry::new(vec![PluginSchema::new("session", fields)]).unwrap()
}

/// Applies a document with one instance of the plugin. Each `round` has other random bytes and a later time.
fn apply(current: &mut Records, dialect: Dialect, config: Option<Value>, round: u64) -> ChangeSet {
    let mut plugin = json!({"name": "session"});
    if let Some(config) = config {
        plugin["config"] = config;
    }
    let collections = json!({"services": [{"name": "s", "host": "h.test", "plugins": [plugin]}]});
    let mut counter = u128::from(round) << 32;
    let mut random = || {
        counter += 1;
        counter.to_be_bytes()
    };
    let mut context = WriteContext::new(NOW_MS + round * 1_000, &mut random);
    let registry = registry();
    let loaded = Loader::new(&registry)
        .dialect(dialect)
        .load_value(document(collections), &mut context);
    let changes = loaded.unwrap().changes(&registry, current, &mut context).unwrap();
    changes.apply(current);
    changes
}

fn stored_config(current: &Records) -> Value {
    one(current, "plugins", "name", "session")["config"].clone()
}

#[test]
fn applying_a_document_without_generated_values_again_changes_nothing() {
    for dialect in [Dialect::Kong, Dialect::Deck] {
        for config in [None, Some(json!({})), Some(json!({"store": {}, "timeout": 1}))] {
            let mut current = Records::new();
            apply(&mut current, dialect, config.clone(), 1);
            let changes = apply(&mut current, dialect, config, 2);
            assert!(changes.is_empty(), "{}", changes.rendered(&registry()));
        }
    }
}

#[test]
fn a_generated_value_outlasts_other_changes_until_the_document_gives_one() {
    let mut current = Records::new();
    apply(&mut current, Dialect::Kong, None, 1);
    let mut expected = stored_config(&current);
    apply(&mut current, Dialect::Kong, Some(json!({"timeout": 5})), 2);
    expected["timeout"] = json!(5);
    assert_eq!(stored_config(&current), expected);
    apply(
        &mut current,
        Dialect::Kong,
        Some(json!({"timeout": 5, "secret": "given"})),
        3,
    );
    expected["secret"] = json!("given");
    assert_eq!(stored_config(&current), expected);
}
