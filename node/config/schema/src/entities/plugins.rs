//! Plugin instances, which apply to all requests or to those of a route, a service, a consumer or a consumer group.
//!
//! The schema of `config` and the allowed scopes and protocols depend on the plugin's name. The combination of name and
//! scope is unique, so a request finds at most one instance per plugin and scope. `troop-catalog` checks that a
//! plugin's protocols fit those of its route.

use crate::{
    check::Check,
    descriptor::Descriptors,
    entity::Entity,
    field::{Field, OnDelete},
    plugin::{ABOUT_PROTOCOLS, HTTP_PROTOCOLS, PluginSchema},
    traffic::TrafficEffect,
    typedef,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) fn table(plugins: &BTreeMap<&'static str, PluginSchema>) -> Entity {
    let mut table = Entity::table(
        "plugins",
        vec![
            ("id", typedef::id()),
            (
                "name",
                Field::string()
                    .required()
                    .describe("Name of the plugin, such as `key-auth`."),
            ),
            (
                "instance_name",
                typedef::unique_name().describe("Unique name of this plugin instance."),
            ),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
            (
                "route",
                scope("routes")
                    .describe("Route that this plugin instance is limited to; null means all routes."),
            ),
            (
                "service",
                scope("services")
                    .describe("Service that this plugin instance is limited to; null means all services."),
            ),
            (
                "consumer",
                scope("consumers")
                    .describe("Consumer that this plugin instance is limited to; null means all consumers."),
            ),
            (
                "consumer_group",
                scope("consumer_groups").unlisted().describe(
                    "Consumer group that this plugin instance is limited to; null means all consumers.",
                ),
            ),
            (
                "config",
                Field::abstract_record()
                    .nullable()
                    .describe("Configuration of the plugin. Its fields depend on `name`."),
            ),
            (
                "protocols",
                typedef::protocols_with_websocket()
                    .required()
                    .default(json!(HTTP_PROTOCOLS))
                    .describe(ABOUT_PROTOCOLS),
            ),
            (
                "enabled",
                Field::boolean()
                    .required()
                    .default(true)
                    .describe("Whether this plugin instance runs."),
            ),
            ("tags", typedef::tags()),
            ("ordering", ordering()),
            ("external_only", typedef::external_only()),
        ],
    )
    .on_traffic(TrafficEffect::None, "instance_name")
    .on_traffic(
        TrafficEffect::Routes,
        "name route service consumer consumer_group protocols enabled",
    )
    .found_by("instance_name")
    .cached_by(vec!["name", "route", "service", "consumer"])
    .also_unique_by("consumer_group")
    .check(Check::MutuallyExclusive(vec!["consumer", "consumer_group"]))
    .check(Check::MutuallyExclusive(vec!["ordering", "consumer"]))
    .check(Check::MutuallyExclusive(vec!["ordering", "consumer_group"]))
    .subschemas("name", not_enabled);
    table.descriptors = Descriptors::of(plugins.values());
    plugins.values().fold(table, |table, plugin| {
        table.subschema(plugin.name(), plugin.shape())
    })
}

fn scope(reference: &'static str) -> Field {
    Field::foreign(reference)
        .default(Value::Null)
        .on_delete(OnDelete::Cascade)
}

fn ordering() -> Field {
    let side = |about| {
        let plugins = Field::array(Field::string()).describe(
            "Names of the plugins that this plugin must precede (under `before`) or follow (under `after`) \
             in the `access` phase.",
        );
        Field::record(vec![("access", plugins)])
            .nullable()
            .describe(about)
    };
    let sides = vec![
        ("before", side("This plugin runs before the plugins listed here.")),
        ("after", side("This plugin runs after the plugins listed here.")),
    ];
    let about = "Overrides the order in which plugins run. It cannot be set on an instance that is scoped to \
                 a consumer or a consumer group.";
    Field::record(sides).nullable().unlisted().describe(about)
}

/// Kong: the error message for an unknown plugin, split into the parts before and after the plugin's name.
const NOT_ENABLED: [&str; 2] = [
    "plugin '",
    "' not enabled; add it to the 'plugins' configuration property",
];

fn not_enabled(name: &str) -> String {
    NOT_ENABLED.join(name)
}

/// Extracts the plugin's name from a validation error message that reports an unknown plugin.
pub fn unknown_plugin_in(errors: &str) -> Option<&str> {
    let (start, _) = errors.split_once(NOT_ENABLED[1])?;
    start.rsplit_once(NOT_ENABLED[0]).map(|(_, name)| name)
}
