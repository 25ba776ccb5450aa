//! Several writes as one. Each is prepared on the state that the earlier ones would leave
//! ([`PendingWrites`]). They are applied together or not at all. A guard about a row that an earlier write of
//! the batch changed would fail, and is not needed: the guards of the earlier write cover it. So only the
//! first guard about each row is kept, and a prefix need not be empty if a later write adds to it.

use crate::{error::ChangeError, plan::Plan};
use std::{
    collections::BTreeMap,
    mem::take,
    sync::{Mutex, PoisonError},
};
use troop_catalog::{Conditions, PreparedWrite};
use troop_store::{
    Ensure, Guard, History, Key, Op, ReadView, Revision, Row, ViewError, state::merge_changes,
};
use uuid::Uuid;

pub struct Batch(Mutex<Option<Collected>>);

struct Collected {
    plan: Plan,
    writes: PendingWrites,
    ensures: Vec<Ensure>,
}

/// What some ops would change.
#[derive(Debug, Default)]
pub struct PendingWrites {
    rows: BTreeMap<Key, Option<Row>>,
    ops: Vec<Op>,
}

impl Batch {
    /// Collects writes in this plan.
    pub fn new(plan: Plan) -> Self {
        Batch(Mutex::new(Some(Collected {
            plan,
            writes: PendingWrites::default(),
            ensures: Vec::new(),
        })))
    }

    /// Prepares one more write on `view` with the earlier writes applied, and adds it to the plan. The result has no
    /// ops and conditions.
    pub fn add<E: From<ChangeError>>(
        &self,
        view: &dyn ReadView,
        prepare: impl FnOnce(&dyn ReadView) -> Result<Option<PreparedWrite>, E>,
    ) -> Result<Option<PreparedWrite>, E> {
        let mut collected = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let collected = collected
            .as_mut()
            .expect("invariant: a batch is finished after its last write");
        let mut prepared = prepare(&collected.writes.over(view))?;
        if let Some(prepared) = &mut prepared {
            collected.add(view, prepared)?;
        }
        Ok(prepared)
    }

    /// The plan with all writes, and their ops.
    pub fn finish(&self) -> (Plan, Vec<Op>) {
        let collected = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Collected {
            mut plan,
            writes,
            ensures,
        } = collected.expect("invariant: a batch is finished once");
        let guards = Vec::new();
        plan.rely_on(Conditions { guards, ensures });
        (plan, writes.ops)
    }
}

impl Collected {
    fn add(&mut self, view: &dyn ReadView, prepared: &mut PreparedWrite) -> Result<(), ChangeError> {
        self.plan.add(&self.writes.over(view), prepared.ops.clone())?;
        let guards = take(&mut prepared.guards).into_iter();
        self.plan
            .require(guards.filter(|guard| !self.writes.covers(guard)));
        for op in take(&mut prepared.ops) {
            if let Op::Put { key, .. } = &op {
                self.ensures
                    .retain(|Ensure::PrefixEmpty(prefix)| key.strip_prefix(prefix).is_none());
            }
            self.writes.apply(&op, view.revision());
            self.writes.ops.push(op);
        }
        self.ensures.append(&mut prepared.ensures);
        Ok(())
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

    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// Each changed record once: its entity, its id, and its JSON unless it is deleted.
    pub fn records(&self) -> impl Iterator<Item = (&str, Uuid, Option<&[u8]>)> {
        self.rows.iter().filter_map(|(key, row)| {
            let (entity, id) = key.as_record()?;
            Some((
                entity,
                Uuid::from_slice(id).ok()?,
                row.as_ref().map(|row| &row.value[..]),
            ))
        })
    }

    pub(crate) fn rows(&self) -> &BTreeMap<Key, Option<Row>> {
        &self.rows
    }

    pub fn over<'a>(&'a self, view: &'a dyn ReadView) -> impl ReadView + 'a {
        OverlayView { view, pending: self }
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
    use crate::{Author, ConfigStore, Reads, Writer};
    use std::sync::Arc;
    use troop_catalog::Catalog;
    use troop_schema::Registry;
    use troop_store::{MemoryStore, read};

    /// An empty batch on a store that has these records.
    fn batch_on(records: &[u8]) -> (Arc<MemoryStore>, Batch) {
        let memory = Arc::new(MemoryStore::new());
        let store = ConfigStore::alone(memory.clone());
        let ops = records.iter().copied().map(put).collect();
        memory.apply(&store.txn("test", Vec::new(), ops)).unwrap();
        let catalog = Catalog::new(Arc::new(Registry::new(Vec::new()).unwrap()));
        let writer = Writer::with_all_rights(&store, Arc::new(catalog));
        let plan = writer.plan(Author::troop("test"), Revision::ZERO, Reads::Guarded);
        (memory, Batch::new(plan))
    }

    async fn is_applied(batch: Batch) -> bool {
        batch.finish().0.commit().await.unwrap().is_some()
    }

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
        read(store, |view| batch.add::<ChangeError>(view, |_| Ok(Some(one)))).unwrap();
    }

    #[test]
    fn later_writes_see_earlier_ones() {
        let (store, batch) = batch_on(&[1, 2, 4]);
        add(
            &store,
            &batch,
            prepared(Vec::new(), vec![put(3), Op::Delete { key: key(1) }], Vec::new()),
        );
        let seen = |after: Option<u8>, limit| {
            let mut seen = Vec::new();
            read(&*store, |view| {
                batch.add::<ChangeError>(view, |view| {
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

    #[tokio::test]
    async fn only_the_first_guard_about_a_row_is_kept() {
        for (stored, expected) in [(&[2][..], true), (&[], false), (&[1, 2], false)] {
            let (store, batch) = batch_on(stored);
            add(
                &store,
                &batch,
                prepared(vec![Guard::Absent(key(1))], vec![put(1)], Vec::new()),
            );
            let present = vec![Guard::Present(key(1)), Guard::Present(key(2))];
            add(&store, &batch, prepared(present, vec![put(3)], Vec::new()));
            assert_eq!(is_applied(batch).await, expected, "{stored:?}");
        }
    }

    #[tokio::test]
    async fn a_prefix_need_not_be_empty_if_a_later_write_adds_to_it() {
        for (later, expected) in [(vec![put(1)], true), (Vec::new(), false)] {
            let (store, batch) = batch_on(&[2]);
            let ensures = vec![Ensure::PrefixEmpty(Key::record("services", &[]))];
            add(&store, &batch, prepared(Vec::new(), Vec::new(), ensures));
            add(&store, &batch, prepared(Vec::new(), later, Vec::new()));
            assert_eq!(is_applied(batch).await, expected);
        }
    }
}
