//! Combines several writes into one atomic change. Each write is prepared on top of the earlier writes
//! ([`PendingWrites`]). A precondition on a row that an earlier write in the batch changed would fail, and the earlier
//! write's preconditions already cover that row. So only the first precondition on each row is kept. Likewise, a check
//! that a key prefix is empty is dropped if a later write adds a key under that prefix.

use crate::{error::ChangeError, pending_writes::PendingWrites, plan::Plan};
use std::{
    mem::take,
    sync::{Mutex, PoisonError},
};
use troop_catalog::{Conditions, PreparedWrite};
use troop_store::{Ensure, Op, ReadView};

pub struct Batch(Mutex<Option<Collected>>);

struct Collected {
    plan: Plan,
    writes: PendingWrites,
    ensures: Vec<Ensure>,
}

impl Batch {
    /// Creates a batch that collects its writes in `plan`.
    pub fn new(plan: Plan) -> Self {
        Batch(Mutex::new(Some(Collected {
            plan,
            writes: PendingWrites::default(),
            ensures: Vec::new(),
        })))
    }

    /// Prepares one more write on `view` overlaid with the batch's earlier writes, and adds it to the plan. The
    /// operations and preconditions are moved out of the returned write.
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

    /// Ends the batch, and returns the plan together with the operations of all its writes.
    pub fn finish(&self) -> (Plan, Vec<Op>) {
        let collected = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Collected {
            mut plan,
            writes,
            ensures,
        } = collected.expect("invariant: a batch is finished once");
        let guards = Vec::new();
        plan.rely_on(Conditions { guards, ensures });
        (plan, writes.into_ops())
    }
}

impl Collected {
    fn add(&mut self, view: &dyn ReadView, prepared: &mut PreparedWrite) -> Result<(), ChangeError> {
        self.plan
            .add_prepared(&self.writes.over(view), prepared.ops.clone(), &prepared.validated)?;
        let guards = take(&mut prepared.guards).into_iter();
        self.plan
            .require(guards.filter(|guard| !self.writes.covers(guard)));
        for op in take(&mut prepared.ops) {
            if let Op::Put { key, .. } = &op {
                self.ensures
                    .retain(|Ensure::PrefixEmpty(prefix)| key.strip_prefix(prefix).is_none());
            }
            self.writes.push(op, view.revision());
        }
        self.ensures.append(&mut prepared.ensures);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Author, ConfigStore, Reads, Writer};
    use std::sync::Arc;
    use troop_catalog::Catalog;
    use troop_schema::Registry;
    use troop_store::{Guard, Key, MemoryStore, Revision, read};
    use uuid::Uuid;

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
        let service = serde_json::json!({"host": "a.test", "port": n, "protocol": "http", "enabled": true});
        Op::Put {
            key: key(n),
            value: service.to_string().into(),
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
                    let port = |value: &[u8]| {
                        serde_json::from_slice::<serde_json::Value>(value).unwrap()["port"]
                            .as_u64()
                            .unwrap()
                    };
                    seen = rows.iter().map(|(_, row)| port(&row.value)).collect();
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
