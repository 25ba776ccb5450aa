//! Generates the reference page of entities from their schemas. A test compares the result with the file in the manual,
//! and `./ci fix` writes that file.

use crate::entities;
use std::fmt::Write as _;
use troop_schema::{Entity, Registry, page};

const ENTITIES: &str = "# Entities

This page lists the fields of each entity. `GET /schemas/{entity}` returns a schema as JSON, and
`GET /openapi.json` describes every request. A field that is not marked as required may be null. Each field of a
nested object (a record) has its own row; `[]` stands for the items of a list. In addition to the rules listed here,
troop validates formats, such as host names, and some combinations of fields.
";

pub fn entities(registry: &Registry) -> String {
    let mut text = ENTITIES.to_owned();
    for entity in registry.entities() {
        section(registry, entity, &mut text).expect("invariant: writing to a String cannot fail");
    }
    text
}

fn section(registry: &Registry, entity: &Entity, text: &mut String) -> std::fmt::Result {
    writeln!(text, "\n## {}\n", entity.name())?;
    let derived = entities::derived(registry);
    let paths = derived
        .iter()
        .filter(|(_, entities)| entities.entity == entity.name());
    for (path, entities) in paths {
        let methods: Vec<String> = entities.methods().iter().map(ToString::to_string).collect();
        writeln!(text, "* `{path}`: {}", methods.join(", "))?;
    }
    if let Some(key) = entity.endpoint_key() {
        writeln!(text, "\nIn a URL, identify the entity by `id` or by `{key}`.")?;
    }
    if let Some(key) = entity.nested_key().filter(|_| entity.endpoint_key().is_none()) {
        writeln!(
            text,
            "\nIn a URL, identify the entity by `id` or by `{key}`. `{key}` works only in URLs that include the parent entity."
        )?;
    }
    if let Some(names) = entity.names() {
        writeln!(
            text,
            "\nIn a URL, identify the entity by `id` or by one of its `{}`.",
            names.field
        )?;
    }
    if let Some(fields) = entity.unique_together() {
        let all: Vec<_> = fields.iter().copied().chain(entity.key_extension()).collect();
        writeln!(
            text,
            "\nThe combination of these fields must be unique: `{}`.",
            all.join("`, `")
        )?;
    }
    write!(text, "\n{}", page::entity(entity))
}
