//! A minimal export changes nothing when it is applied, and gives an empty cluster the same configuration. It contains
//! no secret and no default, and its bytes do not depend on timestamps or on ids that nothing needs.
//! One default stays in an optional group of fields that would otherwise be empty, because an empty group is not stored.

mod configuration;
#[path = "../properties/rounds.rs"]
#[expect(dead_code, reason = "the other properties use the rest")]
mod rounds;
#[path = "../properties/values.rs"]
#[allow(dead_code, reason = "the other properties use the rest")]
mod values;
mod variables;

use configuration::{Configuration, NOW_MS, SECRET, schema};
use rand::{RngExt, rngs::StdRng};
use serde_json::{Value, json};
use std::collections::HashMap;
use troop_declarative::{
    ChangeSet, Dialect, Format, Loader, MinimalExport, Outside, Records, environment, from_yaml,
};
use troop_schema::{Flavor, Registry, WriteContext, password};
use uuid::Uuid;

fn registry() -> Registry {
    let schemas = troop_plugins::bundled()
        .iter()
        .map(|plugin| plugin.schema())
        .collect();
    Registry::of_flavor(Flavor::Expressions, schemas).expect("a registry")
}

#[test]
fn a_minimal_export_says_the_whole_configuration_and_nothing_else() {
    let registry = &registry();
    let (mut texts, mut entities) = (String::new(), Vec::new());
    for mut round in rounds::rounds(6) {
        println!("{}", round.replay);
        let random = &mut round.random;
        let Configuration {
            records,
            mut needed_ids,
            ..
        } = Configuration::generate(registry, random);
        let export = MinimalExport::new(registry, &records, &[]);
        let yaml = export.to_yaml();
        for text in [&yaml, &export.to_json()] {
            let leak = text
                .lines()
                .find(|line| line.to_lowercase().contains(SECRET) || line.contains("PRIVATE KEY"));
            assert_eq!(leak, None, "a secret is in the export");
            let again = changes(registry, text, &export, &records, random);
            assert!(
                again.is_empty(),
                "applying changes something: {}",
                again.rendered(registry)
            );
            let mut copy = Records::new();
            changes(registry, text, &export, &copy, random).apply(&mut copy);
            assert_same_lines(&without_ids(&records), &without_ids(&copy), "the copy differs");
            for (_, credential) in copy.of("basicauth_credentials") {
                let consumer = credential["consumer"]["id"].as_str().expect("an id");
                assert_eq!(
                    credential["password"],
                    password::of_consumer(SECRET, consumer),
                    "a password is lost"
                );
            }
        }
        assert!(
            yaml.contains("{vault://env/client}"),
            "a reference to a vault is hidden"
        );
        assert_no_defaults(registry, &Value::Null, &from_yaml(&yaml).expect("YAML"));

        // The variables for the secrets of an entity without a name are named after its id.
        let nameless = records.iter().filter(|(entity, _, record)| {
            [
                "keyauth_credentials",
                "routes",
                "services",
                "keys",
                "certificates",
            ]
            .contains(entity)
                && record.get("name").is_none_or(Value::is_null)
        });
        let ids = nameless.map(|(_, id, _)| id.to_string());
        needed_ids.extend(ids.filter(|id| yaml.contains(id)).map(Value::from));
        let other = MinimalExport::new(
            registry,
            &created_again(registry, &records, &needed_ids, random),
            &[],
        );
        assert_same_lines(&yaml, &other.to_yaml(), "the export depends on ids or times");
        assert_eq!(export.secrets(), other.secrets());

        let part = MinimalExport::new(registry, &records, &["team".to_owned()]);
        let again = changes(registry, &part.to_yaml(), &part, &records, random);
        assert!(
            again.is_empty(),
            "applying a part changes something: {}",
            again.rendered(registry)
        );

        texts += &yaml;
        entities.extend(records.iter().map(|(entity, ..)| entity));
    }
    for case in [
        ": null",
        "expires_at_ms",
        "_transform",
        "\\u0024{{",
        ": |",
        "__2_VALUES",
        "_PASSWORD'",
    ] {
        assert!(texts.matches(case).count() >= 2, "too few cases of {case}");
    }
    for entity in registry.entities().filter(|entity| entity.is_configuration()) {
        assert!(
            entities.contains(&entity.name()),
            "no {} were generated",
            entity.name()
        );
    }
}

