//! The storage of guards as system rows. A pending guard has a random key, because the revision of its change is
//! unknown until the change is applied. That revision is later read from the row's creation revision. An ended guard
//! uses the revision as its key.

use serde::{Deserialize, Serialize};
use troop_api_types::guards::{GuardMeasure, GuardState, GuardTraffic, Rollout};
use troop_stdx::clock::now_ms;
use troop_store::{
    EventBody, Guard, Key, Op, ReadView, Revision, Row, ViewError,
    key::{GUARDS_TABLE, ROLLOUT_TABLE},
    scan_all,
    state_machine::RESTORED_CHANNEL,
};
use uuid::Uuid;

/// The table for guards that monitor a confirmed rollout. Release 0.3.0 does not read this table. That is intended,
/// because a 0.3.0 leader would undo the change for the very rejections that its author has accepted.
const CONFIRMED_TABLE: &str = "guard-confirmed";
const ENDED_TABLE: &str = "guard-ended";
/// The number of ended guards that are kept for clients that ask about them later. They take a few hundred kilobytes.
/// The history records every undo regardless.
const ENDED_GUARDS_MAX: usize = 1_000;
const ROWS_PER_READ: usize = 256;
/// The number of history events fetched per read. It is small because each event may hold two values of up to a
/// megabyte each.
const EVENTS_PER_READ: usize = 16;

/// The persistent state of a guarded change. It is stored as JSON, so fields may be added but not renamed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GuardRow {
    pub(super) version: u8,
    pub id: Uuid,
    pub actor: String,
    pub role: String,
    pub comment: Option<String>,
    /// The time of the change, by the wall clock of the node that accepted it. No deadline depends on this value.
    pub at_ms: u64,
    pub watch_ms: Option<u64>,
    pub confirm_ms: Option<u64>,
    /// A lower bound on the time that had passed since the change when this row was written.
    pub elapsed_ms: u64,
    pub is_comparing: bool,
    pub traffic: Option<GuardTraffic>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub measures: Vec<GuardMeasure>,
    /// The reason for an undo that has been decided but must wait until the guard of a later change has ended.
    pub undo_reason: Option<String>,
    pub state: GuardState,
    pub reason: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutRow>,
    /// The committed rollout that this guard monitors, if any. The API shows the rollout and this guard as a single
    /// item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed: Option<CommittedRollout>,
    /// Whether the undo was triggered by errors that clients received. Such an undo does not restore revoked
    /// credentials.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_harmful: bool,
    /// The routes that this harmful change affected. On these routes, other guards exclude the requests that were
    /// served with this change. An empty list means all routes. The value is `None` if a request's revision does not
    /// show whether it was served with the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub harmed_routes: Option<Vec<Uuid>>,
    /// The time at which the automatic undo was denied because the author's role may not write the restored entities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_refused_at_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedRollout {
    /// The revision that identifies the rollout.
    pub revision: u64,
    /// When the roll-out began.
    pub at_ms: u64,
    pub progress: Rollout,
    /// A phrase that says who confirmed the rollout, such as "confirmed by admin". It is `None` if the cluster
    /// committed the rollout automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<String>,
    /// Whether the last stage served no request with the change, in which case the stages have proven nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_untested: bool,
}

/// The persistent state of an uncommitted rollout. Its times are measured from the start of the rollout, like
/// [`GuardRow::elapsed_ms`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutRow {
    /// The number of system rows in which the pending change is stored.
    pub(super) parts: u32,
    /// The storage slot that holds the rows of the pending change.
    #[serde(default)]
    pub(super) place: u16,
    pub progress: Rollout,
    pub stage_began_ms: u64,
    /// The elapsed time at which the current stage ends. It is `None` until all nodes in the stage serve the change.
    pub stage_ends_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct StoredGuard {
    /// The revision of the guarded change, which also identifies the guard.
    pub revision: Revision,
    /// The revision at which the row was last written. For an ended guard, this is the revision that ended it.
    pub modified: Revision,
    pub row: GuardRow,
}

/// Returns the key prefix of the table of pending guards.
pub(super) fn pending_prefix() -> Key {
    Key::system(GUARDS_TABLE, &[])
}

/// Returns the key of row `number` of the pending change in storage slot `place`.
pub(super) fn part_key(place: u16, number: u32) -> Key {
    Key::system(ROLLOUT_TABLE, &(u32::from(place) << 16 | number).to_be_bytes())
}

