//! The `list` and `show` subcommands for entities. Text output replaces ids with names, and `show` prints the fields in
//! the `NAME=VALUE` form that `set` accepts.

use std::collections::{BTreeSet, HashMap};
use std::io::Write;

use serde_json::{Value, json};
use troop_schema::{Entity, Registry, backend_services};
use troop_stdx::escaped;
use troop_web::query::encoded;

use super::effects;
use crate::args::{Output, Target};
use crate::columns::{Column, cell, print};
use crate::command::{schemas, target_health};
use crate::edit::words;
use crate::error::CommandError;
use crate::listing::Listing;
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
    let mut listing = Listing::new();
    let mut filled = BTreeSet::from(["name"]);
    let mut services = BTreeSet::new();
    target.each_page(&path, |page| {
        for record in &page {
            let record = schemas::masked(registry, entity.name(), record);
            let name = Box::<str>::from(name_of(&record));
            if target.output == Output::Text {
                let cells = Vec::from_iter(cells(&record));
                filled.extend(cells.iter().map(|(field, _)| *field));
                services.extend(service_of(&record));
                listing.push(name, &Value::from_iter(cells));
            } else {
                listing.push(name, &record);
            }
        }
        Ok(())
    })?;
    if !services.is_empty() {
        let names = target.names("/services", &services)?;
        listing = listing.map(|name, mut row| {
            name_service(&mut row, &names);
            (name, row)
        });
    }
    let mut columns = COLUMNS.to_vec();
    columns.retain(|(_, field)| filled.contains(field));
    listing.print(target.output, &columns, output)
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
        let names = target.names("/services", &service_of(&record).into_iter().collect())?;
        name_service(&mut record, &names);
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

/// Returns the id of a route's service. The other references of entities lead to certificates, which have no names.
fn service_of(record: &Value) -> Option<String> {
    record["service"]["id"].as_str().map(str::to_owned)
}

fn name_service(record: &mut Value, names: &HashMap<String, String>) {
    if let Some(id) = service_of(record) {
        record["service"] = json!(names.get(&id).unwrap_or(&id));
    }
}

/// Returns the cells of an entity's row that are not empty, each with its field.
fn cells(record: &Value) -> impl Iterator<Item = (&'static str, Value)> {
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
    cells.filter(|(_, value)| !value.is_null())
}

fn joined(list: &[Value]) -> String {
    let cells: Vec<String> = list.iter().map(|element| cell(Some(element))).collect();
    cells.join(", ")
}
