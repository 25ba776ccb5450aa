//! Applies a staged change set ([`crate::stage`]) one chunk at a time, so that the whole change set never has to be in
//! memory. The result is bit for bit the same as that of [`apply`](super::apply). Progress is stored with each chunk,
//! so that the work can resume after a crash.
//!
//! Between the first and the last chunk, the state corresponds to no revision. The caller must keep readers away from
//! it, and must complete the entry that [`interrupted`] returns before anything is read.

use super::{TxnExecution, damaged, encode, holds, record_outcome, recorded_outcome, summary};
use crate::{
    codec,
    entry::{Op, Outcome, RequestId, Txn},
    frame::Kind,
    key::Key,
    revision::Revision,
    state::{Overlay, StateError, StateSummary, StateView, Table},
};
use serde::{Deserialize, Serialize};

const PROGRESS_KEY: &[u8] = b"unstaging";

/// Progress of an entry that is applied in chunks. Stored on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkedApply {
    index: u64,
    request: RequestId,
    stage: Key,
    summary: StateSummary,
    ordinal: u32,
    /// The key of the last applied chunk, after which the next scan starts. RocksDB keeps deleted chunks for a while,
    /// and a scan from the beginning would decompress each of them again. The key is not stored, so that happens once
    /// after a crash.
    #[serde(skip)]
    last_chunk: Option<Key>,
}

/// Starts to apply the entry at `index` in chunks, if it only commits a staged change set and its guards hold.
/// Otherwise it returns `None`, and the caller must use [`apply`](super::apply).
pub fn begin(state: &dyn StateView, index: u64, txn: &Txn) -> Result<Option<ChunkedApply>, StateError> {
    let [Op::Unstage { stage }] = &txn.ops[..] else {
        return Ok(None);
    };
    if !txn.ensures.is_empty() || recorded_outcome(state, txn)?.is_some() {
        return Ok(None);
    }
    let summary = summary(state)?;
    for guard in &txn.guards {
        if !holds(state, summary.revision, guard)? {
            return Ok(None);
        }
    }
    Ok(Some(ChunkedApply {
        index,
        request: txn.request,
        stage: stage.clone(),
        summary,
        ordinal: 0,
        last_chunk: None,
    }))
}

/// The entry that was being applied when the process ended.
pub fn interrupted(state: &dyn StateView) -> Result<Option<ChunkedApply>, StateError> {
    let bytes = state.get(Table::Meta, PROGRESS_KEY)?;
    bytes
        .map(|bytes| {
            codec::decode(Kind::StateMeta, PROGRESS_KEY, &bytes).map_err(|e| damaged(Table::Meta, e))
        })
        .transpose()
}

impl ChunkedApply {
    /// Applies the next chunk to `batch`. Returns the outcome once no chunk is left. After an error, `batch` contains
    /// none of the chunk's writes.
    pub fn apply_next(&mut self, batch: &mut Overlay<'_>) -> Result<Option<Outcome>, StateError> {
        let revision = Revision::new(self.index);
        let mut execution = TxnExecution {
            absent: std::collections::BTreeSet::new(),
            overlay: Overlay::new(batch),
            summary: self.summary,
            revision,
            ordinal: self.ordinal,
        };
        if let Some(chunk) = execution.apply_chunk_after(&self.stage, self.last_chunk.as_ref())? {
            self.last_chunk = Some(chunk);
            (self.summary, self.ordinal) = (execution.summary, execution.ordinal);
            let changes = execution.overlay.into_changes();
            batch.absorb(changes);
            let progress = encode(Table::Meta, Kind::StateMeta, PROGRESS_KEY, self)?;
            batch.put(Table::Meta, PROGRESS_KEY, progress);
            return Ok(None);
        }
        let changes = execution.finish()?;
        batch.absorb(changes);
        batch.delete(Table::Meta, PROGRESS_KEY);
        let outcome = Outcome::Applied(revision);
        record_outcome(batch, self.index, self.request, outcome)?;
        Ok(Some(outcome))
    }
}
