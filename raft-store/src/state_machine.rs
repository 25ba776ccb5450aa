//! Applies committed entries to the state. A batch of entries is written together with the log id of the last entry.
//! Only then are callers and watchers notified, so an announced revision is always readable.
//!
//! Each entry must follow the previously applied entry, because a skipped or repeated entry would make nodes diverge
//! unnoticed. Snapshots are taken here, between batches, so that their content matches their metadata.

mod chunked;
mod read_ahead;
mod successor;

use crate::{
    apply_times::ApplyTimes,
    content_marks::ContentMarks,
    disk::{
        DiskError, Snapshot, SnapshotDir, StateDb,
        log::LogReader,
        state::OpenState,
        stored::{StoredLogId, StoredMembershipAt},
    },
    failpoints::{Failpoint, Timing},
    log_holds::LogHolds,
    options::{APPLY_MAX_BYTES, APPLY_MAX_ENTRIES},
    panics,
    types::{ApplyResponse, LogId, Membership, Payload, SnapshotMeta, StoredMembership, Types},
};
use futures_util::{Stream, StreamExt};
use openraft::{
    OptionalSend, RaftSnapshotBuilder,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    io,
    pin::pin,
    sync::{Arc, Mutex, OnceLock},
};
use tokio::sync::watch::{self, error::RecvError};
use troop_stdx::memory::{self, Part};
use troop_store::{
    Event, LargeCommit, Op, Overlay, RecentEvents, Revision, StateError, StateView, Table, Txn, codec,
    event::event_key,
    feature_level,
    frame::Kind,
    state_machine::{self, StateSummary},
};

const APPLIED: &[u8] = b"applied";
const MEMBERSHIP: &[u8] = b"membership";

/// How far this node has applied the log.
#[derive(Clone)]
pub struct Progress {
    /// The revision of the last applied transaction.
    pub revision: watch::Sender<Revision>,
    /// The last applied entry of any kind.
    pub applied: watch::Sender<Option<LogId>>,
    /// The last entry that edges may get. It is ahead of `applied` only while a large change set holds entries up.
    pub(crate) released: watch::Sender<Option<LogId>>,
    /// The predicted events of the entries that a large change set holds up.
    pub(crate) waiting_events: watch::Sender<Vec<Event>>,
    pub(crate) large_commits: watch::Sender<LargeCommit>,
    pub apply_times: Arc<ApplyTimes>,
    pub content_marks: Arc<ContentMarks>,
    pub(crate) recent_events: Arc<RecentEvents>,
    generation: Arc<Mutex<u64>>,
    /// The state machine holds a receiver of this channel. The channel closes when the state machine has ended, which
    /// may be later than Raft.
    pub(crate) state_machines: watch::Sender<()>,
}

impl Progress {
    /// Returns the index of the last applied entry, or zero if none has been applied.
    pub fn applied_index(&self) -> u64 {
        index_of(*self.applied.borrow())
    }

    fn release(&self, upto: Option<LogId>) {
        self.released
            .send_if_modified(|now| std::mem::replace(now, upto.max(*now)) < upto);
    }

    /// Waits until the entry at `index` is applied. Fails if the store was shut down.
    pub async fn wait_for(&self, index: u64) -> Result<(), RecvError> {
        let mut applied = self.applied.subscribe();
        applied.wait_for(|now| index_of(*now) >= index).await.map(drop)
    }
}

fn index_of(applied: Option<LogId>) -> u64 {
    applied.map_or(0, |applied| applied.index)
}

pub struct StateMachine {
    state: StateDb,
    progress: Progress,
    snapshot: Option<(SnapshotMeta, SnapshotDir)>,
    holds: Arc<LogHolds>,
    log: Option<LogReader>,
    /// The size of the entries that were applied since Raft took the last snapshot.
    log_bytes: usize,
    _running: watch::Receiver<()>,
    failure: Arc<OnceLock<String>>,
}

