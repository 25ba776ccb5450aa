//! The warnings about what is stored: about one revision, or about everything. Consumers are not in the model, so they
//! are looked up in the store. All calls block.

use crate::{
    relations::{CHECKED, Check},
    warning::{NAMED, Warning, drop_repeated, names_of},
};
use serde_json::Value;
use std::{cell::RefCell, collections::BTreeMap};
use troop_catalog::{Catalog, CatalogError, decode};
use troop_model::{Model, Subject};
use troop_store::{Event, EventBody, Op, ReadView, Revision, Store, ViewError, read};
use uuid::Uuid;

/// The most entities that are checked for one change, because its response waits for the warnings.
const CHECKED_MAX: usize = 100;
/// A change with more events is not checked: it is a whole document, which was checked when it was loaded.
const EVENTS_MAX: usize = 2_000;

/// The entity and the id of a record, and its JSON before and after a write.
type Change<'c> = (&'c str, &'c [u8], Option<&'c [u8]>, Option<&'c [u8]>);

/// What a revision has written, as far as it is checked.
#[derive(Default)]
pub struct Written {
    entities: Vec<Subject>,
    /// The names and ids that entities have lost, with their collections.
    gone: Vec<(&'static str, String)>,
}

impl Written {
    /// `None` if the revision has nothing to check.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn of(store: &dyn Store, revision: Revision) -> Result<Option<Self>, CatalogError> {
        let events = read(store, |view| {
            let count = view.history().events_of(revision)? as usize;
            if !(1..=EVENTS_MAX).contains(&count) {
                return Ok::<_, ViewError>(Vec::new());
            }
            view.history().from(revision, 0, count)
        })?;
        Written::of_events(&events, revision)
    }

    /// The same for events that were read already. Those of other revisions are ignored.
    ///
    /// # Errors
    /// If a record cannot be decoded.
    pub fn of_events(events: &[Event], revision: Revision) -> Result<Option<Self>, CatalogError> {
        let changes = events
            .iter()
            .filter(|event| event.revision == revision)
            .filter_map(|event| {
                let EventBody::Crud {
                    schema,
                    id,
                    entity,
                    old_entity,
                    ..
                } = &event.body
                else {
                    return None;
                };
                Some((schema.as_str(), &id[..], old_entity.as_deref(), entity.as_deref()))
            });
        Written::of_changes(changes)
    }

    /// The same for ops that are not applied yet. `view` is the state without them.
    ///
    /// # Errors
    /// If the store cannot be read, or a record cannot be decoded.
    pub fn of_ops(view: &dyn ReadView, ops: &[Op]) -> Result<Option<Self>, CatalogError> {
        let (mut latest, mut changes) = (BTreeMap::new(), Vec::new());
        for op in ops {
            let (key, after) = match op {
                Op::Put { key, value } => (key, Some(value.clone())),
                Op::Delete { key } => (key, None),
                _ => continue,
            };
            let Some((entity, id)) = key.as_record() else {
                continue;
            };
            // The note of the change is an event too.
            if changes.len() + 1 == EVENTS_MAX {
                return Ok(None);
            }
            let before = match latest.insert(key, after.clone()) {
                Some(earlier) => earlier,
                None => view.get(key)?.map(|row| row.value),
            };
            changes.push((entity, id, before, after));
        }
        let changes = changes.iter();
        Written::of_changes(
            changes.map(|(entity, id, before, after)| (*entity, *id, before.as_deref(), after.as_deref())),
        )
    }