/// What `troop config apply` would change, a minute after the export.
fn changes(
    registry: &Registry,
    text: &str,
    export: &MinimalExport,
    records: &Records,
    random: &mut StdRng,
) -> ChangeSet {
    let text = environment::fill(text, &|name| export.secrets().get(name).cloned()).expect("all variables");
    let mut random = || random.random();
    let context = &mut WriteContext::new(NOW_MS + 60_000, &mut random);
    let outside = Outside::Cluster {
        records,
        keeps_others: false,
    };
    let loader = Loader::new(registry).dialect(Dialect::Deck).outside(outside);
    let document = loader
        .load_text(&text, Format::Either, context)
        .map_err(|error| error.lines());
    document
        .expect("a valid export")
        .changes(registry, records, context)
        .expect("no foreign entity")
}

/// A sorted line for each record, without times. Each id is replaced by the content of the record that has this id.
fn without_ids(records: &Records) -> String {
    let contents = records.iter().map(|(entity, id, mut record)| {
        record.retain(|name, _| !["id", "created_at", "updated_at", "ttl"].contains(&name.as_str()));
        (id.to_string(), json!({entity: record}))
    });
    let contents: HashMap<_, _> = contents.collect();
    let mut lines: Vec<_> = contents
        .values()
        .map(|content| replaced(content, &contents).to_string())
        .collect();
    lines.sort();
    lines.join("\n")
}

/// The same configuration with other ids, created in another order.
fn created_again(
    registry: &Registry,
    records: &Records,
    needed_ids: &[Value],
    random: &mut StdRng,
) -> Records {
    let ids = records.iter().map(|(_, id, _)| id.to_string());
    let ids = ids.filter(|id| !needed_ids.contains(&json!(id)));
    let new_ids = ids
        .map(|id| (id, json!(Uuid::from_bytes(random.random()).to_string())))
        .collect();
    let mut again = Records::new();
    for (entity, _, mut record) in records.iter() {
        for (name, value) in &mut record {
            *value = match name.as_str() {
                "created_at" | "updated_at" | "ttl" => json!(random.random::<u16>()),
                _ => replaced(value, &new_ids),
            };
        }
        again
            .insert(registry.entity(entity).expect("an entity"), record)
            .expect("an id");
    }
    again
}

fn replaced(value: &Value, by: &HashMap<String, Value>) -> Value {
    match value {
        Value::String(text) if by.contains_key(text) => replaced(&by[text], by),
        Value::Array(list) => list.iter().map(|inner| replaced(inner, by)).collect(),
        Value::Object(map) => map
            .iter()
            .map(|(name, inner)| (name.clone(), replaced(inner, by)))
            .collect(),
        other => other.clone(),
    }
}

fn assert_no_defaults(registry: &Registry, field: &Value, value: &Value) {
    if field["unlisted"] == true && value.is_object() && count_scalars(value) == 1 {
        return;
    }
    for element in value.as_array().into_iter().flatten() {
        assert_no_defaults(registry, &field["elements"], element);
    }
    let members = values::members(field);
    for (name, inner) in value.as_object().into_iter().flatten() {
        if let Some((_, member)) = members.iter().find(|(own, _)| own == name) {
            // Without a value, these fields would not be null.
            let is_generated = member["auto"] == true || member["encrypted"] == true;
            assert!(
                is_generated || *inner != member["default"],
                "{name} has its default in {value}"
            );
            assert_no_defaults(registry, member, inner);
        } else if registry.entity(name).is_some() {
            for child in inner.as_array().into_iter().flatten() {
                assert_no_defaults(registry, &schema(registry, name, child), child);
            }
        }
    }
}

fn count_scalars(value: &Value) -> usize {
    match value {
        Value::Null => 0,
        Value::Array(list) => list.iter().map(count_scalars).sum(),
        Value::Object(map) => map.values().map(count_scalars).sum(),
        _ => 1,
    }
}

#[track_caller]
fn assert_same_lines(one: &str, other: &str, failure: &str) {
    for (one, other) in one.lines().zip(other.lines()) {
        assert_eq!(one, other, "{failure}");
    }
    assert_eq!(one.len(), other.len(), "{failure}");
}
