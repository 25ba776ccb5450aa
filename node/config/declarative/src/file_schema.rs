//! Generates the JSON Schema of a declarative file for editors. It covers the entities with their nesting, the header
//! and decK's members. It may accept more than the loader does, but never less.

use crate::{enterprise::COLLECTIONS, header::VERSIONS};
use serde_json::{Value, json};
use troop_schema::{
    Registry,
    editor_schema::{definitions, reference},
};

/// Plugins with configuration fields that have a different name or type in files from before Kong 3.0, each with those
/// field names.
const OLD_FIELDS: [(&str, &str); 7] = [
    ("acl", "whitelist|blacklist"),
    ("bot-detection", "whitelist|blacklist"),
    ("ip-restriction", "whitelist|blacklist"),
    ("aws-lambda", "proxy_scheme"),
    ("http-log", "headers"),
    ("pre-function", "functions"),
    ("post-function", "functions"),
];

pub fn file_schema(registry: &Registry) -> Value {
    let mut all = definitions(registry);
    let mut top = json!({
        "_format_version": {"anyOf": [{"enum": VERSIONS}, reference("placeholder")]},
        "_transform": {"description": "False if passwords and secrets are hashes already."},
        "_info": {"properties": {
            "select_tags": {"description": "The file manages only the entities with these tags."},
            "ignore_tags": {"description": "The file leaves the entities alone that have one of these tags, such as `team-*`."},
            "excerpt": {"description": "The file is a route or a service that was exported for another cluster."},
            "defaults": {"description": "Fields for each `service`, `route`, `upstream` or `target`."},
        }},
        "_plugin_configs": {"description": "Configurations by name, which plugins name in `_config`."},
    });
    for entity in registry.entities() {
        let name = entity.name();
        top[name] = list(name);
        all[name]["patternProperties"]["^_(comment|ignore)$"] = json!({});
        for child in registry.children(name) {
            all[name]["properties"][child.entity] = list(child.entity);
        }
    }
    all["consumers"]["properties"]["groups"] =
        json!({"description": "Its consumer groups, each with a `name`."});
    all["consumer_groups"]["properties"]["consumers"] = list("consumers");
    all["plugins"]["patternProperties"]["^(_config|partials|run_on)$"] = json!({});
    // If a service has a `url`, the loader drops these fields when they are invalid, so they are checked only without a
    // `url`.
    let services = &mut all["services"];
    services["if"] = json!({"required": ["url"]});
    for name in ["protocol", "host", "port", "path"] {
        let field_schema = std::mem::replace(&mut services["properties"][name], json!({}));
        services["else"]["properties"][name] = field_schema;
    }
    for (plugin, names) in OLD_FIELDS {
        if let Some(config) = all.pointer_mut(&format!("/plugins.{plugin}/properties/config/anyOf/0")) {
            match config["properties"].get_mut(names) {
                Some(field) => field["anyOf"][0] = json!({"type": "object"}),
                None => config["patternProperties"][format!("^({names})$")] = json!({}),
            }
        }
    }
    let lacking = COLLECTIONS.map(|(name, _)| name).join("|");
    let others = format!(
        "^(x-.*|_comment|_ignore|_workspace|_konnect|parameters|licenses|(plugins_)?partials|{lacking})$"
    );
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Declarative configuration of troop",
        "type": "object",
        "properties": top,
        "patternProperties": {others: {}},
        "additionalProperties": false,
        "definitions": all,
    })
}

fn list(entity: &str) -> Value {
    let usual = json!({"type": ["array", "null"], "items": reference(entity)});
    json!({"anyOf": [usual, reference("empty"), reference("placeholder")]})
}