/// Returns the key prefix of all rows that store the pending changes of rollouts.
pub(crate) fn parts_prefix() -> Key {
    Key::system(ROLLOUT_TABLE, &[])
}

fn ended_prefix() -> Key {
    Key::system(ENDED_TABLE, &[])
}

fn ended_key(revision: Revision) -> Key {
    Key::system(ENDED_TABLE, &revision.get().to_be_bytes())
}

impl GuardRow {
    pub(super) const VERSION: u8 = 1;

    /// Returns [`CommittedRollout::confirmation`] if this guard watches a roll-out that somebody has confirmed.
    pub fn confirmation(&self) -> Option<&str> {
        self.committed.as_ref()?.confirmation.as_deref()
    }

    pub(super) fn put_pending(&self) -> Op {
        self.put(self.pending_key())
    }

    fn pending_key(&self) -> Key {
        let table = self.confirmation().map_or(GUARDS_TABLE, |_| CONFIRMED_TABLE);
        Key::system(table, self.id.as_bytes())
    }

    fn put(&self, key: Key) -> Op {
        let value = serde_json::to_vec(self).expect("invariant: texts and numbers can be written as JSON");
        Op::Put {
            key,
            value: value.into(),
        }
    }
}

impl StoredGuard {
    /// Returns all pending guards, newest first.
    pub fn pending(view: &dyn ReadView) -> Result<Vec<StoredGuard>, ViewError> {
        Self::all(view, &[pending_prefix(), Key::system(CONFIRMED_TABLE, &[])])
    }

    /// Returns the ended guards that are still stored, newest first.
    pub fn ended(view: &dyn ReadView) -> Result<Vec<StoredGuard>, ViewError> {
        Self::all(view, &[ended_prefix()])
    }

    /// The guard of the change at this revision.
    pub fn find(view: &dyn ReadView, revision: Revision) -> Result<Option<StoredGuard>, ViewError> {
        let key = ended_key(revision);
        if let Some(row) = view.get(&key)? {
            return Ok(Self::read(&key, &row));
        }
        let mut pending = Self::pending(view)?.into_iter();
        Ok(pending.find(|guard| guard.revision == revision))
    }

    /// Works like [`StoredGuard::find`], but for a committed rollout it returns the guard that monitors the commit.
    pub fn find_latest(view: &dyn ReadView, revision: Revision) -> Result<Option<StoredGuard>, ViewError> {
        let found = Self::find(view, revision)?;
        let next = match &found {
            Some(guard) if guard.row.rollout.is_some() && !guard.is_pending() => {
                Self::find(view, guard.modified)?
            }
            _ => None,
        };
        Ok(next.filter(|next| next.row.committed.is_some()).or(found))
    }

    /// The roll-outs whose changes are stored and not committed. The newest comes first.
    pub fn rollouts(view: &dyn ReadView) -> Result<Vec<StoredGuard>, ViewError> {
        if view.scan(&parts_prefix(), None, 1)?.is_empty() {
            return Ok(Vec::new());
        }
        let mut pending = Self::pending(view)?;
        pending.retain(|guard| guard.row.rollout.is_some());
        Ok(pending)
    }

    /// Returns the one rollout that nodes may serve, which is the newest rollout that may run in stages. All older
    /// rollouts are waiting for a confirmation.
    pub fn rollout(view: &dyn ReadView) -> Result<Option<StoredGuard>, ViewError> {
        let mut pending = Self::pending(view)?.into_iter();
        Ok(match pending.find(StoredGuard::may_be_staged) {
            Some(guard) if guard.void_reason(view)?.is_none() => Some(guard),
            _ => None,
        })
    }

    /// Returns whether this is a rollout that nodes may serve in stages, as opposed to one that is withheld from all
    /// nodes until it is confirmed.
    pub fn may_be_staged(&self) -> bool {
        let progress = self.row.rollout.as_ref().map(|rollout| &rollout.progress);
        progress.is_some_and(|progress| !progress.needs_confirmation || !progress.stages.is_empty())
    }

    /// Returns whether this is an uncommitted rollout that is waiting for a confirmation.
    pub fn waits(&self) -> bool {
        let rollout = self.row.rollout.as_ref();
        rollout.is_some_and(|rollout| rollout.progress.needs_confirmation)
    }