impl StateMachine {
    /// Opens the state machine over an opened state, and completes an entry that was interrupted. Refuses a
    /// state whose feature level this version does not know.
    pub fn open(state: StateDb) -> Result<Self, DiskError> {
        check_feature_level(&state.current())?;
        let recent_events = Arc::new(RecentEvents::new(memory::max_bytes(Part::RecentChanges)));
        memory::track(Part::RecentChanges, &recent_events, RecentEvents::held_bytes);
        let progress = Progress {
            revision: watch::Sender::new(Revision::ZERO),
            applied: watch::Sender::new(None),
            released: watch::Sender::new(None),
            waiting_events: watch::Sender::default(),
            large_commits: watch::Sender::default(),
            apply_times: Arc::default(),
            content_marks: Arc::default(),
            recent_events,
            generation: Arc::default(),
            state_machines: watch::Sender::new(()),
        };
        let state_machine = StateMachine {
            _running: progress.state_machines.subscribe(),
            state,
            progress,
            snapshot: None,
            holds: Arc::default(),
            log: None,
            log_bytes: 0,
            failure: Arc::default(),
        };
        state_machine.finish_interrupted()?;
        state_machine.announce()?;
        Ok(state_machine)
    }

    /// Sets the log holds, which postpone snapshots while other nodes still need older entries.
    pub fn holding(self, holds: Arc<LogHolds>) -> Self {
        StateMachine { holds, ..self }
    }

    /// Sets the log that the entries come from. Large transactions are read from it. If an entry cannot be applied, the
    /// log's commit index is written, so that the next start fails at the same entry instead of serving the older
    /// state.
    pub(crate) fn of_log(self, log: LogReader) -> Self {
        let log = Some(log);
        StateMachine { log, ..self }
    }

    pub fn progress(&self) -> Progress {
        self.progress.clone()
    }

    /// Returns the cell that receives the error that ends this state machine. It is needed because openraft reports a
    /// regular stop instead of the error if it has more work for the state machine at that moment.
    pub(crate) fn failure(&self) -> Arc<OnceLock<String>> {
        Arc::clone(&self.failure)
    }

    fn record_failure(&self, error: &io::Error) {
        self.failure.get_or_init(|| error.to_string());
    }

    /// Log id of the last applied entry.
    pub fn applied(&self) -> Result<Option<LogId>, DiskError> {
        applied_in(&self.state.current())
    }

    /// Notifies watchers of the applied log id and revision that are stored in the state.
    fn announce(&self) -> Result<(), DiskError> {
        let state = self.state.current();
        let applied = applied_in(&state)?;
        let summary = state_machine::summary(&*state).map_err(|e| damaged(&state, e.to_string()))?;
        if let Some(applied) = applied {
            self.progress.content_marks.record(applied.index, &summary);
        }
        self.announce_at(applied, summary.revision);
        Ok(())
    }

    fn announce_at(&self, applied: Option<LogId>, revision: Revision) {
        self.progress.release(applied);
        self.progress.waiting_events.send_if_modified(|events| {
            events.retain(|event| event.revision.get() > index_of(applied));
            false
        });
        self.progress.apply_times.record(revision);
        self.progress
            .revision
            .send_if_modified(|now| std::mem::replace(now, revision.max(*now)) < revision);
        self.progress
            .applied
            .send_if_modified(|now| std::mem::replace(now, applied.max(*now)) < applied);
    }

    fn hit_membership(&self, payload: &Payload, timing: Timing) -> Result<(), DiskError> {
        match payload {
            Payload::Membership(_) => self.state.hit(Failpoint::Membership, timing),
            Payload::Blank | Payload::Normal(_) => Ok(()),
        }
    }

