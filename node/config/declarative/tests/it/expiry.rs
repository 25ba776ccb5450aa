//! No export, whenever it is written and applied, changes the time at which a record ends.

use crate::fixture::{ID_1, ID_2, NOW_MS, document, object, registry, with_context};
use proptest::prelude::*;
use serde_json::{Value, json};
use troop_declarative::{ChangeSet, Export, LoadError, Loader, Records};

/// A consumer, and its key as a node shows it at this time if the key has not expired.
fn state(end_ms: Option<u64>, now_ms: u64) -> Records {
    let collections = json!({"consumers": [{"id": ID_1, "username": "c", "keyauth_credentials": [{"id": ID_2, "key": "k"}]}]});
    let (registry, mut all, mut shown) = (registry(), Records::new(), Records::new());
    changes(&all, document(collections), NOW_MS)
        .unwrap()
        .apply(&mut all);
    for (name, _, mut record) in all.iter() {
        if name == "keyauth_credentials" {
            let Some(end_ms) = end_ms.filter(|end_ms| *end_ms > now_ms) else {
                continue;
            };
            let left_s = ((end_ms - now_ms) / 1000).max(1);
            record.extend(object(json!({"expires_at_ms": end_ms, "ttl": left_s})));
        }
        shown.insert(registry.entity(name).unwrap(), record).unwrap();
    }
    shown
}

fn changes(current: &Records, document: Value, now_ms: u64) -> Result<ChangeSet, LoadError> {
    let registry = registry();
    with_context(now_ms, |context| {
        let loaded = Loader::new(&registry).load_value(document, context)?;
        Ok(loaded.changes(&registry, current, context).unwrap())
    })
}

/// Until when the key works, if it works now.
fn end_of_key(records: &Records, now_ms: u64) -> Option<u64> {
    let (_, key) = records.of("keyauth_credentials").next()?;
    let end_ms = key.get("expires_at_ms").and_then(Value::as_u64);
    Some(end_ms.unwrap_or(u64::MAX)).filter(|end_ms| *end_ms > now_ms)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn an_applied_export_ends_the_key_when_it_was_to_end(
        life_ms in 1..4_000_u64,
        pause_ms in 0..6_000_u64,
        is_nested: bool,
        // By the time of the apply, the key is unchanged, deleted or prolonged.
        later in prop_oneof![Just(Some(0)), Just(None), Just(Some(60_000))],
    ) {
        let (registry, end_ms, now_ms) = (registry(), NOW_MS + life_ms, NOW_MS + pause_ms);
        let exported = state(Some(end_ms), NOW_MS);
        let export = match is_nested {
            true => Export::nested(&registry, &exported).to_value(),
            false => Export::new(&registry, &exported).to_value(),
        };
        let mut current = state(later.map(|more_ms| end_ms + more_ms), now_ms);
        let first = changes(&current, export.clone(), now_ms).unwrap();
        prop_assert!(later != Some(0) || first.is_empty(), "{}", first.rendered(&registry));
        first.apply(&mut current);
        prop_assert_eq!(end_of_key(&current, now_ms), (end_ms > now_ms).then_some(end_ms));
        let second = changes(&state(Some(end_ms), now_ms + 700), export, now_ms + 700).unwrap();
        prop_assert!(second.is_empty(), "{}", second.rendered(&registry));
    }
}

fn with_key(key: Value) -> Value {
    document(json!({"consumers": [{"username": "c", "keyauth_credentials": [key]}]}))
}

#[test]
fn a_change_of_another_field_leaves_the_time_of_expiry() {
    let (end_ms, now_ms) = (NOW_MS + 10_000, NOW_MS + 9_500);
    let mut current = state(Some(end_ms), now_ms);
    let tagged = with_key(json!({"key": "k", "ttl": 10, "tags": ["a"]}));
    changes(&current, tagged, now_ms).unwrap().apply(&mut current);
    assert_eq!(end_of_key(&current, now_ms), Some(end_ms));
}

#[test]
fn a_time_of_expiry_in_seconds_or_beside_a_ttl_is_refused() {
    for key in [
        json!({"expires_at_ms": NOW_MS / 1000}),
        json!({"expires_at_ms": "soon"}),
        json!({"expires_at_ms": NOW_MS + 1, "ttl": 5}),
    ] {
        let error = changes(&Records::new(), with_key(key), NOW_MS).unwrap_err();
        assert!(error.to_json(false).to_string().contains("expires_at_ms"));
    }
}
