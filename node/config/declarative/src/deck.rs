//! decK's extensions of the file format: `_info.select_tags`, defaults per entity type, and shared plugin
//! configurations. Kong rejects these members as unknown. troop's commands accept them, so that a decK file can be
//! applied unchanged. `_konnect` is ignored with a warning, and a `_workspace` other than the default becomes a tag.
//! Members whose names begin with `x-` only hold YAML anchors and are ignored.

use crate::{
    diagnostic::{self, Diagnostic},
    excerpt::{EXCERPT, Excerpt},
    migrate::{SHARED_CONFIGS, shared_config},
    path::Path,
    selection::Selection,
    workspace::{self, WORKSPACE},
};
use serde_json::Value;
use troop_schema::{Code, Entity, FieldErrors, Record, Registry, handshake_protocol};

/// The member with which a plugin refers to a shared configuration in `_plugin_configs`.
const SHARED_CONFIG: &str = "_config";

pub(crate) const INFO: &str = "_info";

/// The member of `_info` that lists the tags of the entities that the document manages.
pub(crate) const SELECT_TAGS: &str = "select_tags";

/// The member of `_info` that lists the tags of entities that are managed elsewhere and must be left alone. This is a
/// troop extension that decK does not have.
pub(crate) const IGNORE_TAGS: &str = "ignore_tags";

/// The member of `_info` that says that the passwords in the document are already hashed.
const KEEPS_HASHES: &str = "skip_hash_for_basic_auth";

/// The member of `_info` that says that the plugins of consumer groups are only overrides for the limits of another
/// plugin instance.
const GROUP_OVERRIDES: &str = "consumer_group_policy_overrides";

/// The file format dialect, which decides the top-level members that a document may have besides its collections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    #[default]
    Kong,
    /// Allows both Kong's and decK's top-level members.
    Deck,
    /// Uses the decK dialect if the document has one of decK's top-level members, and otherwise Kong's. This is for
    /// text whose environment placeholders have not been replaced.
    Detected,
}

impl Dialect {
    /// Resolves `Detected` to either `Kong` or `Deck` for this document.
    pub(crate) fn of(self, document: &Value) -> Dialect {
        let has = |member: &&str| document.get(*member).is_some();
        match self {
            Dialect::Detected if [INFO, SHARED_CONFIGS, WORKSPACE, "_konnect"].iter().any(has) => {
                Dialect::Deck
            }
            Dialect::Detected => Dialect::Kong,
            dialect => dialect,
        }
    }
}

/// The options that decK's top-level members (`_info`, `_workspace`, `_plugin_configs`) set.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct DeckOptions {
    pub(crate) selection: Selection,
    pub(crate) excerpt: Option<Excerpt>,
    /// The select tag that stands in for the document's `_workspace`.
    pub(crate) workspace_tag: Option<String>,
    /// Whether passwords that are already hashes are stored unchanged.
    pub(crate) keeps_hashes: bool,
    /// The default field values from `_info.defaults`, keyed by entity type.
    defaults: Record,
    /// The shared plugin configurations from `_plugin_configs`, keyed by name.
    plugin_configs: Record,
}

