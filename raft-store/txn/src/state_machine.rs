//! Applies log entries. This is the only code that changes the replicated state, and its result depends only on the
//! state and the entry.
//!
//! Request outcomes are kept for a fixed number of log entries rather than a time, so that all nodes expire the same
//! ones. A refused transaction is an [`Outcome`]. A [`StateError`] means that this node's storage is broken, and the
//! store must stop.

pub mod chunked;

pub use crate::state::StateSummary;

use crate::{
    chunk, codec,
    entry::{Ensure, FailedCondition, Guard, Op, Outcome, RequestId, Txn},
    event::{Event, EventBody, Operation, event_key},
    frame::{FrameError, Kind},
    key::Key,
    revision::Revision,
    row::Row,
    state::{Overlay, StateError, StateView, Table},
};
use bytes::Bytes;
use serde::Serialize;
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_128;

/// For how many log entries a request's outcome is kept to recognize retries. That is half a minute at 3,000 writes a
/// second (the fsync rate of one disk), several times as long as a request is retried. At 80 bytes per outcome, it
/// takes at most 8 MB.
pub const SESSION_WINDOW_ENTRIES: u64 = 100_000;
/// The most outcomes that expire with each applied entry. It is more than one, so that the table shrinks after the
/// window has been reduced.
const SESSION_EXPIRE_MAX: usize = 4;
/// The most events that one compaction operation removes. This bounds the time to apply one entry, which was measured
/// in tens of milliseconds.
pub const COMPACT_MAX_EVENTS: usize = 4_096;

/// The broadcast channel of the first event in a cluster that was restored from a snapshot file or recovered from its
/// last node.
pub const RESTORED_CHANNEL: &str = "restored";

const SUMMARY_KEY: &[u8] = b"machine";
const SESSIONS_FROM_KEY: &[u8] = b"sessions-from";
const SESSION_BY_REQUEST: u8 = 0;
const SESSION_BY_AGE: u8 = 1;

/// Returns the summary that is stored in `state`. All fields are zero before the first entry.
pub fn summary(state: &dyn StateView) -> Result<StateSummary, StateError> {
    match state.get(Table::Meta, SUMMARY_KEY)? {
        None => Ok(StateSummary::default()),
        Some(bytes) => {
            codec::decode(Kind::StateMeta, SUMMARY_KEY, &bytes).map_err(|e| damaged(Table::Meta, e))
        }
    }
}

fn put_summary(overlay: &mut Overlay<'_>, summary: &StateSummary) -> Result<(), StateError> {
    let bytes = encode(Table::Meta, Kind::StateMeta, SUMMARY_KEY, summary)?;
    overlay.put(Table::Meta, SUMMARY_KEY, bytes);
    Ok(())
}

/// Makes a state that was restored from a snapshot file continue at `revision`, by writing an event there. That event
/// is later than all revisions of the lost cluster, so [`Guard::UnchangedSince`] fails for any revision that its
/// clients may have seen.
pub fn continue_at(
    overlay: &mut Overlay<'_>,
    summary: &StateSummary,
    revision: Revision,
) -> Result<(), StateError> {
    let mut execution = TxnExecution {
        overlay: Overlay::new(overlay),
        summary: *summary,
        revision,
        ordinal: 0,
        absent: BTreeSet::new(),
    };
    execution.emit(EventBody::Broadcast {
        channel: RESTORED_CHANNEL.to_owned(),
        data: Bytes::new(),
        not_before_ms: None,
    })?;
    let changes = execution.finish()?;
    overlay.absorb(changes);
    Ok(())
}

pub fn row(state: &dyn StateView, key: &Key) -> Result<Option<Row>, StateError> {
    state
        .get(Table::Rows, key.as_bytes())?
        .map(|bytes| decode_row(key.as_bytes(), &bytes))
        .transpose()
}

pub fn decode_row(key: &[u8], bytes: &[u8]) -> Result<Row, StateError> {
    codec::decode(Kind::Row, key, bytes).map_err(|e| damaged(Table::Rows, e))
}

