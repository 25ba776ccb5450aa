//! Names in the arguments of `troop plugin`: the name of a plugin that is misspelt, and the names of fields. The name of a
//! field means the plugin's configuration, unless only the instance has such a field or it has the prefix `instance.`.

use crate::args::Target;
use crate::edit::{Edit, FieldSchema};

const CONFIG: &str = "config";
const INSTANCE: &str = "instance";

/// The fields of an instance that need no prefix. Its other fields say which instance it is.
const BESIDE_CONFIG: [&str; 8] = [
    "created_at",
    "enabled",
    "id",
    "instance_name",
    "ordering",
    "protocols",
    "tags",
    "updated_at",
];

/// The edit with its name as seen from the instance. `schema` is that of the instance.
pub(super) fn full_name(schema: &FieldSchema, edit: &Edit) -> Edit {
    let (field, config) = (edit.field(), schema.member(CONFIG));
    let of_instance = edit
        .without_prefix()
        .filter(|rest| field == INSTANCE && schema.has_field(rest.field()));
    match of_instance {
        Some(rest) => rest,
        None if field == CONFIG && (edit.without_prefix().is_some() || !config.has_field(CONFIG)) => {
            edit.clone()
        }
        None if BESIDE_CONFIG.contains(&field) && !config.has_field(field) => edit.clone(),
        None => edit.clone().below(CONFIG),
    }
}

/// The name by which `set` reaches a field of the instance.
pub(super) fn typed_name(schema: &FieldSchema, field: &str) -> String {
    let is_plain = BESIDE_CONFIG.contains(&field) && !schema.member(CONFIG).has_field(field);
    if is_plain || field == CONFIG {
        field.to_owned()
    } else {
        format!("{INSTANCE}.{field}")
    }
}

/// "did you mean …?", if the node has no plugin of this name but a plugin of a similar name. The hint is part of an
/// error, so a failed request only leaves it out.
pub(super) fn hint(plugin: &str, target: &Target) -> Option<String> {
    let document = target.get("/plugins/enabled").ok()?;
    let names = document["enabled_plugins"].as_array()?.iter();
    let names: Vec<&str> = names.filter_map(|name| name.as_str()).collect();
    troop_schema::hint_among(plugin, &names).filter(|_| !names.contains(&plugin))
}
