//! Determines the cluster feature level that a record requires, from what its entity, its plugin and their
//! fields declare (see `level_requirement.rs`). `troop-catalog` marks such records, and the cluster keeps the level while
//! any of them exists.

pub mod listing;

use crate::{
    descriptor::Descriptors,
    entities,
    level_rules::{LevelRule, rules_of},
    record::{Record, value_at},
};
use std::{collections::BTreeMap, sync::LazyLock};
use troop_expression::Flavor;

/// The rules of each built-in entity, including those of its subschemas. The rules of plugins are in [`Descriptors`].
static BUILT_IN: LazyLock<BTreeMap<&str, Vec<LevelRule>>> = LazyLock::new(|| {
    // The `expressions` flavor is used because its route schema has all fields.
    let tables = entities::all(&BTreeMap::new(), Flavor::Expressions);
    let rules = tables.iter().map(|table| {
        let subschemas = table.subschemas_by_name().map(|subschema| subschema.shape);
        let shapes = [table.shape()].into_iter().chain(subschemas);
        (
            table.name(),
            shapes.flat_map(|shape| rules_of(shape, &[])).collect(),
        )
    });
    rules.collect()
});

/// Returns the highest feature level that a record requires, with a description of the part that requires it. Returns
/// `None` if the base level is enough.
///
/// `is_scripted` says that the record is an instance of a Lua plugin. Earlier versions can run a Lua plugin under any
/// name, and with any configuration.
pub fn need_of(
    entity: &str,
    record: &Record,
    plugins: &Descriptors,
    is_scripted: bool,
) -> Option<(u32, String)> {
    let plugin = (entity == "plugins" && !is_scripted).then(|| value_at(record, "name").as_str());
    let plugin = plugin.flatten();
    let mut highest = plugin.and_then(|name| Some((plugins.get(name).level?, format!("the plugin {name}"))));
    let of_entity = BUILT_IN.get(entity).map(|rules| (entity, &rules[..]));
    let of_plugin = plugin.map(|name| (name, plugins.level_rules(name)));
    for (owner, rules) in of_entity.into_iter().chain(of_plugin) {
        for rule in rules {
            if highest.as_ref().is_none_or(|(level, _)| *level < rule.level)
                && let Some(what) = rule.need_of(owner, record)
            {
                highest = Some((rule.level, what));
            }
        }
    }
    highest
}

/// Describes the part of the record that requires a feature level. See [`need_of`] for the arguments.
pub fn needed_by(entity: &str, record: &Record, plugins: &Descriptors, is_scripted: bool) -> Option<String> {
    need_of(entity, record, plugins, is_scripted).map(|(_, what)| what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Descriptor, Field, PluginSchema, Shape};
    use serde_json::{Value, json};

    fn plugins() -> Descriptors {
        let text = Field::string;
        let plugin = |name, field| PluginSchema::new(name, vec![field]).described(Descriptor::default());
        let metric = Field::record(vec![(
            "name",
            text().values_since(10, ["cache_datastore_hits_total"]),
        )]);
        let pair = Shape::new(vec![("a", text()), ("b", text())]).since_when(10, &[("a", "1 2"), ("b", "3")]);
        let nested = Field::record(vec![("old", text()), ("new", text().since(11))]).since(10);
        Descriptors::of([
            PluginSchema::new("opa", Vec::new()).described(Descriptor::default().level(10)),
            plugin("acl", ("include_consumer_groups", Field::boolean().since(10))),
            plugin(
                "rate-limiting",
                ("limit_by", text().values_since(10, ["consumer-group"])),
            ),
            plugin("statsd", ("metrics", Field::array(metric))),
            plugin("pairs", ("pairs", Field::map(text(), Field::record_of(pair)))),
            plugin("nested", ("outer", nested)),
        ])
    }

    #[track_caller]
    fn check(entity: &str, record: Value, expected: Option<&str>) {
        let record = record.as_object().expect("an object");
        assert_eq!(needed_by(entity, record, &plugins(), false).as_deref(), expected);
    }

    #[test]
    fn new_plugins_fields_and_values_need_the_level() {
        check(
            "routes",
            json!({"allow_ambiguous_paths": true}),
            Some("allow_ambiguous_paths of routes"),
        );
        check("plugins", json!({"name": "opa"}), Some("the plugin opa"));
        check(
            "plugins",
            json!({"name": "acl", "config": {"include_consumer_groups": true}}),
            Some("config.include_consumer_groups of acl"),
        );
        check(
            "plugins",
            json!({"name": "rate-limiting", "config": {"limit_by": "consumer-group"}}),
            Some("'consumer-group' in config.limit_by of rate-limiting"),
        );
        check(
            "plugins",
            json!({"name": "statsd", "config": {"metrics": [{}, {"name": "cache_datastore_hits_total"}]}}),
            Some("'cache_datastore_hits_total' in config.metrics.name of statsd"),
        );
    }

    #[test]
    fn a_combination_needs_the_level_only_within_one_record() {
        let with = |pairs: Value| json!({"name": "pairs", "config": {"pairs": pairs}});
        check(
            "plugins",
            with(json!({"x": {"a": "2", "b": "3"}})),
            Some("'2' with '3' in pairs"),
        );
        check("plugins", with(json!({"x": {"a": "2"}, "y": {"b": "3"}})), None);
    }

    #[test]
    fn the_highest_level_counts() {
        let with = |outer: Value| json!({"name": "nested", "config": {"outer": outer}});
        check(
            "plugins",
            with(json!({"old": "a"})),
            Some("config.outer of nested"),
        );
        check(
            "plugins",
            with(json!({"new": "a"})),
            Some("config.outer.new of nested"),
        );
    }

    #[test]
    fn what_earlier_versions_have_does_not() {
        check("services", json!({"name": "opa"}), None);
        check("consumer_groups", json!({}), None);
        check(
            "plugins",
            json!({"name": "acl", "config": {"allow": ["a"]}}),
            None,
        );
        let by_ip = json!({"name": "rate-limiting", "config": {"limit_by": "ip"}});
        check("plugins", by_ip, None);
        let own = Record::from_iter([("name".to_owned(), json!("opa"))]);
        assert_eq!(needed_by("plugins", &own, &plugins(), true), None);
    }
}