pub fn decode_event(key: &[u8], bytes: &[u8]) -> Result<Event, StateError> {
    codec::decode(Kind::Event, key, bytes).map_err(|e| damaged(Table::Events, e))
}

/// The recorded outcome of a request, if it was applied before.
pub fn recorded_outcome(state: &dyn StateView, txn: &Txn) -> Result<Option<Outcome>, StateError> {
    let key = request_key(txn.request);
    state
        .get(Table::Sessions, &key)?
        .map(|bytes| codec::decode(Kind::Session, &key, &bytes).map_err(|e| damaged(Table::Sessions, e)))
        .transpose()
}

/// Applies the entry at `index` to `batch`. A request that was applied before gets its recorded outcome and changes
/// nothing. After an error, `batch` contains none of the entry's writes.
pub fn apply(batch: &mut Overlay<'_>, index: u64, txn: &Txn) -> Result<Outcome, StateError> {
    if let Some(recorded) = recorded_outcome(batch, txn)? {
        return Ok(recorded);
    }
    let before = summary(batch)?;
    debug_assert!(
        index > before.revision.get(),
        "entries are applied in order, each once"
    );
    let (outcome, changes) = match attempt(batch, Revision::new(index), before, txn)? {
        Ok(changes) => (Outcome::Applied(Revision::new(index)), Some(changes)),
        Err(refusal) => (
            Outcome::Refused {
                revision: before.revision,
                refusal,
            },
            None,
        ),
    };
    let mut overlay = Overlay::new(batch);
    record_outcome(&mut overlay, index, txn.request, outcome)?;
    let sessions = overlay.into_changes();
    batch.absorb(changes.unwrap_or_default());
    batch.absorb(sessions);
    Ok(outcome)
}

fn attempt(
    base: &dyn StateView,
    revision: Revision,
    before: StateSummary,
    txn: &Txn,
) -> Result<Result<crate::state::Changes, FailedCondition>, StateError> {
    for (at, guard) in txn.guards.iter().enumerate() {
        if !holds(base, before.revision, guard)? {
            return Ok(Err(FailedCondition::Guard(at as u32)));
        }
    }
    let absent = txn.guards.iter().filter_map(|guard| match guard {
        Guard::Absent(key) => Some(key),
        _ => None,
    });
    let mut execution = TxnExecution {
        absent: absent.collect(),
        overlay: Overlay::new(base),
        summary: before,
        revision,
        ordinal: 0,
    };
    for op in &txn.ops {
        execution.perform(op)?;
    }
    for (at, ensure) in txn.ensures.iter().enumerate() {
        let Ensure::PrefixEmpty(prefix) = ensure;
        if !execution
            .overlay
            .scan(Table::Rows, prefix.as_bytes(), None, 1)?
            .is_empty()
        {
            return Ok(Err(FailedCondition::Ensure(at as u32)));
        }
    }
    Ok(Ok(execution.finish()?))
}

fn holds(state: &dyn StateView, global: Revision, guard: &Guard) -> Result<bool, StateError> {
    Ok(match guard {
        Guard::Absent(key) => state.get(Table::Rows, key.as_bytes())?.is_none(),
        Guard::Present(key) => state.get(Table::Rows, key.as_bytes())?.is_some(),
        Guard::RevisionIs { key, revision } => row(state, key)?.is_some_and(|row| row.modified == *revision),
        Guard::GlobalRevisionIs(revision) => global == *revision,
        Guard::UnchangedSince(revision) => unchanged_since(state, *revision)?,
    })
}

/// Whether no entity changed and nothing was broadcast after `revision`. Returns false if the history does not reach
/// back that far.
pub fn unchanged_since(state: &dyn StateView, revision: Revision) -> Result<bool, StateError> {
    if summary(state)?.events_from.get() > revision.get().saturating_add(1) {
        return Ok(false);
    }
    let last = event_key(revision, u32::MAX);
    Ok(state.scan(Table::Events, &[], Some(&last), 1)?.is_empty())
}

