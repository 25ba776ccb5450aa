//! `troop plugin list | show`: prints the uploaded plugin code, followed by the configured plugin instances. The JSON
//! output is the node's document about the uploads, with an additional field `instances`.

use std::io::Write;
use std::slice;

use serde_json::{Value, json};
use troop_api_types::plugins::{Plugin, PluginList, PluginWithCode};
use troop_stdx::escaped;

use super::names::typed_name;
use super::scope::{self, Scope, ScopeIds};
use crate::args::{Output, ScopeArgs, ShowPluginArgs, Tables, Target};
use crate::columns::{Column, print, render, with_escaped_strings};
use crate::command::schemas;
use crate::edit::{FieldSchema, words};
use crate::error::CommandError;
use crate::listing::Listing;
use crate::records::{member, name_of};

const INSTANCES: [Column; 3] = [
    ("PLUGIN", "name"),
    ("ENABLED", "enabled"),
    ("APPLIES TO", "scope"),
];

const PLUGINS: [Column; 5] = [
    ("NAME", "name"),
    ("VERSION", "version"),
    ("PRIORITY", "priority"),
    ("REVISION", "revision"),
    ("ERROR", "error"),
];

pub(super) fn list(scope: &ScopeArgs, target: &Target, output: &mut dyn Write) -> Result<(), CommandError> {
    let mut instances = Listing::new();
    let mut ids = ScopeIds::default();
    let is_text = target.output == Output::Text;
    let mut take = |page: Vec<Value>| {
        for mut instance in page {
            ids.add(&instance);
            if let Some(fields) = instance.as_object_mut() {
                // `list` drops the configuration, because it may contain secrets and only `show` can mask them.
                fields.remove("config");
                let is_shown =
                    |field: &str| matches!(field, "name" | "enabled") || scope::FIELDS.contains(&field);
                fields.retain(|field, _| !is_text || is_shown(field));
            }
            instances.push((), &instance);
        }
        Ok(())
    };
    let uploads = if let Some(scope) = Scope::read(scope, target)? {
        take(scope.instances(target)?)?;
        None
    } else {
        target.each_page("/plugins", take)?;
        target.get_if_visible("/troop/plugins")?
    };
    let names = ids.names(target)?;
    let instances = instances.map(|(), mut instance| {
        names.add_to(&mut instance);
        let key = scope::sort_key(&instance);
        if is_text {
            instance = json!({"name": instance["name"], "enabled": instance["enabled"], "scope": key.1});
        }
        (key, instance)
    });
    if !is_text {
        let document = uploads.unwrap_or_else(|| json!({}));
        return instances.print_in(target.output, (document, "instances"), output);
    }
    if let Some(uploads) = &uploads {
        let uploads: PluginList = target.parse(&with_escaped_strings(uploads))?;
        if !uploads.plugins.is_empty() || !uploads.missing.is_empty() {
            output.write_all(uploads_text(&uploads).as_bytes())?;
            if instances.is_empty() {
                return Ok(output.flush()?);
            }
            writeln!(output)?;
        }
    }
    instances.print_table(&INSTANCES, output)
}

pub(super) fn list_uploads(target: &Target, output: &mut dyn Write) -> Result<(), CommandError> {
    target.print(&target.get("/troop/plugins")?, uploads_text, output)
}