    /// Applies entries as one batch.
    fn apply_run(&mut self, run: Vec<DecodedEntry>) -> Result<(), io::Error> {
        let Some(last) = run.last().map(|decoded| decoded.entry.0.log_id) else {
            return Ok(());
        };
        let state = self.state.current();
        let mut before = applied_in(&state)?.map(|id| id.index);
        let mut batch = Overlay::new(&*state);
        let mut responses: Vec<(ApplyResponder<Types>, ApplyResponse)> = Vec::new();
        let mut summary = state_machine::summary(&batch).map_err(io::Error::other)?;
        let revision_before = summary.revision;
        for DecodedEntry { entry, txn } in run {
            let (entry, responder) = entry;
            check_order(before, entry.log_id.index)?;
            before = Some(entry.log_id.index);
            self.hit_membership(&entry.payload, Timing::Before)?;
            let response = apply_one(&mut batch, &entry.log_id, &entry.payload, txn.as_ref())?;
            self.hit_membership(&entry.payload, Timing::After)?;
            summary = state_machine::summary(&batch).map_err(io::Error::other)?;
            self.progress.content_marks.record(entry.log_id.index, &summary);
            responses.extend(responder.map(|responder| (responder, response)));
        }
        write_meta(&mut batch, APPLIED, &StoredLogId::from(last))?;
        self.state.hit(Failpoint::Apply, Timing::Before)?;
        let write = |changes| self.state.watchdog().run(|| state.write(changes));
        let recent_events = &self.progress.recent_events;
        recent_events.record(revision_before, &summary, batch.into_changes(), write)?;
        self.state.hit(Failpoint::Apply, Timing::After)?;
        self.announce_at(Some(last), summary.revision);
        for (responder, response) in responses {
            responder.send(response);
        }
        Ok(())
    }
}

/// An entry with its decoded transaction, if it has one.
struct DecodedEntry {
    entry: EntryResponder<Types>,
    txn: Option<Txn>,
}

impl DecodedEntry {
    fn new(entry: EntryResponder<Types>) -> Result<Self, io::Error> {
        let txn = match &entry.0.payload {
            Payload::Normal(packed) => Some(codec::unpack(&packed.0)),
            Payload::Blank | Payload::Membership(_) => None,
        };
        // An entry that does not decode was written by a newer version: stop before it, never skip it.
        let index = entry.0.log_id.index;
        let txn: Option<Txn> = txn.transpose().map_err(|e| {
            io::Error::other(format!(
                "entry {index} cannot be read by this version of troop: {e}"
            ))
        })?;
        if let Some(Err(unknown)) = txn.as_ref().map(feature_level::check_txn) {
            return Err(io::Error::other(format!(
                "entry {index} is not applied: {unknown}"
            )));
        }
        Ok(DecodedEntry { entry, txn })
    }
}

/// Whether a transaction commits a large change set that was staged in chunks.
pub(crate) fn is_chunked(txn: &Txn) -> bool {
    txn.ops.iter().any(|op| matches!(op, Op::Unstage { .. }))
}

fn check_order(before: Option<u64>, index: u64) -> Result<(), io::Error> {
    match before {
        Some(before) if index <= before => Err(io::Error::other(format!(
            "entry {index} is out of order: entry {before} was applied already"
        ))),
        _ => Ok(()),
    }
}

fn applied_in(state: &OpenState) -> Result<Option<LogId>, DiskError> {
    Ok(read_meta::<StoredLogId>(state, APPLIED)?.map(Into::into))
}

pub(crate) fn check_feature_level(state: &OpenState) -> Result<(), DiskError> {
    let known = feature_level::check_state(state).map_err(|e| damaged(state, e.to_string()))?;
    known.map_err(|source| DiskError::FeatureLevel {
        path: state.path(),
        source,
    })
}

fn membership_in(state: &OpenState) -> Result<StoredMembership, DiskError> {
    match read_meta::<StoredMembershipAt>(state, MEMBERSHIP)? {
        None => Ok(StoredMembership::default()),
        Some(stored) => stored.try_into().map_err(|what| damaged(state, what)),
    }
}

/// Opens a received state next to the current one. Fails if this version does not support its feature level, or if it
/// does not match `meta`.
pub(crate) fn open_checked(
    state: &StateDb,
    meta: &SnapshotMeta,
    snapshot: &SnapshotDir,
) -> Result<OpenState, DiskError> {
    let received = state.open_received(snapshot)?;
    check_feature_level(&received)?;
    let holds = (applied_in(&received)?, membership_in(&received)?);
    if holds != (meta.last_log_id, meta.last_membership.clone()) {
        let what = format!(
            "the snapshot says it is of {:?} and is of {:?}",
            meta.last_log_id, holds.0
        );
        return Err(damaged(&received, what));
    }
    Ok(received)
}