struct TxnExecution<'a> {
    overlay: Overlay<'a>,
    summary: StateSummary,
    revision: Revision,
    ordinal: u32,
    /// The rows that a guard has just found absent, and that have not been written since.
    absent: BTreeSet<&'a Key>,
}

impl TxnExecution<'_> {
    fn perform(&mut self, op: &Op) -> Result<(), StateError> {
        match op {
            Op::Put { key, value } => self.put(key, value),
            Op::Delete { key } => self.delete(key),
            Op::Emit {
                channel,
                data,
                not_before_ms,
            } => self.emit(EventBody::Broadcast {
                channel: channel.clone(),
                data: data.clone(),
                not_before_ms: *not_before_ms,
            }),
            Op::CompactEvents { below } => self.compact(*below),
            Op::Unstage { stage } => {
                let mut after = None;
                while let Some(key) = self.apply_chunk_after(stage, after.as_ref())? {
                    after = Some(key);
                }
                Ok(())
            }
            Op::Rewrite {
                key,
                to,
                value,
                modified,
            } => self.rewrite(key, to, value, *modified),
        }
    }

    /// Performs the operations of the next staged chunk and removes the chunk. Returns its key, or `None` if no chunk
    /// is left.
    fn apply_chunk_after(&mut self, stage: &Key, after: Option<&Key>) -> Result<Option<Key>, StateError> {
        let next = self
            .overlay
            .scan(Table::Rows, stage.as_bytes(), after.map(Key::as_bytes), 1)?;
        let Some((key, bytes)) = next.into_iter().next() else {
            return Ok(None);
        };
        let key = Key::from_bytes(key);
        let row = decode_row(key.as_bytes(), &bytes)?;
        for op in chunk::unpack(&row.value).map_err(|e| damaged(Table::Rows, e))? {
            self.perform(&op)?;
        }
        self.delete(&key)?;
        Ok(Some(key))
    }

    fn put(&mut self, key: &Key, value: &Bytes) -> Result<(), StateError> {
        let old = self.take(key)?;
        let created = old.as_ref().map_or(self.revision, |row| row.created);
        let row = Row {
            created,
            modified: self.revision,
            value: value.clone(),
        };
        self.store(key, &row)?;
        let operation = if old.is_some() {
            Operation::Update
        } else {
            Operation::Create
        };
        self.record_changed(key, operation, Some(value.clone()), old.map(|row| row.value))
    }

    fn rewrite(&mut self, key: &Key, to: &Key, value: &Bytes, modified: Revision) -> Result<(), StateError> {
        let row = row(&self.overlay, key)?;
        let Some(row) = row.filter(|row| row.modified == modified) else {
            return Ok(());
        };
        self.take(key)?;
        self.overlay
            .delete(Table::Rows, Bytes::copy_from_slice(key.as_bytes()));
        // An existing row under the target key is overwritten, so subtract it from the digest.
        self.take(to)?;
        self.store(
            to,
            &Row {
                value: value.clone(),
                ..row
            },
        )
    }

    /// Writes a row, and adds it to the digest.
    fn store(&mut self, key: &Key, row: &Row) -> Result<(), StateError> {
        self.absent.remove(key);
        let bytes = encode(Table::Rows, Kind::Row, key.as_bytes(), row)?;
        self.summary.digest = self
            .summary
            .digest
            .wrapping_add(fingerprint(key.as_bytes(), &bytes));
        self.overlay
            .put(Table::Rows, Bytes::copy_from_slice(key.as_bytes()), bytes);
        Ok(())
    }

    fn delete(&mut self, key: &Key) -> Result<(), StateError> {
        let Some(old) = self.take(key)? else { return Ok(()) };
        self.overlay
            .delete(Table::Rows, Bytes::copy_from_slice(key.as_bytes()));
        self.record_changed(key, Operation::Delete, None, Some(old.value))
    }

    /// Returns the stored row and subtracts it from the digest.
    fn take(&mut self, key: &Key) -> Result<Option<Row>, StateError> {
        if self.absent.contains(key) {
            return Ok(None);
        }
        let Some(bytes) = self.overlay.get(Table::Rows, key.as_bytes())? else {
            return Ok(None);
        };
        self.summary.digest = self
            .summary
            .digest
            .wrapping_sub(fingerprint(key.as_bytes(), &bytes));
        decode_row(key.as_bytes(), &bytes).map(Some)
    }

    fn record_changed(
        &mut self,
        key: &Key,
        operation: Operation,
        entity: Option<Bytes>,
        old_entity: Option<Bytes>,
    ) -> Result<(), StateError> {
        let Some((schema, id)) = key.as_record() else {
            return Ok(());
        };
        let (schema, id) = (schema.to_owned(), Bytes::copy_from_slice(id));
        self.emit(EventBody::Crud {
            schema,
            operation,
            id,
            entity,
            old_entity,
        })
    }

    fn emit(&mut self, body: EventBody) -> Result<(), StateError> {
        let key = event_key(self.revision, self.ordinal);
        let event = Event {
            revision: self.revision,
            ordinal: self.ordinal,
            body,
        };
        let bytes = encode(Table::Events, Kind::Event, &key, &event)?;
        self.summary.chain = extend_chain(self.summary.chain, &bytes);
        self.summary.events_kept += 1;
        self.ordinal += 1;
        self.overlay
            .put(Table::Events, Bytes::copy_from_slice(&key), bytes);
        Ok(())
    }

    fn compact(&mut self, below: Revision) -> Result<(), StateError> {
        // Never remove this entry's own events, because subscribers have not seen them yet.
        let below = below.min(self.revision);
        // The revision before the first complete one may be partly compacted. Everything earlier is gone, and need not
        // be scanned again.
        let compacted_key = self.summary.events_from.get().checked_sub(2);
        let compacted_key = compacted_key.map(|revision| event_key(Revision::new(revision), u32::MAX));
        let compacted_key = compacted_key.as_ref().map(|key| &key[..]);
        let oldest = self
            .overlay
            .scan(Table::Events, &[], compacted_key, COMPACT_MAX_EVENTS)?;
        let mut floor = below;
        for (at, (key, _)) in oldest.iter().enumerate() {
            let revision = revision_of(key)?;
            if revision >= below {
                break;
            }
            self.overlay.delete(Table::Events, key.clone());
            self.summary.events_kept -= 1;
            if at + 1 == COMPACT_MAX_EVENTS {
                // This revision may be only partly compacted, so the complete history starts after it.
                floor = Revision::new(revision.get() + 1);
            }
        }
        self.summary.events_from = self.summary.events_from.max(floor);
        Ok(())
    }

    fn finish(mut self) -> Result<crate::state::Changes, StateError> {
        self.summary.revision = self.revision;
        put_summary(&mut self.overlay, &self.summary)?;
        Ok(self.overlay.into_changes())
    }
}

