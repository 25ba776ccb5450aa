//! Vaults: sources of values for references such as `{vault://<prefix>/…}`.
//!
//! The schema of `config` depends on the type of the vault.

mod external;

use crate::{
    entity::Entity,
    field::{Field, Shape},
    traffic::TrafficEffect,
    typedef,
};

/// The vault types other than `env`. Nodes fetch their secrets in the background.
pub const EXTERNAL_VAULTS: [&str; 3] = ["aws", "fs", "hcv"];

/// The vault type names that cannot be used as a vault's `prefix`. The other type names stay allowed, because stored
/// vaults may already use them as a prefix.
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
                    .describe("Type of the vault: `env` (environment variables of the node), `fs` (files on the node), `hcv` (HashiCorp Vault) or `aws` (AWS Secrets Manager)."),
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
    .on_traffic(TrafficEffect::None, "description")
    .found_by("prefix")
    .cached_by(vec!["prefix"])
    .subschemas("name", not_installed);
    table
        .subschema("env", environment())
        .subschema("aws", external::aws())
        .subschema("fs", external::files())
        .subschema("hcv", external::hashicorp())
}

fn not_installed(name: &str) -> String {
    let hint = match name {
        "gcp" | "azure" | "conjur" => {
            "; let the Secrets Store CSI driver or an agent write the secrets to files, and use the vault 'fs'"
        }
        "konnect" => "; move its secrets to the vault 'env', 'fs', 'hcv' or 'aws'",
        _ => "",
    };
    format!("vault '{name}' is not installed{hint}")
}

/// Returns the field for a vault's prefix. It consists of lower-case letters, digits and dashes, begins with a letter
/// and does not end with a dash.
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
    let fields = Shape::new(vec![("prefix", prefix)]).leaving_out("base64_decode", Some(false.into()));
    let config = Field::record_of(fields).describe("Configuration of the vault.");
    Shape::new(vec![("config", config)])
}
