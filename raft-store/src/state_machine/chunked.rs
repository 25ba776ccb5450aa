//! Applies an entry that commits a staged change set. It works one chunk at a time, because the change set may be
//! hundreds of megabytes. Meanwhile readers see a checkpoint, because a partly applied state corresponds to no
//! revision.
//!
//! Each chunk is written together with a progress marker. After a crash, the next start completes the entry before
//! anything is read.

use super::{
    APPLIED, DecodedEntry, StateMachine, applied_in, check_order, damaged, is_chunked, read_ahead::ReadAhead,
    read_meta, write_meta,
};
use crate::{
    disk::{DiskError, stored::StoredLogId},
    failpoints::{Failpoint, Timing},
    panics,
    types::{ApplyResponse, LogId, Types},
};
use openraft::storage::EntryResponder;
use std::io;
use tokio::time::Instant;
use troop_store::{
    Outcome, Overlay, Revision, Table,
    state_machine::chunked::{self, ChunkedApply},
};

const PROGRESS_KEY: &[u8] = b"unstaging-at";

impl StateMachine {
    /// Completes an entry that was being applied when the process ended.
    pub(super) fn finish_interrupted(&self) -> Result<(), DiskError> {
        let state = self.state.current();
        let damaged = |what: String| damaged(&state, what);
        let Some(stored_id) = read_meta::<StoredLogId>(&state, PROGRESS_KEY)? else {
            return Ok(());
        };
        let found = chunked::interrupted(&*state).map_err(|e| damaged(e.to_string()))?;
        let mut chunked =
            found.ok_or_else(|| damaged("the progress of an interrupted entry is missing".into()))?;
        tracing::info!(index = stored_id.index, "completing an interrupted change set");
        loop {
            let done = self.apply_chunk(&mut chunked, stored_id);
            if done.map_err(|e| damaged(e.to_string()))?.is_some() {
                return Ok(());
            }
        }
    }

    /// Starts the chunked application of an entry. Returns `None` if the entry is not to be applied in chunks.
    pub(super) fn begin_chunked(&self, entry: &DecodedEntry) -> Result<Option<ChunkedApply>, io::Error> {
        match &entry.txn {
            Some(txn) if is_chunked(txn) => {
                let index = entry.entry.0.log_id.index;
                chunked::begin(&*self.state.current(), index, txn).map_err(io::Error::other)
            }
            _ => Ok(None),
        }
    }

    pub(super) async fn apply_chunked(
        &mut self,
        (entry, responder): EntryResponder<Types>,
        chunked: ChunkedApply,
    ) -> Result<(), io::Error> {
        let stored_id = StoredLogId::from(entry.log_id);
        let before = applied_in(&self.state.current())?.map(|id| id.index);
        check_order(before, stored_id.index)?;
        let _large = troop_stdx::LargeChange::begin();
        self.progress.recent_events.clear();
        let commits = &self.progress.large_commits;
        commits.send_modify(|commit| {
            (commit.revision, commit.is_running) = (Revision::new(stored_id.index), true)
        });
        let outcome = self.apply_all_chunks(chunked, entry.log_id).await;
        commits.send_modify(|commit| commit.is_running = false);
        let outcome = outcome?;
        self.state.unpin_readers();
        let summary = troop_store::state_machine::summary(&*self.state.current());
        let summary = summary.map_err(io::Error::other)?;
        self.progress.content_marks.record(stored_id.index, &summary);
        self.announce_at(Some(stored_id.into()), outcome.revision());
        if let Some(responder) = responder {
            responder.send(ApplyResponse(Some(outcome)));
        }
        Ok(())
    }

    async fn apply_all_chunks(&self, mut chunked: ChunkedApply, id: LogId) -> Result<Outcome, io::Error> {
        let mut counted = Instant::now();
        self.state.pin_readers()?;
        let (mut ahead, before) = (ReadAhead::after(id), self.state.for_readers());
        loop {
            if let Some(log) = &self.log
                && panics::as_error(|| ahead.advance(log, &*before))?
            {
                self.progress.waiting_events.send_replace(ahead.events.clone());
            }
            self.progress.release(Some(ahead.last));
            if let Some(outcome) = panics::as_error(|| self.apply_chunk(&mut chunked, id.into()))? {
                return Ok(outcome);
            }
            let spent = std::mem::replace(&mut counted, Instant::now()).elapsed();
            self.progress
                .large_commits
                .send_modify(|commit| commit.spent += spent);
            // Yield between chunks, because Raft's own tasks share this thread.
            tokio::task::yield_now().await;
        }
    }

    pub(super) fn apply_chunk(
        &self,
        chunked: &mut ChunkedApply,
        stored_id: StoredLogId,
    ) -> Result<Option<Outcome>, io::Error> {
        let state = self.state.current();
        let mut batch = Overlay::new(&*state);
        let outcome = chunked.apply_next(&mut batch).map_err(io::Error::other)?;
        if outcome.is_some() {
            batch.delete(Table::Meta, PROGRESS_KEY);
            write_meta(&mut batch, APPLIED, &stored_id)?;
        } else {
            write_meta(&mut batch, PROGRESS_KEY, &stored_id)?;
        }
        self.state.hit(Failpoint::Apply, Timing::Before)?;
        self.state.watchdog().run(|| state.write(batch.into_changes()))?;
        self.state.hit(Failpoint::Apply, Timing::After)?;
        Ok(outcome)
    }
}
