//! What a run of the property has seen: the verdicts, the fields that were changed, and the distinct failures.

use super::{
    changes::Change,
    schemas::{Schemas, fields},
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Tally {
    pub seeds: usize,
    verdicts: BTreeMap<String, usize>,
    /// The changes that the node refused, or that changed nothing.
    pub invalid: usize,
    pub applied: usize,
    /// The harmless changes that were not applied, because they could reach other servers than those of the test.
    pub only_previewed: usize,
    /// The changes after which a request fared worse once, but not again on fresh nodes.
    pub unconfirmed: Vec<String>,
    /// The kinds of requests of all seeds, and those among them that always succeeded before the changes.
    pub calls: usize,
    pub successful_calls: usize,
    changed_fields: BTreeSet<String>,
    /// The report of the first failure for each subject of a change.
    pub failures: BTreeMap<String, String>,
}

impl Tally {
    pub fn count(&mut self, change: &Change, verdict: &str) {
        *self.verdicts.entry(verdict.to_owned()).or_default() += 1;
        let fields = change
            .fields
            .iter()
            .map(|field| format!("{} {field}", change.owner));
        self.changed_fields.extend(fields);
    }

    pub fn verdicts(&self, verdict: &str) -> usize {
        self.verdicts.get(verdict).copied().unwrap_or(0)
    }

    pub fn summary(&self, schemas: &Schemas) -> String {
        let mut lines = self.unconfirmed.clone();
        let previews: usize = self.verdicts.values().sum();
        lines.push(format!(
            "{} seeds, {previews} previews, {} invalid changes",
            self.seeds, self.invalid
        ));
        for (verdict, count) in &self.verdicts {
            lines.push(format!(
                "{verdict}: {count} ({:.1} %)",
                *count as f64 * 100.0 / previews as f64
            ));
        }
        lines.push(format!(
            "of the harmless changes, {} were applied, {} were only previewed, and {} looked harmful only once",
            self.applied, self.only_previewed, self.unconfirmed.len()
        ));
        lines.push(format!(
            "{} of {} kinds of requests succeeded before the changes",
            self.successful_calls, self.calls
        ));
        let entities = schemas
            .entities
            .iter()
            .map(|(name, entity)| (name, &entity.schema));
        let mut unchanged = Vec::new();
        for (owner, schema) in entities.chain(&schemas.plugins) {
            unchanged.extend(
                fields(schema)
                    .iter()
                    .map(|path| format!("{owner} {}", path.join("."))),
            );
        }
        let total = unchanged.len();
        unchanged.retain(|field| !self.changed_fields.contains(field));
        lines.push(format!(
            "{} of {total} fields had a valid change",
            total - unchanged.len()
        ));
        // The list is of use only after a long run.
        if unchanged.len() * 4 < total {
            lines.push(format!("fields without a valid change: {}", unchanged.join("; ")));
        }
        lines.join("\n")
    }
}
