//! Writes the operations of a plan to the Raft log. They go into one entry if they fit. Otherwise they are staged in
//! chunks, and a final entry applies all chunks at once ([`troop_store::stage`]). The leader removes chunks that a
//! crashed node left behind. In a dry run, each entry is checked as the store would check it, but none is proposed.

use super::dependencies::guarded_key;
use crate::{
    author::Author,
    config_store::ConfigStore,
    error::{ChangeError, no_change},
    feature_level::highest_mark,
    guards::PENDING_MAX_BYTES,
};
use std::{collections::VecDeque, mem::take, sync::Arc, time::Duration};
use troop_catalog::Conditions;
use troop_stdx::clock::now_ms;
use troop_store::{
    Guard, Op, Outcome, ProposeError, StageId, Store, Txn, ViewError, codec,
    entry::ENTRY_MAX_BYTES,
    feature_level::{FeatureLevel, level_guard, read_level},
    read,
    stage::{self, CHUNK_BYTES, CHUNKS_MAX},
};

/// How long one chunk may take to be committed.
pub(super) const CHUNK_TIMEOUT: Duration = Duration::from_secs(20);
/// The space reserved in a log entry for everything except its operations and its conditions on entities: other
/// preconditions, ids and timestamps, the author and the comment.
const ENVELOPE_BYTES: usize = 4 << 10;
/// The space reserved in the final log entry for preconditions that check that up to [`CHUNKS_MAX`] chunks exist.
const CHUNK_GUARDS_BYTES: usize = 64 << 10;
/// The maximum number of staged chunks that one log entry deletes.
const DISCARDED_PER_ENTRY: u32 = 256;
/// A change up to this size is kept in memory, so that it can be linted for warnings. Such a change may also have
/// postconditions, even though they force every node to apply it in one piece.
const IN_MEMORY_MAX_BYTES: usize = PENDING_MAX_BYTES;

pub(super) struct Staging {
    store: Arc<ConfigStore>,
    pub author: Author,
    stage: StageId,
    chunks: u32,
    /// The operations that have not been written to a chunk yet. `bytes` is their total size.
    ops: VecDeque<Op>,
    bytes: usize,
    /// A copy of the operations already written to chunks, or `None` once the change exceeds [`IN_MEMORY_MAX_BYTES`].
    staged: Option<Vec<Op>>,
    /// The feature level that the operations in the chunks need.
    level: Option<u32>,
    /// Whether operations that need a feature level were added since the last call of `fit_to_level`.
    has_new_marks: bool,
    /// Whether the operations only store the pending change of a rollout, and therefore change no entity.
    is_held_back: bool,
}

impl Staging {
    pub fn new(store: Arc<ConfigStore>, author: Author) -> Self {
        Staging {
            store,
            author,
            stage: StageId::new(now_ms(), rand::random()),
            chunks: 0,
            ops: VecDeque::new(),
            bytes: 0,
            staged: Some(Vec::new()),
            level: None,
            has_new_marks: false,
            is_held_back: false,
        }
    }

    pub fn id(&self) -> StageId {
        self.stage
    }

    pub fn is_empty(&self) -> bool {
        self.chunks == 0 && self.ops.is_empty()
    }

    pub fn is_held_back(&self) -> bool {
        self.is_held_back
    }

    /// Returns all operations of the change, or `None` if the change is too large to be kept in memory.
    pub fn all_ops(&self) -> Option<Vec<Op>> {
        let staged = self
            .staged
            .as_ref()
            .filter(|_| self.bytes <= IN_MEMORY_MAX_BYTES)?;
        Some(staged.iter().chain(&self.ops).cloned().collect())
    }

    pub fn push(&mut self, ops: Vec<Op>) {
        self.bytes += ops.iter().map(|op| self.log_len(op)).sum::<usize>();
        self.has_new_marks |= highest_mark(&ops).is_some();
        match self.ops.is_empty() {
            true => self.ops = ops.into(),
            false => self.ops.extend(ops),
        }
    }

