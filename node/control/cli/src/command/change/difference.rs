//! The diff of a batch of writes: old and new values with secrets hidden, in the format of `troop config diff`. Unlike
//! the diff of a file, it also shows the values of new entities and never truncates a value.

use std::collections::HashSet;

use serde_json::{Value, json};
use troop_api_types::changes::BatchResponse;
use troop_declarative::{FieldChange, field_changes, record_name};
use troop_schema::{Entity, MASK, Record, Registry, ttl::TTL};
use troop_stdx::escaped;

use crate::args::Target;
use crate::batch::Batch;
use crate::command::referred_names::ReferredNames;
use crate::edit::{FieldSchema, Kind};

/// The maximum length of a list or string that the diff shows in full. For longer values, only the elements or lines
/// that differ are shown.
const INLINE_MAX_CHARS: usize = 120;

/// The fields that the node generates. The diff of a new entity omits them.
const GENERATED: [&str; 3] = ["id", "created_at", "updated_at"];

/// The member in which the result of a key rotation lists the old keys.
const REPLACED: &str = "replaced";

pub(super) struct Difference<'a> {
    registry: &'a Registry,
    changes: Vec<EntityChange<'a>>,
}

struct EntityChange<'a> {
    entity: &'a Entity,
    before: Option<Record>,
    after: Option<Record>,
    /// The lines that list the changed fields, printed below the line that names the entity.
    lines: Vec<String>,
}

