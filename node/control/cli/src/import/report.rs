//! The report of an import, with the outcome for each entity, as text and as JSON.

use crate::columns;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use troop_api_types::impact::Impact;
use troop_api_types::import::{EntityCounts, ImportReport, LackingPlugin, RefusedRecord, SkippedCollection};
use troop_schema::Record;
use troop_stdx::escaped;

/// The maximum number of refused entities in the text report. `--output json` lists all of them.
const SHOWN_MAX: usize = 50;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Created,
    Changed,
    Unchanged,
    Refused(String),
    /// An earlier import brought the entity, and the source no longer has it.
    Deleted,
    /// The entity should have been deleted, and stays for this reason.
    NotDeleted(String),
}

/// The foreign key fields through which a plugin can be attached to another entity.
const PLUGIN_PARENTS: [&str; 4] = ["route", "service", "consumer", "consumer_group"];

#[derive(Debug)]
struct RefusedPlugin {
    parents: Vec<String>,
    /// The plugin's name and the reason why it was refused.
    text: String,
}

#[derive(Debug)]
pub(super) struct EntityReport {
    entity: &'static str,
    found: usize,
    created: usize,
    changed: usize,
    unchanged: usize,
    deleted: usize,
    refused: Vec<RefusedRecord>,
    refused_active_plugins: Vec<RefusedPlugin>,
}

impl EntityReport {
    pub(super) fn add(&mut self, record: &Record, outcome: Outcome) {
        self.found += usize::from(!matches!(outcome, Outcome::Deleted | Outcome::NotDeleted(_)));
        match outcome {
            Outcome::Created => self.created += 1,
            Outcome::Changed => self.changed += 1,
            Outcome::Unchanged => self.unchanged += 1,
            Outcome::Deleted => self.deleted += 1,
            Outcome::NotDeleted(reason) => self.refuse(record, format!("not deleted: {reason}")),
            Outcome::Refused(reason) => {
                if self.entity == "plugins" && record.get("enabled") != Some(&json!(false)) {
                    let parent = |field| Some(record.get(field)?.get("id")?.as_str()?.to_owned());
                    self.refused_active_plugins.push(RefusedPlugin {
                        parents: PLUGIN_PARENTS.into_iter().filter_map(parent).collect(),
                        text: escaped(&format!("{}: {reason}", name(record).unwrap_or_default()))
                            .into_owned(),
                    });
                }
                self.refuse(record, reason);
            }
        }
    }

    fn refuse(&mut self, record: &Record, reason: String) {
        self.refused.push(RefusedRecord {
            entity: self.entity.to_owned(),
            id: record.get("id").and_then(Value::as_str).map(str::to_owned),
            name: name(record).map(str::to_owned),
            reason,
        });
    }

    fn row(&self) -> EntityCounts {
        EntityCounts {
            entity: self.entity.to_owned(),
            found: self.found,
            created: self.created,
            changed: self.changed,
            unchanged: self.unchanged,
            deleted: self.deleted,
            refused: self.refused.len(),
        }
    }
}

/// Formats a refused entity as `routes ID (NAME)`.
fn heading(record: &RefusedRecord) -> String {
    let [id, name] = [&record.id, &record.name].map(|text| escaped(text.as_deref().unwrap_or("-")));
    format!("{} {id} ({name})", record.entity)
}

/// Returns a human-readable name of the entity. It never returns an API key or another secret.
pub(super) fn name(record: &Record) -> Option<&str> {
    ["name", "username", "custom_id", "target", "prefix", "group"]
        .into_iter()
        .find_map(|field| record.get(field)?.as_str())
}

#[derive(Debug)]
pub struct Report {
    from: String,
    version: String,
    dry_run: bool,
    entities: Vec<EntityReport>,
    skipped: Vec<(String, usize)>,
    plugins: Vec<LackingPlugin>,
    /// The preview of a dry run, if the cluster has a configuration and the import would change it.
    pub(crate) impact: Option<Impact>,
    /// In a dry run, the reasons why the import needs consent.
    pub(super) needs_consent: Vec<String>,
}

impl Report {
    pub(super) fn new(from: String, version: String, dry_run: bool) -> Self {
        Report {
            from,
            version,
            dry_run,
            entities: Vec::new(),
            skipped: Vec::new(),
            plugins: Vec::new(),
            impact: None,
            needs_consent: Vec::new(),
        }
    }

    pub(super) fn entity(&mut self, entity: &'static str) -> &mut EntityReport {
        if let Some(at) = self.entities.iter().position(|report| report.entity == entity) {
            return &mut self.entities[at];
        }
        self.entities.push(EntityReport {
            entity,
            found: 0,
            created: 0,
            changed: 0,
            unchanged: 0,
            deleted: 0,
            refused: Vec::new(),
            refused_active_plugins: Vec::new(),
        });
        self.entities.last_mut().expect("invariant: one was pushed")
    }

    pub(super) fn skip(&mut self, collections: Vec<(String, usize)>) {
        self.skipped = collections;
    }

    pub(super) fn set_plugins(&mut self, plugins: Vec<LackingPlugin>) {
        self.plugins = plugins;
    }

    /// Describes the source of the import, as in `Kong 3.9 at postgres://HOST:PORT/DATABASE`.
    pub fn origin(&self) -> String {
        format!("Kong {} at {}", escaped(&self.version), escaped(&self.from))
    }