/// Whether a received state lacks this node's latest event, even though its history reaches back that far. If that
/// state were installed, clients that follow this node's events would not learn that the change is gone.
pub(crate) fn lacks_latest_event(received: &OpenState, local: &OpenState) -> Result<bool, DiskError> {
    let Some((key, event)) = local.last_event()? else {
        return Ok(false);
    };
    let unreadable = |error: StateError| damaged(received, error.to_string());
    let history_start = state_machine::summary(received).map_err(unreadable)?.events_from;
    let is_in_history = key[..] >= event_key(history_start, 0)[..];
    Ok(is_in_history && received.get(Table::Events, &key).map_err(unreadable)? != Some(event))
}

/// Membership and revision as of the last applied entry.
pub(crate) fn members_and_revision(state: &OpenState) -> Result<(Membership, Revision), DiskError> {
    let summary = state_machine::summary(state).map_err(|e| damaged(state, e.to_string()))?;
    Ok((membership_in(state)?.membership().clone(), summary.revision))
}

/// Initializes the metadata of a state that did not come from this log, such as a restored one. The state then looks as
/// if the entry at `position` had been applied last, had changed all entities, and had set the membership to `members`.
pub(crate) fn begin_at(
    batch: &mut Overlay<'_>,
    summary: &StateSummary,
    position: LogId,
    members: Membership,
) -> Result<(), io::Error> {
    let revision = Revision::new(position.index);
    state_machine::continue_at(batch, summary, revision).map_err(io::Error::other)?;
    let stored = StoredMembership::new(Some(position), members);
    write_meta(batch, MEMBERSHIP, &StoredMembershipAt::from(&stored))?;
    write_meta(batch, APPLIED, &StoredLogId::from(position))
}

fn read_meta<T: DeserializeOwned>(state: &OpenState, key: &[u8]) -> Result<Option<T>, DiskError> {
    let bytes = state
        .get(Table::Meta, key)
        .map_err(|e| damaged(state, e.to_string()))?;
    bytes
        .map(|bytes| codec::decode(Kind::StateMeta, key, &bytes))
        .transpose()
        .map_err(|e| damaged(state, e.to_string()))
}

fn damaged(state: &OpenState, what: String) -> DiskError {
    DiskError::Damaged {
        path: state.path(),
        what,
    }
}

fn apply_one(
    batch: &mut Overlay<'_>,
    id: &LogId,
    payload: &Payload,
    txn: Option<&Txn>,
) -> Result<ApplyResponse, io::Error> {
    if let Some(txn) = txn {
        let outcome = state_machine::apply(batch, id.index, txn).map_err(io::Error::other)?;
        return Ok(ApplyResponse(Some(outcome)));
    }
    match payload {
        Payload::Blank | Payload::Normal(_) => Ok(ApplyResponse(None)),
        Payload::Membership(membership) => {
            let stored = StoredMembership::new(Some(*id), membership.clone());
            write_meta(batch, MEMBERSHIP, &StoredMembershipAt::from(&stored))?;
            Ok(ApplyResponse(None))
        }
    }
}

fn size_of_payload(payload: &Payload) -> usize {
    match payload {
        Payload::Normal(packed) => packed.0.len(),
        Payload::Blank | Payload::Membership(_) => 0,
    }
}

fn write_meta<T: Serialize>(batch: &mut Overlay<'_>, key: &'static [u8], value: &T) -> Result<(), io::Error> {
    let bytes = codec::encode(Kind::StateMeta, key, value).map_err(io::Error::other)?;
    batch.put(Table::Meta, key, bytes);
    Ok(())
}

