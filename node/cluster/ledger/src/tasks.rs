//! The background work of the ledger. Writing, reading for requests, exchanging and upkeep each have a task, so that none
//! of them waits for the slowest.

use crate::{
    calendar::{DAY_S, Day},
    key::Kind,
    ledger::Ledger,
    marker,
    storage::locked,
    upkeep::Upkeep,
};
use futures_util::{FutureExt, future::BoxFuture};
use std::{
    io,
    pin::pin,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use troop_stdx::clock::now_s;
use troop_telemetry::{
    background,
    incident::{self, IncidentKind},
};

/// How often quotas and budgets are written. A killed node loses at most this much of them.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// How often usage is written, and the disk is synced. Syncing more often would compete with Raft for the disk.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// How often the size is checked. An incident has to be reported again within 20 seconds.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(10);

/// How long the first requests for a quota wait for what the members have counted while this node was down.
const FIRST_CONTACT_MAX: Duration = Duration::from_secs(1);

/// An edge keeps usage that all members have for this long, because it still adds to today's shares.
const EDGE_RETENTION: Duration = Duration::from_secs(2 * DAY_S);

/// A node that counts no usage keeps what it has for the default of `usage_retention`. Turning usage off destroys no invoice.
const UNCOUNTED_RETENTION: Duration = Duration::from_secs(400 * DAY_S);

const UNWRITABLE: &str = "quotas, budgets and usage cannot be written to the disk";
const NO_UPKEEP: &str = "old quotas and usage cannot be deleted";

/// When the parts of the upkeep last ran.
#[derive(Clone, Copy, Default)]
struct Done {
    expired_hour: u64,
    /// The day of the last folding, and whether all nodes were heard then.
    folded: (Day, bool),
    /// The day on which the book was last too large.
    overflowed: Option<Day>,
}

impl Ledger {
    /// Returns the tasks that have to run until the node stops, with their names.
    pub fn tasks(self: &Arc<Self>) -> [(&'static str, BoxFuture<'static, ()>); 4] {
        [
            ("ledger writes", Arc::clone(self).keep_saving().boxed()),
            ("ledger reads", Arc::clone(self).keep_loading().boxed()),
            ("ledger exchange", Arc::clone(self).keep_exchanging().boxed()),
            ("ledger upkeep", Arc::clone(self).keep_up().boxed()),
        ]
    }

    async fn keep_saving(self: Arc<Self>) {
        let (mut synced_at, mut marked_at) = (Instant::now(), Instant::now());
        let mut has_failed = false;
        loop {
            let has_accounts = self.tables.iter().any(|table| table.is_needed());
            sleep(if has_accounts && !has_failed {
                WRITE_INTERVAL
            } else {
                SYNC_INTERVAL
            })
            .await;
            for table in &self.tables {
                table.trust(self.host.trusted_time());
                table.sweep();
            }
            let is_corrected = self
                .marker
                .try_lock()
                .is_ok_and(|marker| marker.has_misdated(now_s()));
            let has_news = is_corrected || !self.intake.is_empty() || !locked(&self.unrecorded).is_empty();
            let is_unsynced = has_failed || has_news || !self.book.is_synced();
            let save = if marked_at.elapsed() >= marker::RENEWAL {
                marked_at = Instant::now();
                Ledger::save_and_mark
            } else if is_unsynced && synced_at.elapsed() >= SYNC_INTERVAL {
                synced_at = Instant::now();
                Ledger::save
            } else if self.tables.iter().all(|table| table.is_saved()) {
                continue;
            } else {
                Ledger::save_accounts
            };
            let mut saving = pin!(self.blocking(save));
            let saved = loop {
                match timeout(SYNC_INTERVAL, &mut saving).await {
                    Ok(saved) => break saved,
                    Err(_) => background::retrying(UNWRITABLE, &"the disk does not answer"),
                }
            };
            match &saved {
                Ok(()) if has_failed => {
                    tracing::info!("quotas, budgets and usage are written to the disk again")
                }
                Err(error) if !has_failed => tracing::error!(%error, "{UNWRITABLE}"),
                _ => {}
            }
            match &saved {
                Ok(()) => background::succeeded(UNWRITABLE),
                Err(error) => background::retrying(UNWRITABLE, error),
            }
            has_failed = saved.is_err();
        }
    }

    /// Whether each member has sent all its changes once, or has failed to.
    fn has_tried_all_members(&self) -> bool {
        let mut peers = self
            .other_members()
            .into_iter()
            .map(|member| self.peers.get(member));
        peers.all(|peer| peer.has_failed || peer.complete_at.is_some())
    }

    async fn keep_loading(self: Arc<Self>) {
        let started = Instant::now();
        while started.elapsed() < FIRST_CONTACT_MAX && !self.has_tried_all_members() {
            sleep(Duration::from_millis(10)).await;
        }
        loop {
            let wanted = self.quotas.accounts.wanted().await;
            let loaded = self.blocking(move |ledger| ledger.quotas.accounts.load_from(&ledger.book, wanted));
            if let Err(error) = loaded.await {
                background::retrying("quotas cannot be read from the disk", &error);
            }
        }
    }

    async fn keep_up(self: Arc<Self>) {
        let mut done = Done::default();
        loop {
            sleep(UPKEEP_INTERVAL).await;
            self.report_misdated();
            if self.book.position() == 0 && !self.is_edge() {
                continue;
            }
            match self.upkeep(done).await {
                Ok(next) => done = next,
                Err(error) => background::retrying(NO_UPKEEP, &error),
            }
            if done.overflowed >= Some(Day::of(self.host.trusted_time().as_s()).minus(1)) {
                incident::report(IncidentKind::LedgerFull, "size", || {
                    "it has reached ledger_max_size, so the oldest days of usage are deleted early".to_owned()
                });
            }
        }
    }

    async fn upkeep(self: &Arc<Self>, mut done: Done) -> io::Result<Done> {
        let has_heard_all = self.has_heard_all();
        let mut now_s = self.host.trusted_time().as_s();
        let mut is_due = now_s / 3_600 != done.expired_hour || (has_heard_all && !done.folded.1);
        // An edge need not reach the voters, and it deletes only what the members have.
        if is_due && !self.is_edge() {
            match self.host.agreed_time().await.as_s() {
                0 => is_due = false,
                agreed_s => now_s = agreed_s,
            }
        }
        let delivers = |member: &u64| self.peers.get(*member).delivered() >= self.book.position();
        let retention = match self.is_edge() && has_heard_all && self.other_members().iter().all(delivers) {
            true => Some(EDGE_RETENTION),
            false => self.options.retention.or(Some(UNCOUNTED_RETENTION)),
        };
        self.blocking(move |ledger| {
            let (book, today) = (&ledger.book, Day::of(now_s));
            let is_stopping = &|| ledger.is_closed.load(SeqCst);
            // An edge cannot know whether it has all shares, so it folds as late as possible.
            let has_all_shares =
                is_due && has_heard_all && !ledger.is_edge() && !ledger.misses_unlisted_node()?;
            let upkeep = Upkeep {
                book,
                now_s,
                retention,
                has_heard_all: has_all_shares,
                is_stopping,
            };
            if is_due {
                upkeep.expire()?;
                if let Some(names) = ledger.host.channel().network.names() {
                    // A removed node that lost its cursor while it drains would have to send all its rows again.
                    upkeep.forget_nodes(|node| {
                        names.contains_key(&node) || ledger.peers.get(node).is_heard()
                    })?;
                }
                if done.folded.0 != today || (has_heard_all && !done.folded.1) {
                    upkeep.fold()?;
                    done.folded = (today, has_heard_all);
                }
                done.expired_hour = now_s / 3_600;
            }
            if let Some(bytes_max) = ledger.options.disk_max_bytes {
                let is_flooded = book.storage.disk.bytes(Kind::Quota.all()) > bytes_max / 4;
                ledger.quotas.is_flooded.store(is_flooded, SeqCst);
                done.overflowed = upkeep.fit(bytes_max)?.then_some(today).or(done.overflowed);
            }
            ledger.bytes.store(book.bytes(), SeqCst);
            Ok(done)
        })
        .await
    }
}
