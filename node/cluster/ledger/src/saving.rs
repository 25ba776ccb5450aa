//! Writes what this process has counted to its book, together with the row and the marker that say how complete that is.

use crate::{
    calendar::Day,
    ledger::{Ledger, Writing},
    runs::{self, Run, State},
    storage::locked,
};
use std::{io, sync::atomic::Ordering::SeqCst, time::Duration};
use tokio::time::Instant;
use troop_stdx::clock::{now_ms, now_s};
use troop_telemetry::incident::{self, IncidentKind};

/// How long `troop status` warns of usage under a wrong date. Usage reports warn until the gap is acknowledged.
const MISDATED_NAMED_FOR: Duration = Duration::from_secs(300);

impl Ledger {
    /// Writes all that this node has counted to the disk, and syncs it. This blocks.
    pub fn save(&self) -> io::Result<()> {
        let saved = self
            .save_accounts()
            .and(self.save_usage())
            .and(self.save_unrecorded());
        // The sync also retries the writes that the disk has refused, which makes room for those that have failed here.
        self.book.sync().and(saved)
    }

    /// Writes the quotas and the budgets to the book. This blocks.
    pub fn save_accounts(&self) -> io::Result<()> {
        self.tables.iter().try_for_each(|table| table.save(&self.book))
    }

    fn save_usage(&self) -> io::Result<()> {
        let writing = &mut *locked(&self.writing);
        let today = Day::of(now_s());
        writing.unwritten.write(&self.book, today)?;
        writing.unwritten = self.intake.take(self.host.trusted_time().as_s());
        self.check_dates(writing.unwritten.latest_s);
        let is_closed = self.is_closed.load(SeqCst);
        // The members may have taken an idle node off their list, and opened a row for it.
        let may_be_open = writing.noted.is_some() || self.is_edge() || self.host.is_removed();
        if !writing.unwritten.is_empty() {
            writing.counted_at = Some(Instant::now());
        } else if !(is_closed && may_be_open) {
            return Ok(());
        }
        self.note_run(writing, if is_closed { State::Closed } else { State::Open })
    }

    /// Turns usage that was counted under a wrong day into a gap, as soon as the clock has been corrected. `dated_s` is
    /// the time of the newest usage.
    fn check_dates(&self, dated_s: u64) {
        let (marker, trusted_s) = (&mut *locked(&self.marker), self.host.trusted_time().as_s());
        if marker.note_date(|| self.run(State::Open), dated_s, trusted_s)
            && let Err(error) = marker.write(&*self.book.storage.disk)
        {
            tracing::warn!(%error, "usage reports would not know of a wrong clock after a restart");
        }
        if let Some(gap) = marker.settle_dates(now_s(), trusted_s) {
            *locked(&self.misdated) = gap.dated_s.map(|dated_s| (Day::of(dated_s), Instant::now()));
            locked(&self.unrecorded).push(gap);
            self.report_misdated();
        }
    }

    /// Makes `troop status` warn, for [`MISDATED_NAMED_FOR`], that usage was counted under a wrong date.
    pub(crate) fn report_misdated(&self) {
        let misdated = *locked(&self.misdated);
        if let Some((day, _)) = misdated.filter(|(_, found_at)| found_at.elapsed() < MISDATED_NAMED_FOR) {
            incident::report(IncidentKind::UsageMisdated, "usage", || {
                format!(
                    "the clock was ahead, so some requests count in the usage, quotas and budgets of days up to {day}"
                )
            });
        }
    }

    /// Closes this process's row if it has counted nothing for some time, and returns whether the row is closed. A later
    /// request opens the row again. This blocks.
    pub(crate) fn close_run_if_quiet(&self, quiet_for: Duration) -> io::Result<bool> {
        self.save_usage()?;
        let writing = &mut *locked(&self.writing);
        let is_quiet = writing.counted_at.is_none_or(|at| at.elapsed() >= quiet_for);
        if is_quiet && writing.noted.is_none_or(|(_, state)| state != State::Closed) {
            self.note_run(writing, State::Closed)?;
        }
        Ok(is_quiet)
    }

    /// Writes the waiting usage together with the state of this process.
    fn note_run(&self, writing: &mut Writing, state: State) -> io::Result<()> {
        if self.options.retention.is_none() {
            return Ok(());
        }
        // A later note must win even if the clock was set back.
        let at_ms = now_ms().max(writing.noted.map_or(0, |(at_ms, _)| at_ms + 1));
        writing.noted = Some((at_ms, state));
        let (key, mut row) = self.run(state).row(at_ms);
        if state == State::Closed && self.is_edge() && !self.host.is_removed() {
            runs::mark_as_stopped_edge(&mut row);
        }
        writing.unwritten.add_note((key, row));
        if self.intake.take_dropped() {
            writing.unwritten.add_note(self.run(State::Dropped).row(at_ms));
            incident::report(IncidentKind::LedgerFull, "intake", || {
                "usage was dropped, because it came faster than the disk took it".to_owned()
            });
        }
        writing.unwritten.write(&self.book, Day::of(now_s()))?;
        self.written.notify_waiters();
        Ok(())
    }

    fn run(&self, state: State) -> Run {
        Run {
            state,
            process: self.book.process,
            node: self.host.channel().network.me(),
            name: self.options.node_name.clone(),
        }
    }

    fn save_unrecorded(&self) -> io::Result<()> {
        loop {
            let Some(process) = locked(&self.unrecorded).pop() else {
                return Ok(());
            };
            process
                .record(&self.book)
                .inspect_err(|_| locked(&self.unrecorded).push(process.clone()))?;
        }
    }

    /// Notes on the disk that this process is about to serve requests, so that its end cannot go unnoticed. This blocks.
    pub fn begin_run(&self) {
        let mut marker = locked(&self.marker);
        marker.begin(self.run(State::Open), self.options.retention.is_some());
        if let Err(error) = marker.write(&*self.book.storage.disk) {
            tracing::warn!(%error, "usage reports would not know of a crash of this node");
        }
    }

    /// Like [`Ledger::save`], but also renews the marker.
    pub(crate) fn save_and_mark(&self) -> io::Result<()> {
        let started_s = now_s();
        let saved = self.save();
        let mut marker = locked(&self.marker);
        if saved.is_ok() && self.options.retention.is_some() && !self.is_closed.load(SeqCst) {
            marker.set_complete(started_s);
        }
        saved.and(marker.write(&*self.book.storage.disk))
    }

    /// Removes the marker if all counts are safe, and otherwise leaves it as a record of the gap. This blocks.
    pub(crate) fn end_run(&self, is_safe: bool) -> io::Result<()> {
        let mut marker = locked(&self.marker);
        marker.end(is_safe && self.options.retention.is_some());
        marker.write(&*self.book.storage.disk)
    }
}
