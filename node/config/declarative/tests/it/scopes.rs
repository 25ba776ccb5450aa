//! Documents with select tags, and exports for decK.

use crate::fixture::{ID_1, ID_2, NOW_MS, object, registry, with_context};
use serde_json::{Value, json};
use troop_declarative::{ChangeStep, Dialect, Document, Export, Format, LoadError, Loader, Outside, Records};
use troop_schema::{Registry, WriteContext};

fn load(registry: &Registry, document: &Value, tags: &[&str]) -> Document {
    let tags: Vec<String> = tags.iter().map(|tag| (*tag).to_owned()).collect();
    let mut random = || [3; 16];
    let mut context = WriteContext::new(1_700_000_000_000, &mut random);
    let loader = Loader::new(registry).dialect(Dialect::Deck).select_tags(&tags);
    loader
        .load_text(&document.to_string(), Format::Json, &mut context)
        .unwrap()
}

fn of(registry: &Registry, document: &Value, tags: &[&str]) -> Records {
    load(registry, document, tags).into_records()
}

/// Sign and name of every change.
fn changes(registry: &Registry, current: &Records, document: Document) -> Vec<String> {
    let changes = with_context(NOW_MS, |context| document.changes(registry, current, context)).unwrap();
    let mut seen: Vec<_> = changes
        .changes()
        .iter()
        .map(|change| match &change.step {
            ChangeStep::Create { after } => format!("+ {}", after["name"]),
            ChangeStep::Update { after, .. } => format!("~ {}", after["name"]),
            ChangeStep::Delete { before } => format!("- {}", before["name"]),
        })
        .collect();
    seen.sort();
    seen
}

fn services(names: &[&str]) -> Value {
    let services: Vec<_> = names
        .iter()
        .map(|name| json!({"name": name, "host": "h"}))
        .collect();
    json!({"_format_version": "3.0", "services": services})
}

#[test]
fn a_document_with_select_tags_leaves_other_records_unchanged() {
    let registry = registry();
    let mut current = of(&registry, &services(&["theirs"]), &[]);
    for (_, _, record) in of(&registry, &services(&["old", "kept"]), &["mine"]).iter() {
        current
            .insert(registry.entity("services").unwrap(), record.clone())
            .unwrap();
    }
    let document = load(&registry, &services(&["kept", "new"]), &["mine"]);
    assert_eq!(changes(&registry, &current, document), ["+ \"new\"", "- \"old\""]);
    let all = load(&registry, &services(&["kept"]), &[]);
    assert_eq!(
        changes(&registry, &current, all),
        ["- \"old\"", "- \"theirs\"", "~ \"kept\""]
    );
}

/// Loads a route of the service `s`, which the document does not contain.
fn load_route(registry: &Registry, tags: &[&str], outside: Outside<'_>) -> Result<Document, LoadError> {
    let tags: Vec<String> = tags.iter().map(|tag| (*tag).to_owned()).collect();
    let route = json!({"name": "r", "paths": ["/"], "service": "s"});
    let document = json!({"_format_version": "3.0", "routes": [route]});
    let loader = Loader::new(registry)
        .dialect(Dialect::Deck)
        .select_tags(&tags)
        .outside(outside);
    with_context(NOW_MS, |context| loader.load_value(document, context))
}

#[test]
fn a_document_may_refer_to_records_of_the_cluster_that_stay() {
    let registry = registry();
    let mine = of(&registry, &services(&["s"]), &["mine"]);
    let theirs = of(&registry, &services(&["s"]), &[]);
    let cluster = |records, keeps_others| Outside::Cluster {
        records,
        keeps_others,
    };
    let (tagged, whole): (&[&str], &[&str]) = (&["mine"], &[]);
    for (tags, outside, is_valid) in [
        (tagged, cluster(&theirs, false), true),
        (tagged, cluster(&mine, false), false),
        (tagged, cluster(&mine, true), true),
        (tagged, Outside::Nothing, false),
        (tagged, Outside::Unknown, true),
        (whole, cluster(&theirs, false), false),
        (whole, cluster(&theirs, true), true),
        (whole, Outside::Unknown, false),
    ] {
        let loaded = load_route(&registry, tags, outside);
        assert_eq!(loaded.is_ok(), is_valid, "{tags:?} {outside:?}");
    }

    let document = load_route(&registry, tagged, cluster(&theirs, false)).unwrap();
    let (id, _) = theirs.of("services").next().unwrap();
    let (_, route) = document.records().of("routes").next().unwrap();
    assert_eq!(route["service"], json!({ "id": id.to_string() }));
    assert!(document.warnings().is_empty());
    assert_eq!(changes(&registry, &theirs, document), ["+ \"r\""]);

    let document = load_route(&registry, tagged, Outside::Unknown).unwrap();
    let warnings: Vec<_> = document.warnings().iter().map(ToString::to_string).collect();
    assert_eq!(
        warnings,
        [
            "routes[0].service: refers to a record that is not in the file; the cluster must have it; hint: `troop config diff` checks that [outside-reference]"
        ]
    );
}

