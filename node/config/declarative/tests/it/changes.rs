//! Change sets between documents and existing records.

use crate::fixture::{ID_1, ID_2, NOW_MS, document, one, records, registry, with_context};
use serde_json::{Value, json};
use troop_declarative::{ChangeSet, Document, Loader, Records, diff};

/// One line per change: sign, schema and name.
fn outline(changes: &ChangeSet) -> Vec<String> {
    let rendered = changes.rendered(&registry());
    let changes = rendered.lines().filter(|line| line.starts_with(['+', '~', '-']));
    changes
        .map(|line| line.split(" (").next().unwrap_or_default().to_owned())
        .collect()
}

#[track_caller]
fn check(current: Value, wanted: Value, outlined: &[&str]) {
    let (current, wanted) = (records(current), records(wanted));
    assert_eq!(outline(&diff(&registry(), &current, &wanted)), outlined);
}

#[test]
fn parents_are_created_first_and_go_last() {
    let full = json!({
        "services": [{"name": "s", "host": "h.test", "routes": [{"name": "r", "paths": ["/"], "plugins": [{"name": "cors"}]}]}],
    });
    check(
        json!({}),
        full.clone(),
        &["+ services s", "+ routes r", "+ plugins cors"],
    );
    check(full, json!({}), &["- plugins cors", "- routes r", "- services s"]);
}

#[test]
fn a_referenced_parent_is_deleted_after_its_children_moved() {
    let on = |service: &str| {
        json!({
            "services": [{"name": service, "host": "h.test"}],
            "routes": [{"name": "r", "paths": ["/"], "service": service}],
        })
    };
    check(on("a"), on("b"), &["+ services b", "~ routes r", "- services a"]);
}

#[test]
fn a_unique_name_is_released_before_it_is_reused() {
    let with = |id: &str| json!({"services": [{"id": id, "name": "s", "host": "h.test"}]});
    check(with(ID_1), with(ID_2), &["- services s", "+ services s"]);
}

#[test]
fn updates_list_the_changed_fields() {
    let with = |minute: u64, port: u64| {
        json!({
            "services": [{"name": "s", "host": "h.test", "port": port}],
            "plugins": [{"name": "rate-limiting", "config": {"minute": minute}}],
        })
    };
    let changes = diff(&registry(), &records(with(5, 80)), &records(with(10, 81)));
    assert_eq!(
        changes.rendered(&registry()),
        "~ services s (b268827a-8f7f-551f-8769-e6bceb2f3ec6)\n    port: 80 -> 81\n\
         ~ plugins rate-limiting (8328de13-9a5c-5a91-8f06-fb4062fec696)\n    config.minute: 5 -> 10\n\
         0 to create, 2 to update, 0 to delete\n"
    );
}

#[test]
fn secrets_are_not_shown() {
    let with = |key: &str, secret: &str| {
        json!({
            "consumers": [{"username": "c", "keyauth_credentials": [{"id": ID_1, "key": key}]}],
            "plugins": [{"id": ID_2, "name": "key-auth", "config": {"secret": secret}}],
        })
    };
    let rendered = diff(
        &registry(),
        &records(with("tango", "foxtrot")),
        &records(with("zulu", "hotel")),
    )
    .rendered(&registry());
    assert_eq!(rendered.matches("changed, not shown").count(), 2, "{rendered}");
    let created =
        diff(&registry(), &Records::new(), &records(with("tango", "foxtrot"))).rendered(&registry());
    for secret in ["tango", "foxtrot", "zulu", "hotel"] {
        assert!(
            !rendered.contains(secret) && !created.contains(secret),
            "{secret}"
        );
    }
}

/// A cluster with these records under random ids.
fn with_random_ids(collections: Value) -> Records {
    let text = |id: u128| uuid_text(u128::MAX - id);
    let mut next = 0;
    let mut collections = collections;
    number(&mut collections, &mut || {
        next += 1;
        text(next)
    });
    let registry = registry();
    let loaded = with_context(1_000_000_000_000, |context| {
        Loader::new(&registry).load_value(document(collections), context)
    });
    loaded.unwrap().into_records()
}

fn uuid_text(id: u128) -> String {
    let hex = format!("{id:032x}");
    format!(
        "{}-{}-{}-{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..]
    )
}