    /// Takes all ops out, so that a roll-out can store them without applying them.
    pub fn hold_back(&mut self) -> Vec<Op> {
        (self.bytes, self.is_held_back) = (0, true);
        take(&mut self.ops).into()
    }

    pub async fn write_full_chunks(&mut self) -> Result<(), ChangeError> {
        if self.author.rolls_out() {
            // A rollout writes no chunks until its change is complete.
            return match self.bytes {
                ..=PENDING_MAX_BYTES => Ok(()),
                _ => Err(ChangeError::Invalid(format!(
                    "a roll-out may change up to {} MiB: divide the change, or apply it with a guard",
                    PENDING_MAX_BYTES >> 20
                ))),
            };
        }
        // Write the first chunk only when the operations exceed one log entry by a whole chunk. From then on, it is
        // certain that several entries are needed.
        while self.bytes > ENTRY_MAX_BYTES + CHUNK_BYTES || (self.chunks > 0 && self.bytes >= CHUNK_BYTES) {
            self.write_chunk().await?;
        }
        Ok(())
    }

    /// Writes the remaining chunks, and returns the final log entry that applies the change, with a flag that says
    /// whether `conditions` fit into that entry. Returns `None` if another write has changed the feature level in the
    /// meantime.
    pub async fn final_entry(
        &mut self,
        conditions: &Conditions,
        required: &mut Vec<Guard>,
    ) -> Result<Option<(Txn, bool)>, ChangeError> {
        self.fit_to_level().await;
        let Conditions { guards, ensures } = conditions;
        let packed = codec::packed_len(guards) + codec::packed_len(ensures);
        let conditions_bytes = self.store.log_len(packed, guards.len() + ensures.len()) + ENVELOPE_BYTES;
        if self.chunks == 0 && self.bytes + conditions_bytes <= ENTRY_MAX_BYTES {
            let ops = take(&mut self.ops).into();
            return Ok(Some((self.noted_txn(ops), true)));
        }
        let stage = self.stage.chunks();
        let mut txn = self.noted_txn(vec![Op::Unstage { stage }]);
        // Put the change note into the last chunk. The state machine applies an entry chunk by chunk only if `Unstage`
        // is its sole operation.
        self.ops.extend(txn.ops.drain(1..));
        while !self.ops.is_empty() {
            self.write_chunk().await?;
        }
        txn.guards = self.stage.all_present(self.chunks).collect();
        if let Some(level) = self.level
            && !self.raise_level(level, required).await?
        {
            return Ok(None);
        }
        let has_room = conditions_bytes + CHUNK_GUARDS_BYTES <= ENTRY_MAX_BYTES;
        Ok(Some((
            txn,
            has_room && (ensures.is_empty() || self.staged.is_some()),
        )))
    }

    /// Proposes a transaction. This is the only place where a plan writes to the store. A dry run only checks the
    /// transaction and returns `None`.
    pub async fn propose(&self, txn: Txn, within: Duration) -> Result<Option<Outcome>, ProposeError> {
        match self.author.is_dry_run {
            true => self.store.check(txn, within).await.map(|()| None),
            false => self.store.propose(txn, within).await.map(Some),
        }
    }

    /// Deletes the chunks written so far. If that fails, the leader removes the remaining chunks later.
    pub async fn discard(&self) {
        for first in (0..self.chunks).step_by(DISCARDED_PER_ENTRY as usize) {
            let last = (first + DISCARDED_PER_ENTRY).min(self.chunks);
            let keys = (first..last).map(|number| self.stage.chunk_key(number));
            let txn = self.txn(Vec::new(), keys.map(|key| Op::Delete { key }).collect());
            if let Err(error) = self.propose(txn, CHUNK_TIMEOUT).await {
                tracing::debug!(%error, "staged chunks not deleted yet; will retry");
                return;
            }
        }
    }

