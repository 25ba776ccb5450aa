//! Partials, which are Redis settings that several plugins of a document share. They are copied into each plugin that
//! links to them, and are not stored as entities.
//!
//! decK declares the links in a plugin's `partials` field, and Kong in the collection `plugins_partials`.

use crate::{
    diagnostic::{self, Diagnostic},
    path::Path,
};
use serde_json::{Value, json};
use troop_schema::{Code, FieldError, FieldErrors, Record};

const PARTIALS: &str = "partials";
const LINKS: &str = "plugins_partials";

/// The supported partial types, whose settings fit the `config.redis` of every plugin.
const TYPES: [&str; 2] = ["redis-ce", "redis-ee"];
const USUAL_PATH: &str = "config.redis";

#[derive(Clone, Default)]
pub(crate) struct Partials {
    all: Vec<Partial>,
    /// The links from `plugins_partials`. An entry becomes `None` once its plugin has been found.
    links: Vec<Option<Value>>,
}

#[derive(Clone)]
struct Partial {
    record: Value,
    is_used: bool,
}

impl Partials {
    /// Removes the collections `partials` and `plugins_partials` from a document, and returns their content.
    pub(crate) fn take(document: &mut Record, errors: &mut FieldErrors) -> Self {
        let mut list = |name: &str| match document.remove(name) {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::Array(list)) => list,
            Some(_) => {
                errors.set(name, "expected an array");
                Vec::new()
            }
        };
        let (records, links) = (list(PARTIALS), list(LINKS));
        let found = records
            .iter()
            .enumerate()
            .map(|(at, record)| error_of(record, &records[..at]));
        set_list(errors, PARTIALS, found.collect());
        let unused = |record| Partial {
            record,
            is_used: false,
        };
        Partials {
            all: records.into_iter().map(unused).collect(),
            links: links.into_iter().map(Some).collect(),
        }
    }

    /// Replaces a plugin's links with the settings of the linked partials. Kong: these settings replace what the plugin
    /// has at that path.
    pub(crate) fn expand(&mut self, plugin: &mut Record, errors: &mut FieldErrors) {
        let mut links = match plugin.remove(PARTIALS) {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::Array(links)) => links,
            Some(_) => return errors.set(PARTIALS, "expected an array"),
        };
        let is_for_plugin = |link: &mut Value| {
            let key = key_of(&link["plugin"]);
            key.is_some()
                && ["id", "instance_name"]
                    .iter()
                    .any(|field| plugin.get(*field).and_then(Value::as_str) == key)
        };
        let separate = self
            .links
            .iter_mut()
            .filter_map(|link| link.take_if(is_for_plugin));
        links.extend(separate.map(|link| json!({ "name": key_of(&link["partial"]), "path": link["path"] })));
        let found = links.iter().map(|link| self.expand_link(link, plugin).err());
        set_list(errors, PARTIALS, found.collect());
    }

    /// Reports an error for each link whose plugin was not found, and a warning for each unused partial.
    pub(crate) fn finish(self, errors: &mut FieldErrors, warnings: &mut Vec<Diagnostic>) {
        let error = |link: &Option<Value>| link.as_ref().map(|_| "no such entry in 'plugins'".into());
        set_list(errors, LINKS, self.links.iter().map(error).collect());
        for (at, _) in self
            .all
            .iter()
            .enumerate()
            .filter(|(_, partial)| !partial.is_used)
        {
            let text = "has no effect: no plugin of these files links it, and partials are not stored";
            diagnostic::warn(
                warnings,
                &Path::root().key(PARTIALS).index(at),
                Code::NoEffect,
                text,
            );
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty() && self.links.is_empty()
    }

    fn expand_link(&mut self, link: &Value, plugin: &mut Record) -> Result<(), FieldError> {
        let key = key_of(link);
        let is_linked = |partial: &&mut Partial| {
            key.is_some()
                && ["id", "name"]
                    .iter()
                    .any(|field| partial.record[field].as_str() == key)
        };
        let partial = self.all.iter_mut().find(is_linked);
        let partial = partial
            .ok_or("no such entry in 'partials'; apply the file that has it together with this one")?;
        partial.is_used = true;
        let path = link["path"].as_str().unwrap_or(USUAL_PATH);
        let wrong_path = || {
            FieldErrors::of(
                "path",
                format!("expected a record of the configuration, such as {USUAL_PATH}"),
            )
        };
        let (parents, name) = path
            .rsplit_once('.')
            .filter(|_| path.starts_with("config."))
            .ok_or_else(wrong_path)?;
        let mut holder = plugin;
        for parent in parents.split('.') {
            let value = holder.entry(parent).or_insert(Value::Null);
            if value.is_null() {
                *value = Record::new().into();
            }
            holder = value.as_object_mut().ok_or_else(wrong_path)?;
        }
        holder.insert(name.to_owned(), settings(&partial.record));
        Ok(())
    }
}

/// Returns the settings of a partial. Kong: the type `redis-ee` has a default for `host`, which is added here because
/// the open-source plugins have none.
fn settings(partial: &Value) -> Value {
    let mut config = partial["config"].as_object().cloned().unwrap_or_default();
    if partial["type"] == "redis-ee" {
        config.entry("host").or_insert_with(|| "127.0.0.1".into());
    }
    config.into()
}

fn error_of(partial: &Value, earlier: &[Value]) -> Option<FieldError> {
    let is_repeated = |field: &&str| {
        !partial[field].is_null() && earlier.iter().any(|other| other[field] == partial[field])
    };
    let errors = if !TYPES.iter().any(|known| partial["type"] == *known) {
        let text = format!(
            "expected one of: {}; write other settings in the plugins",
            TYPES.join(", ")
        );
        FieldErrors::of("type", text)
    } else if !partial["config"].is_object() && !partial["config"].is_null() {
        FieldErrors::of("config", "expected a record")
    } else {
        FieldErrors::of(
            ["id", "name"].into_iter().find(is_repeated)?,
            "another partial has the same",
        )
    };
    Some(errors.into())
}

/// Returns the id or the name that a reference gives.
fn key_of(reference: &Value) -> Option<&str> {
    [reference, &reference["id"], &reference["name"]]
        .into_iter()
        .find_map(Value::as_str)
}

fn set_list(errors: &mut FieldErrors, name: &str, list: Vec<Option<FieldError>>) {
    if list.iter().any(Option::is_some) {
        errors.set(name, FieldError::List(list));
    }
}