pub(super) fn show(
    args: &ShowPluginArgs,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let ShowPluginArgs { name, target, .. } = args;
    let (mut instances, upload) = match Scope::read(&args.scope, target)? {
        Some(scope) => (vec![scope.existing(name, target)?], None),
        None => (
            scope::instances_of(name, target)?,
            target.get_if_visible(&member("/troop/plugins", name))?,
        ),
    };
    if instances.is_empty() && upload.is_none() {
        return Err(scope::not_configured(name, target));
    }
    let mut has_hidden_values = false;
    if !args.show_secrets && !instances.is_empty() {
        let registry = schemas::with_plugin(name, tables, target)?;
        for instance in &mut instances {
            let shown = schemas::masked(&registry, "plugins", instance);
            has_hidden_values |= shown != *instance;
            *instance = shown;
        }
    }
    scope::add_names(&mut instances, target)?;
    let mut sections = Vec::new();
    if let Some(upload) = &upload {
        sections.push(files_text(&target.parse(&with_escaped_strings(upload))?));
    }
    let schema = match schemas::of_plugin(target, name)? {
        Some(document) => FieldSchema::parse(&document),
        None => schemas::of_entity(target, "plugins")?,
    };
    sections.extend(instances.iter().map(|instance| instance_text(&schema, instance)));
    print(
        target.output,
        &document(upload, instances),
        |_| sections.join("\n"),
        output,
    )?;
    if has_hidden_values {
        writeln!(
            errors,
            "troop: values that may be secrets are hidden; --show-secrets prints them"
        )?;
    }
    Ok(())
}

fn document(uploads: Option<Value>, instances: Vec<Value>) -> Value {
    let mut document = uploads.unwrap_or_else(|| json!({}));
    document["instances"] = instances.into();
    document
}

/// Formats a plugin instance as a `#` heading, followed by its fields in the `NAME=VALUE` form that `plugin set`
/// accepts.
fn instance_text(schema: &FieldSchema, instance: &Value) -> String {
    let heading = format!(
        "# {} for {}\n",
        escaped(name_of(instance)),
        scope::text_of(instance)
    );
    let fields = instance.as_object().into_iter().flatten();
    fields
        .filter(|(field, _)| *field != "name" && !scope::FIELDS.contains(&field.as_str()))
        .flat_map(|(field, value)| words(&typed_name(schema, field), schema.member(field), value))
        .fold(heading, |text, word| text + "  " + &word + "\n")
}

fn uploads_text(uploads: &PluginList) -> String {
    uploads_table(&uploads.plugins) + &missing(uploads)
}

/// Renders the table of uploaded plugins. The ERROR column appears only if some plugin has an error, which is rare.
fn uploads_table<Files>(plugins: &[Plugin<Files>]) -> String {
    let rows = plugins.iter().map(|plugin| {
        let Plugin {
            name,
            version,
            priority,
            revision,
            error,
            ..
        } = plugin;
        json!({"name": name, "version": version, "priority": priority, "revision": revision, "error": error})
    });
    let has_errors = plugins.iter().any(|plugin| plugin.error.is_some());
    let columns = if has_errors {
        PLUGINS.len()
    } else {
        PLUGINS.len() - 1
    };
    render(&PLUGINS[..columns], &rows.collect::<Vec<_>>())
}

fn missing(all: &PluginList) -> String {
    let lines = all
        .missing
        .iter()
        .map(|(name, missing)| format!("\n{name} lacks:\n    {}\n", missing.join("\n    ")));
    lines.collect()
}

fn files_text(plugin: &PluginWithCode) -> String {
    let files = plugin.files.iter();
    let files: Vec<Value> = files
        .map(|(path, text)| json!({"path": path, "bytes": text.len()}))
        .collect();
    let mut text = uploads_table(slice::from_ref(plugin));
    text.push('\n');
    text.push_str(&render(&[("FILE", "path"), ("BYTES", "bytes")], &files));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_a_column_for_errors_if_there_are_any() {
        let plugin = Plugin {
            name: "a".to_owned(),
            version: "1.0.0".to_owned(),
            priority: 5,
            files: (),
            revision: 9,
            created_at: 0,
            updated_at: 0,
            error: None,
        };
        let text = uploads_table(slice::from_ref(&plugin));
        assert!(text.contains("REVISION") && !text.contains("ERROR"), "{text}");
        let mut broken = plugin.clone();
        broken.error = Some("a/handler.lua:1: x".to_owned());
        let text = uploads_table(&[plugin, broken]);
        assert!(
            text.contains("ERROR") && text.contains("a/handler.lua:1: x"),
            "{text}"
        );
    }
}
