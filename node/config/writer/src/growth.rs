//! Rejects a change that would make the compiled configuration too large for the memory of the smallest node. The size
//! is estimated without compiling anything. A change that does not increase the size is always accepted.

use serde_json::Value;
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};
use troop_schema::CALLER_BLOCKS;
use troop_stdx::memory::Part;
use troop_store::{ConfigBudget, Key, Op, ProposeError, ReadView, Store, ViewError, read};

/// The percentage of a node's memory that the compiled configuration may use. A node holds two configurations during a
/// reload, and needs the rest for its store and for requests.
const SHARE_PERCENT: u64 = Part::Configuration.permille() / 10;
/// The higher percentage that applies to rollbacks, equal to the most that a node will load. The restored configuration
/// may be older than the normal limit.
const ROLLBACK_SHARE_PERCENT: u64 = 2 * SHARE_PERCENT;
/// The percentage that applies to blocks. It stays well below what a node will load, because blocks are checked against a total
/// that may be out of date.
const BLOCKS_SHARE_PERCENT: u64 = 3 * SHARE_PERCENT / 2;
/// The maximum number of entities named in the error message. Only entities of the change are named, because the
/// author's role may not be allowed to see others.
const NAMED_MAX: usize = 3;

tokio::task_local! {
    /// Not a field of the transaction: that is replicated, and only the node that proposes it checks its size.
    static SHARE: u64;
}

/// The estimated number of bytes that a change adds to the compiled configuration and removes from it.
#[derive(Default)]
pub struct Growth {
    added_bytes: u64,
    removed_bytes: u64,
    /// The size of the latest version of each record written so far. It is tracked because a change may write the same
    /// record more than once.
    written: BTreeMap<Key, u64>,
    costliest: Vec<(u64, Op)>,
    /// Whether the change writes a counted entity other than a block.
    has_configuration: bool,
}

/// Reserves a change's share of the memory budget while the change is being proposed, so that concurrent changes cannot
/// all claim the same free space.
pub(crate) struct Reservation(Arc<ConfigBudget>, u64);

impl Growth {
    pub fn of(store: &dyn Store, ops: &[Op]) -> Result<Self, ProposeError> {
        let mut growth = Growth::default();
        read(store, |view| growth.add(store, view, ops, |_| false))?;
        Ok(growth)
    }

    /// Runs `work` with the higher memory limit that applies to rollbacks.
    pub fn as_rollback<F: Future>(work: F) -> impl Future<Output = F::Output> {
        SHARE.scope(ROLLBACK_SHARE_PERCENT, work)
    }

    /// Wraps `work` so that it uses the current task's memory limit when it runs on another thread.
    pub fn with_same_limit<R>(work: impl FnOnce() -> R) -> impl FnOnce() -> R {
        let share = share_percent();
        move || SHARE.sync_scope(share, work)
    }

    /// `is_absent` may spare the read of a row that is known not to exist.
    pub(crate) fn add(
        &mut self,
        store: &dyn Store,
        view: &dyn ReadView,
        ops: &[Op],
        is_absent: impl Fn(&Key) -> bool,
    ) -> Result<(), ProposeError> {
        let Some(budget) = store.budget() else {
            return Ok(());
        };
        for op in ops {
            let (key, value) = match op {
                Op::Put { key, value } => (key, Some(&value[..])),
                Op::Delete { key } => (key, None),
                _ => continue,
            };
            let Some((entity, _)) = key.as_record().filter(|(entity, _)| budget.counts(entity)) else {
                continue;
            };
            self.has_configuration |= entity != CALLER_BLOCKS;
            let bytes = budget.bytes_of(entity, value);
            self.added_bytes += bytes;
            self.removed_bytes += match self.written.insert(key.clone(), bytes) {
                Some(earlier) => earlier,
                None if is_absent(key) => 0,
                None => {
                    let stored = view.get(key).map_err(unreadable)?;
                    budget.bytes_of(entity, stored.as_ref().map(|row| &row.value[..]))
                }
            };
            self.costliest.push((bytes, op.clone()));
            self.costliest.sort_by_key(|(bytes, _)| Reverse(*bytes));
            self.costliest.truncate(NAMED_MAX);
        }
        Ok(())
    }

    /// Checks that the change fits into the memory budget, without keeping a reservation. Previews use this check.
    pub fn check(&self, store: &dyn Store) -> Result<(), ProposeError> {
        self.reserve(store).map(drop)
    }