/// Gives an id to every record, nested ones too.
fn number(collections: &mut Value, next: &mut dyn FnMut() -> String) {
    for (_, list) in collections.as_object_mut().unwrap() {
        for record in list
            .as_array_mut()
            .into_iter()
            .flatten()
            .filter(|record| record.is_object())
        {
            if record
                .get("name")
                .or(record.get("username"))
                .or(record.get("key"))
                .or(record.get("target"))
                .or(record.get("paths"))
                .is_some()
            {
                record["id"] = json!(next());
                number(record, next);
            }
        }
    }
}

fn loaded(collections: Value) -> Document {
    let registry = registry();
    with_context(NOW_MS, |context| {
        Loader::new(&registry).load_value(document(collections), context)
    })
    .unwrap()
}

fn everything() -> Value {
    json!({
        "services": [{"name": "s", "host": "h.test", "plugins": [{"name": "cors"}], "routes": [
            {"name": "r", "paths": ["/"], "plugins": [{"name": "key-auth"}]},
            {"paths": ["/unnamed"]},
        ]}],
        "consumers": [{"username": "c", "keyauth_credentials": [{"key": "k"}]}],
        "upstreams": [{"name": "u", "targets": [{"target": "a:80"}, {"target": "b:80"}]}],
        "plugins": [{"name": "cors"}],
    })
}

#[test]
fn existing_records_are_matched_by_name_under_other_ids() {
    let current = with_random_ids(everything());
    let matched = with_context(NOW_MS, |context| {
        loaded(everything()).matching_ids(&registry(), &current, context)
    });
    let changes = diff(&registry(), &current, matched.records());
    assert!(changes.is_empty(), "{}", changes.rendered(&registry()));
    let unmatched = diff(&registry(), &current, loaded(everything()).records());
    assert_eq!(
        unmatched.counts(),
        (current.len(), 0, current.len()),
        "without matching ids everything is replaced"
    );
}

#[test]
fn only_differences_are_changed_under_other_ids() {
    let mut wanted = everything();
    wanted["services"][0]["host"] = json!("other.test");
    wanted["upstreams"][0]["targets"] = json!([{"target": "a:80"}, {"target": "c:80"}]);
    let current = with_random_ids(everything());
    let matched = with_context(NOW_MS, |context| {
        loaded(wanted).matching_ids(&registry(), &current, context)
    });
    let changes = diff(&registry(), &current, matched.records());
    assert_eq!(
        outline(&changes),
        ["- targets b:80", "~ services s", "+ targets c:80"]
    );
}

#[test]
fn a_generated_key_is_kept() {
    let collections = || json!({"consumers": [{"username": "c", "keyauth_credentials": [{}]}]});
    let current = {
        let registry = registry();
        let loaded = with_context(NOW_MS - 60_000, |context| {
            context.uuid(); // so that other keys are generated
            Loader::new(&registry).load_value(document(collections()), context)
        });
        loaded.unwrap().into_records()
    };
    let matched = with_context(NOW_MS, |context| {
        loaded(collections()).matching_ids(&registry(), &current, context)
    });
    assert!(diff(&registry(), &current, matched.records()).is_empty());
}

#[test]
fn an_explicit_id_is_kept() {
    let current = records(json!({"services": [{"id": ID_1, "name": "s", "host": "h.test"}]}));
    let wanted = json!({"services": [{"id": ID_2, "name": "s", "host": "h.test"}]});
    let matched = with_context(NOW_MS, |context| {
        loaded(wanted).matching_ids(&registry(), &current, context)
    });
    assert_eq!(one(matched.records(), "services", "name", "s")["id"], ID_2);
}

#[test]
fn an_id_computed_from_a_name_is_not_used_while_another_has_it() {
    let of_a = one(
        &records(json!({"services": [{"name": "a", "host": "h.test"}]})),
        "services",
        "name",
        "a",
    )["id"]
        .clone();
    let current = records(json!({"services": [{"id": of_a, "name": "b", "host": "h.test"}]}));
    let both = json!({"services": [{"name": "a", "host": "h.test"}, {"name": "b", "host": "h.test"}]});
    let matched = with_context(NOW_MS, |context| {
        loaded(both).matching_ids(&registry(), &current, context)
    });
    assert_eq!(
        outline(&diff(&registry(), &current, matched.records())),
        ["+ services a"]
    );
}
