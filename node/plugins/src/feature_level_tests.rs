//! Tests the cluster feature levels that every entity and every bundled plugin declares: what the latest release lacks
//! needs a higher level than that release has, and a field with its default value never raises the level.

use crate::bundled;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs, path::Path};
use troop_schema::{Entity, Field, Kind, Registry, WriteContext, feature_level::need_of};

/// A request body that sets one field to its default, and the same body without that field.
struct Case {
    path: String,
    with: Value,
    without: Value,
}

/// Returns a field's default, including a default that is only implied by its type or by "null means" in its
/// description.
fn default_of(field: &Field) -> Option<Value> {
    let described = || {
        let text = field.description()?.to_lowercase();
        let (_, meaning) = text.split_once("null means ")?;
        serde_json::from_str(meaning.split(['.', ' ', ',']).next()?).ok()
    };
    let of_type = || match field.kind() {
        Kind::Boolean => Some(json!(false)),
        Kind::Array(_) | Kind::Set(_) if !field.is_required() => Some(Value::Null),
        Kind::Record(_) | Kind::Map(..) => Some(json!({})),
        _ => None,
    };
    field
        .declared_default()
        .cloned()
        .or_else(described)
        .or_else(of_type)
}

/// Builds the test cases for these fields and for all fields nested in them.
fn cases<'f>(fields: impl Iterator<Item = (&'static str, &'f Field)>) -> Vec<Case> {
    let mut all = Vec::new();
    for (name, field) in fields {
        all.extend(default_of(field).map(|default| Case {
            path: name.to_owned(),
            with: json!({ name: default }),
            without: json!({}),
        }));
        let (members, is_list) = match field.kind() {
            Kind::Array(element) | Kind::Set(element) => (element.kind(), true),
            kind => (kind, false),
        };
        let Kind::Record(shape) = members else { continue };
        let nested = |value: Value| json!({ name: if is_list { json!([value]) } else { value } });
        // A record can have an effect just by being present, such as a route's `retry`. So both bodies keep the record,
        // with one additional member.
        for inner in cases(shape.fields()) {
            let [with, without] = [inner.with, inner.without].map(|mut members| {
                members["other"] = json!(1);
                nested(members)
            });
            let path = format!("{name}.{}", inner.path);
            all.push(Case { path, with, without });
        }
    }
    all
}

/// Returns the feature level that is required by the entity which this request body creates.
fn level(registry: &Registry, entity: &Entity, body: &Value) -> u32 {
    let mut random = || [7; 16];
    let mut context = WriteContext::new(1_000, &mut random);
    let body = body.as_object().cloned().unwrap();
    let record = registry.new_record(entity, body, &mut context).unwrap();
    need_of(entity.name(), &record, registry.descriptors(), false).map_or(0, |(level, _)| level)
}

#[test]
fn a_field_at_its_default_needs_no_feature_level() {
    let registry = Registry::new(bundled().iter().map(|plugin| plugin.schema()).collect()).unwrap();
    let (mut raising, mut count) = (Vec::new(), 0);
    for entity in registry.entities() {
        let fields = entity
            .field_names()
            .map(|name| (name, entity.field(name).unwrap()));
        for case in cases(fields) {
            count += 1;
            if level(&registry, entity, &case.with) > level(&registry, entity, &case.without) {
                raising.push(format!("{} of {}", case.path, entity.name()));
            }
        }
    }
    let plugins = registry.entity("plugins").unwrap();
    for plugin in registry.plugins() {
        let name = plugin.name();
        let level_of = |config: &Value| level(&registry, plugins, &json!({"name": name, "config": config}));
        let own_level = registry.descriptors().get(name).level.unwrap_or_default();
        assert_eq!(level_of(&json!({})), own_level, "{name}");
        for case in cases(plugin.config().fields()) {
            count += 1;
            if level_of(&case.with) > level_of(&case.without) {
                raising.push(format!("config.{} of {name}", case.path));
            }
        }
    }
    assert!(count > 500, "{count}");
    assert!(
        raising.is_empty(),
        "declare the defaults of these fields: {raising:?}"
    );
}

