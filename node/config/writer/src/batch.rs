//! Several writes as one. Each is prepared on the state that the earlier ones would leave
//! ([`PendingWrites`]). They are applied together or not at all. A guard about a row that an earlier write of
//! the batch changed would fail, and is not needed: the guards of the earlier write cover it. So only the
//! first guard about each row is kept, and a prefix need not be empty if a later write adds to it.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};
use troop_catalog::PreparedWrite;
use troop_store::{
    Ensure, Guard, History, Key, Op, ReadView, Revision, Row, ViewError, state::merge_changes,
};

#[derive(Debug, Default)]
pub struct Batch(Mutex<PendingWrites>);

/// What the writes so far would change.
#[derive(Debug, Default)]
pub struct PendingWrites {
    rows: BTreeMap<Key, Option<Row>>,
    guards: Vec<Guard>,
    ops: Vec<Op>,
    ensures: Vec<Ensure>,
}

impl Batch {
    /// Prepares one more write on `view` with the pending writes applied, and adds it.
    pub fn add<E>(
        &self,
        view: &dyn ReadView,
        prepare: impl FnOnce(&dyn ReadView) -> Result<Option<PreparedWrite>, E>,
    ) -> Result<Option<PreparedWrite>, E> {
        let mut pending = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let prepared = prepare(&pending.over(view))?;
        if let Some(prepared) = &prepared {
            pending.add(prepared, view.revision());
        }
        Ok(prepared)
    }

