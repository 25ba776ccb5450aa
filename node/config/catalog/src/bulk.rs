//! Writes many complete records as one change set. The set is applied only if nothing has changed since it was prepared
//! ([`Guard::UnchangedSince`]), or, for a small set, under per-row preconditions ([`BulkWrite::guarded`]). Order does
//! not matter: unique values may be swapped and children may precede parents, because [`BulkWrite::finish`] checks the
//! set as a whole. Only keys stay in memory, and operations can be taken out at any time. Records are not validated,
//! and deletes do not cascade.

use crate::{
    catalog::{Catalog, Stored, load_any},
    child_index::ChildIndex,
    error::{CatalogError, one},
    expiry::{self, RequestedTtl},
    label::label,
    layout::{self, IndexRow},
    prepared_write::PreparedWrite,
    unique::refuse_nulls,
    unknown_entities::UnknownReferences,
};
use indexmap::IndexSet;
use std::collections::{BTreeSet, HashMap, HashSet};
use troop_schema::{Child, Entity, KEPT_FINGERPRINT, Record, ttl::TTL};
use troop_store::{Ensure, Guard, Key, Op, ReadView, Revision, scan_all};
use uuid::Uuid;

const CHILDREN_PER_READ: usize = 256;

/// A set for hundreds of thousands of keys. A `HashSet` would be slower, because it rehashes every key when it grows
/// and frees the keys in random order.
type KeySet = IndexSet<Key>;

pub struct BulkWrite {
    now_ms: u64,
    ops: Vec<Op>,
    /// The unique index keys that the records written by this set occupy.
    claimed: KeySet,
    /// The stored unique index keys that this set releases.
    freed: KeySet,
    written: KeySet,
    deleted: KeySet,
    deletions: Vec<(&'static str, Uuid)>,
    /// Index rows of children that move to another parent or are deleted.
    moved_children: KeySet,
    /// The unique index keys that this set needs but that another stored record still holds. Each of them must be in
    /// `freed` when the set is complete.
    taken: Vec<TakenKey>,
    new_parents: Vec<NewParent>,
    /// Whether deleting an entity also deletes the tokens and sessions that belong to it.
    deletes_run_time_children: bool,
    /// Whether deleting a record is rejected while another record has its id in a list field.
    keeps_listed: bool,
    /// The new index rows of records that have a list field of ids.
    new_listings: BTreeSet<Key>,
    /// The preconditions that the set depends on. They are collected only after `guarded` has been called.
    conditions: Option<Conditions>,
    /// Whether `conditions` already includes the precondition that plugin code is unchanged.
    guards_code: bool,
    /// Cached readers of the parent-to-child indexes, keyed by the child entity type and its foreign-key field.
    child_indexes: HashMap<(&'static str, &'static str), ChildIndex>,
    /// The label of the record that made [`BulkWrite::check`] fail.
    refused: Option<String>,
}

/// The conditions under which a change can still be applied safely despite concurrent writes.
#[derive(Debug, Default)]
pub struct Conditions {
    pub guards: Vec<Guard>,
    pub ensures: Vec<Ensure>,
}

struct TakenKey {
    key: Key,
    values: Record,
    /// The label of the record that takes the key.
    record_label: String,
}

struct NewParent {
    /// The label of the record that refers to the parent.
    child: String,
    key: Key,
    field: &'static str,
    id: Uuid,
    reference: &'static str,
}

impl BulkWrite {
    pub fn new(now_ms: u64) -> Self {
        BulkWrite {
            now_ms,
            ops: Vec::new(),
            claimed: KeySet::new(),
            freed: KeySet::new(),
            written: KeySet::new(),
            deleted: KeySet::new(),
            deletions: Vec::new(),
            moved_children: KeySet::new(),
            taken: Vec::new(),
            new_parents: Vec::new(),
            deletes_run_time_children: false,
            keeps_listed: false,
            new_listings: BTreeSet::new(),
            conditions: None,
            guards_code: false,
            child_indexes: HashMap::new(),
            refused: None,
        }
    }