    /// Lists how many entities of each type were imported or already present, as in `services 12, routes 31`.
    pub fn copied(&self) -> String {
        let copied = self.seen().filter_map(|entity_report| {
            let count = entity_report.created + entity_report.changed + entity_report.unchanged;
            (count > 0).then(|| format!("{} {count}", entity_report.entity))
        });
        copied.collect::<Vec<_>>().join(", ")
    }

    /// Returns one line for each refused entity, up to `SHOWN_MAX`, and one for each unsupported collection.
    pub fn not_copied(&self) -> Vec<String> {
        let refused = self.refused().take(SHOWN_MAX);
        let refused = refused.map(|record| format!("{}: {}", heading(record), escaped(&record.reason)));
        let skipped = self.skipped.iter();
        let skipped = skipped.map(|(path, count)| format!("{count} of {path}, which troop does not support"));
        refused.chain(skipped).collect()
    }

    /// Returns the enabled plugins that were refused, each with the reason. The routes and services that they protected
    /// would be unprotected. A plugin is omitted if its parent entity was refused too.
    pub fn refused_active_plugins(&self) -> Vec<&str> {
        let refused: BTreeSet<&str> = self.refused().filter_map(|record| record.id.as_deref()).collect();
        let plugins = self
            .entities
            .iter()
            .flat_map(|report| &report.refused_active_plugins);
        plugins
            .filter(|plugin| !plugin.parents.iter().any(|id| refused.contains(id.as_str())))
            .map(|plugin| plugin.text.as_str())
            .collect()
    }

    pub fn not_taken(&self) -> usize {
        let refused: usize = self
            .entities
            .iter()
            .map(|entity_report| entity_report.refused.len())
            .sum();
        let skipped: usize = self.skipped.iter().map(|(_, count)| count).sum();
        refused + skipped
    }

    /// Returns the report in the form that `troop import --output json` prints.
    pub fn document(&self) -> ImportReport {
        let skipped = self.skipped.iter().cloned();
        ImportReport {
            from: self.from.clone(),
            version: self.version.clone(),
            dry_run: self.dry_run,
            plugins: self.plugins.clone(),
            needs_consent: self.needs_consent.clone(),
            entities: self.seen().map(EntityReport::row).collect(),
            refused: self.refused().cloned().collect(),
            not_taken: skipped
                .map(|(path, records)| SkippedCollection { path, records })
                .collect(),
        }
    }

    fn seen(&self) -> impl Iterator<Item = &EntityReport> {
        self.entities.iter().filter(|entity_report| {
            entity_report.found + entity_report.deleted + entity_report.refused.len() > 0
        })
    }

    fn refused(&self) -> impl Iterator<Item = &RefusedRecord> {
        self.entities
            .iter()
            .flat_map(|entity_report| &entity_report.refused)
    }

    pub(crate) fn text(&self) -> String {
        let verb = if self.dry_run { "would be copied" } else { "copied" };
        let mut text = format!("{verb} from {}\n\n", self.origin());
        let rows: Vec<Value> = self.seen().map(|entity| json!(entity.row())).collect();
        text.push_str(&columns::render(
            &[
                ("ENTITY", "entity"),
                ("FOUND", "found"),
                ("CREATED", "created"),
                ("CHANGED", "changed"),
                ("UNCHANGED", "unchanged"),
                ("DELETED", "deleted"),
                ("REFUSED", "refused"),
            ],
            &rows,
        ));
        let refused: Vec<_> = self.refused().collect();
        for record in refused.iter().take(SHOWN_MAX) {
            text.push_str(&format!(
                "\nrefused: {}\n    {}\n",
                heading(record),
                escaped(&record.reason)
            ));
        }
        if refused.len() > SHOWN_MAX {
            text.push_str(&format!(
                "\n… and {} more; --output json lists all\n",
                refused.len() - SHOWN_MAX
            ));
        }
        for (path, count) in &self.skipped {
            text.push_str(&format!(
                "\nnot taken: {count} of {}, which troop does not support\n",
                escaped(path)
            ));
        }
        text.extend(self.plugins.iter().map(lacking));
        for reason in &self.needs_consent {
            text.push_str(&format!("\nneeds consent: {}\n", escaped(reason)));
        }
        text
    }
}

fn lacking(plugin: &LackingPlugin) -> String {
    let heading = format!(
        "\nplugin {} ({} configured)",
        escaped(&plugin.name),
        plugin.instances
    );
    if !plugin.is_installed {
        return format!(
            "{heading} is not installed\n    if it is written in Lua: `troop plugin check DIR` on its files, then `troop plugin add DIR`\n"
        );
    }
    let lines = plugin
        .missing
        .iter()
        .map(|missing| format!("    {}\n", escaped(missing)));
    format!("{heading} lacks:\n{}", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refuse(entity_report: &mut EntityReport, record: Value) {
        let record = record.as_object().cloned().unwrap();
        entity_report.add(&record, Outcome::Refused("no".to_owned()));
    }

    #[test]
    fn a_refused_plugin_counts_if_it_is_enabled_and_what_it_protects_was_copied() {
        let mut report = Report::new(String::new(), String::new(), false);
        refuse(report.entity("routes"), json!({"id": "refused"}));
        let plugins = report.entity("plugins");
        refuse(plugins, json!({"name": "a", "route": {"id": "refused"}}));
        refuse(plugins, json!({"name": "b", "route": {"id": "copied"}}));
        refuse(plugins, json!({"name": "c", "enabled": true}));
        refuse(plugins, json!({"name": "d", "enabled": false}));
        assert_eq!(report.refused_active_plugins(), ["b: no", "c: no"]);
    }
}
