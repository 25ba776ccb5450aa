//! Finds the values in nested records, such as a plugin's `config`, that are generated if a client does not send them.
//! Whoever applies the same input again keeps the stored values there, so that no secret changes by chance.

use crate::{
    entity::Entity,
    field::{Auto, Field, Kind},
    record::{Record, value_at},
};
use serde_json::Value;

impl Entity {
    /// Returns the dotted paths of the nested values in `record` that were generated, because `given` lacks them.
    /// [`Entity::self_filled_fields`] has the fields at the top level.
    pub fn generated_paths(&self, record: &Record, given: &Record) -> Vec<String> {
        let mut paths = Vec::new();
        for (name, field) in self.layers(record).fields() {
            add_paths(field, &mut vec![name], &mut paths);
        }
        paths.retain(|path| value_at(given, path).is_null() && !value_at(record, path).is_null());
        paths
    }

    /// Replaces the values at `paths`, which [`Entity::generated_paths`] has returned, with those of `stored`.
    pub fn keep_generated(&self, record: &mut Record, paths: &[String], stored: &Record) {
        if paths.is_empty() {
            return;
        }
        // The stored record may be an instance of another plugin, in which the same path means something else.
        let in_stored = self.generated_paths(stored, &Record::new());
        for path in paths.iter().filter(|path| in_stored.contains(path)) {
            if let Some(value) = value_at_mut(record, path) {
                value.clone_from(value_at(stored, path));
            }
        }
    }
}

/// Adds the paths of the generated fields below `field`, which is at `path`.
fn add_paths(field: &Field, path: &mut Vec<&'static str>, paths: &mut Vec<String>) {
    let Kind::Record(shape) = &field.kind else {
        return;
    };
    for (name, inner) in shape.fields() {
        path.push(name);
        if inner.auto.is_some_and(|auto| auto != Auto::UpdatedAt) {
            paths.push(path.join("."));
        }
        add_paths(inner, path, paths);
        path.pop();
    }
}

fn value_at_mut<'r>(record: &'r mut Record, path: &str) -> Option<&'r mut Value> {
    let mut names = path.split('.');
    let first = record.get_mut(names.next()?)?;
    names.try_fold(first, |value, name| value.get_mut(name))
}