fn record_outcome(
    overlay: &mut Overlay<'_>,
    index: u64,
    request: RequestId,
    outcome: Outcome,
) -> Result<(), StateError> {
    let key = request_key(request);
    let recorded_outcome = encode(Table::Sessions, Kind::Session, &key, &outcome)?;
    overlay.put(Table::Sessions, Bytes::copy_from_slice(&key), recorded_outcome);
    let age = age_key(index);
    let request_bytes = encode(Table::Sessions, Kind::Session, &age, &request)?;
    overlay.put(Table::Sessions, Bytes::copy_from_slice(&age), request_bytes);
    let Some(expired) = index.checked_sub(SESSION_WINDOW_ENTRIES) else {
        return Ok(());
    };
    expire_outcomes(overlay, expired)
}

/// Removes the recorded outcomes of entries up to index `expired`, oldest first.
///
/// The scan resumes where the last one stopped. Deleted keys remain as tombstones on disk until they are compacted, and
/// iterating over them from the beginning was measured to take a hundred times as long as the rest of applying an
/// entry.
fn expire_outcomes(overlay: &mut Overlay<'_>, expired: u64) -> Result<(), StateError> {
    let from = sessions_from(overlay)?;
    let oldest = if from == expired {
        // This is the common case: at most one outcome can be due. Use a point lookup, because a scan would open every
        // SST file.
        let age = Bytes::copy_from_slice(&age_key(from));
        let request_bytes = overlay.get(Table::Sessions, &age)?;
        Vec::from_iter(request_bytes.map(|request_bytes| (age, request_bytes)))
    } else {
        let before = from.checked_sub(1).map(age_key);
        let before = before.as_ref().map(|key| &key[..]);
        overlay.scan(Table::Sessions, &[SESSION_BY_AGE], before, SESSION_EXPIRE_MAX)?
    };
    let mut next = from;
    for (age, request_bytes) in oldest {
        let index = index_of(&age)?;
        if index > expired {
            break;
        }
        let request: RequestId =
            codec::decode(Kind::Session, &age, &request_bytes).map_err(|e| damaged(Table::Sessions, e))?;
        overlay.delete(Table::Sessions, Bytes::copy_from_slice(&request_key(request)));
        overlay.delete(Table::Sessions, age);
        next = index + 1;
    }
    if next > from {
        let bytes = encode(Table::Meta, Kind::StateMeta, SESSIONS_FROM_KEY, &next)?;
        overlay.put(Table::Meta, SESSIONS_FROM_KEY, bytes);
    }
    Ok(())
}