/// Removes decK's top-level members from a document, and returns the options that they set.
pub(crate) fn take(
    document: &mut Record,
    errors: &mut FieldErrors,
    warnings: &mut Vec<Diagnostic>,
) -> DeckOptions {
    let mut deck_options = DeckOptions::default();
    remove_anchor_holders(document);
    match workspace::tag(document.remove(WORKSPACE)) {
        Ok(tag) => deck_options.workspace_tag = tag,
        Err(error) => errors.set(WORKSPACE, error),
    }
    if document.remove("_konnect").is_some() {
        warn_ignored(warnings, &Path::root().key("_konnect"));
    }
    deck_options.plugin_configs = table(document.remove(SHARED_CONFIGS), SHARED_CONFIGS, errors);
    let mut info = table(document.remove(INFO), INFO, errors);
    deck_options.selection = Selection {
        select_tags: tags(&mut info, SELECT_TAGS, errors),
        ignore_tags: tags(&mut info, IGNORE_TAGS, errors),
    };
    if let Some(tag) = deck_options.workspace_tag.clone() {
        diagnostic::warn(
            warnings,
            &Path::root().key(WORKSPACE),
            Code::Workspace,
            &workspace::warning(&tag),
        );
        deck_options.select(&[tag]);
    }
    match serde_json::from_value(info.remove(EXCERPT).unwrap_or_default()) {
        Ok(excerpt) => deck_options.excerpt = excerpt,
        Err(_) => errors.set(
            INFO,
            FieldErrors::of(EXCERPT, "expected the lists `whole_services` and `with_url`"),
        ),
    }
    deck_options.keeps_hashes = flag(info.remove(KEEPS_HASHES), errors);
    deck_options.defaults = table(info.remove("defaults"), INFO, errors);
    // In decK, this limits which entities outside the file it may refer to. In troop, a file may refer to any entity.
    info.remove("default_lookup_tags");
    let has_overrides = info.remove(GROUP_OVERRIDES).is_some_and(|value| value == true);
    let groups = document.get("consumer_groups").and_then(Value::as_array);
    if has_overrides && groups.is_some_and(|groups| groups.iter().any(|group| !group["plugins"].is_null())) {
        let text = "overrides are not supported; remove this, and give each group a whole plugin";
        errors.set(INFO, FieldErrors::of(GROUP_OVERRIDES, text));
    }
    for name in info.keys() {
        warn_ignored(warnings, &Path::root().key(INFO).key(name));
    }
    deck_options
}

pub(crate) fn remove_anchor_holders(document: &mut Record) {
    document.retain(|name, _| !name.starts_with("x-"));
}

impl DeckOptions {
    /// Adds `tags` to the select tags, skipping duplicates.
    pub(crate) fn select(&mut self, tags: &[String]) {
        let more = tags
            .iter()
            .filter(|tag| !self.selection.select_tags.contains(tag));
        let more: Vec<_> = more.cloned().collect();
        self.selection.select_tags.extend(more);
    }

    pub(crate) fn has_default_for(&self, field: &str) -> bool {
        self.defaults.values().any(|fields| fields.get(field).is_some())
    }

    /// Applies tags, defaults and shared configurations to a record.
    pub(crate) fn apply(&self, entity: &Entity, record: &mut Record, errors: &mut FieldErrors) {
        self.share_config(record, errors);
        // As in decK, the fields that a `url` sets count as given, so defaults do not replace them.
        entity.expand_shorthands_under(record);
        if let Some(Value::Object(defaults)) = self.defaults.get(singular(entity.name())) {
            add_missing(record, defaults);
            entity.expand_shorthands_under(record);
        }
        if entity.has_tags() && !self.selection.select_tags.is_empty() {
            self.tag(record);
        }
    }

    fn share_config(&self, record: &mut Record, errors: &mut FieldErrors) {
        let Some(name) = record.remove(SHARED_CONFIG) else {
            return;
        };
        match name.as_str().and_then(|name| self.plugin_configs.get(name)) {
            Some(Value::Object(shared)) => {
                let shared = shared_config(record, shared);
                let config = record.entry("config").or_insert_with(|| Record::new().into());
                if let Value::Object(config) = config {
                    add_missing(config, &shared);
                }
            }
            _ => errors.set(SHARED_CONFIG, "no such entry in '_plugin_configs'"),
        }
    }

    fn tag(&self, record: &mut Record) {
        let tags = record.entry("tags").or_insert(Value::Null);
        if tags.is_null() {
            *tags = Value::Array(Vec::new());
        }
        if let Value::Array(tags) = tags {
            for tag in &self.selection.select_tags {
                if !tags.iter().any(|tags| tags == tag) {
                    tags.push(tag.as_str().into());
                }
            }
        }
    }
}

