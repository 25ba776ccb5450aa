//! Writes a change set as one log entry if it fits, else as chunks and a final entry that applies them all
//! ([`troop_store::stage`]). If a record changes before the final entry, that is refused, the chunks are
//! deleted, and the caller prepares the change set again. Tokens and sessions count only if the change set
//! concerns them: where people log in, there are new ones all the time. Chunks that a crashed node left behind
//! are removed by the leader.

mod controller_writes;

use crate::{
    author::Author,
    error::ChangeError,
    feature_level::{highest_mark, raise_before_chunks},
    growth::Growth,
    guards::{GuardRequest, PENDING_MAX_BYTES},
    request_ids::RequestIds,
    roles::Role,
};
use controller_writes::{ControllerWrites, is_apart_since};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};
use troop_catalog::Conditions;
use troop_schema::Registry;
use troop_stdx::clock::now_ms;
use troop_store::{
    EventBody, FailedCondition, Guard, Op, Outcome, ProposeError, Revision, StageId, Store, Txn, codec,
    entry::ENTRY_MAX_BYTES,
    feature_level, read,
    stage::{self, CHUNK_BYTES, CHUNKS_MAX},
    state_machine::RESTORED_CHANNEL,
};

/// How long one chunk may take to be committed.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the final entry may take: a hundred thousand consumers with their keys are applied in some
/// seconds.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(120);
/// What an entry needs besides its ops: guards, names, numbers, the author with a comment.
pub(crate) const ENVELOPE_BYTES: usize = 4 << 10;
/// Chunks deleted by one entry.
const DISCARDED_PER_ENTRY: u32 = 256;
/// How often the final entry is proposed while others write tokens and sessions. Each attempt takes some milliseconds.
const COMMIT_ATTEMPTS_MAX: u32 = 32;
/// Events read at a time to find out what has changed meanwhile. Each may have two values of up to a megabyte.
const EVENTS_PER_READ: usize = 16;

pub struct Staging {
    store: Arc<dyn Store>,
    request_ids: Arc<RequestIds>,
    stage: StageId,
    chunks: u32,
    ops: VecDeque<Op>,
    bytes: usize,
    /// Of the chunks. The store checks a single entry itself.
    growth: Growth,
    author: Author,
    registry: Arc<Registry>,
    /// The entities of which it writes or deletes records.
    written: BTreeSet<String>,
    /// Those of which it deletes some.
    deleted: BTreeSet<String>,
    /// Whether it was checked against what roles own.
    is_limited: bool,
    /// The feature level that its records need.
    level: Option<u32>,
    /// Conditions of the entry that applies it, whatever its size.
    required: Vec<Guard>,
    /// It stores the change of a roll-out, and so changes no record.
    is_pending: bool,
    /// `None` if every write of the Kubernetes controller counts.
    controller: Option<ControllerWrites>,
}

