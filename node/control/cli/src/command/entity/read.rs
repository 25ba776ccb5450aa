//! The `list` and `show` subcommands for entities. Text output replaces ids with names, and `show` prints the fields in
//! the `NAME=VALUE` form that `set` accepts.

use std::collections::HashMap;
use std::io::Write;

use serde_json::{Value, json};
use troop_schema::{Entity, Registry, backend_services};
use troop_stdx::escaped;
use troop_web::query::encoded;

use super::effects;
use crate::args::{Output, Target};
use crate::columns::{Column, cell, print, render};
use crate::command::{schemas, target_health};
use crate::edit::words;
use crate::error::CommandError;
use crate::records::{id_of, name_of};

/// All possible columns of `list`. A column is shown only if at least one entity has a value in it.
const COLUMNS: [Column; 16] = [
    ("NAME", "name"),
    ("CUSTOM ID", "custom_id"),
    ("HOSTS", "hosts"),
    ("PATHS", "paths"),
    ("METHODS", "methods"),
    ("HEADERS", "headers"),
    ("EXPRESSION", "expression"),
    ("SERVICE", "service"),
    ("BACKENDS", "backends"),
    ("PROTOCOL", "protocol"),
    ("HOST", "host"),
    ("PORT", "port"),
    ("PATH", "path"),
    ("ENABLED", "enabled"),
    ("ALGORITHM", "algorithm"),
    ("TAGS", "tags"),
];

/// The types of child entities that `show` lists by name. Credentials are left out, because some of them are identified
/// by their secret.
const CHILDREN: [&str; 3] = ["routes", "plugins", "targets"];

pub(super) fn list(
    registry: &Registry,
    entity: &Entity,
    tags: &[String],
    target: &Target,
    output: &mut dyn Write,
) -> Result<(), CommandError> {
    let mut path = format!("/{}", entity.admin_path());
    if !tags.is_empty() {
        path += &format!("?tags={}", encoded(&tags.join(",")));
    }
    let masked = |record: &Value| schemas::masked(registry, entity.name(), record);
    let mut records = Vec::from_iter(target.all(&path)?.iter().map(masked));
    records.sort_by(|a, b| name_of(a).cmp(name_of(b)));
    if target.output != Output::Text {
        return print(
            target.output,
            &json!({"data": records}),
            |_| String::new(),
            output,
        );
    }
    name_references(entity, &mut records, target)?;
    let rows: Vec<Value> = records.iter().map(row).collect();
    let mut columns = COLUMNS.to_vec();
    columns.retain(|(_, field)| *field == "name" || rows.iter().any(|row| !row[*field].is_null()));
    Ok(output.write_all(render(&columns, &rows).as_bytes())?)
}

pub(super) fn show(
    registry: &Registry,
    entity: &Entity,
    record: &Value,
    target: &Target,
    output: &mut dyn Write,
) -> Result<(), CommandError> {
    let mut record = schemas::masked(registry, entity.name(), record);
    let path = format!("/{}/{}", entity.admin_path(), id_of(&record));
    let mut lines = Vec::new();
    if target.output == Output::Text {
        name_references(entity, std::slice::from_mut(&mut record), target)?;
        let schema = schemas::of_entity(target, entity.name())?;
        let fields = record.as_object().into_iter().flatten();
        lines.extend(fields.flat_map(|(name, value)| words(name, schema.member(name), value)));
    }
    let children = registry.children(entity.name()).iter();
    for child in children.filter(|child| CHILDREN.contains(&child.entity)) {
        let mut found = target.all(&format!("{path}/{}", child.entity))?;
        found.retain(|child| child["enabled"] != false);
        let mut names: Vec<&str> = found.iter().map(name_of).collect();
        names.sort_unstable();
        if !names.is_empty() {
            lines.push(format!("# {}: {}", child.entity, escaped(&names.join(", "))));
        }
        record[child.entity] = json!(names);
    }
    lines.extend(effects::of(entity.name(), &mut record, target)?);
    let mut text = lines.join("\n") + "\n";
    if entity.name() == "upstreams" {
        let targets = target_health::targets(id_of(&record), target)?;
        text = text + "\n" + &target_health::text(&targets);
        record["target_health"] = targets.into();
    }
    print(target.output, &record, |_| text, output)
}

fn name_references(entity: &Entity, records: &mut [Value], target: &Target) -> Result<(), CommandError> {
    for foreign in entity.foreigns() {
        // Skip references that have no column, such as certificates, which have no names.
        if COLUMNS.iter().all(|(_, field)| *field != foreign.field) {
            continue;
        }
        let ids = records
            .iter()
            .filter_map(|record| record[foreign.field]["id"].as_str());
        let others = target.with_ids(&format!("/{}", foreign.reference), &ids.collect())?;
        let names: HashMap<&str, &str> = others
            .iter()
            .map(|other| (id_of(other), name_of(other)))
            .collect();
        for record in &mut *records {
            if let Some(id) = record[foreign.field]["id"].as_str() {
                let name = json!(names.get(id).copied().unwrap_or(id));
                record[foreign.field] = name;
            }
        }
    }
    Ok(())
}

fn row(record: &Value) -> Value {
    let cells = COLUMNS.iter().map(|&(_, field)| {
        let value = match (field, &record[field]) {
            ("name", _) => json!(name_of(record)),
            ("backends", Value::Array(_)) => {
                let services = record.as_object().into_iter().flat_map(backend_services);
                json!(services.collect::<Vec<_>>().join(", "))
            }
            ("headers", Value::Object(headers)) => {
                let header = |(name, values): (&String, &Value)| {
                    format!("{name}: {}", joined(values.as_array().map_or(&[], Vec::as_slice)))
                };
                json!(headers.iter().map(header).collect::<Vec<_>>().join("; "))
            }
            (_, Value::Array(list)) => json!(joined(list)),
            (_, value) => value.clone(),
        };
        (field, value)
    });
    cells.collect()
}

fn joined(list: &[Value]) -> String {
    let cells: Vec<String> = list.iter().map(|element| cell(Some(element))).collect();
    cells.join(", ")
}