/// Removes a service's invalid `protocol`, `host`, `port` or `path` with a warning, if the service also has a `url`. In
/// decK such a field overrides the `url`, but in Kong the `url` wins. So files written for Kong can contain values that
/// its open-source edition would reject, such as `protocol: ws` in Supabase's file.
///
/// `unknown` lists the unset environment variables whose names were substituted for their values.
pub(crate) fn drop_invalid_url_fields(
    (registry, entity): (&Registry, &Entity),
    (record, path): (&mut Record, &Path),
    unknown: &[String],
    warnings: &mut Vec<Diagnostic>,
) {
    if entity.name() != "services" || !record.get("url").is_some_and(Value::is_string) {
        return;
    }
    for name in ["protocol", "host", "port", "path"] {
        let (Some(field), Some(value)) = (entity.field(name), record.get(name)) else {
            continue;
        };
        let text = value.as_str().unwrap_or_default();
        let is_unknown = unknown.iter().any(|variable| text.contains(variable.as_str()));
        let is_invalid = registry.validate_value(field, value).is_err()
            || (name == "protocol" && handshake_protocol(text) != text);
        if !value.is_null() && !is_unknown && is_invalid {
            record.remove(name);
            let text = "is not valid, so what the url says is used, as in Kong";
            diagnostic::warn(warnings, &path.key(name), Code::NoEffect, text);
        }
    }
}

/// Replaces a reference of the form `{name: s}` with the plain name. decK accepts the object form, whereas Kong accepts
/// only the name.
pub(crate) fn reference(key: &str, value: &mut Value) {
    let named = match value {
        Value::Object(table) if !table.contains_key("id") => table.remove(key),
        _ => None,
    };
    if let Some(name @ Value::String(_)) = named {
        *value = name;
    }
}

/// Returns the singular of a collection name, such as `service` for `services`. This is also Kong's name for the entity
/// type.
pub(crate) fn singular(collection: &str) -> &str {
    collection.strip_suffix('s').unwrap_or(collection)
}

fn table(value: Option<Value>, name: &str, errors: &mut FieldErrors) -> Record {
    match value {
        None | Some(Value::Null) => Record::new(),
        Some(Value::Object(table)) => table,
        Some(_) => {
            errors.set(name, "expected a record");
            Record::new()
        }
    }
}

fn flag(value: Option<Value>, errors: &mut FieldErrors) -> bool {
    match value {
        None | Some(Value::Null) => false,
        Some(Value::Bool(is_set)) => is_set,
        Some(_) => {
            errors.set(INFO, FieldErrors::of(KEEPS_HASHES, "expected a boolean"));
            false
        }
    }
}

fn tags(info: &mut Record, member: &str, errors: &mut FieldErrors) -> Vec<String> {
    let tags: Option<Vec<_>> = match info.remove(member) {
        None | Some(Value::Null) => return Vec::new(),
        Some(Value::Array(list)) => list.iter().map(|tag| tag.as_str().map(str::to_owned)).collect(),
        Some(_) => None,
    };
    tags.unwrap_or_else(|| {
        errors.set(INFO, FieldErrors::of(member, "expected a set of strings"));
        Vec::new()
    })
}

/// Copies the members of `lower` that `record` lacks into `record`, recursively.
fn add_missing(record: &mut Record, lower: &Record) {
    for (name, value) in lower {
        match (record.get_mut(name), value) {
            (Some(Value::Object(inner)), Value::Object(lower)) => add_missing(inner, lower),
            (Some(_), _) => {}
            (None, value) => {
                record.insert(name.clone(), value.clone());
            }
        }
    }
}

fn warn_ignored(warnings: &mut Vec<Diagnostic>, path: &Path) {
    let text = "is not supported and is ignored";
    diagnostic::warn(warnings, path, Code::NoEffect, text);
}

/// Fields that newer versions of Kong added, whose defaults keep the previous behavior. Older versions of decK reject a
/// file that contains them.
const NEWER_FIELDS: [(&str, &str); 4] = [
    ("services", "enabled"),
    ("upstreams", "use_srv_name"),
    ("oauth2_credentials", "client_type"),
    ("oauth2_credentials", "hash_secret"),
];

