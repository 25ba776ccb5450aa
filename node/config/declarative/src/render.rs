//! Prints a change set for people and as JSON.
//!
//! ```text
//! + services orders (0855b320-…)
//! ~ plugins rate-limiting (7fb4d9fb-…)
//!     config.minute: 5 -> 10
//! - routes old (481a9539-…)
//! 1 to create, 1 to update, 1 to delete
//! ```
//!
//! Secrets are not shown, because the output ends up in logs of CI pipelines; only the fact that one changed
//! is.

use crate::{
    change::{Change, ChangeSet, ChangeStep},
    changed_references::{NameOf, with_names},
    record_name::record_name,
};
use serde_json::{Value, json};
use std::fmt::Write;
use troop_schema::{
    Auto, Entity, Record, Registry,
    ttl::{EXPIRES_AT, TTL},
};
use troop_stdx::escaped;

/// Values longer than this are truncated in the output.
const SHOWN_MAX_CHARS: usize = 120;

const SECRET_CHANGED: &str = "changed, not shown";

impl ChangeSet {
    /// Renders the change set as JSON: the counts, and each change with its secrets masked.
    pub fn to_json(&self, registry: &Registry) -> Value {
        let (created, updated, deleted) = self.counts();
        let changes = self.changes().iter();
        let changes =
            changes.filter_map(|change| Some(change_json(registry, registry.entity(change.entity)?, change)));
        json!({
            "create": created, "update": updated, "delete": deleted,
            "changes": changes.collect::<Vec<_>>(),
        })
    }

    /// Renders the change set as text, with one line per entity, one line per changed field, and a summary of the
    /// counts.
    pub fn rendered(&self, registry: &Registry) -> String {
        let mut out = String::new();
        for change in self.changes() {
            if let Some(entity) = registry.entity(change.entity) {
                render(&mut out, registry, entity, change, &|entity, id| {
                    self.referred_name(entity, id)
                });
            }
        }
        let (created, updated, deleted) = self.counts();
        let _infallible = writeln!(
            out,
            "{created} to create, {updated} to update, {deleted} to delete"
        );
        out
    }
}

fn render(out: &mut String, registry: &Registry, entity: &Entity, change: &Change, name_of: NameOf<'_>) {
    let (sign, record) = match &change.step {
        ChangeStep::Create { after } => ('+', after),
        ChangeStep::Update { after, .. } => ('~', after),
        ChangeStep::Delete { before } => ('-', before),
    };
    let name = record_name(registry, entity, record).map(|name| format!(" {}", escaped(&name)));
    let name = name.unwrap_or_default();
    let _infallible = writeln!(out, "{sign} {}{name} ({})", change.entity, change.id);
    if let ChangeStep::Update { before, after } = &change.step {
        for field in field_changes(registry, entity, before, after, false) {
            let _infallible = match &field.shown {
                None => writeln!(out, "    {}: {SECRET_CHANGED}", escaped(&field.path)),
                Some((before, after)) => {
                    let (path, [before, after]) = with_names(entity, &field.path, [before, after], name_of);
                    writeln!(
                        out,
                        "    {}: {} -> {}",
                        escaped(&path),
                        shown(&before),
                        shown(&after)
                    )
                }
            };
        }
    }
}

/// A field that differs between two versions of a record.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldChange {
    /// The dotted path of the field, such as `config.minute`.
    pub path: String,
    /// The values before and after the change, or `None` if the field is a secret.
    pub shown: Option<(Value, Value)>,
}

/// Returns the fields that differ between two versions of an entity, except its update time.
pub fn field_changes(
    registry: &Registry,
    entity: &Entity,
    before: &Record,
    after: &Record,
    with_secrets: bool,
) -> Vec<FieldChange> {
    let redacted = |record: &Record| {
        let record = record.clone();
        Value::Object(if with_secrets {
            record
        } else {
            registry.redacted(entity, record)
        })
    };
    let sides = Sides {
        before: &Value::Object(before.clone()),
        after: &Value::Object(after.clone()),
        shown_before: &redacted(before),
        shown_after: &redacted(after),
    };
    let mut changes = Vec::new();
    fields(&mut changes, entity, &sides);
    changes
}

fn change_json(registry: &Registry, entity: &Entity, change: &Change) -> Value {
    let redacted = |record: &Record| Value::Object(registry.redacted(entity, record.clone()));
    let (step, before, after) = match &change.step {
        ChangeStep::Create { after } => ("create", Value::Null, redacted(after)),
        ChangeStep::Update { before, after } => ("update", redacted(before), redacted(after)),
        ChangeStep::Delete { before } => ("delete", redacted(before), Value::Null),
    };
    json!({ "step": step, "entity": change.entity, "id": change.id.to_string(), "before": before, "after": after })
}

/// A value before and after a change, each in both its real and its masked form.
struct Sides<'v> {
    before: &'v Value,
    after: &'v Value,
    shown_before: &'v Value,
    shown_after: &'v Value,
}

impl<'v> Sides<'v> {
    fn member(&self, name: &str) -> Sides<'v> {
        Sides {
            before: member(self.before, name),
            after: member(self.after, name),
            shown_before: member(self.shown_before, name),
            shown_after: member(self.shown_after, name),
        }
    }

    /// Returns the sorted names of the members of both versions, or `None` unless both are objects.
    fn names(&self) -> Option<Vec<&'v String>> {
        let (before, after) = (self.before.as_object()?, self.after.as_object()?);
        let only_after = after.keys().filter(|name| !before.contains_key(*name));
        let mut names: Vec<_> = before.keys().chain(only_after).collect();
        names.sort();
        Some(names)
    }
}

fn member<'v>(value: &'v Value, name: &str) -> &'v Value {
    value.get(name).unwrap_or(&Value::Null)
}

/// Appends the changed fields of an entity to `out`, except its update time.
fn fields(out: &mut Vec<FieldChange>, entity: &Entity, sides: &Sides<'_>) {
    let clock = |name: &str| {
        let mut filled = entity.self_filled_fields();
        filled.any(|(field, auto)| field == name && auto == Auto::UpdatedAt)
    };
    let mut names = sides.names().unwrap_or_default();
    // A missing expiry time is not a change if there is a new `ttl`, because the node computes the expiry time from it.
    if entity.has_ttl() && sides.after.get(TTL).is_some() && sides.after.get(EXPIRES_AT).is_none() {
        names.retain(|name| *name != EXPIRES_AT);
    }
    for name in names.into_iter().filter(|name| !clock(name)) {
        difference(out, name, &sides.member(name));
    }
}

fn difference(out: &mut Vec<FieldChange>, path: &str, sides: &Sides<'_>) {
    if sides.before == sides.after {
        return;
    }
    if let Some(names) = sides.names() {
        for name in names {
            difference(out, &format!("{path}.{name}"), &sides.member(name));
        }
        return;
    }
    let is_secret = sides.shown_before == sides.shown_after;
    out.push(FieldChange {
        path: path.to_owned(),
        shown: (!is_secret).then(|| (sides.shown_before.clone(), sides.shown_after.clone())),
    });
}

fn shown(value: &Value) -> String {
    let text = escaped(&value.to_string()).into_owned();
    match text.char_indices().nth(SHOWN_MAX_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
