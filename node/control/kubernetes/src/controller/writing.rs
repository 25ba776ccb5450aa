//! Writes the desired entities to the store, and detects changes that other writers make there.

use super::parts::Parts;
use crate::{
    engine::Engine,
    entities::{EntityKey, Plan, Wanted, restore_claims, stored_keys},
};
use std::{collections::BTreeSet, sync::Arc};
use tokio::{task::block_in_place, time::timeout};
use troop_catalog::{Catalog, CatalogError, decode};
use troop_schema::{MEMBERSHIPS, Record, managed};
use troop_stdx::clock::now_ms;
use troop_store::{
    Event, EventBody, Guard, ReadView, Revision, Store, read, state_machine::RESTORED_CHANNEL,
    store::wait_applied,
};
use troop_writer::{
    Author, ChangeError, Reads, Writer,
    managed::{put_state, state_key},
};
use uuid::Uuid;

/// The author that the configuration history shows for the controller's changes.
const ACTOR: &str = "kubernetes";
const LISTENERS: &str = "listeners";

pub struct Writing {
    parts: Arc<Parts>,
    term: u64,
    pub wanted: Wanted,
    /// The revisions of the controller's own writes whose store events have not arrived yet.
    unobserved_revisions: BTreeSet<Revision>,
    /// Entities that should be deleted, but are still referenced by entities that the controller does not manage.
    held: Vec<EntityKey>,
    /// The ids of plugin instances whose stored version has not been passed to the translation engine yet.
    pub unread_plugins: BTreeSet<Uuid>,
    /// Whether the store has changed since the last retry, so that previously rejected entities may be accepted.
    is_retry_due: bool,
}

pub enum Written {
    /// The listed entities were changed, and the store holds their desired state as of this revision.
    Applied(Revision, Vec<EntityKey>),
    /// The write was not applied, because another writer changed data that it depended on.
    Outdated,
}

impl Writing {
    /// Reads the store and marks all managed entities for comparison at the first write. Also returns the revision that
    /// was read.
    pub fn start(
        parts: Arc<Parts>,
        term: u64,
        engine: &mut Engine,
    ) -> Result<(Self, Revision), CatalogError> {
        let (catalog, mut wanted) = (parts.catalog.load(), Wanted::default());
        let mut unread_plugins = BTreeSet::new();
        let revision = read(&*parts.store, |view| {
            let keys = stored_keys(&catalog, view)?;
            unread_plugins.extend(plugins_among(&keys));
            keys.into_iter().for_each(|key| wanted.touch(key));
            restore_claims(view, engine.claims())?;
            catalog.each(view, LISTENERS, now_ms(), &mut |id, record| {
                engine.set_listener(id, port(&record));
                Ok(())
            })?;
            Ok::<_, CatalogError>(view.revision())
        })?;
        let writing = Writing {
            parts,
            term,
            wanted,
            unobserved_revisions: BTreeSet::new(),
            held: Vec::new(),
            unread_plugins,
            is_retry_due: false,
        };
        Ok((writing, revision))
    }

    /// Writes all differences between the desired and the stored entities in one transaction. If that fails, all of
    /// them remain pending.
    pub async fn write(&mut self, catalog: &Arc<Catalog>) -> Result<Written, ChangeError> {
        let store = Arc::clone(&self.parts.store);
        let (mut plan, since, state) = block_in_place(|| {
            read(&*store, |view| {
                let state = state_guard(view)?;
                let plan = Plan::new(&mut self.wanted, catalog, view, now_ms())?;
                Ok::<_, ChangeError>((plan, view.revision(), state))
            })
        })?;
        let committed = match (plan.ops.is_empty(), &state) {
            (true, Guard::RevisionIs { .. }) => Ok(Some(since)),
            _ => self.commit(catalog, &mut plan, since, state).await,
        };
        if let Ok(Some(revision)) = committed {
            self.held.extend(plan.held);
            self.unread_plugins.extend(plugins_among(&plan.changed));
            return Ok(Written::Applied(revision, plan.changed));
        }
        plan.compared.into_iter().for_each(|key| self.wanted.touch(key));
        committed?;
        let current = store.linearize(self.parts.read_timeout).await;
        current.map_err(troop_writer::no_change)?;
        Ok(Written::Outdated)
    }