/// Two hidden keys look the same.
#[test]
fn a_hidden_secret_is_not_taken_for_that_of_others() {
    let registry = registry();
    let consumer = |id: &str, key_id: &str, key: &str| {
        let keys = json!([{"id": key_id, "key": key}]);
        json!({"_format_version": "3.0", "consumers": [{"id": id, "username": id, "keyauth_credentials": keys}]})
    };
    let [theirs, their_key, mine, my_key] =
        [1, 2, 3, 4].map(|n| format!("00000000-0000-4000-8000-00000000000{n}"));
    let mut seen = of(&registry, &consumer(&theirs, &their_key, "******"), &[]);
    let document = consumer(&mine, &my_key, "******");
    for (entity, _, record) in of(&registry, &document, &["mine"]).iter() {
        let entity = registry.entity(entity).unwrap();
        seen.insert(entity, record.clone()).unwrap();
    }
    let document = load(&registry, &document, &["mine"]);
    assert_eq!(changes(&registry, &seen, document), Vec::<String>::new());
}

#[test]
fn an_existing_record_without_the_tags_is_refused_by_its_name_and_with_a_remedy() {
    let registry = registry();
    // The first has the id that follows from its name.
    for id in [Value::Null, json!(ID_1)] {
        let mut theirs = services(&["theirs"]);
        theirs["services"][0]["id"] = id;
        let current = of(&registry, &theirs, &["platform"]);
        let (id, _) = current.of("services").next().unwrap();
        let document = load(&registry, &services(&["mine", "theirs"]), &["mine"]);
        let error = with_context(NOW_MS, |context| document.changes(&registry, &current, context));
        let expected = format!(
            "services theirs ({id}) is managed elsewhere: it has the tags [platform], and the file selects [mine]. Remove it \
             from the file (entities at the top of the file can refer to it with `service: theirs`), or let the file take it \
             over with --adopt"
        );
        assert_eq!(error.unwrap_err().to_string(), expected);
    }
}

#[test]
fn references_in_an_export_for_deck_have_the_form_that_it_reads() {
    let registry = registry();
    let reference = json!({ "id": ID_2 });
    let mut records = Records::new();
    for (entity, field) in [
        ("services", "client_certificate"),
        ("upstreams", "client_certificate"),
        ("keys", "set"),
    ] {
        let record = json!({"id": ID_1, "name": "n", field: reference});
        records
            .insert(registry.entity(entity).unwrap(), object(record))
            .unwrap();
    }
    let export = Export::nested(&registry, &records).to_value();
    assert_eq!(export["services"][0]["client_certificate"], ID_2);
    assert_eq!(export["upstreams"][0]["client_certificate"], reference);
    assert_eq!(export["keys"][0]["set"], reference);
}

