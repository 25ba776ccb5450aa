//! Prepares deletes. Depending on the foreign key, a child blocks the deletion of its parent, is deleted with it
//! (recursively), or has its reference set to null. A child may be added before the delete is applied, so the write has
//! a postcondition that no child remains. If that fails, nothing is written, and preparing the delete again includes or
//! reports the new child.

use crate::{
    catalog::{Catalog, Selector, Stored, load_any},
    error::CatalogError,
    expiry, layout,
    prepared_write::PreparedWrite,
    unknown_entities::UnknownReferences,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use troop_schema::{Child, Entity, OnDelete, Record};
use troop_store::{Ensure, ReadView, scan_all};
use uuid::Uuid;

const CHILDREN_PER_READ: usize = 256;
/// The maximum number of records that one write deletes. That many produce a Raft log entry of about 100 KB.
const RECORDS_PER_WRITE: usize = 256;

pub(crate) struct Deletion<'a> {
    catalog: &'a Catalog,
    view: &'a dyn ReadView,
    pub(crate) prepared: PreparedWrite,
    /// The records deleted so far. A record can be the child of two deleted records, but must be deleted only once.
    deleted: BTreeSet<(&'static str, Uuid)>,
    /// The updated versions of records whose reference was set to null. Such a record may later lose another reference,
    /// or be deleted too.
    changed: BTreeMap<(&'static str, Uuid), Record>,
    unknown: UnknownReferences,
    guards_code: bool,
}

impl Catalog {
    pub fn delete(
        &self,
        view: &dyn ReadView,
        entity: &str,
        selector: &Selector,
        now_ms: u64,
    ) -> Result<Option<PreparedWrite>, CatalogError> {
        let entity = self.entity(entity)?;
        let Some(stored) = self.load_named(view, entity, selector, now_ms)? else {
            return Ok(None);
        };
        let mut deletion = Deletion::new(self, view, stored.id);
        deletion.add(entity, &stored)?;
        let mut prepared = deletion.prepared;
        prepared.record = self.show(entity, stored.record, now_ms);
        Ok(Some(prepared))
    }

    /// Prepares the deletion of up to `RECORDS_PER_WRITE` records of an entity type. Returns `None` if there are no
    /// records.
    pub fn delete_some(
        &self,
        view: &dyn ReadView,
        entity: &str,
    ) -> Result<Option<PreparedWrite>, CatalogError> {
        let entity = self.entity(entity)?;
        let mut deletion = Deletion::new(self, view, Uuid::nil());
        let rows = view.scan(&layout::records(entity.name()), None, RECORDS_PER_WRITE)?;
        for id in rows.iter().filter_map(|(key, _)| layout::tail_id(key)) {
            if let Some(stored) = load_any(view, entity, id)? {
                deletion.add(entity, &stored)?;
            }
        }
        Ok(Some(deletion.prepared).filter(|prepared| !prepared.ops.is_empty()))
    }

    /// Prepares the deletion of a limited number of expired records. Returns `None` if no record has expired.
    pub fn delete_expired(
        &self,
        view: &dyn ReadView,
        now_ms: u64,
    ) -> Result<Option<PreparedWrite>, CatalogError> {
        let mut deletion = Deletion::new(self, view, Uuid::nil());
        for entity in self.registry().entities().filter(|entity| entity.has_ttl()) {
            let due = view.scan(&layout::expiries(entity.name()), None, RECORDS_PER_WRITE)?;
            for id in due.iter().filter_map(|(key, _)| layout::tail_id(key)) {
                match load_any(view, entity, id)? {
                    Some(stored) if expiry::is_expired(&stored.record, now_ms) => {
                        deletion.add(entity, &stored)?
                    }
                    _ => break, // The index is sorted by expiry time, so the rest expire later.
                }
            }
        }
        Ok(Some(deletion.prepared).filter(|prepared| !prepared.ops.is_empty()))
    }
}

impl<'a> Deletion<'a> {
    pub(crate) fn new(catalog: &'a Catalog, view: &'a dyn ReadView, id: Uuid) -> Self {
        Deletion {
            catalog,
            view,
            prepared: PreparedWrite::new(id),
            deleted: BTreeSet::new(),
            changed: BTreeMap::new(),
            unknown: UnknownReferences::default(),
            guards_code: false,
        }
    }

    /// Deletes a record and its dependent records. Parents are deleted before their children, and the events are
    /// emitted in that order.
    pub(crate) fn add(&mut self, entity: &Entity, stored: &Stored) -> Result<(), CatalogError> {
        if !self.deleted.insert((entity.name(), stored.id)) {
            return Ok(());
        }
        // A deletion depends on uploaded plugin code, which defines index rows and records that may refer to this
        // record. Tokens and sessions are exempt, so that deleting them does not wait until the node has compiled new
        // code.
        if !self.guards_code && (!entity.is_made_at_run_time() || self.catalog.depends_on_code(entity)) {
            self.guards_code = true;
            self.catalog.check_code(self.view)?;
            self.catalog.guard_code(&mut self.prepared);
        }
        let key = layout::record(entity.name(), stored.id);
        self.prepared.guard_revision(key, stored.revision);
        let changed = self.changed.remove(&(entity.name(), stored.id));
        let record = changed.as_ref().unwrap_or(&stored.record);
        self.prepared.remove(entity, stored.id, record);
        self.prepared.ops.extend(crate::former_consumers::of_deletion(
            entity, stored.id, record, false,
        ));
        self.refuse_if_named(entity, stored.id)?;
        let unknown = self.unknown.check(self.catalog, self.view, entity, stored.id)?;
        let empty = unknown.into_iter().map(Ensure::PrefixEmpty);
        self.prepared.ensures.extend(empty);
        for child in self.catalog.registry().children(entity.name()) {
            self.delete_children(entity, child, stored.id)?;
        }
        Ok(())
    }

    /// Rejects the deletion of a record whose id is in a list field of another record.
    fn refuse_if_named(&mut self, entity: &Entity, id: Uuid) -> Result<(), CatalogError> {
        for (table, field) in self.catalog.registry().soft_children(entity.name()) {
            let prefix = layout::children(table.name(), field, id);
            let rows = self.view.scan(&prefix, None, 1)?;
            if let Some(by_id) = rows.first().and_then(|(key, _)| layout::tail_id(key)) {
                return Err(CatalogError::still_named(entity.name(), id, table.name(), by_id));
            }
            self.prepared.ensures.push(Ensure::PrefixEmpty(prefix));
        }
        Ok(())
    }

    fn delete_children(&mut self, entity: &Entity, child: &Child, parent: Uuid) -> Result<(), CatalogError> {
        let table = self.catalog.entity(child.entity)?;
        let prefix = layout::children(child.entity, child.field, parent);
        self.prepared.ensures.push(Ensure::PrefixEmpty(prefix.clone()));
        for row in scan_all(self.view, &prefix, CHILDREN_PER_READ) {
            let (key, _) = row?;
            if child.on_delete == OnDelete::Restrict {
                return Err(CatalogError::Referenced {
                    by: child.entity,
                    entity: entity.name(),
                });
            }
            let Some(id) = layout::tail_id(&key) else { continue };
            match load_any(self.view, table, id)? {
                Some(stored) if child.on_delete == OnDelete::Null => {
                    self.remove_reference(table, child.field, &stored);
                }
                Some(stored) => self.add(table, &stored)?,
                None => {}
            }
        }
        Ok(())
    }

    fn remove_reference(&mut self, table: &Entity, field: &'static str, stored: &Stored) {
        let name = (table.name(), stored.id);
        if self.deleted.contains(&name) {
            return;
        }
        let changed = self.changed.remove(&name);
        let before = changed.unwrap_or_else(|| stored.record.clone());
        let mut record = before.clone();
        record.insert(field.to_owned(), Value::Null);
        let key = layout::record(table.name(), stored.id);
        self.prepared.guard_revision(key, stored.revision);
        self.prepared.put(table, stored.id, Some(&before), &record);
        self.changed.insert(name, record);
    }
}