    /// If the store has changed, queues the writes and deletions again that were blocked by other entities.
    pub fn retry(&mut self) {
        if std::mem::take(&mut self.is_retry_due) {
            self.wanted.retry(false);
            self.held.drain(..).for_each(|key| self.wanted.touch(key));
        }
    }

    /// Processes store events, and marks managed entities that another writer changed for comparison. Returns false if
    /// the whole store was replaced by a restore.
    pub fn observe(&mut self, events: &[Event], catalog: &Catalog, engine: &mut Engine) -> bool {
        for event in events {
            let (schema, id, after, before) = match &event.body {
                EventBody::Broadcast { channel, .. } if channel == RESTORED_CHANNEL => return false,
                EventBody::Broadcast { .. } => continue,
                EventBody::Crud {
                    schema,
                    id,
                    entity,
                    old_entity,
                    ..
                } => (schema, id, entity, old_entity),
            };
            let entity = catalog
                .registry()
                .entity(schema)
                .filter(|entity| entity.is_configuration());
            let (Some(entity), Ok(id)) = (entity, Uuid::from_slice(id)) else {
                continue;
            };
            let collection = entity.name();
            self.is_retry_due = true;
            if collection == "plugins" && managed::is_id(id) {
                self.unread_plugins.insert(id);
            }
            if collection == LISTENERS {
                let record = after.as_ref().and_then(|bytes| decode(collection, bytes).ok());
                engine.set_listener(id, record.as_ref().and_then(port));
            }
            if self.unobserved_revisions.contains(&event.revision) {
                continue;
            }
            // A Lua plugin or the previous leader may have written this entity.
            let membership = after
                .as_ref()
                .or(before.as_ref())
                .filter(|_| collection == MEMBERSHIPS);
            let membership = membership.and_then(|bytes| decode(collection, bytes).ok());
            if managed::is_id(id) || membership.is_some_and(|record| managed::is_managed(collection, &record))
            {
                self.wanted.touch(EntityKey { collection, id });
            }
        }
        if let Some(last) = events.last() {
            self.unobserved_revisions
                .retain(|revision| *revision > last.revision);
        }
        true
    }

    /// Commits the plan. Every commit also rewrites the controller's state row and requires that row to be unchanged.
    /// This fences off a former leader that does not know about its successor yet.
    async fn commit(
        &mut self,
        catalog: &Arc<Catalog>,
        plan: &mut Plan,
        since: Revision,
        state: Guard,
    ) -> Result<Option<Revision>, ChangeError> {
        let Parts {
            store,
            api,
            read_timeout,
            ..
        } = &*self.parts;
        if self.parts.term_as_leader() != Some(self.term) {
            return Err(ChangeError::Unavailable(
                "this node is no longer the leader".to_owned(),
            ));
        }
        let author = Author {
            comment: plan.comment.take(),
            ..Author::troop(ACTOR)
        };
        let mut change =
            Writer::with_all_rights(store, Arc::clone(catalog)).plan(author, since, Reads::Guarded);
        change.require([state]);
        change.rely_on(std::mem::take(&mut plan.conditions));
        let position = serde_json::to_vec(&api.position()).expect("invariant: texts and numbers are JSON");
        plan.ops.push(put_state(position));
        block_in_place(|| read(&**store, |view| change.add(view, std::mem::take(&mut plan.ops))))?;
        let committed = change.commit().await?;
        if let Some(revision) = committed {
            self.unobserved_revisions.insert(revision);
            // Wait until this change is applied locally, because the next change is based on it. If the wait times out,
            // the next change is rejected and retried.
            _ = timeout(*read_timeout, wait_applied(&**store, revision)).await;
        }
        Ok(committed)
    }
}

fn plugins_among(keys: &[EntityKey]) -> impl Iterator<Item = Uuid> {
    keys.iter()
        .filter(|key| key.collection == "plugins")
        .map(|key| key.id)
}

fn state_guard(view: &dyn ReadView) -> Result<Guard, ChangeError> {
    let key = state_key();
    Ok(match view.get(&key)? {
        Some(row) => Guard::RevisionIs {
            key,
            revision: row.modified,
        },
        None => Guard::Absent(key),
    })
}

fn port(listener: &Record) -> Option<u16> {
    listener.get("port")?.as_u64()?.try_into().ok()
}
