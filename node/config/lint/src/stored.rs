//! Lints the stored configuration, either for the changes of one revision or as a whole. Consumers are not part of the
//! configuration model, so they are looked up in the store. All functions here block.

use crate::{
    relations::{CHECKED, Check},
    warning::{NAMED, Warning, drop_repeated, names_of},
};
use serde_json::Value;
use std::{cell::RefCell, collections::BTreeMap};
use troop_api_types::lint::Finding;
use troop_catalog::{Catalog, CatalogError, decode};
use troop_model::{Model, Subject};
use troop_store::{Event, EventBody, Op, ReadView, Revision, Store, ViewError, read};
use uuid::Uuid;

/// The maximum number of entities that are linted for one change, because the change's response waits for the warnings.
const CHECKED_MAX: usize = 100;
/// A change with more events than this is not linted. Such a change is usually a whole declarative configuration, which
/// was already linted when it was loaded.
const EVENTS_MAX: usize = 2_000;

/// One written record: its entity type, its id, and its JSON before and after the write.
type Change<'c> = (&'c str, &'c [u8], Option<&'c [u8]>, Option<&'c [u8]>);

/// The part of a change that is relevant for linting: the entities that it wrote and the names that it removed.
#[derive(Default)]
pub struct Written {
    entities: Vec<Subject>,
    /// The names and ids that no longer exist after a rename or deletion, each with its entity type.
    gone: Vec<(&'static str, String)>,
    is_partial: bool,
}

impl Written {
    /// The result for a change that is too large to be linted at all.
    const TOO_LARGE: Written = Written {
        entities: Vec::new(),
        gone: Vec::new(),
        is_partial: true,
    };

    /// Collects what `revision` has written.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn of(store: &dyn Store, revision: Revision) -> Result<Self, CatalogError> {
        let events = read(store, |view| match view.history().events_of(revision)? as usize {
            0 => Ok::<_, ViewError>(Some(Vec::new())),
            count @ ..=EVENTS_MAX => view.history().from(revision, 0, count).map(Some),
            _ => Ok(None),
        })?;
        events.map_or(Ok(Written::TOO_LARGE), |events| {
            Written::of_events(&events, revision)
        })
    }

    /// Collects what `revision` has written, from events that were already read. Events of other revisions are ignored.
    ///
    /// # Errors
    /// Fails if a record cannot be decoded.
    pub fn of_events(events: &[Event], revision: Revision) -> Result<Self, CatalogError> {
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

    /// Collects what the unapplied `ops` would write. `view` is the state before these operations.
    ///
    /// # Errors
    /// Fails if the store cannot be read or a record cannot be decoded.
    pub fn of_ops(view: &dyn ReadView, ops: &[Op]) -> Result<Self, CatalogError> {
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
            // Add one for the change note, which is also an event.
            if changes.len() + 1 == EVENTS_MAX {
                return Ok(Written::TOO_LARGE);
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

    fn of_changes<'c>(changes: impl Iterator<Item = Change<'c>>) -> Result<Self, CatalogError> {
        let changes = changes.filter_map(|(schema, id, before, after)| {
            let name = CHECKED.into_iter().chain(NAMED).find(|name| *name == schema)?;
            Some(((name, Uuid::from_slice(id).ok()?), before, after))
        });
        let (mut written, mut count) = (Written::default(), 0);
        for (subject @ (entity, _), before, after) in changes {
            let is_checked = CHECKED.contains(&entity) && after.is_some();
            let may_lose_names = NAMED.contains(&entity) && before.is_some();
            count += usize::from(is_checked || may_lose_names);
            if count > CHECKED_MAX {
                written.is_partial = true;
                break;
            }
            if is_checked {
                written.entities.push(subject);
            }
            if may_lose_names {
                let (before, after) = (value(entity, before)?, value(entity, after)?);
                let lost =
                    names_of(&before).filter(|name| names_of(&after).all(|remaining| remaining != *name));
                written.gone.extend(lost.map(|name| (entity, name.to_owned())));
            }
        }
        Ok(written)
    }

    /// Returns whether there is nothing to lint.
    pub fn is_empty(&self) -> bool {
        self.entities.is_empty() && self.gone.is_empty()
    }

    /// Returns whether the change is too large for all of its entities to be linted.
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Returns whether [`Written::warnings`] will be fast because it checks only a single entity. Routes and plugins
    /// are slower, because they are compared with many others.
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
        let found = checked(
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
        );
        in_order(found)
    }
}

/// The cached result of linting the whole configuration, together with the inputs that it depends on.
#[derive(Default)]
pub struct FullPass {
    model: Model,
    /// For each consumer that the last check looked up, whether it existed.
    consumers: BTreeMap<String, bool>,
    /// The warnings in the order of the checks, including those that repeat another.
    warnings: Vec<Warning>,
}

impl FullPass {
    /// Returns all warnings, most severe first. The cached result is reused unless the model has changed, or a consumer
    /// that it refers to was created or deleted.
    pub fn run(&mut self, model: &Model, store: &dyn Store, catalog: &Catalog, now_ms: u64) -> Vec<Warning> {
        self.update(model, store, catalog, now_ms);
        in_order(self.warnings.clone())
    }

    /// Returns the findings for [`crate::of_unchanged_document`], unless there are more than `max`.
    pub fn findings(
        &mut self,
        model: &Model,
        store: &dyn Store,
        catalog: &Catalog,
        now_ms: u64,
        max: usize,
    ) -> Option<Vec<Finding>> {
        self.update(model, store, catalog, now_ms);
        (self.warnings.len() <= max).then(|| self.warnings.iter().map(Warning::to_finding).collect())
    }

    fn update(&mut self, model: &Model, store: &dyn Store, catalog: &Catalog, now_ms: u64) {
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
    run(&mut Check::new(model, catalog.registry(), &exists))
}

fn in_order(mut warnings: Vec<Warning>) -> Vec<Warning> {
    warnings.sort();
    drop_repeated(&mut warnings);
    warnings
}

/// Returns whether a consumer with this name or id exists. A read error counts as true, because the consumer is then
/// not known to be missing.
fn has_consumer(view: &dyn ReadView, catalog: &Catalog, name: &str, now_ms: u64) -> bool {
    let selector = catalog.selector("consumers", name);
    let found = selector.and_then(|selector| catalog.find(view, "consumers", &selector, now_ms));
    !matches!(found, Ok(None))
}

fn value(entity: &str, bytes: Option<&[u8]>) -> Result<Value, CatalogError> {
    Ok(bytes
        .map(|json| decode(entity, json))
        .transpose()?
        .map_or(Value::Null, Value::Object))
}
