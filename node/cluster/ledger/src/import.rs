//! Takes the rows of another cluster's snapshot into the book. Rows are merged as if a member had sent them, so a second
//! import of the same snapshot adds nothing. Every method blocks.
//!
//! The other cluster has hashed the names of its quotas with its own secret. That secret gets a row, so that all nodes look
//! for a caller's counts under it.

use crate::{
    book::row_in,
    calendar::DAY_S,
    key::{self, Key, Kind},
    ledger::Ledger,
    marker,
    row::Row,
};
use std::{
    io,
    sync::{Arc, atomic::Ordering::SeqCst},
};
use troop_stdx::clock::now_ms;
use uuid::Uuid;

/// The rows of secrets are among the quotas, so that edges get them too. This expiry sets them apart.
const SECRETS_AT: u64 = u64::MAX;

/// Each secret adds lookups to a caller's first request, so only the latest ones are used.
const SECRETS_MAX: usize = 8;

/// A secret is ignored after this time. The windows of its quotas have ended by then, unless they last over two years.
const SECRET_USED_S: u64 = 800 * DAY_S;

impl Ledger {
    /// Merges unencrypted pairs of a stored book. Pairs that are no rows are skipped.
    ///
    /// # Errors
    /// The error has the kind `InvalidData` if a value is damaged. Nothing is changed then.
    pub fn import(&self, pairs: Vec<(Key, Vec<u8>)>) -> io::Result<()> {
        let (all, mut rows) = (key::rows(false), Vec::new());
        for (key, value) in pairs.into_iter().filter(|(key, _)| all.contains(key)) {
            let row = row_in(&value).ok().filter(|row| is_sound(&key, row));
            rows.push((key, row.ok_or(io::ErrorKind::InvalidData)?));
        }
        self.merge(rows)
    }

    /// Ends an import. The ids of the snapshot's cluster and of its ancestors are their secrets.
    pub fn end_import(&self, cluster: Uuid, ancestors: &[Uuid], taken_at_s: u64) -> io::Result<()> {
        if cluster != self.options.cluster {
            let row = |id: &Uuid| {
                let subject = Uuid::new_v5(id, b"secret").as_u64_pair().0.to_be_bytes();
                (
                    Kind::Quota.key(SECRETS_AT, &subject),
                    Row::of_note(now_ms(), id.as_bytes().to_vec()),
                )
            };
            let secrets = [&cluster].into_iter().chain(ancestors).take(SECRETS_MAX);
            self.merge(secrets.map(row).collect())?;
            // The gap ends with the first import.
            let gap = marker::restored(taken_at_s);
            if self.book.row(&gap.run.row(0).0)?.is_none() {
                gap.record(&self.book)?;
            }
        }
        self.written.notify_waiters();
        self.book.sync()
    }

    fn merge(&self, rows: Vec<(Key, Row)>) -> io::Result<()> {
        let mut limits = Vec::new();
        self.book.edit(|edit| {
            rows.into_iter().try_for_each(|(key, copy)| {
                edit.update(&key, |row| {
                    let is_changed = row.merge(copy);
                    limits.extend((is_changed && key::is_limit(&key)).then(|| (key.clone(), row.clone())));
                    is_changed
                })
            })
        })?;
        self.take_limits(&limits)
    }

    /// Updates the memory from rows of quotas and budgets that have changed in the book.
    pub(crate) fn take_limits(&self, rows: &[(Key, Row)]) -> io::Result<()> {
        self.tables.iter().for_each(|table| table.take_rows(rows));
        let is_secret = |(key, _): &(Key, Row)| Kind::Quota.has(key) && key::number(key) == SECRETS_AT;
        match rows.iter().any(is_secret) {
            true => self.read_secrets(),
            false => Ok(()),
        }
    }

    pub(crate) fn read_secrets(&self) -> io::Result<()> {
        let rows = self
            .book
            .rows(Kind::Quota.key(SECRETS_AT, &[])..Kind::Quota.all().end);
        let mut notes = rows
            .map(|pair| pair.map(|(_, row)| row.note))
            .collect::<io::Result<Vec<_>>>()?;
        notes.retain(|note| note.at_ms / 1_000 + SECRET_USED_S > self.host.trusted_time().as_s());
        notes.sort();
        let latest = notes.iter().rev().take(SECRETS_MAX);
        let secrets = latest.filter_map(|note| Some(Uuid::from_slice(&note.bytes).ok()?.as_u128()));
        self.quotas.former_secrets.store(Arc::new(secrets.collect()));
        self.quotas.generation.fetch_add(1, SeqCst);
        Ok(())
    }
}

/// Whether a row can be stored without making reports fail.
fn is_sound(key: &[u8], row: &Row) -> bool {
    row.is_ordered() && (!Kind::Run.has(key) || crate::runs::is_readable(row))
}
