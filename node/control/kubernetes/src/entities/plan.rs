//! Compares the possibly changed entities with one snapshot of the store, and builds one change set from the
//! differences. Each entity is first checked for what the store would reject: schema errors, duplicate unique keys and
//! missing references.

use super::{
    claim_rows,
    record::{closed_route, completed, differ},
    wanted::{EntityKey, Failure, Form, Wanted},
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use troop_catalog::{BulkWrite, Catalog, CatalogError, Conditions, UniqueKey, decode};
use troop_schema::{Entity, OnDelete, Record, managed};
use troop_store::{Key, Op, ReadView, scan_all};
use uuid::Uuid;

const ROWS_PER_READ: usize = 256;
/// How many resources the comment in the configuration history names. Three names always fit into the comment's limit
/// of 1,000 bytes.
const NAMED_MAX: usize = 3;

#[derive(Default)]
pub struct Plan {
    pub ops: Vec<Op>,
    pub conditions: Conditions,
    /// The entities that the plan writes or deletes.
    pub changed: Vec<EntityKey>,
    /// All entities that were compared with the store. They must be compared again if the plan is not applied.
    pub compared: Vec<EntityKey>,
    /// Entities that should be deleted, but are still referenced by entities that the controller does not manage.
    pub held: Vec<EntityKey>,
    /// The comment for the configuration history, which names the changed Kubernetes resources.
    pub comment: Option<String>,
}

/// Returns the keys of all stored entities that the controller manages.
pub fn stored_keys(catalog: &Catalog, view: &dyn ReadView) -> Result<Vec<EntityKey>, CatalogError> {
    let mut keys = Vec::new();
    for entity in catalog.registry().entities() {
        let (collection, has_own_ids) = (entity.name(), entity.natural_key().is_empty());
        if !has_own_ids && collection != troop_schema::MEMBERSHIPS {
            continue;
        }
        let start: &[u8] = if has_own_ids { &managed::ID_PREFIX } else { &[] };
        let prefix = Key::record(collection, start);
        for row in scan_all(view, &prefix, ROWS_PER_READ) {
            let (key, row) = row?;
            let id = key.as_record().and_then(|(_, id)| Uuid::from_slice(id).ok());
            let Some(id) = id else { continue };
            if managed::is_id(id) || managed::is_managed(collection, &decode(collection, &row.value)?) {
                keys.push(EntityKey { collection, id });
            }
        }
    }
    Ok(keys)
}

enum Change {
    None,
    /// Write this record. It is held as serialized JSON to save memory, because a plan may have thousands of records.
    Put(Vec<u8>),
    Delete,
    /// The entity should be deleted, but must stay because a remaining entity references it.
    Held,
}

/// The planned change for one entity.
struct Step {
    form: Option<Form>,
    change: Change,
    owner: Option<String>,
    /// The unique keys of the record, if this step writes one.
    unique_keys: Vec<UniqueKey>,
    /// The entities that this entity references, each with the name of the referencing field.
    parents: Vec<(&'static str, EntityKey)>,
    /// If this step deletes the entity: the entities that reference it and must be deleted with it.
    children: Vec<EntityKey>,
}

struct Planner<'a> {
    wanted: &'a mut Wanted,
    catalog: &'a Catalog,
    view: &'a dyn ReadView,
    now_ms: u64,
    steps: BTreeMap<EntityKey, Step>,
    compared: BTreeSet<EntityKey>,
}

impl Plan {
    /// Plans the change for all entities that `wanted` has marked for comparison. After an error, they all remain
    /// marked.
    pub fn new(
        wanted: &mut Wanted,
        catalog: &Catalog,
        view: &dyn ReadView,
        now_ms: u64,
    ) -> Result<Self, CatalogError> {
        catalog.check_code(view)?;
        let mut planner = Planner {
            wanted,
            catalog,
            view,
            now_ms,
            steps: BTreeMap::new(),
            compared: BTreeSet::new(),
        };
        let plan = planner.settle().and_then(|()| planner.finish());
        if plan.is_err() {
            planner.compared.iter().for_each(|key| planner.wanted.touch(*key));
        }
        plan
    }
}

impl<'a> Planner<'a> {
    /// Compares and checks entities until none is rejected any more. The loop terminates, because each rejection
    /// reduces the set of entities that a translation asks for.
    fn settle(&mut self) -> Result<(), CatalogError> {
        while self.wanted.has_work() {
            let touched = self.wanted.take_touched();
            self.compared.extend(&touched);
            for key in touched
                .into_iter()
                .filter(|key| key.collection != claim_rows::TABLE)
            {
                self.compare(key)?;
            }
            // The checks wait for all comparisons, so that an entity that is about to be withdrawn cannot take a unique
            // key first.
            if !self.wanted.has_work() {
                self.check_parents()?;
            }
            if !self.wanted.has_work() {
                while self.hold_parents() {}
                self.check_unique_keys()?;
            }
        }
        Ok(())
    }

    fn compare(&mut self, key: EntityKey) -> Result<(), CatalogError> {
        self.steps.remove(&key);
        let entity = self.entity(key.collection)?;
        let stored = self
            .catalog
            .stored(self.view, key.collection, key.id, self.now_ms)?;
        let mut step = Step {
            form: self.wanted.form(key).cloned(),
            change: Change::None,
            owner: stored.as_ref().and_then(managed::owner),
            unique_keys: Vec::new(),
            parents: Vec::new(),
            children: Vec::new(),
        };
        match (step.form.clone(), stored) {
            (Some(Form::Given(text)), stored) => {
                if let Err(message) = self.write(entity, &mut step, &text, stored.as_ref()) {
                    let is_transient = false;
                    self.wanted.record_failure(
                        key,
                        &Form::Given(text),
                        &Failure {
                            message,
                            is_transient,
                        },
                    );
                    return Ok(());
                }
            }
            (Some(Form::Disabled), Some(stored)) => {
                let mut record = stored.clone();
                record.insert("enabled".to_owned(), false.into());
                step.put(entity, &record, Some(&stored));
            }
            (None, Some(stored)) => self.delete(entity, key, &mut step, &stored)?,
            (Some(Form::Stored), _) | (_, None) => {}
        }
        self.steps.insert(key, step);
        Ok(())
    }

    fn write(
        &self,
        entity: &Entity,
        step: &mut Step,
        text: &str,
        stored: Option<&Record>,
    ) -> Result<(), String> {
        let record = completed(self.catalog.registry(), entity, text, stored, self.now_ms)?;
        for foreign in entity.foreigns() {
            let id = record
                .get(foreign.field)
                .and_then(|parent| parent["id"].as_str()?.parse().ok());
            let collection = foreign.reference;
            step.parents
                .extend(id.map(|id| (foreign.field, EntityKey { collection, id })));
        }
        step.put(entity, &record, stored);
        Ok(())
    }

    /// Plans the deletion of an entity. The entities that reference it are compared too: each of them is either
    /// deleted, already references something else, or is rejected.
    fn delete(
        &mut self,
        entity: &Entity,
        key: EntityKey,
        step: &mut Step,
        stored: &Record,
    ) -> Result<(), CatalogError> {
        step.change = Change::Delete;
        for referrer in self.catalog.referrers(self.view, key.collection, key.id)? {
            let child = EntityKey {
                collection: referrer.entity,
                id: referrer.id,
            };
            let is_managed = managed::is_id(child.id);
            let is_in_list = referrer.on_delete.is_none();
            if !self.entity(child.collection)?.is_configuration() || (is_managed && is_in_list) {
                continue;
            }
            if is_managed || referrer.on_delete == Some(OnDelete::Cascade) {
                step.children.push(child);
                if !self.compared.contains(&child) {
                    self.wanted.touch(child);
                }
            } else {
                step.change = Change::Held;
            }
        }
        // A route that must stay still loses its plugins, so it is changed to respond with 500.
        if matches!(step.change, Change::Held) && key.collection == "routes" {
            let closed = closed_route(&Value::Object(stored.clone()).to_string());
            if let Ok(closed) = completed(
                self.catalog.registry(),
                entity,
                &closed,
                Some(stored),
                self.now_ms,
            ) {
                step.put(entity, &closed, Some(stored));
            }
        }
        Ok(())
    }

    fn check_parents(&mut self) -> Result<(), CatalogError> {
        for (key, step) in &self.steps {
            let Some(form) = &step.form else { continue };
            for (field, parent) in &step.parents {
                let exists = if managed::is_id(parent.id) {
                    self.wanted.form(*parent).is_some()
                } else {
                    let stored = Key::record(parent.collection, parent.id.as_bytes());
                    self.view.get(&stored)?.is_some()
                };
                if !exists {
                    let message = format!("its {field} is missing or refused");
                    let is_transient = true;
                    self.wanted.record_failure(
                        *key,
                        form,
                        &Failure {
                            message,
                            is_transient,
                        },
                    );
                    break;
                }
            }
        }
        Ok(())
    }

    /// Cancels the deletion of each entity that is referenced by another entity whose deletion was cancelled. Returns
    /// whether any deletion was cancelled.
    fn hold_parents(&mut self) -> bool {
        let is_held = |child: &EntityKey| self.steps.get(child).is_some_and(Step::is_held);
        let steps = self.steps.iter();
        let held = steps
            .filter(|(_, step)| matches!(step.change, Change::Delete) && step.children.iter().any(is_held));
        let held: Vec<EntityKey> = held.map(|(key, _)| *key).collect();
        for key in &held {
            self.steps
                .entry(*key)
                .and_modify(|step| step.change = Change::Held);
        }
        !held.is_empty()
    }

    /// Rejects planned entities whose unique key is already taken. On a conflict, the entity that has the key in the
    /// store wins.
    fn check_unique_keys(&mut self) -> Result<(), CatalogError> {
        let mut taken = HashSet::new();
        for (key, step) in &self.steps {
            let Some(form) = &step.form else { continue };
            for unique in &step.unique_keys {
                let holder = unique.holder(self.view)?.filter(|holder| {
                    let step = self.steps.get(&EntityKey { id: *holder, ..*key });
                    *holder != key.id && step.is_none_or(|step| step.keeps(unique))
                });
                if holder.is_none() && taken.insert(&unique.key) {
                    continue;
                }
                let of_others = holder.filter(|holder| !managed::is_id(*holder));
                if let (Some(stored_id), "ca_certificates") = (of_others, key.collection) {
                    self.wanted.borrow(*key, form, stored_id);
                    break;
                }
                let whose = of_others.map_or("of another resource", |_| "from the Admin API");
                let message = format!("an entity {whose} has the same {}", unique.fields.join(", "));
                let is_transient = true;
                self.wanted.record_failure(
                    *key,
                    form,
                    &Failure {
                        message,
                        is_transient,
                    },
                );
                break;
            }
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Plan, CatalogError> {
        let mut plan = Plan {
            compared: self.compared.iter().copied().collect(),
            ..Plan::default()
        };
        let order: Vec<&str> = self.catalog.registry().entities().map(Entity::name).collect();
        let mut steps: Vec<_> = std::mem::take(&mut self.steps).into_iter().collect();
        // Deletions come first, children before parents. Writes follow, parents before children.
        steps.sort_by_cached_key(|(key, step)| {
            let at = order
                .iter()
                .position(|name| *name == key.collection)
                .unwrap_or_default();
            match step.change {
                Change::Delete => (false, order.len() - at),
                _ => (true, at),
            }
        });
        let mut write = BulkWrite::new(self.now_ms).deleting_run_time_children().guarded();
        let mut owners = BTreeSet::new();
        for (key, step) in steps {
            if step.is_held() {
                plan.held.push(key);
            }
            let after = match step.change {
                Change::None | Change::Held => continue,
                Change::Put(record) => Some(decode(key.collection, &record)?),
                Change::Delete => None,
            };
            write.add(self.catalog, self.view, key.collection, key.id, after)?;
            owners.extend(step.owner.map(|owner| (key.collection != "routes", owner)));
            plan.changed.push(key);
        }
        (plan.ops, plan.conditions) = write.finish_guarded(self.catalog, self.view)?;
        let rows = self
            .compared
            .iter()
            .filter(|key| key.collection == claim_rows::TABLE);
        plan.ops
            .extend(rows.map(|key| claim_rows::op(key.id, self.wanted.claim_rows.get(&key.id))));
        plan.comment = comment(owners);
        Ok(plan)
    }

    fn entity(&self, collection: &str) -> Result<&'a Entity, CatalogError> {
        let entity = self.catalog.registry().entity(collection);
        entity.ok_or_else(|| CatalogError::NoEntity(collection.to_owned()))
    }
}

impl Step {
    fn put(&mut self, entity: &Entity, record: &Record, stored: Option<&Record>) {
        if stored.is_none_or(|stored| differ(entity, record, stored)) {
            let json = serde_json::to_vec(record).expect("invariant: a JSON object can be written as JSON");
            self.change = Change::Put(json);
            self.unique_keys = UniqueKey::all_of(entity, record);
            self.owner = managed::owner(record);
        }
    }

    /// Returns whether the entity stays in the store although no translation produces it any more.
    fn is_held(&self) -> bool {
        self.form.is_none() && matches!(self.change, Change::Held | Change::Put(_))
    }

    /// Returns whether the entity, which has the key `unique` in the store, still has it after this step.
    fn keeps(&self, unique: &UniqueKey) -> bool {
        match self.change {
            Change::None | Change::Held => true,
            Change::Put(_) => self.unique_keys.contains(unique),
            Change::Delete => false,
        }
    }
}

/// Builds the history comment that names the changed resources. Resources that own routes are named first, because a
/// Service or a Secret usually changes only along with them.
fn comment(owners: BTreeSet<(bool, String)>) -> Option<String> {
    let mut seen = HashSet::new();
    let names = owners.into_iter().map(|(_, name)| name);
    let names: Vec<String> = names.filter(|name| seen.insert(name.clone())).collect();
    let named = names[..names.len().min(NAMED_MAX)].join(", ");
    match names.len() {
        0 => None,
        count if count <= NAMED_MAX => Some(named),
        count => Some(format!("{named} and {} more", count - NAMED_MAX)),
    }
}