/// A snapshot builder that only returns a snapshot that has already been taken. openraft requires this type.
pub struct Builder {
    taken: Result<Snapshot, String>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotDir;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        self.taken.clone().map_err(io::Error::other)
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotDir;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let state = self.state.current();
        Ok((applied_in(&state)?, membership_in(&state)?))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let applied = self.apply_all(entries).await;
        if let (Err(_), Some(log)) = (&applied, &self.log)
            && let Err(error) = log.write_queued()
        {
            tracing::warn!(%error, "the log does not record that the entry which failed is committed");
        }
        applied.inspect_err(|error| self.record_failure(error))
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        let applied = self.progress.applied_index();
        if !force && !self.holds.allow_snapshot(applied, self.log_bytes) {
            // openraft asks again after another snapshot interval's worth of entries.
            return None;
        }
        self.log_bytes = 0;
        match panics::as_error(|| self.take_snapshot()) {
            // This snapshot is optional, so a failure only keeps the log longer until openraft asks again.
            Err(error) if !force => {
                tracing::warn!(%error, "snapshot failed; keeping the log and retrying later");
                None
            }
            taken => Some(Builder {
                taken: taken.map_err(|e| e.to_string()),
            }),
        }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let taken = panics::as_error(|| self.take_snapshot()).map_err(|e| e.to_string());
        Builder { taken }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotDir,
    ) -> Result<(), io::Error> {
        panics::as_error(|| self.install(meta, &snapshot)).inspect_err(|error| self.record_failure(error))
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self
            .snapshot
            .clone()
            .map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

impl StateMachine {
    async fn apply_all<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        // Reading the log never blocks here, so batching does not delay an entry while a later one is awaited.
        let mut entries = pin!(entries);
        let (mut run, mut bytes) = (Vec::new(), 0);
        while let Some(entry) = entries.next().await {
            let mut entry = entry?;
            if let Some(log) = &self.log {
                log.fill_in(&mut entry.0)?;
            }
            let entry = DecodedEntry::new(entry)?;
            let entry_bytes = size_of_payload(&entry.entry.0.payload);
            self.log_bytes = self.log_bytes.saturating_add(entry_bytes);
            if entry.txn.as_ref().is_some_and(is_chunked) {
                let run = std::mem::take(&mut run);
                panics::as_error(|| self.apply_run(run))?;
                bytes = 0;
                if let Some(chunked) = self.begin_chunked(&entry)? {
                    self.apply_chunked(entry.entry, chunked).await?;
                    continue;
                }
            }
            bytes += entry_bytes;
            run.push(entry);
            if run.len() >= APPLY_MAX_ENTRIES || bytes >= APPLY_MAX_BYTES {
                let run = std::mem::take(&mut run);
                panics::as_error(|| self.apply_run(run))?;
                bytes = 0;
            }
        }
        panics::as_error(|| self.apply_run(run))
    }

    fn install(&mut self, meta: &SnapshotMeta, snapshot: &SnapshotDir) -> Result<(), DiskError> {
        self.state.hit(Failpoint::Install, Timing::Before)?;
        let received = open_checked(&self.state, meta, snapshot)?;
        let local = self.state.current();
        if lacks_latest_event(&received, &local)? {
            let what = "it has changes that the cluster has lost, probably because other nodes were restored from old copies";
            return Err(damaged(&local, what.to_owned()));
        }
        drop(local);
        self.progress.recent_events.clear();
        self.state.switch_to(received)?;
        self.state.hit(Failpoint::Install, Timing::After)?;
        self.announce()?;
        self.take_snapshot()?;
        self.log_bytes = 0;
        Ok(())
    }

    pub(crate) fn take_snapshot(&mut self) -> Result<Snapshot, DiskError> {
        // Sync first: once a snapshot exists the log before it may be purged.
        self.state.sync()?;
        let taken = self.copy()?;
        self.snapshot = Some((taken.meta.clone(), taken.snapshot.clone()));
        Ok(taken)
    }

    /// Takes a snapshot of the state without registering it as Raft's current snapshot.
    pub(crate) fn copy(&self) -> Result<Snapshot, DiskError> {
        let state = self.state.current();
        let meta = SnapshotMeta {
            last_log_id: applied_in(&state)?,
            last_membership: membership_in(&state)?,
        };
        let snapshot = self.state.checkpoint()?;
        Ok(Snapshot { meta, snapshot })
    }
}

#[cfg(test)]
mod tests;