    /// Makes the set collect the preconditions that it depends on, which [`BulkWrite::finish_guarded`] returns.
    #[must_use]
    pub fn guarded(self) -> Self {
        BulkWrite {
            conditions: Some(Conditions::default()),
            ..self
        }
    }

    /// Makes the deletion of a record cascade to its runtime children, such as tokens and sessions. By default, the set
    /// must delete those children explicitly.
    #[must_use]
    pub fn deleting_run_time_children(self) -> Self {
        BulkWrite {
            deletes_run_time_children: true,
            ..self
        }
    }

    /// Makes the set reject deleting a record whose id is still in another record's list field, as a single delete
    /// does. By default, lists may contain ids of records that do not exist, as declarative configurations allow.
    #[must_use]
    pub fn keeping_listed(self) -> Self {
        BulkWrite {
            keeps_listed: true,
            ..self
        }
    }

    /// Replaces the record `id` with `after`, which must be complete and validated, or deletes the record if `after` is
    /// `None`.
    pub fn add(
        &mut self,
        catalog: &Catalog,
        view: &dyn ReadView,
        entity: &str,
        id: Uuid,
        after: Option<Record>,
    ) -> Result<(), CatalogError> {
        let entity = catalog.entity(entity)?;
        let key = layout::record(entity.name(), id);
        let before = load_any(view, entity, id)?;
        self.rely_on(&key, before.as_ref().map(|stored| stored.revision));
        // Deletions depend on plugin code too, because a plugin uploaded in the meantime may define records that refer
        // to the deleted record.
        if !self.guards_code
            && (after.is_none() || catalog.depends_on_code(entity))
            && let Some(conditions) = &mut self.conditions
        {
            // Add one precondition for all plugin code, because one per plugin would not fit into a log entry.
            self.guards_code = true;
            let mut prepared = PreparedWrite::new(id);
            catalog.guard_code(&mut prepared);
            conditions.guards.extend(prepared.guards);
        }
        match after {
            Some(after) => self.put(view, entity, id, before, after),
            None => {
                if let Some(stored) = before {
                    self.remove(entity, id, &stored.record);
                }
                Ok(())
            }
        }
    }

    /// Deletes a record like [`BulkWrite::add`], but usually without reading it again. `listed` must be the record as
    /// [`Catalog::each`] returned it for the same view.
    pub fn delete_listed(
        &mut self,
        catalog: &Catalog,
        view: &dyn ReadView,
        entity: &str,
        id: Uuid,
        listed: &Record,
    ) -> Result<(), CatalogError> {
        // Read the record again if needed, because `listed` has neither the revision for a precondition nor the exact
        // expiry time for the index key.
        if self.conditions.is_some() || expiry::shows_ttl(listed) {
            return self.add(catalog, view, entity, id, None);
        }
        self.remove(catalog.entity(entity)?, id, listed);
        Ok(())
    }