    /// Returns whether a node has enough memory to compile `copies` copies of the written entities in addition to the
    /// configuration that it serves.
    pub fn fits_beside(&self, store: &dyn Store, copies: u64) -> Result<bool, ViewError> {
        let Some(budget) = store.budget() else {
            return Ok(true);
        };
        Ok(budget.total(store)? + copies * self.added_bytes <= budget.memory_bytes.load(Relaxed))
    }

    pub(crate) fn reserve(&self, store: &dyn Store) -> Result<Option<Reservation>, ProposeError> {
        let bytes = self.added_bytes.saturating_sub(self.removed_bytes);
        let Some(budget) = store.budget().filter(|_| bytes > 0) else {
            return Ok(None);
        };
        // A block is urgent. It does not wait for the total, which takes seconds just after a large change, and it is not refused
        // as long as the nodes can load the configuration.
        let (total, share) = match self.has_configuration {
            true => (budget.total(store).map_err(unreadable)?, share_percent()),
            false => (budget.known_bytes(), BLOCKS_SHARE_PERCENT),
        };
        let memory = budget.memory_bytes.load(Relaxed);
        let limit = memory / 100 * share;
        let with_this = |reserved: u64| (total + reserved + bytes <= limit).then_some(reserved + bytes);
        let Err(reserved) = budget.reserved_bytes.try_update(Relaxed, Relaxed, with_this) else {
            return Ok(Some(Reservation(Arc::clone(budget), bytes)));
        };
        let [after, now, limit, memory] = [total + reserved + bytes, total, limit, memory].map(size);
        let costliest: Vec<String> = self.costliest.iter().filter_map(named).collect();
        Err(ProposeError::OverBudget(format!(
            "the change does not fit into memory: the compiled configuration would grow from about {now} to {after}, and \
             may take {limit}, {share} % of the smallest node's memory_limit ({memory}). The costliest entities \
             of the change: {}. Delete entities, replace counts such as {{1,255}} in regexes with +, or give the nodes \
             more memory",
            costliest.join(", ")
        )))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.reserved_bytes.fetch_sub(self.1, Relaxed);
    }
}

fn share_percent() -> u64 {
    SHARE.try_with(|share| *share).unwrap_or(SHARE_PERCENT)
}

fn named((bytes, op): &(u64, Op)) -> Option<String> {
    let Op::Put { key, value } = op else {
        return None;
    };
    let (entity, _) = key.as_record()?;
    let record: Value = serde_json::from_slice(value).ok()?;
    // Identify a plugin instance by id, because many instances share the name of their plugin.
    let name = record["name"].as_str().filter(|_| entity != "plugins");
    Some(format!(
        "{entity}/{} ({})",
        name.or(record["id"].as_str())?,
        size(*bytes)
    ))
}

fn size(bytes: u64) -> String {
    match bytes.div_ceil(1_024) {
        kib @ 0..1_024 => format!("{kib} KiB"),
        kib => format!("{:.1} MiB", kib as f64 / 1_024.0),
    }
}

fn unreadable(error: ViewError) -> ProposeError {
    ProposeError::Refused(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigStore, feature_level::NoOtherNodes};
    use std::sync::atomic::AtomicU64;
    use troop_store::{MemoryStore, RequestId, Revision, Txn};

    #[test]
    fn a_block_neither_waits_for_the_size_of_the_last_change_nor_needs_room_in_the_usual_share() {
        let (memory, estimates) = (Arc::new(MemoryStore::new()), Arc::new(AtomicU64::new(0)));
        let counter = Arc::clone(&estimates);
        let estimate = move |_: &str, _: &[u8]| {
            counter.fetch_add(1, Relaxed);
            1
        };
        let budget = Arc::new(ConfigBudget::new(
            100,
            &["routes", CALLER_BLOCKS],
            Box::new(estimate),
        ));
        budget.remember(Revision::ZERO, 0);
        let store = ConfigStore::new(
            memory.clone(),
            Arc::new(NoOtherNodes),
            Some(budget),
            Default::default(),
        );
        let put = |entity: &str, id: u8| Op::Put {
            key: Key::record(entity, &[id]),
            value: "{}".into(),
        };
        let large_change = Txn {
            request: RequestId {
                client: 1,
                sequence: 1,
            },
            ..store.txn("test", Vec::new(), (0..40).map(|id| put("routes", id)).collect())
        };
        memory.apply(&large_change).unwrap();
        let check = |entity| Growth::of(&*store, &[put(entity, 99)]).unwrap().check(&*store);
        check(CALLER_BLOCKS).unwrap();
        assert_eq!(estimates.load(Relaxed), 1);
        assert!(matches!(check("routes"), Err(ProposeError::OverBudget(_))));
        check(CALLER_BLOCKS).unwrap();
    }
}