impl Staging {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        request_ids: Arc<RequestIds>,
        author: Author,
        registry: Arc<Registry>,
    ) -> Self {
        Staging {
            store,
            request_ids,
            registry,
            written: BTreeSet::new(),
            deleted: BTreeSet::new(),
            is_limited: false,
            level: None,
            required: Vec::new(),
            is_pending: false,
            controller: None,
            stage: StageId::new(now_ms(), rand::random()),
            chunks: 0,
            ops: VecDeque::new(),
            bytes: 0,
            growth: Growth::default(),
            author,
        }
    }

    pub(crate) fn of_role(mut self, role: &Role) -> Self {
        self.is_limited = role.limits().is_some();
        self
    }

    /// For a change set that was prepared without looking at the entities of the Kubernetes controller, as a document is.
    pub(crate) fn beside_controller(mut self) -> Self {
        self.controller = Some(ControllerWrites::default());
        self
    }

    pub(crate) fn id(&self) -> StageId {
        self.stage
    }

    /// Applies the change set only if this holds. For system rows, whose changes it would not notice otherwise.
    pub fn require(&mut self, condition: Guard) {
        self.required.push(condition);
    }

    /// The guard that the commit will begin.
    pub(crate) fn guard(&self) -> Option<GuardRequest> {
        self.author.guard.clone().filter(|_| !self.written.is_empty())
    }

    /// Adds the guard that the author has asked for, after all changes. If that fails, the chunks are deleted.
    async fn add_guard(&mut self) -> Result<(), ChangeError> {
        let mut ops: Vec<Op> = Vec::new();
        if self.author.rolls_out() {
            ops.extend(std::mem::take(&mut self.ops));
            self.bytes = 0;
        }
        let begun = read(&*self.store, |view| {
            self.author
                .begin_guard(view, &self.registry, &self.written, &mut ops)
        });
        self.author.guard = None;
        let added = match begun {
            Ok(condition) => {
                self.is_pending |= condition.is_some();
                self.required.extend(condition);
                self.add(ops).await
            }
            Err(error) => Err(error),
        };
        if added.is_err() {
            self.discard().await;
        }
        added
    }

    /// Adds ops in order, and writes full chunks.
    pub async fn add(&mut self, ops: Vec<Op>) -> Result<(), ChangeError> {
        self.bytes += ops.iter().map(|op| self.log_len(op)).sum::<usize>();
        for op in &ops {
            self.note_entity(op);
            if let Some(controller) = &mut self.controller {
                controller.note(op);
            }
        }
        self.level = self.level.max(highest_mark(&ops).map(|(level, ..)| level));
        self.ops.extend(ops);
        if self.author.rolls_out() {
            // Nothing is written until the change is complete.
            return match self.bytes {
                ..=PENDING_MAX_BYTES => Ok(()),
                _ => Err(ChangeError::Invalid(format!(
                    "a roll-out may change up to {} MiB: divide the change, or apply it with a guard",
                    PENDING_MAX_BYTES >> 20
                ))),
            };
        }
        // One chunk more than fits one entry: from then on it is certain that several are needed.
        while self.bytes > ENTRY_MAX_BYTES + CHUNK_BYTES || (self.chunks > 0 && self.bytes >= CHUNK_BYTES) {
            self.write_chunk().await?;
        }
        Ok(())
    }

    /// Applies the change set at one revision, if nothing that it depends on changed since. `None` if something did;
    /// its chunks are deleted then.
    pub(crate) async fn commit(mut self, since: Revision) -> Result<Option<Revision>, ChangeError> {
        self.add_guard().await?;
        if self.chunks == 0 && self.bytes + ENVELOPE_BYTES <= ENTRY_MAX_BYTES {
            let ops = std::mem::take(&mut self.ops);
            return self.propose_after(since, self.txn(Vec::new(), ops.into())).await;
        }
        let unstage = Op::Unstage {
            stage: self.stage.chunks(),
        };
        let mut txn = self.txn(Vec::new(), vec![unstage]);
        // The note is in the last chunk: an entry with other ops than this one is not applied in chunks.
        self.ops.extend(txn.ops.drain(1..));
        while !self.ops.is_empty() {
            if let Err(error) = self.write_chunk().await {
                self.discard().await;
                return Err(error);
            }
        }
        let _reservation = match self.growth.reserve(&*self.store) {
            Ok(reservation) => reservation,
            Err(error) => {
                self.discard().await;
                return Err(error.into());
            }
        };
        txn.guards = self.stage.all_present(self.chunks).collect();
        if let Some(level) = self.level {
            let empty = self.txn(Vec::new(), Vec::new()).without_note();
            match raise_before_chunks(&*self.store, level, empty, CHUNK_TIMEOUT).await {
                Ok(Some(guard)) => txn.guards.push(guard),
                not_raised => {
                    self.discard().await;
                    return not_raised.map(|_| None);
                }
            }
        }
        let applied = self.propose_after(since, txn).await;
        if matches!(applied, Ok(None)) {
            self.discard().await;
        }
        applied
    }

    /// Proposes an entry until it is applied. `None` if one of its guards fails, or if something that the change set
    /// depends on has changed after `since`.
    async fn propose_after(
        &self,
        mut since: Revision,
        mut txn: Txn,
    ) -> Result<Option<Revision>, ChangeError> {
        // The history names the change by its first id, so an error does, too.
        let noted = txn.request;
        let as_noted = |error: ProposeError| match error {
            ProposeError::Unknown { reason, .. } => ProposeError::Unknown {
                request: noted,
                reason,
            },
            error => error,
        };
        txn.guards.insert(0, Guard::UnchangedSince(since));
        txn.guards.extend(self.required.iter().cloned());
        if self.is_limited {
            // A change of what roles own writes no record, but the feature level.
            match read(&*self.store, feature_level::level_guard)? {
                Guard::RevisionIs { revision, .. } if revision > since => return Ok(None),
                guard => txn.guards.push(guard),
            }
        }
        for _ in 0..COMMIT_ATTEMPTS_MAX {
            let Some(now) = self.unaffected_until(since)? else {
                return Ok(None);
            };
            since = now;
            txn.guards[0] = Guard::UnchangedSince(since);
            let outcome = self.store.propose(txn.clone(), COMMIT_TIMEOUT).await;
            match outcome.map_err(as_noted)? {
                Outcome::Applied(revision) => return Ok(Some(revision)),
                Outcome::Refused { refusal, .. } if refusal != FailedCondition::Guard(0) => return Ok(None),
                Outcome::Refused { .. } => {}
            }
            // The refusal is recorded under the id.
            txn.request = self.request_ids.next();
            // What was written meanwhile may not be here yet.
            if self.store.linearize(CHUNK_TIMEOUT).await.is_err() {
                return Ok(None);
            }
        }
        Ok(None)
    }

    /// The revision of this node, if the change set depends on nothing that was written after `since`.
    fn unaffected_until(&self, since: Revision) -> Result<Option<Revision>, ChangeError> {
        read(&*self.store, |view| {
            let (history, first) = (view.history(), Revision::new(since.get().saturating_add(1)));
            if history.complete_floor()? > first {
                return Ok(None);
            }
            let is_apart = is_apart_since(view, since)?;
            let controller = self.controller.as_ref().filter(|_| is_apart);
            let is_harmless =
                |event: &EventBody| controller.is_some_and(|own| own.is_harmless(&self.registry, event));
            let mut next = (first, 0);
            loop {
                let events = history.from(next.0, next.1, EVENTS_PER_READ)?;
                if events
                    .iter()
                    .any(|event| self.depends_on(&event.body) && !is_harmless(&event.body))
                {
                    return Ok(None);
                }
                match events.last() {
                    Some(last) if events.len() == EVENTS_PER_READ => next = (last.revision, last.ordinal + 1),
                    _ => return Ok(Some(view.revision().max(since))),
                }
            }
        })
    }

    /// A token or a session matters if records of its entity are in the change set, or some that may belong to it, or if
    /// what it belongs to may be deleted. Messages between nodes change no records.
    fn depends_on(&self, event: &EventBody) -> bool {
        let schema = match event {
            EventBody::Crud { schema, .. } => schema,
            EventBody::Broadcast { channel, .. } => return channel == RESTORED_CHANNEL,
        };
        let entity = self.registry.entity(schema);
        let Some(entity) = entity.filter(|entity| entity.is_made_at_run_time()) else {
            return true;
        };
        self.written.contains(schema)
            || entity
                .foreigns()
                .any(|foreign| self.deleted.contains(foreign.reference))
            || self
                .registry
                .children(schema)
                .iter()
                .any(|child| self.written.contains(child.entity))
    }

    fn note_entity(&mut self, op: &Op) {
        let (key, is_deleted) = match op {
            Op::Put { key, .. } => (key, false),
            Op::Delete { key } => (key, true),
            _ => return,
        };
        let Some((schema, _)) = key.as_record() else {
            return;
        };
        if !self.written.contains(schema) {
            self.written.insert(schema.to_owned());
        }
        if is_deleted && !self.deleted.contains(schema) {
            self.deleted.insert(schema.to_owned());
        }
    }

    /// Adds these ops and commits them. If they cannot all be staged, the chunks are deleted.
    pub async fn commit_ops(
        mut self,
        ops: Vec<Op>,
        since: Revision,
    ) -> Result<Option<Revision>, ChangeError> {
        if let Err(error) = self.add(ops).await {
            self.discard().await;
            return Err(error);
        }
        self.commit(since).await
    }

    /// As [`Staging::commit`], but a change set that fits one entry depends on its own conditions only. So it is
    /// applied also while others write all the time.
    pub async fn commit_guarded(
        mut self,
        since: Revision,
        conditions: Conditions,
    ) -> Result<Option<Revision>, ChangeError> {
        self.add_guard().await?;
        let Conditions {
            mut guards,
            mut ensures,
        } = conditions;
        if self.is_pending {
            // They are about the state after the ops. The pending change has its own.
            ensures.clear();
        }
        guards.extend(self.required.iter().cloned());
        let conditions = codec::packed_len(&guards) + codec::packed_len(&ensures);
        let bytes = self.bytes + self.store.log_len(conditions, guards.len() + ensures.len());
        if self.chunks > 0 || bytes + ENVELOPE_BYTES > ENTRY_MAX_BYTES {
            return self.commit(since).await;
        }
        let ops = std::mem::take(&mut self.ops);
        let txn = Txn {
            ensures,
            ..self.txn(guards, ops.into())
        };
        applied(self.store.propose(txn, COMMIT_TIMEOUT).await?)
    }

    async fn write_chunk(&mut self) -> Result<(), ChangeError> {
        if self.chunks == CHUNKS_MAX {
            return Err(ChangeError::TooLarge {
                bytes: CHUNK_BYTES * CHUNKS_MAX as usize + self.bytes,
                limit: CHUNK_BYTES * CHUNKS_MAX as usize,
            });
        }
        let ops = self.fill_chunk();
        self.growth.add(&*self.store, &ops)?;
        let value = stage::pack(&ops).map_err(|_| ChangeError::TooLarge {
            bytes: ops.iter().map(codec::packed_len).sum(),
            limit: ENTRY_MAX_BYTES,
        })?;
        let key = self.stage.chunk_key(self.chunks);
        let txn = self.txn(Vec::new(), vec![Op::Put { key, value }]);
        // Counted first: if this future is dropped, the next chunk must not take its place.
        self.chunks += 1;
        match self.store.propose(txn, CHUNK_TIMEOUT).await {
            // If the outcome is unknown, the guards of the final entry check whether the chunk exists.
            Ok(_) | Err(ProposeError::Unknown { .. }) => Ok(()),
            Err(error) => {
                self.chunks -= 1;
                Err(error.into())
            }
        }
    }

    fn log_len(&self, op: &Op) -> usize {
        self.store.log_len(codec::packed_len(op), 1)
    }

    fn fill_chunk(&mut self) -> Vec<Op> {
        let (mut ops, mut bytes) = (Vec::new(), 0);
        while let Some(op) = self.ops.pop_front() {
            let len = self.log_len(&op);
            if !ops.is_empty() && bytes + len > CHUNK_BYTES {
                self.ops.push_front(op);
                break;
            }
            bytes += len;
            ops.push(op);
        }
        self.bytes = match self.ops.is_empty() {
            true => 0,
            // The store may have another form for them since they were added.
            false => self.bytes.saturating_sub(bytes),
        };
        ops
    }

    /// Deletes the written chunks. Those that cannot be deleted now are removed by the leader later.
    pub async fn discard(&self) {
        for first in (0..self.chunks).step_by(DISCARDED_PER_ENTRY as usize) {
            let last = (first + DISCARDED_PER_ENTRY).min(self.chunks);
            let keys = (first..last).map(|number| self.stage.chunk_key(number));
            let txn = self.txn(Vec::new(), keys.map(|key| Op::Delete { key }).collect());
            if let Err(error) = self.store.propose(txn, CHUNK_TIMEOUT).await {
                tracing::debug!(%error, "staged chunks not deleted yet; will retry");
                return;
            }
        }
    }

    fn txn(&self, guards: Vec<Guard>, ops: Vec<Op>) -> Txn {
        let txn = Txn {
            request: self.request_ids.next(),
            guards,
            ops,
            ensures: Vec::new(),
            stamped_at_ms: now_ms(),
            actor: self.author.actor.clone(),
        };
        match self.is_pending {
            true => txn,
            false => txn.with_note(self.author.comment.as_deref()),
        }
    }
}

fn applied(outcome: Outcome) -> Result<Option<Revision>, ChangeError> {
    Ok(match outcome {
        Outcome::Applied(revision) => Some(revision),
        Outcome::Refused { .. } => None,
    })
}

#[cfg(test)]
mod tests;