    /// Returns the conditions collected since the last call. The result is empty unless [`BulkWrite::guarded`] was
    /// called.
    pub fn take_conditions(&mut self) -> Conditions {
        self.conditions.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub fn take_ops(&mut self) -> Vec<Op> {
        std::mem::take(&mut self.ops)
    }

    /// Checks the set as a whole and returns the remaining ops. `view` must be the state that the set was
    /// prepared from.
    pub fn finish(mut self, catalog: &Catalog, view: &dyn ReadView) -> Result<Vec<Op>, CatalogError> {
        self.check(catalog, view)?;
        Ok(self.ops)
    }

    /// Works like [`BulkWrite::finish`], but also returns the conditions that must still hold when the set is applied.
    pub fn finish_guarded(
        mut self,
        catalog: &Catalog,
        view: &dyn ReadView,
    ) -> Result<(Vec<Op>, Conditions), CatalogError> {
        self.check(catalog, view)?;
        Ok((self.ops, self.conditions.unwrap_or_default()))
    }

    /// Adds a precondition that the row at `key` is still at `revision`, or is still absent if `revision` is `None`.
    fn rely_on(&mut self, key: &Key, revision: Option<Revision>) {
        if let Some(conditions) = &mut self.conditions {
            let key = key.clone();
            conditions.guards.push(match revision {
                Some(revision) => Guard::RevisionIs { key, revision },
                None => Guard::Absent(key),
            });
        }
    }

    /// Adds a postcondition that no row has this key prefix after the set is applied.
    fn ensure_empty(&mut self, prefix: Key) {
        if let Some(conditions) = &mut self.conditions {
            conditions.ensures.push(Ensure::PrefixEmpty(prefix));
        }
    }

    /// Returns the label of the record that made [`BulkWrite::check`] fail, if any.
    pub fn refused(&self) -> Option<&str> {
        self.refused.as_deref()
    }

    /// Checks unique keys and references across the whole set, as [`BulkWrite::finish`] does. Calling it again checks
    /// only what was added since.
    pub fn check(&mut self, catalog: &Catalog, view: &dyn ReadView) -> Result<(), CatalogError> {
        for TakenKey {
            key,
            values,
            record_label,
        } in std::mem::take(&mut self.taken)
        {
            if !self.freed.contains(&key) {
                self.refused = Some(record_label);
                return Err(CatalogError::Unique(values));
            }
        }
        let mut unknown = UnknownReferences::default();
        let mut checked = 0;
        // Sort the deletions, so that one index read covers the children of many parents.
        self.deletions.sort_unstable();
        // The list can grow during the loop, because a cascaded deletion of a child must be checked too.
        while let Some((entity, id)) = self.deletions.get(checked).copied() {
            checked += 1;
            if let Err(error) = self.check_deletion(catalog, view, &mut unknown, entity, id) {
                let stored = load_any(view, catalog.entity(entity)?, id)?;
                self.refused = stored.map(|stored| label(entity, &stored.record));
                return Err(error);
            }
        }
        self.deletions.clear();
        for parent in std::mem::take(&mut self.new_parents) {
            if self.written.contains(&parent.key) {
                continue;
            }
            if let Some(conditions) = &mut self.conditions {
                conditions.guards.push(Guard::Present(parent.key.clone()));
            }
            if self.deleted.contains(&parent.key) || view.get(&parent.key)?.is_none() {
                self.refused = Some(parent.child);
                return Err(CatalogError::NoParent {
                    field: parent.field,
                    id: parent.id,
                    reference: parent.reference,
                });
            }
        }
        Ok(())
    }

    fn check_deletion(
        &mut self,
        catalog: &Catalog,
        view: &dyn ReadView,
        unknown: &mut UnknownReferences,
        entity: &'static str,
        id: Uuid,
    ) -> Result<(), CatalogError> {
        for prefix in unknown.check(catalog, view, catalog.entity(entity)?, id)? {
            self.ensure_empty(prefix);
        }
        for child in catalog.registry().children(entity) {
            self.check_children(view, entity, (child, catalog.entity(child.entity)?), id)?;
        }
        if self.keeps_listed {
            self.check_lists(catalog, view, entity, id)?;
        }
        Ok(())
    }

    fn put(
        &mut self,
        view: &dyn ReadView,
        entity: &Entity,
        id: Uuid,
        before: Option<Stored>,
        mut record: Record,
    ) -> Result<(), CatalogError> {
        // If the record has an exact expiry time, ignore its `ttl`, which only says how much time was left when the
        // record was read.
        let ttl = match expiry::at_ms(&record) {
            Some(_) if entity.has_ttl() => {
                record.remove(TTL);
                RequestedTtl::Unset
            }
            _ => expiry::take(entity, &mut record)?,
        };
        refuse_nulls(entity, &record)?;
        // Kong: a record that never expires has no `ttl` field if it came from a declarative configuration, but `ttl:
        // null` if it came from the Admin API.
        if let RequestedTtl::After(_) = ttl {
            expiry::write(entity, &mut record, ttl, None, self.now_ms);
        }
        if layout::id_of(&record) != Some(id) || !self.written.insert(layout::record(entity.name(), id)) {
            return Err(CatalogError::PrimaryKey(one("id", id.to_string())));
        }
        // If this set has already deleted the stored record as expired, treat the record as new, so that its index rows
        // are written again.
        let is_deleted = self.deleted.contains(&layout::record(entity.name(), id));
        let old = before.filter(|_| !is_deleted).map(|stored| stored.record);
        // A command of release 0.6.0 sends no kept fingerprint.
        if let Some(old) = old
            .as_ref()
            .filter(|_| entity.hashes() && !record.contains_key(KEPT_FINGERPRINT))
        {
            entity.keep_fingerprint(&mut record, old);
        }
        self.add_new_parents(entity, old.as_ref(), &record);
        self.reserve_unique_keys(view, entity, old.as_ref(), &record)?;
        let mut prepared = PreparedWrite::new(id);
        prepared.put(entity, id, old.as_ref(), &record);
        self.push_ops(prepared);
        Ok(())
    }

    fn remove(&mut self, entity: &Entity, id: Uuid, record: &Record) {
        if !self.deleted.insert(layout::record(entity.name(), id)) {
            return;
        }
        self.deletions.push((entity.name(), id));
        self.free_keys(layout::index_rows(entity, record));
        let mut prepared = PreparedWrite::new(id);
        prepared.remove(entity, id, record);
        prepared
            .ops
            .extend(crate::former_consumers::of_deletion(entity, id, record, true));
        self.push_ops(prepared);
    }

    /// Adds the operations of a prepared write. Deletions of index rows that another record in the set now occupies are
    /// dropped, because those rows have been or will be overwritten.
    fn push_ops(&mut self, prepared: PreparedWrite) {
        let claimed = &self.claimed;
        let is_taken = |op: &Op| matches!(op, Op::Delete { key } if claimed.contains(key));
        self.ops
            .extend(prepared.ops.into_iter().filter(|op| !is_taken(op)));
    }

    fn free_keys(&mut self, index_rows: Vec<(Key, IndexRow)>) {
        for (key, index_row) in index_rows {
            match index_row {
                IndexRow::UniqueKey(_) => self.freed.insert(key),
                IndexRow::Listing => self.moved_children.insert(key),
            };
        }
    }

    fn reserve_unique_keys(
        &mut self,
        view: &dyn ReadView,
        entity: &Entity,
        old: Option<&Record>,
        new: &Record,
    ) -> Result<(), CatalogError> {
        let had = old.map(|old| layout::index_rows(entity, old)).unwrap_or_default();
        let (removed, written) = layout::difference(had.clone(), layout::index_rows(entity, new));
        let removed = removed.into_iter().collect::<HashSet<_>>();
        self.free_keys(had.into_iter().filter(|(key, _)| removed.contains(key)).collect());
        let has_lists = self.keeps_listed && entity.soft_references().next().is_some();
        for (key, index_row) in written {
            let IndexRow::UniqueKey(values) = index_row else {
                if has_lists {
                    self.new_listings.insert(key);
                }
                continue;
            };
            let row = view.get(&key)?;
            self.rely_on(&key, row.as_ref().map(|row| row.modified));
            if let Some(row) = row {
                let owner = Uuid::from_slice(&row.value).unwrap_or_default();
                self.remove_expired(view, entity, owner)?;
                self.taken.push(TakenKey {
                    key: key.clone(),
                    values: values.clone(),
                    record_label: label(entity.name(), new),
                });
            }
            if !self.claimed.insert(key) {
                return Err(CatalogError::Unique(values));
            }
        }
        Ok(())
    }

    /// Deletes the record `owner` if it has expired but is still stored. Returns whether it was deleted.
    fn remove_expired(
        &mut self,
        view: &dyn ReadView,
        entity: &Entity,
        owner: Uuid,
    ) -> Result<bool, CatalogError> {
        let stored = load_any(view, entity, owner)?;
        let expired = stored.filter(|stored| expiry::is_expired(&stored.record, self.now_ms));
        let is_written = self.written.contains(&layout::record(entity.name(), owner));
        match expired.filter(|_| !is_written) {
            Some(stored) => {
                self.rely_on(&layout::record(entity.name(), owner), Some(stored.revision));
                self.remove(entity, owner, &stored.record);
                Ok(true)
            }
            None => Ok(false),
        }
    }

    fn remove_made_at_run_time(
        &mut self,
        view: &dyn ReadView,
        entity: &Entity,
        owner: Uuid,
    ) -> Result<bool, CatalogError> {
        if !self.deletes_run_time_children || entity.is_configuration() {
            return Ok(false);
        }
        if let Some(stored) = load_any(view, entity, owner)? {
            self.rely_on(&layout::record(entity.name(), owner), Some(stored.revision));
            self.remove(entity, owner, &stored.record);
        }
        Ok(true)
    }

    fn add_new_parents(&mut self, entity: &Entity, old: Option<&Record>, new: &Record) {
        for foreign in entity.foreigns() {
            let parent = |record: &Record| record.get(foreign.field).and_then(layout::reference);
            let Some(id) = parent(new).filter(|id| old.and_then(parent) != Some(*id)) else {
                continue;
            };
            let key = layout::record(foreign.reference, id);
            // In most sets the parent precedes the child, so no later check is needed.
            if !self.written.contains(&key) {
                self.new_parents.push(NewParent {
                    child: label(entity.name(), new),
                    key,
                    field: foreign.field,
                    id,
                    reference: foreign.reference,
                });
            }
        }
    }

    /// Rejects the deletion of a record if its id would remain in another record's list field.
    fn check_lists(
        &mut self,
        catalog: &Catalog,
        view: &dyn ReadView,
        entity: &'static str,
        id: Uuid,
    ) -> Result<(), CatalogError> {
        for (table, field) in catalog.registry().soft_children(entity) {
            let prefix = layout::children(table.name(), field, id);
            self.ensure_empty(prefix.clone());
            let new = self.new_listings.range(prefix.clone()..);
            let mut left = new
                .take_while(|key| key.strip_prefix(&prefix).is_some())
                .find_map(layout::tail_id);
            let mut stored = scan_all(view, &prefix, CHILDREN_PER_READ);
            while left.is_none()
                && let Some(row) = stored.next()
            {
                let (key, _) = row?;
                left = layout::tail_id(&key).filter(|_| !self.moved_children.contains(&key));
            }
            if let Some(by_id) = left {
                return Err(CatalogError::still_named(entity, id, table.name(), by_id));
            }
        }
        Ok(())
    }

    /// Returns the next index row after `position` among the children of one parent, whose index rows share `prefix`.
    fn child_after(
        &mut self,
        view: &dyn ReadView,
        child: &Child,
        prefix: &Key,
        position: &Key,
    ) -> Result<Option<Key>, CatalogError> {
        let index = self.child_indexes.entry((child.entity, child.field));
        let index = index.or_insert_with(|| ChildIndex::new(child.entity, child.field));
        let row = index.next(view, position)?;
        Ok(row.filter(|row| row.strip_prefix(prefix).is_some()).cloned())
    }

    /// Rejects the deletion of a record if a child would still refer to it afterwards.
    fn check_children(
        &mut self,
        view: &dyn ReadView,
        parent: &'static str,
        (child, table): (&Child, &Entity),
        id: Uuid,
    ) -> Result<(), CatalogError> {
        let prefix = layout::children(child.entity, child.field, id);
        self.ensure_empty(prefix.clone());
        let mut position = prefix.clone();
        while let Some(index_row) = self.child_after(view, child, &prefix, &position)? {
            let owner = layout::tail_id(&index_row).unwrap_or_default();
            let is_gone = self.moved_children.contains(&index_row)
                || self.remove_expired(view, table, owner)?
                || self.remove_made_at_run_time(view, table, owner)?;
            if !is_gone {
                return Err(CatalogError::Referenced {
                    by: child.entity,
                    entity: parent,
                });
            }
            position = index_row;
        }
        Ok(())
    }
}
