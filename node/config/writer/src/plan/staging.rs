//! Takes the ops of a plan to the log: as one entry if they fit, else as chunks and a final entry that applies them all
//! ([`troop_store::stage`]). Chunks that a crashed node left behind are removed by the leader.
//! In a dry run each entry is checked as the store would check it, and none is proposed.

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
/// What an entry needs besides its ops and the conditions on entities: other guards, numbers, the author with a comment.
const ENVELOPE_BYTES: usize = 4 << 10;
/// What a final entry needs for the guards of [`CHUNKS_MAX`] chunks.
const CHUNK_GUARDS_BYTES: usize = 64 << 10;
/// Chunks deleted by one entry.
const DISCARDED_PER_ENTRY: u32 = 256;
/// A change of up to this size stays in memory, for its warnings. It may also have conditions on the state after it,
/// although every node then applies it in one piece.
const IN_MEMORY_MAX_BYTES: usize = PENDING_MAX_BYTES;

pub(super) struct Staging {
    store: Arc<ConfigStore>,
    pub author: Author,
    stage: StageId,
    chunks: u32,
    /// The ops that are in no chunk yet, and their size.
    ops: VecDeque<Op>,
    bytes: usize,
    /// The ops of the chunks, unless the change is larger than [`IN_MEMORY_MAX_BYTES`].
    staged: Option<Vec<Op>>,
    /// The feature level that the ops need.
    level: Option<u32>,
    /// The ops store the change of a roll-out, and so change no entity.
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

    /// `None` if the change is too large to be kept in memory.
    pub fn all_ops(&self) -> Option<Vec<Op>> {
        let staged = self
            .staged
            .as_ref()
            .filter(|_| self.bytes <= IN_MEMORY_MAX_BYTES)?;
        Some(staged.iter().chain(&self.ops).cloned().collect())
    }

    pub fn push(&mut self, ops: Vec<Op>) {
        self.bytes += ops.iter().map(|op| self.log_len(op)).sum::<usize>();
        self.level = self.level.max(highest_mark(&ops).map(|(level, ..)| level));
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

    /// Writes the remaining chunks. Returns the entry that applies the change, and whether it has room for the
    /// conditions. `None` if others have changed the feature level meanwhile.
    pub async fn final_entry(
        &mut self,
        conditions: &Conditions,
        required: &mut Vec<Guard>,
    ) -> Result<Option<(Txn, bool)>, ChangeError> {
        let Conditions { guards, ensures } = conditions;
        let packed = codec::packed_len(guards) + codec::packed_len(ensures);
        let conditions_bytes = self.store.log_len(packed, guards.len() + ensures.len()) + ENVELOPE_BYTES;
        if self.chunks == 0 && self.bytes + conditions_bytes <= ENTRY_MAX_BYTES {
            let ops = take(&mut self.ops).into();
            return Ok(Some((self.noted_txn(ops), true)));
        }
        let stage = self.stage.chunks();
        let mut txn = self.noted_txn(vec![Op::Unstage { stage }]);
        // The note is in the last chunk: an entry with other ops than this one is not applied in chunks.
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

    /// The only place where a plan reaches the store. A dry run has no outcome.
    pub async fn propose(&self, txn: Txn, within: Duration) -> Result<Option<Outcome>, ProposeError> {
        match self.author.is_dry_run {
            true => self.store.check(txn, within).await.map(|()| None),
            false => self.store.propose(txn, within).await.map(Some),
        }
    }

    /// Deletes the written chunks. Those that cannot be deleted now are removed by the leader later.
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

    /// Older nodes do not look into chunks, so the level is raised by an entry of its own. That entry takes over the
    /// required guards on the level, and the final entry gets a new one. Returns false if they no longer hold.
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

    async fn write_chunk(&mut self) -> Result<(), ChangeError> {
        if self.chunks == CHUNKS_MAX {
            return Err(ChangeError::TooLarge {
                bytes: CHUNK_BYTES * CHUNKS_MAX as usize + self.bytes,
                limit: CHUNK_BYTES * CHUNKS_MAX as usize,
            });
        }
        let ops = self.fill_chunk();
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
        // Counted first: if this future is dropped, the next chunk must not take its place.
        self.chunks += 1;
        match self.propose(txn, CHUNK_TIMEOUT).await {
            // If the outcome is unknown, the guards of the final entry check whether the chunk exists.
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
            // The store may have another form for them since they were added.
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
