//! Finds later writes that would be lost if one revision were undone. Comparing values is not enough to find them,
//! because a later write may have changed a field and then set it back to that revision's value.

use super::{
    changed_records::{ChangedRecord, changed_at},
    rollback::named,
};
use crate::error::ApiError;
use crate::history_events::each_event;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap, HashSet};
use troop_catalog::Catalog;
use troop_schema::Record;
use troop_stdx::clock::now_ms;
use troop_store::{EventBody, ReadView, Revision};
use uuid::Uuid;

/// The path to a nested field, as a list of field names. An empty path means the whole entity.
type Path = Vec<String>;

/// Returns the later writes that undoing revision `only` would overwrite, each with its revision and a description such
/// as `services/orders (port)`. Revisions in `ignored` are skipped, and so are the entities in `kept`, which the undo
/// leaves alone. The search stops at the first conflicting revision that is not in `pending`.
pub(crate) fn later_writes(
    catalog: &Catalog,
    view: &dyn ReadView,
    only: Revision,
    (ignored, pending): (&HashSet<Revision>, &HashSet<Revision>),
    kept: &HashSet<(&'static str, Uuid)>,
) -> Result<Vec<(Revision, String)>, ApiError> {
    let history = view.history();
    let mut changed = changed_at(catalog, view, only)?;
    changed
        .records
        .retain(|record| !kept.contains(&(record.entity, record.id)));
    let by_id = |record: &ChangedRecord| ((record.entity, record.id), *record);
    let records: HashMap<(&str, Uuid), ChangedRecord> = changed.records.iter().map(by_id).collect();
    let mut later = Vec::new();
    each_event(history, (only, view.revision()), &mut |event| {
        if let EventBody::Crud { schema, id, .. } = &event.body
            && !ignored.contains(&event.revision)
            && let Some(record) = records.get(&(schema.as_str(), Uuid::from_slice(id).unwrap_or_default()))
        {
            later.push((*record, record.at(event)));
        }
    })?;
    let mut found: Vec<(Revision, String)> = Vec::new();
    for (record, write) in later {
        let revision = write.last.revision;
        if found.last().is_some_and(|(last, _)| *last == revision) {
            continue;
        }
        let Some(path) = overlap(catalog, view, record, write)? else {
            continue;
        };
        let name = named(catalog, history, record.entity, record.id, only)?;
        let text = match path.is_empty() {
            true => name,
            false => format!("{name} ({})", path.join(".")),
        };
        found.push((revision, text));
        if !pending.contains(&revision) {
            break;
        }
    }
    Ok(found)
}

/// Returns a field that the later `write` changed and that undoing `change` would also have to change, if there is one.
fn overlap(
    catalog: &Catalog,
    view: &dyn ReadView,
    change: ChangedRecord,
    write: ChangedRecord,
) -> Result<Option<Path>, ApiError> {
    let history = view.history();
    let plain = |record: Option<Record>| {
        let plain = record.map(|record| catalog.without_clocks(change.entity, record));
        plain
            .transpose()
            .map(|record| record.map_or(Value::Null, Value::Object))
    };
    let (before, after) = (plain(change.before(history)?)?, plain(change.after(history)?)?);
    let now = plain(catalog.stored(view, change.entity, change.id, now_ms())?)?;
    let (old, new) = (plain(write.before(history)?)?, plain(write.after(history)?)?);
    Ok(first_overlap([&before, &after, &now], [&old, &new]))
}

fn first_overlap([before, after, now]: [&Value; 3], [old, new]: [&Value; 2]) -> Option<Path> {
    let overlaps = |one: &Path, others: &[Path]| {
        let mut others = others.iter();
        others.any(|other| one.starts_with(other) || other.starts_with(one))
    };
    let (mut to_undo, not_as_before) = (differences(before, after), differences(before, now));
    to_undo.retain(|path| overlaps(path, &not_as_before));
    differences(old, new)
        .into_iter()
        .find(|path| overlaps(path, &to_undo))
}

/// Returns the paths of all fields that differ between two values. An array is compared as a single value.
fn differences(one: &Value, other: &Value) -> Vec<Path> {
    let (Value::Object(fields), Value::Object(others)) = (one, other) else {
        return if one == other {
            Vec::new()
        } else {
            vec![Path::new()]
        };
    };
    let names: BTreeSet<&String> = fields.keys().chain(others.keys()).collect();
    let mut paths = Vec::new();
    for name in names {
        for mut path in differences(&one[name], &other[name]) {
            path.insert(0, name.clone());
            paths.push(path);
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Checks which field conflicts with undoing the change from `before` to `after`. Later writes lead from `after`
    /// through `between` to `now`, and only the last of them is examined.
    #[track_caller]
    fn check([before, after, between, now]: [Value; 4], expected: Option<&str>) {
        let found = first_overlap([&before, &after, &now], [&between, &now]);
        assert_eq!(found.map(|path| path.join(".")).as_deref(), expected);
    }

    #[test]
    fn only_writes_of_fields_that_the_undo_would_change_are_in_its_way() {
        let c = |x: u8, y: u8| json!({"c": {"x": x, "y": y}});
        check([c(1, 1), c(2, 1), c(2, 1), c(2, 5)], None);
        check([c(1, 1), c(2, 1), c(2, 1), c(3, 1)], Some("c.x"));
        check([c(1, 1), c(2, 1), c(3, 1), c(2, 1)], Some("c.x"));
        check([c(1, 1), c(2, 2), c(2, 2), c(1, 2)], None);
        check([c(1, 1), c(2, 1), c(2, 1), Value::Null], Some(""));
        check([Value::Null, c(2, 1), c(2, 1), c(2, 5)], Some("c.y"));
        check([Value::Null, c(2, 1), c(2, 1), Value::Null], None);
        check([c(1, 1), Value::Null, Value::Null, c(1, 5)], Some(""));
    }
}
