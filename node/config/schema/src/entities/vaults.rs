//! Vaults: sources of values for references such as `{vault://<prefix>/…}`.
//!
//! The schema of `config` depends on the type of the vault. The only type is `env`, the environment variables
//! of the node's process.

use crate::{
    entity::Entity,
    field::{Field, Shape},
    typedef,
};

/// Types of vaults. They cannot be used as a prefix.
const KINDS: [&str; 1] = ["env"];

pub(crate) fn table() -> Entity {
    let table = Entity::table(
        "vaults",
        vec![
            ("id", typedef::id()),
            (
                "prefix",
                prefix().describe("Name of the vault in references: `{vault://prefix/key}`."),
            ),
            (
                "name",
                Field::string()
                    .required()
                    .describe("Type of the vault. `env` reads environment variables of the node."),
            ),
            (
                "description",
                Field::string().describe("Comment about the vault."),
            ),
            (
                "config",
                Field::abstract_record()
                    .nullable()
                    .describe("Configuration of the vault. Its fields depend on `name`."),
            ),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
            ("tags", typedef::tags()),
        ],
    )
    .found_by("prefix")
    .cached_by(vec!["prefix"])
    .subschemas("name", |name| format!("vault '{name}' is not installed"));
    table.subschema("env", environment())
}

/// Lower-case letters, digits and dashes; begins with a letter and does not end with a dash.
fn prefix() -> Field {
    Field::string()
        .required()
        .unique()
        .not_one_of(KINDS)
        .matches("^[a-z][a-z0-9-]*[a-z0-9]$")
}

fn environment() -> Shape {
    let prefix = Field::string()
        .matches("^[A-Za-z_-][A-Za-z0-9_-]*$")
        .describe("Prefix that is added to the name of each variable; null for none.");
    let config = Field::record(vec![("prefix", prefix)]).describe("Configuration of the vault.");
    Shape::new(vec![("config", config)])
}