    /// Raises the feature level in a separate log entry, because older nodes do not look inside chunks. That entry
    /// takes over the preconditions on the level from `required`, and a new precondition is added for the final entry.
    /// Returns false if those preconditions do not hold.
    async fn raise_level(&self, level: u32, required: &mut Vec<Guard>) -> Result<bool, ChangeError> {
        let current = || {
            read(&*self.store, |view| {
                Ok::<_, ViewError>((read_level(view)?, level_guard(view)?))
            })
        };
        let (mut now, mut guard) = current()?;
        if now.level < level {
            let is_on_level = |other: &mut Guard| guarded_key(other) == guarded_key(&guard);
            let mut guards: Vec<Guard> = required.extract_if(.., is_on_level).collect();
            guards.push(guard);
            let txn = self.txn(guards, vec![FeatureLevel { level, ..now }.put()]);
            let raised_at = match self.propose(txn, CHUNK_TIMEOUT).await? {
                None => return Ok(true),
                Some(Outcome::Refused { .. }) => return Ok(false),
                Some(Outcome::Applied(revision)) => revision,
            };
            self.store.linearize(CHUNK_TIMEOUT).await.map_err(no_change)?;
            (now, guard) = current()?;
            if !matches!(guard, Guard::RevisionIs { revision, .. } if revision == raised_at) {
                return Ok(false);
            }
        }
        required.push(guard);
        Ok(now.level >= level)
    }

    /// Rewrites the records that have a form at feature level 9 into that form, if the cluster cannot use a higher level.
    async fn fit_to_level(&mut self) {
        if take(&mut self.has_new_marks)
            && let Some(ops) = self.store.levels().at_level_9(self.ops.make_contiguous()).await
        {
            self.bytes = ops.iter().map(|op| self.log_len(op)).sum();
            self.ops = ops.into();
        }
    }

    async fn write_chunk(&mut self) -> Result<(), ChangeError> {
        self.fit_to_level().await;
        if self.chunks == CHUNKS_MAX {
            return Err(ChangeError::TooLarge {
                bytes: CHUNK_BYTES * CHUNKS_MAX as usize + self.bytes,
                limit: CHUNK_BYTES * CHUNKS_MAX as usize,
            });
        }
        let ops = self.fill_chunk();
        self.level = self.level.max(highest_mark(&ops).map(|(level, ..)| level));
        let value = stage::pack(&ops).map_err(|_| ChangeError::TooLarge {
            bytes: ops.iter().map(codec::packed_len).sum(),
            limit: ENTRY_MAX_BYTES,
        })?;
        match &mut self.staged {
            Some(staged) if (self.chunks as usize) < IN_MEMORY_MAX_BYTES / CHUNK_BYTES => staged.extend(ops),
            staged => *staged = None,
        }
        let key = self.stage.chunk_key(self.chunks);
        let txn = self.txn(Vec::new(), vec![Op::Put { key, value }]);
        // Count the chunk before proposing it, so that the next chunk does not reuse its number if this future is
        // dropped.
        self.chunks += 1;
        match self.propose(txn, CHUNK_TIMEOUT).await {
            // An unknown outcome is acceptable, because the final entry has a precondition that the chunk exists.
            Ok(_) | Err(ProposeError::Unknown { .. }) => Ok(()),
            Err(error) => {
                self.chunks -= 1;
                Err(error.into())
            }
        }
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
            // Subtract with saturation, because the store's encoding of the operations, and so their size, may have
            // changed since they were added.
            false => self.bytes.saturating_sub(bytes),
        };
        ops
    }

    fn log_len(&self, op: &Op) -> usize {
        self.store.log_len(codec::packed_len(op), 1)
    }

    fn noted_txn(&self, ops: Vec<Op>) -> Txn {
        let txn = self.txn(Vec::new(), ops);
        match self.is_held_back {
            true => txn,
            false => txn.with_note(self.author.comment.as_deref()),
        }
    }

    fn txn(&self, guards: Vec<Guard>, ops: Vec<Op>) -> Txn {
        self.store.txn(&self.author.actor, guards, ops)
    }
}