    pub fn finish(&self) -> PendingWrites {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl PendingWrites {
    /// Their rows get this revision.
    pub(crate) fn of(ops: Vec<Op>, revision: Revision) -> Self {
        let mut pending = PendingWrites::default();
        for op in &ops {
            pending.apply(op, revision);
        }
        PendingWrites { ops, ..pending }
    }

    pub(crate) fn ops(&self) -> &[Op] {
        &self.ops
    }

    pub(crate) fn rows(&self) -> &BTreeMap<Key, Option<Row>> {
        &self.rows
    }

    pub(crate) fn over<'a>(&'a self, view: &'a dyn ReadView) -> impl ReadView + 'a {
        OverlayView { view, pending: self }
    }

    pub fn into_parts(self) -> (Vec<Guard>, Vec<Op>, Vec<Ensure>) {
        (self.guards, self.ops, self.ensures)
    }

    fn add(&mut self, prepared: &PreparedWrite, revision: Revision) {
        let uncovered = prepared.guards.iter().filter(|guard| !self.covers(guard));
        self.guards.extend(uncovered.cloned().collect::<Vec<_>>());
        for op in &prepared.ops {
            self.apply(op, revision);
        }
        self.ops.extend(prepared.ops.iter().cloned());
        self.ensures.extend(prepared.ensures.iter().cloned());
    }

    /// Whether an earlier write determines the outcome of the guard.
    fn covers(&self, guard: &Guard) -> bool {
        match guard {
            Guard::Absent(key) | Guard::Present(key) | Guard::RevisionIs { key, .. } => {
                self.rows.contains_key(key)
            }
            Guard::GlobalRevisionIs(_) | Guard::UnchangedSince(_) => false,
        }
    }

    fn apply(&mut self, op: &Op, revision: Revision) {
        match op {
            Op::Put { key, value } => {
                let filled = |Ensure::PrefixEmpty(prefix): &Ensure| key.strip_prefix(prefix).is_some();
                self.ensures.retain(|ensure| !filled(ensure));
                let row = Row {
                    created: revision,
                    modified: revision,
                    value: value.clone(),
                };
                self.rows.insert(key.clone(), Some(row));
            }
            Op::Delete { key } => drop(self.rows.insert(key.clone(), None)),
            Op::Emit { .. } | Op::CompactEvents { .. } | Op::Unstage { .. } | Op::Rewrite { .. } => {}
        }
    }
}

/// The stored state with the pending writes on top.
struct OverlayView<'a> {
    view: &'a dyn ReadView,
    pending: &'a PendingWrites,
}

impl ReadView for OverlayView<'_> {
    fn revision(&self) -> Revision {
        self.view.revision()
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, ViewError> {
        match self.pending.rows.get(key) {
            Some(row) => Ok(row.clone()),
            None => self.view.get(key),
        }
    }

    fn scan(&self, prefix: &Key, after: Option<&Key>, limit: usize) -> Result<Vec<(Key, Row)>, ViewError> {
        let from = after.filter(|after| *after >= prefix);
        let own = self.pending.rows.range(from.unwrap_or(prefix).clone()..);
        let own = own
            .take_while(|(key, _)| key.strip_prefix(prefix).is_some())
            .filter(|(key, _)| Some(*key) != from)
            .map(|(key, row)| (key.clone(), row.clone()));
        merge_changes(own, limit, |limit| self.view.scan(prefix, after, limit))
    }

    /// Pending writes are in no history yet.
    fn history(&self) -> History<'_> {
        self.view.history()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_store::{MemoryStore, RequestId, Txn, read};
    use uuid::Uuid;

    fn key(n: u8) -> Key {
        Key::record("services", &[n])
    }

    fn put(n: u8) -> Op {
        Op::Put {
            key: key(n),
            value: vec![n].into(),
        }
    }

    fn prepared(guards: Vec<Guard>, ops: Vec<Op>, ensures: Vec<Ensure>) -> PreparedWrite {
        PreparedWrite {
            guards,
            ops,
            ensures,
            id: Uuid::nil(),
            ..PreparedWrite::of_record(troop_schema::Record::new())
        }
    }

    fn add(store: &MemoryStore, batch: &Batch, one: PreparedWrite) {
        read(store, |view| batch.add::<ViewError>(view, |_| Ok(Some(one)))).unwrap();
    }

    #[test]
    fn later_writes_see_earlier_ones() {
        let (store, batch) = (MemoryStore::new(), Batch::default());
        let txn = Txn {
            request: RequestId {
                client: 1,
                sequence: 1,
            },
            guards: Vec::new(),
            ops: vec![put(1), put(2), put(4)],
            ensures: Vec::new(),
            stamped_at_ms: 0,
            actor: String::new(),
        };
        store.apply(&txn).unwrap();
        add(
            &store,
            &batch,
            prepared(Vec::new(), vec![put(3), Op::Delete { key: key(1) }], Vec::new()),
        );
        let seen = |after: Option<u8>, limit| {
            let mut seen = Vec::new();
            read(&store, |view| {
                batch.add::<ViewError>(view, |view| {
                    let rows = view.scan(&Key::record("services", &[]), after.map(key).as_ref(), limit)?;
                    seen = rows.iter().map(|(_, row)| row.value[0]).collect();
                    assert_eq!(view.get(&key(1))?, None);
                    Ok(None)
                })
            })
            .unwrap();
            seen
        };
        assert_eq!(seen(None, 10), [2, 3, 4]);
        assert_eq!(seen(None, 2), [2, 3]);
        assert_eq!(seen(Some(2), 10), [3, 4]);
    }

    #[test]
    fn only_the_first_guard_about_a_row_is_kept() {
        let (store, batch) = (MemoryStore::new(), Batch::default());
        let absent = || vec![Guard::Absent(key(1))];
        add(&store, &batch, prepared(absent(), vec![put(1)], Vec::new()));
        let present = vec![Guard::Present(key(1)), Guard::Present(key(2))];
        add(&store, &batch, prepared(present, vec![put(3)], Vec::new()));
        let (guards, ops, _) = batch.finish().into_parts();
        assert_eq!(guards, [Guard::Absent(key(1)), Guard::Present(key(2))]);
        assert_eq!(ops.len(), 2);
    }

    #[test]
    fn a_prefix_need_not_be_empty_if_a_later_write_adds_to_it() {
        let (store, batch) = (MemoryStore::new(), Batch::default());
        let ensures = vec![
            Ensure::PrefixEmpty(Key::record("services", &[])),
            Ensure::PrefixEmpty(Key::record("routes", &[])),
        ];
        add(&store, &batch, prepared(Vec::new(), Vec::new(), ensures));
        add(&store, &batch, prepared(Vec::new(), vec![put(1)], Vec::new()));
        let (_, _, ensures) = batch.finish().into_parts();
        assert_eq!(ensures, [Ensure::PrefixEmpty(Key::record("routes", &[]))]);
    }
}