    fn of_changes<'c>(changes: impl Iterator<Item = Change<'c>>) -> Result<Option<Self>, CatalogError> {
        let changes = changes.filter_map(|(schema, id, before, after)| {
            let name = CHECKED.into_iter().chain(NAMED).find(|name| *name == schema)?;
            Some(((name, Uuid::from_slice(id).ok()?), before, after))
        });
        let mut written = Written::default();
        for (subject @ (entity, _), before, after) in changes.take(CHECKED_MAX) {
            if CHECKED.contains(&entity) && after.is_some() {
                written.entities.push(subject);
            }
            if NAMED.contains(&entity) && before.is_some() {
                let (before, after) = (value(before)?, value(after)?);
                let lost = names_of(&before).filter(|name| names_of(&after).all(|kept| kept != *name));
                written.gone.extend(lost.map(|name| (entity, name.to_owned())));
            }
        }
        Ok((!written.entities.is_empty() || !written.gone.is_empty()).then_some(written))
    }

    /// Whether [`Written::warnings`] looks at one entity alone. Routes and plugins are compared with many others.
    pub fn is_quick(&self) -> bool {
        self.gone.is_empty() && matches!(self.entities[..], [("services" | "targets" | "listeners", _)])
    }

    /// Returns the warnings about the written entities and about what they do to others. `model` and `view` must
    /// include the write.
    pub fn warnings(
        &self,
        model: &Model,
        view: &dyn ReadView,
        catalog: &Catalog,
        now_ms: u64,
    ) -> Vec<Warning> {
        checked(
            model,
            catalog,
            &|name| has_consumer(view, catalog, name, now_ms),
            |check| {
                let mut found: Vec<Warning> = self
                    .entities
                    .iter()
                    .flat_map(|subject| check.around(*subject))
                    .collect();
                for (entity, name) in &self.gone {
                    let referrers = model.referrers(entity, name).into_iter().take(CHECKED_MAX);
                    let referrers = referrers.filter(|(entity, _)| matches!(*entity, "routes" | "plugins"));
                    found.extend(
                        referrers
                            .flat_map(|subject| check.one(subject))
                            .filter(Warning::is_about_absence),
                    );
                }
                found
            },
        )
    }
}

/// The result of a check of everything, with what it depends on.
#[derive(Default)]
pub struct FullPass {
    model: Model,
    /// For each consumer that the last check looked up, whether it existed.
    consumers: BTreeMap<String, bool>,
    warnings: Vec<Warning>,
}

impl FullPass {
    /// Returns all warnings, the gravest first. The check is repeated only if the model or one of its consumers has
    /// changed.
    pub fn run(&mut self, model: &Model, store: &dyn Store, catalog: &Catalog, now_ms: u64) -> Vec<Warning> {
        let exists = |name: &str| read(store, |view| has_consumer(view, catalog, name, now_ms));
        if !self.model.is_same(model) || self.consumers.iter().any(|(name, was)| exists(name) != *was) {
            let consumers = RefCell::new(BTreeMap::new());
            let noting = |name: &str| {
                *consumers
                    .borrow_mut()
                    .entry(name.to_owned())
                    .or_insert_with(|| exists(name))
            };
            let warnings = checked(model, catalog, &noting, |check| check.all());
            *self = FullPass {
                model: model.clone(),
                consumers: consumers.into_inner(),
                warnings,
            };
        }
        self.warnings.clone()
    }
}

fn checked(
    model: &Model,
    catalog: &Catalog,
    has_consumer: &dyn Fn(&str) -> bool,
    run: impl FnOnce(&mut Check<'_>) -> Vec<Warning>,
) -> Vec<Warning> {
    let exists = |entity: &'static str, name: &str| match entity {
        "consumers" => has_consumer(name),
        _ => model.find(entity, name).is_some(),
    };
    let mut warnings = run(&mut Check::new(model, catalog.registry(), &exists));
    warnings.sort();
    drop_repeated(&mut warnings);
    warnings
}

/// Returns true if the store cannot be read, because the consumer is then not known to be missing.
fn has_consumer(view: &dyn ReadView, catalog: &Catalog, name: &str, now_ms: u64) -> bool {
    let selector = catalog.selector("consumers", name);
    let found = selector.and_then(|selector| catalog.find(view, "consumers", &selector, now_ms));
    !matches!(found, Ok(None))
}

fn value(bytes: Option<&[u8]>) -> Result<Value, CatalogError> {
    Ok(bytes.map(decode).transpose()?.map_or(Value::Null, Value::Object))
}