    /// Returns the operation that creates the guard which monitors this rollout after its commit. It must be part of
    /// the commit's transaction.
    pub(crate) fn begin_watch(&self, confirmation: Option<String>) -> Option<Op> {
        let mut progress = self.row.rollout.as_ref()?.progress.clone();
        progress.stop_asking();
        let row = GuardRow {
            id: Uuid::from_bytes(rand::random()),
            at_ms: now_ms(),
            watch_ms: Some(progress.stage_seconds * 1_000),
            confirm_ms: None,
            elapsed_ms: 0,
            reason: confirmation
                .clone()
                .unwrap_or_else(|| "errors are not compared yet".to_owned()),
            rollout: None,
            committed: Some(CommittedRollout {
                revision: self.revision.get(),
                at_ms: self.row.at_ms,
                progress,
                confirmation,
                is_untested: self.row.traffic.is_none_or(|traffic| traffic.after.requests == 0),
            }),
            ..self.row.clone()
        };
        Some(row.put_pending())
    }

    /// Returns the reason why this rollout must be neither served nor committed, if there is one. A rollout that was
    /// restored from a backup is invalid, because it may have been aborted in the original cluster. The caller must not
    /// update the row of such a rollout, because only events after the row's last write are checked.
    pub fn void_reason(&self, view: &dyn ReadView) -> Result<Option<String>, ViewError> {
        let (history, mut next) = (view.history(), (Revision::new(self.modified.get() + 1), 0));
        if history.floor()? > next.0 {
            return Ok(Some(
                "the history was deleted, or the cluster was restored".to_owned(),
            ));
        }
        loop {
            let events = history.from(next.0, next.1, EVENTS_PER_READ)?;
            let mut bodies = events.iter().map(|event| &event.body);
            if bodies.any(
                |body| matches!(body, EventBody::Broadcast { channel, .. } if channel == RESTORED_CHANNEL),
            ) {
                return Ok(Some("the cluster was restored from an earlier state".to_owned()));
            }
            match events.last() {
                Some(last) if events.len() == EVENTS_PER_READ => next = (last.revision, last.ordinal + 1),
                _ => return Ok(None),
            }
        }
    }

    /// Returns the percentage of `node`'s requests that are served with this rollout's change.
    pub fn percent_on(&self, node: u64) -> u8 {
        let rollout = self.row.rollout.as_ref();
        let stage = rollout.and_then(|rollout| rollout.progress.stages.last());
        let stage_on_node = stage.filter(|stage| stage.nodes.iter().any(|staged| staged.id == node));
        stage_on_node.map_or(0, |stage| stage.percent)
    }

    pub fn is_pending(&self) -> bool {
        self.row.state == GuardState::Pending
    }

    /// Returns the operation that stores this pending guard's updated row, and a precondition that no other node has
    /// written the row since it was read.
    pub fn update(&self) -> (Guard, Op) {
        let unchanged = Guard::RevisionIs {
            key: self.row.pending_key(),
            revision: self.modified,
        };
        (unchanged, self.row.put_pending())
    }

    /// Returns the operations that end this pending guard, and a precondition that lets only the first such write
    /// succeed.
    pub fn end(
        &self,
        view: &dyn ReadView,
        state: GuardState,
        reason: String,
    ) -> Result<(Guard, Vec<Op>), ViewError> {
        let mut row = GuardRow {
            state,
            reason,
            is_comparing: false,
            ..self.row.clone()
        };
        let prefix = ended_prefix();
        let ended = scan_all(view, &prefix, ROWS_PER_READ).map(|row| row.map(|(key, _)| key));
        let mut old = ended.collect::<Result<Vec<Key>, ViewError>>()?;
        old.truncate((old.len() + 1).saturating_sub(ENDED_GUARDS_MAX));
        if let Some(rollout) = &mut row.rollout {
            rollout.progress.stop_asking();
            old.extend((0..rollout.parts).map(|number| part_key(rollout.place, number)));
        }
        if let Some(committed) = &mut row.committed {
            committed.progress.stop_asking();
        }
        let deleted = old.into_iter().chain([row.pending_key()]);
        let mut ops: Vec<Op> = deleted.map(|key| Op::Delete { key }).collect();
        ops.push(row.put(ended_key(self.revision)));
        Ok((Guard::Present(row.pending_key()), ops))
    }