/// Returns the lowest log index whose outcome may still be recorded.
fn sessions_from(state: &dyn StateView) -> Result<u64, StateError> {
    match state.get(Table::Meta, SESSIONS_FROM_KEY)? {
        None => Ok(0),
        Some(bytes) => {
            codec::decode(Kind::StateMeta, SESSIONS_FROM_KEY, &bytes).map_err(|e| damaged(Table::Meta, e))
        }
    }
}

fn request_key(request: RequestId) -> [u8; 25] {
    let mut key = [SESSION_BY_REQUEST; 25];
    key[1..].copy_from_slice(&request.to_bytes());
    key
}

fn age_key(index: u64) -> [u8; 9] {
    let mut key = [SESSION_BY_AGE; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

fn index_of(age_key: &[u8]) -> Result<u64, StateError> {
    let index = age_key.get(1..).and_then(|index| index.try_into().ok());
    index.map(u64::from_be_bytes).ok_or_else(|| {
        damaged(
            Table::Sessions,
            FrameError::Payload("session age key has the wrong length".into()),
        )
    })
}

fn revision_of(event_key: &[u8]) -> Result<Revision, StateError> {
    let head: [u8; 8] = event_key
        .get(..8)
        .and_then(|head| head.try_into().ok())
        .ok_or(damaged(
            Table::Events,
            FrameError::Payload("event key is too short".into()),
        ))?;
    Ok(Revision::new(u64::from_be_bytes(head)))
}

fn encode<T: Serialize>(table: Table, kind: Kind, key: &[u8], value: &T) -> Result<Vec<u8>, StateError> {
    codec::encode(kind, key, value).map_err(|e| damaged(table, e))
}

fn damaged(table: Table, source: FrameError) -> StateError {
    StateError::Damaged { table, source }
}

/// Returns the hash that a stored row contributes to the digest of the state.
pub fn fingerprint(key: &[u8], value: &[u8]) -> u128 {
    xxh3_128(key).rotate_left(64) ^ xxh3_128(value)
}

fn extend_chain(chain: u128, event: &[u8]) -> u128 {
    let mut bytes = Vec::with_capacity(16 + event.len());
    bytes.extend_from_slice(&chain.to_le_bytes());
    bytes.extend_from_slice(event);
    xxh3_128(&bytes)
}