/// Removes nulls and newer fields at their default value from an exported record. decK cannot read them, and fills them
/// in by itself.
pub(crate) fn omit_defaults(entity: &Entity, record: &mut Record) {
    for (_, field) in NEWER_FIELDS.iter().filter(|(of, _)| *of == entity.name()) {
        if entity.has_default(field, record) {
            record.remove(*field);
        }
    }
    entity.omit_nulls(record);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use troop_schema::Registry;

    fn object(value: Value) -> Record {
        value.as_object().cloned().unwrap()
    }

    #[track_caller]
    fn check(header: Value, entity: &str, record: Value, wanted: Value) {
        let (mut errors, mut warnings) = (FieldErrors::new(), Vec::new());
        let deck_options = take(&mut object(header), &mut errors, &mut warnings);
        let registry = Registry::new(Vec::new()).unwrap();
        let mut record = object(record);
        deck_options.apply(registry.entity(entity).unwrap(), &mut record, &mut errors);
        assert_eq!(Value::Object(record), wanted);
        assert!(errors.is_empty(), "{errors:?}");
    }

    #[test]
    fn select_tags_are_added_to_everything() {
        let header = json!({"_info": {"select_tags": ["a", "b"]}});
        check(header.clone(), "services", json!({}), json!({"tags": ["a", "b"]}));
        check(
            header,
            "services",
            json!({"tags": ["b", "c"]}),
            json!({"tags": ["b", "c", "a"]}),
        );
    }

    #[test]
    fn an_empty_list_of_select_tags_is_none() {
        let header = json!({"_info": {"select_tags": []}});
        check(header, "services", json!({}), json!({}));
    }

    #[test]
    fn defaults_do_not_override_explicit_values() {
        let header = json!({"_info": {"defaults": {"service": {"retries": 1, "port": 81}}}});
        check(
            header.clone(),
            "services",
            json!({"port": 82}),
            json!({"port": 82, "retries": 1}),
        );
        check(header, "routes", json!({}), json!({}));
    }

    #[test]
    fn defaults_do_not_override_the_parts_of_a_url() {
        let defaults = json!({"protocol": "http", "port": 81, "path": "/d", "retries": 1});
        let header = json!({"_info": {"defaults": {"service": defaults}}});
        check(
            header.clone(),
            "services",
            json!({"url": "https://h.test:8443"}),
            json!({"protocol": "https", "host": "h.test", "port": 8443, "path": "/d", "retries": 1}),
        );
        check(
            header,
            "services",
            json!({"url": "https://h.test/x", "port": 82}),
            json!({"protocol": "https", "host": "h.test", "port": 82, "path": "/x", "retries": 1}),
        );
    }

    #[test]
    fn plugins_share_configurations() {
        let header = json!({"_plugin_configs": {"x": {"a": {"b": 1, "c": 1}}}});
        check(
            header,
            "plugins",
            json!({"_config": "x", "config": {"a": {"b": 2}}}),
            json!({"config": {"a": {"b": 2, "c": 1}}}),
        );
    }

    #[test]
    fn unsupported_header_members_are_reported() {
        let (mut errors, mut warnings) = (FieldErrors::new(), Vec::new());
        let info = json!({"select_tags": "a", "default_lookup_tags": {}, "include_plugin_definitions": true});
        let mut header = object(json!({
            "_workspace": 5, "_konnect": {}, "_info": info, "x-anchors": {}, "services": [],
        }));
        take(&mut header, &mut errors, &mut warnings);
        let wanted = json!({
            "_info": {"select_tags": "expected a set of strings"},
            "_workspace": "expected a string",
        });
        assert_eq!(errors.to_json(), wanted);
        let warned_paths: Vec<_> = warnings.iter().map(|w| w.path.to_string()).collect();
        assert_eq!(warned_paths, ["_konnect", "_info.include_plugin_definitions"]);
        assert_eq!(Value::Object(header), json!({"services": []}));
    }
}