    fn all(view: &dyn ReadView, prefixes: &[Key]) -> Result<Vec<StoredGuard>, ViewError> {
        let mut guards = Vec::new();
        for found in prefixes
            .iter()
            .flat_map(|prefix| scan_all(view, prefix, ROWS_PER_READ))
        {
            let (key, row) = found?;
            guards.extend(Self::read(&key, &row));
        }
        guards.sort_unstable_by_key(|guard| std::cmp::Reverse(guard.revision));
        Ok(guards)
    }

    /// Parses a guard row, and returns `None` for an unknown format. That should not happen, because a newer format
    /// needs a feature level that this version refuses to run with.
    fn read(key: &Key, row: &Row) -> Option<StoredGuard> {
        let revision = match key.strip_prefix(&ended_prefix()) {
            Some(tail) => Revision::new(u64::from_be_bytes(tail.try_into().ok()?)),
            None => row.created,
        };
        let stored: GuardRow = serde_json::from_slice(&row.value).ok()?;
        (stored.version == GuardRow::VERSION).then_some(StoredGuard {
            revision,
            modified: row.modified,
            row: stored,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_store::{MemoryStore, Outcome, RequestId, Txn, read};

    /// A guard row as it is persisted. This format must stay readable.
    const STORED: &str = concat!(
        r#"{"version":1,"id":"00000000-0000-0000-0000-000000000007","actor":"ci@10.0.0.7","role":"admin","#,
        r#""comment":null,"at_ms":1790000000123,"watch_ms":120000,"confirm_ms":null,"elapsed_ms":2000,"#,
        r#""is_comparing":true,"traffic":{"before":{"requests":9,"status_4xx":1,"status_5xx":2},"#,
        r#""after":{"requests":0,"status_4xx":0,"status_5xx":0}},"undo_reason":null,"state":"pending","reason":"r"}"#
    );

    fn apply(store: &MemoryStore, guards: Vec<Guard>, ops: Vec<Op>) -> bool {
        let txn = Txn {
            request: RequestId {
                client: rand::random(),
                sequence: 1,
            },
            guards,
            ops,
            ensures: Vec::new(),
            stamped_at_ms: 0,
            actor: "test".into(),
        };
        matches!(store.apply(&txn), Ok(Outcome::Applied(_)))
    }

    fn begun(store: &MemoryStore) -> StoredGuard {
        let row: GuardRow = serde_json::from_str(STORED).expect("a row");
        assert!(apply(store, Vec::new(), vec![row.put_pending()]));
        read(store, StoredGuard::pending).expect("rows").remove(0)
    }

    #[test]
    fn the_bytes_of_a_guard_stay_as_they_are() {
        let row: GuardRow = serde_json::from_str(STORED).unwrap();
        assert_eq!(serde_json::to_string(&row).unwrap(), STORED);
    }

    #[test]
    fn a_guard_ends_once_and_no_late_update_brings_it_back() {
        let store = MemoryStore::new();
        let guard = begun(&store);
        let end = |state| read(&store, |view| guard.end(view, state, String::new())).unwrap();
        let (confirm, undo) = (end(GuardState::Confirmed), end(GuardState::Undone));
        let (unchanged, update) = guard.update();
        assert!(apply(&store, vec![confirm.0], confirm.1));
        assert!(!apply(&store, vec![undo.0], undo.1));
        assert!(!apply(&store, vec![unchanged], vec![update]));
        let found = read(&store, |view| StoredGuard::find(view, guard.revision)).unwrap();
        assert_eq!(found.unwrap().row.state, GuardState::Confirmed);
    }

    #[test]
    fn the_oldest_ended_guards_are_removed() {
        let store = MemoryStore::new();
        let guard = begun(&store);
        let old =
            (0..ENDED_GUARDS_MAX as u64).map(|number| guard.row.put(ended_key(Revision::new(100 + number))));
        assert!(apply(&store, Vec::new(), old.collect()));
        let (pending, ops) = read(&store, |view| guard.end(view, GuardState::Passed, String::new())).unwrap();
        assert!(apply(&store, vec![pending], ops));
        let ended = read(&store, StoredGuard::ended).unwrap();
        assert_eq!(ended.len(), ENDED_GUARDS_MAX);
        assert!(ended.iter().all(|guard| guard.revision.get() != 100));
    }
}