#[test]
fn a_nested_export_loads_as_the_same_records() {
    let registry = registry();
    let document = json!({
        "_format_version": "3.0",
        "services": [{"name": "s", "host": "h", "plugins": [{"name": "cors"}],
                      "routes": [{"name": "r", "paths": ["/"], "plugins": [{"name": "key-auth"}]}]}],
        "routes": [{"name": "alone", "paths": ["/a"]}],
        "consumers": [{"username": "c", "keyauth_credentials": [{"key": "k"}]}],
        "upstreams": [{"name": "u", "targets": [{"target": "a:80"}]}],
        "plugins": [{"name": "acl", "config": {"allow": ["x"]}},
                    {"name": "rate-limiting", "service": "s", "consumer": "c", "config": {"minute": 5}}],
    });
    let records = of(&registry, &document, &[]);
    let export = Export::nested(&registry, &records);
    let value = export.to_value();
    assert_eq!(
        value["services"][0]["routes"][0]["plugins"][0]["name"],
        "key-auth"
    );
    assert_eq!(value["services"][0]["plugins"][0]["name"], "cors");
    assert_eq!(value["consumers"][0]["keyauth_credentials"][0]["key"], "k");
    assert_eq!(value["upstreams"][0]["targets"][0]["target"], "a:80");
    let at_the_top: Vec<_> = value["plugins"]
        .as_array()
        .unwrap()
        .iter()
        .map(|p| p["name"].clone())
        .collect();
    assert_eq!(at_the_top.len(), 2, "{at_the_top:?}");
    for only_below in ["keyauth_credentials", "targets", "_transform"] {
        assert_eq!(value.get(only_below), None);
    }
    assert!(!object(value["services"][0].clone()).contains_key("created_at"));
    let mut random = || [4; 16];
    let mut context = WriteContext::new(1_800_000_000_000, &mut random);
    let loader = Loader::new(&registry).dialect(Dialect::Deck);
    let again = loader
        .load_text(&export.to_yaml(), Format::Yaml, &mut context)
        .unwrap();
    assert!(
        with_context(NOW_MS, |context| again.changes(&registry, &records, context))
            .unwrap()
            .is_empty()
    );
}

#[test]
fn json_changes_hide_secrets() {
    let registry = registry();
    let document = json!({
        "_format_version": "3.0", "plugins": [{"name": "key-auth", "config": {"secret": "hush"}}],
    });
    let document = load(&registry, &document, &[]);
    let changes = with_context(NOW_MS, |context| {
        document.changes(&registry, &Records::new(), context)
    })
    .unwrap();
    let value = changes.to_json(&registry);
    assert_eq!(
        (&value["create"], &value["changes"][0]["step"]),
        (&json!(1), &json!("create"))
    );
    assert!(!value.to_string().contains("hush"));
}

#[test]
fn an_unchanged_secret_keeps_its_hash() {
    let registry = registry();
    let application = |secret: &str, own: bool| {
        let app = json!({"name": "a", "client_id": "i", "client_secret": secret, "hash_secret": own});
        json!({"_format_version": "3.0", "consumers": [{"username": "c", "oauth2_credentials": [app]}]})
    };
    let mut current = Records::new();
    for (secret, own, changes) in [
        ("one", true, 2),
        ("one", true, 0),
        ("two", true, 1),
        ("two", false, 1),
        ("two", false, 0),
        ("two", true, 1),
    ] {
        let document = load(&registry, &application(secret, own), &[]);
        let counted = with_context(NOW_MS, |context| {
            document.clone().changes(&registry, &current, context)
        })
        .unwrap();
        assert_eq!(counted.changes().len(), changes, "{secret} {own}");
        current = with_context(NOW_MS, |context| {
            document.matching_ids(&registry, &current, context)
        })
        .into_records();
        let export = Export::nested(&registry, &current).to_value();
        assert_eq!(export.get("_transform"), own.then_some(&json!(false)));
    }
}

#[test]
fn an_export_for_deck_omits_nulls_and_newer_fields() {
    let registry = registry();
    let document = json!({
        "_format_version": "3.0",
        "services": [{"name": "on", "host": "h"}, {"name": "off", "host": "h", "enabled": false}],
        "plugins": [{"name": "key-auth"}],
    });
    let export = Export::nested(&registry, &of(&registry, &document, &[])).to_value();
    let services = export["services"].as_array().unwrap();
    let mut enabled: Vec<_> = services
        .iter()
        .map(|service| (service["name"].clone(), service.get("enabled").cloned()))
        .collect();
    enabled.sort_by_key(|(name, _)| name.to_string());
    assert_eq!(enabled, [(json!("off"), Some(json!(false))), (json!("on"), None)]);
    assert!(!export["services"].to_string().contains("null"));
    // decK compares configurations of plugins as they are.
    assert!(export["plugins"][0]["config"].to_string().contains("null"));
}