impl<'a> Difference<'a> {
    pub(super) fn of(
        batch: &Batch,
        response: &BatchResponse,
        registry: &'a Registry,
        target: &Target,
    ) -> Self {
        let names = ReferredNames::new(Some(target), response.results.iter().map(|result| &result.body));
        let written = batch.operations.iter().enumerate().filter_map(|(at, operation)| {
            let before = operation.before.as_ref().map(|stored| &stored.record);
            let sent = operation.body.as_ref().map(|body| (body, response.body(at)));
            EntityChange::of(registry, operation.entity, before, sent, &names)
        });
        let replaced = batch.operations.iter().zip(&response.results).flat_map(|(operation, result)| {
            result.body[REPLACED].as_array().into_iter().flatten().filter_map(|key| {
                let with = |ttl: &str| json!({"id": key["id"], "consumer": result.body["consumer"], TTL: key[ttl]});
                let (before, after) = (with("previous_ttl"), with(TTL));
                EntityChange::of(registry, operation.entity, Some(&before), (key[TTL] != 0).then_some((&after, &after)), &names)
            })
        });
        let cascaded = batch.cascaded.iter();
        let cascaded = cascaded
            .filter_map(|(entity, record)| EntityChange::of(registry, entity, Some(record), None, &names));
        Difference {
            registry,
            changes: written.chain(replaced).chain(cascaded).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn text(&self) -> String {
        let lines = self.changes.iter().flat_map(|change| {
            let record = change.record();
            let name = record_name(self.registry, change.entity, record);
            let heading = format!(
                "{} {}{} ({})",
                change.step().0,
                change.entity.name(),
                name.map(|name| format!(" {name}")).unwrap_or_default(),
                record.get("id").and_then(Value::as_str).unwrap_or("-"),
            );
            [heading]
                .into_iter()
                .chain(change.lines.iter().map(|line| format!("    {line}")))
        });
        lines.map(|line| format!("{}\n", escaped(&line))).collect()
    }

    pub(super) fn counts(&self) -> String {
        let [create, update, delete] = ["create", "update", "delete"].map(|step| self.count(step));
        format!("{create} to create, {update} to update, {delete} to delete\n")
    }

    pub(super) fn to_json(&self) -> Value {
        let changes = self.changes.iter().map(|change| {
            let shown = |record: &Option<Record>| {
                record
                    .clone()
                    .map(|record| self.registry.redacted(change.entity, record))
            };
            json!({
                "step": change.step().1, "entity": change.entity.name(), "id": change.record().get("id"),
                "before": shown(&change.before), "after": shown(&change.after),
            })
        });
        json!({
            "create": self.count("create"), "update": self.count("update"), "delete": self.count("delete"),
            "changes": changes.collect::<Vec<_>>(),
        })
    }

    fn count(&self, step: &str) -> usize {
        self.changes
            .iter()
            .filter(|change| change.step().1 == step)
            .count()
    }
}

impl<'a> EntityChange<'a> {
    /// Computes the change to one entity, or `None` if nothing changes. `sent` holds the request body and the resulting
    /// entity, and is `None` for a deletion.
    fn of(
        registry: &'a Registry,
        entity: &str,
        before: Option<&Value>,
        sent: Option<(&Value, &Value)>,
        names: &ReferredNames<'_>,
    ) -> Option<Self> {
        let entity = registry.entity(entity)?;
        let record = before.or(sent.map(|(_, after)| after))?;
        let plugin = record["name"].as_str().filter(|_| entity.name() == "plugins");
        let schema = FieldSchema::parse(
            &registry
                .document_with_unlisted(entity, plugin)
                .unwrap_or_default(),
        );
        // The remaining TTL decreases over time, so it is left out of the comparison unless the request sets it.
        let keeps_ttl = before.is_some() && sent.is_some_and(|(body, _)| body.get(TTL).is_none());
        let comparable = |record: &Value| {
            let mut record = record.clone();
            schema.drop_deprecated(&mut record);
            let mut record = record.as_object().cloned().unwrap_or_default();
            record.retain(|name, _| name != REPLACED && (!keeps_ttl || name != TTL));
            record
        };
        let (old, new) = (before.map(comparable), sent.map(|(_, after)| comparable(after)));
        let mut lines = Vec::new();
        if let (Some(old), Some(new), Some((body, after))) = (&old, &new, sent) {
            let mut fields = field_changes(registry, entity, old, new, false);
            add_hidden_changes("", body, (record, after), &mut fields);
            for field in &mut fields {
                if let Some((old, new)) = &field.shown {
                    let (path, [old, new]) = names.shown(entity.name(), &field.path, [old, new]);
                    *field = FieldChange {
                        path,
                        shown: Some((old, new)),
                    };
                }
            }
            lines = fields.iter().flat_map(changed_lines).collect();
            if lines.is_empty() {
                return None;
            }
        } else if let Some(new) = &new {
            let name = record_name(registry, entity, new);
            let is_in_heading = |field: &str, value: &Value| {
                (field == "name" || Some(field) == entity.endpoint_key()) && value.as_str() == name.as_deref()
            };
            for (field, value) in &registry.redacted(entity, new.clone()) {
                if !GENERATED.contains(&field.as_str()) && !is_in_heading(field, value) {
                    let (_, [value]) = names.shown(entity.name(), field, [value]);
                    add_new_values(field, schema.member(field), &value, &mut lines);
                }
            }
        }
        Some(EntityChange {
            entity,
            before: old,
            after: new,
            lines,
        })
    }

    fn record(&self) -> &Record {
        let record = self.after.as_ref().or(self.before.as_ref());
        record.expect("invariant: an entity exists before or after its change")
    }

    fn step(&self) -> (char, &'static str) {
        match (&self.before, &self.after) {
            (None, _) => ('+', "create"),
            (_, Some(_)) => ('~', "update"),
            (_, None) => ('-', "delete"),
        }
    }
}

/// Adds the secrets that `body` replaces to the changed `fields`. A role that may not read secrets gets the same
/// asterisks before and after the write, so a plain comparison would miss these changes.
fn add_hidden_changes(
    prefix: &str,
    body: &Value,
    (before, after): (&Value, &Value),
    fields: &mut Vec<FieldChange>,
) {
    for (name, sent) in body.as_object().into_iter().flatten() {
        let Some(new) = after.get(name).filter(|new| *new != sent) else {
            continue;
        };
        let path = format!("{prefix}{name}");
        // A role that may not read secrets gets null for the configuration of a plugin that the node does not know.
        let is_hidden = new.to_string().contains(MASK) || (new.is_null() && sent.is_object());
        if sent.is_object() && new.is_object() {
            add_hidden_changes(&format!("{path}."), sent, (&before[name], new), fields);
        } else if is_hidden && before[name] == *new {
            fields.push(FieldChange { path, shown: None });
        }
    }
}

fn changed_lines(FieldChange { path, shown }: &FieldChange) -> Vec<String> {
    /// Nobody can compare the order of longer lists by eye.
    const REORDERED_MAX: usize = 30;
    let Some((old, new)) = shown else {
        return vec![format!("{path}: changed, not shown")];
    };
    let inline = vec![format!("{path}: {old} -> {new}")];
    let is_short = [old, new]
        .iter()
        .all(|value| value.to_string().chars().count() <= INLINE_MAX_CHARS);
    let (Some(old), Some(new), false) = (parts(old), parts(new), is_short) else {
        return inline;
    };
    let mut lines = vec![format!("{path}:")];
    for (sign, side, other) in [('-', &old, &new), ('+', &new, &old)] {
        let other: HashSet<&String> = other.iter().collect();
        let only_here = side.iter().filter(|part| !other.contains(part));
        lines.extend(only_here.map(|part| format!("  {sign} {part}")));
    }
    // No element was added or removed, so only their order or the number of duplicates differs.
    match lines.len() {
        1 if new.len() > REORDERED_MAX => {
            vec![format!("{path}: the same {} values in another order", new.len())]
        }
        1 => inline,
        _ => lines,
    }
}

/// Splits a list into its elements, or a multi-line string into its lines. Returns `None` for any other value.
fn parts(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Array(elements) => Some(elements.iter().map(Value::to_string).collect()),
        Value::String(text) if text.contains('\n') => Some(text.lines().map(str::to_owned).collect()),
        _ => None,
    }
}

/// Adds a diff line for each field of a new entity whose value is not the default.
fn add_new_values(path: &str, field: &FieldSchema, value: &Value, lines: &mut Vec<String>) {
    match (&field.kind, value) {
        _ if *value == field.default => {}
        (Kind::Record(_) | Kind::Map(_) | Kind::Foreign(_) | Kind::Unknown, Value::Object(members)) => {
            for (name, member) in members {
                add_new_values(&format!("{path}.{name}"), field.member(name), member, lines);
            }
        }
        _ => lines.push(format!("{path}: {value}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_shows_the_elements_that_come_and_go() {
        let list = |first: u32| {
            (first..first + 40)
                .map(|last| format!("10.0.0.{last}"))
                .collect::<Value>()
        };
        let change = FieldChange {
            path: "deny".to_owned(),
            shown: Some((list(1), list(2))),
        };
        assert_eq!(
            changed_lines(&change),
            ["deny:", r#"  - "10.0.0.1""#, r#"  + "10.0.0.41""#]
        );
    }
}