/// Returns the lines of `interface.txt` that the latest release has, and the highest feature level of its data sets.
fn latest_release() -> (BTreeSet<String>, u32) {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released");
    let folder = released.join(fs::read_to_string(released.join("latest")).unwrap().trim());
    let interface = fs::read_to_string(folder.join("interface.txt")).unwrap();
    let level = (4..).take_while(|level| folder.join(format!("level-{level}.json")).exists());
    (
        interface.lines().map(str::to_owned).collect(),
        level.last().unwrap(),
    )
}

/// Adds each field below `schema`, and each of its listed values, as a line of `interface.txt` and as a record that has it.
fn accepted(schema: &Value, prefix: &str, found: &mut Vec<(String, Value)>) {
    let fields = schema["fields"].as_array().into_iter().flatten();
    for (name, field) in fields.filter_map(Value::as_object).flatten() {
        let mut own = vec![(format!("{prefix}{name}"), json!("set"))];
        own.extend(accepted_within(field, &format!("{prefix}{name}")));
        found.extend(
            own.into_iter()
                .map(|(line, value)| (line, json!({ name: value }))),
        );
    }
}

fn accepted_within(field: &Value, path: &str) -> Vec<(String, Value)> {
    let values = field["one_of"].as_array().into_iter().flatten();
    let mut found = Vec::from_iter(values.map(|value| (format!("{path} = {value}"), value.clone())));
    accepted(field, &format!("{path}."), &mut found);
    if field["elements"].is_object() {
        let inner = accepted_within(&field["elements"], path).into_iter();
        found.extend(inner.map(|(line, value)| (line, json!([value]))));
    }
    if field["values"].is_object() {
        let inner = accepted_within(&field["values"], path).into_iter();
        found.extend(inner.map(|(line, value)| (line, json!({"key": value}))));
    }
    found
}

/// Returns what `registry` accepts, the `released` lines lack, and a node with the feature level `level` would be sent.
fn without_level(registry: &Registry, released: &BTreeSet<String>, level: u32) -> Vec<String> {
    let mut lacking = Vec::new();
    for entity in registry
        .entities()
        .filter(|entity| !registry.is_of_plugin(entity.name()))
    {
        let whole = registry.document_with_unlisted(entity, None).unwrap();
        let names = whole["subschemas"]["names"].as_array().into_iter().flatten();
        for subschema in [None].into_iter().chain(names.map(Value::as_str)) {
            let owner = Vec::from_iter([entity.name()].into_iter().chain(subschema)).join("/");
            let (schema, mut found) = (
                registry.document_with_unlisted(entity, subschema).unwrap(),
                Vec::new(),
            );
            accepted(&schema, &format!("accepts {owner} "), &mut found);
            for (line, mut record) in found.into_iter().filter(|(line, _)| !released.contains(line)) {
                if let Some(name) = subschema {
                    record["name"] = json!(name);
                }
                let need = need_of(
                    entity.name(),
                    record.as_object().unwrap(),
                    registry.descriptors(),
                    false,
                );
                lacking.extend(need.is_none_or(|(needed, _)| needed <= level).then_some(line));
            }
        }
    }
    lacking
}

#[test]
fn what_the_latest_release_lacks_needs_a_higher_feature_level_than_it_has() {
    let registry = Registry::new(bundled().iter().map(|plugin| plugin.schema()).collect()).unwrap();
    let (mut released, level) = latest_release();
    let lacking = without_level(&registry, &released, level);
    assert!(
        lacking.is_empty(),
        "declare the level of these with `since` or `values_since`: {lacking:#?}"
    );

    // If the release had lacked these two, they would be found, because they declare no higher level.
    let undeclared = [
        "accepts routes strip_path",
        "accepts plugins/acme config.dns_01.provider = \"httpreq\"",
    ];
    for line in undeclared {
        assert!(released.remove(line), "{line}");
    }
    assert_eq!(without_level(&registry, &released, level), undeclared);
    // A field that declares a level is found if the release has that level too.
    let declared = "accepts routes allow_ambiguous_paths".to_owned();
    assert!(without_level(&registry, &released, u32::MAX).contains(&declared));
}
