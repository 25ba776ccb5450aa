//! Brings the counts of a node to safety when it stops or is removed.

use crate::{ledger::Ledger, peers::Standing, replication::ROUND};
use futures_util::{StreamExt, stream::FuturesUnordered};
use std::{
    io,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use troop_topics::{Handlers, Json, Topic};

/// Asks a node that is to be removed to write its counts. The reply has the position of its book, and the position up to
/// which the most advanced of the members in the call has that book.
const HANDOVER: Topic<Json<Vec<u64>>, Json<(u64, u64)>> = Topic::new("ledger_handover");

/// Asks a node that is to be removed to close its row, because a node of release 0.6.0 neither delivers nor takes rows after a
/// removal. The reply says whether the row is closed.
const CLOSE_RUN: Topic<(), Json<bool>> = Topic::new("ledger_close_run");

/// A member that has had no request for this long counts as drained.
const DRAINED_AFTER: Duration = Duration::from_secs(2);

/// How long each step of a node's stop or removal waits for the disk or for the members.
const HANDOVER_MAX: Duration = Duration::from_secs(3);

/// A worker hands its usage to the ledger within this time.
const WORKER_DELAY: Duration = Duration::from_millis(300);

/// A member that lacks more changes than this is still copying the ledger, and not merely a second behind.
const BEHIND_MAX: u64 = 100_000;

impl Ledger {
    /// Adds the handlers for the calls of other nodes' ledgers.
    pub fn connect(self: &Arc<Self>, handlers: &mut Handlers) {
        self.connect_exchange(handlers);
        let ledger = Arc::downgrade(self);
        handlers.on_slow(HANDOVER, move |staying| {
            let ledger = ledger.upgrade()?;
            // Counts that the disk refuses are handed over all the same.
            let _ = ledger.save();
            let peers = staying.read()?.into_iter().map(|member| ledger.peers.get(member));
            let delivered = peers
                .filter(|peer| peer.standing != Standing::Refuses)
                .map(|peer| peer.delivered());
            Some(Json::of(&(ledger.book.position(), delivered.max()?)))
        });
        let ledger = Arc::downgrade(self);
        handlers.on_slow(CLOSE_RUN, move |()| {
            Some(Json::of(
                &ledger.upgrade()?.close_run_if_quiet(DRAINED_AFTER).ok()?,
            ))
        });
    }

    /// Writes the last counts of this process, and hands them to half of the other members. Call it after the last request.
    pub async fn close(self: &Arc<Self>) {
        self.is_closed.store(true, SeqCst);
        let mut saved = self.with_disk(Ledger::save).await;
        let is_taken = self.hand_over().await;
        if !is_taken && saved.as_ref().is_err_and(|error| !is_hanging(error)) {
            // These counts are small beside the reserve, and this is their only copy.
            self.book.storage.disk.use_reserve();
            // The first attempt makes room for what the ledger's memory could not hold.
            saved = self
                .with_disk(|ledger| ledger.save().or_else(|_| ledger.save()))
                .await;
        }
        if let Err(error) = &saved {
            tracing::error!(%error, "the last counts of this node were not written to its disk");
        }
        let is_safe = is_taken || saved.is_ok();
        if !saved.is_err_and(|error| is_hanging(&error))
            && let Err(error) = self.with_disk(move |ledger| ledger.end_run(is_safe)).await
        {
            tracing::warn!(%error, "usage reports may take this stop for a crash");
        }
    }

    async fn with_disk(
        self: &Arc<Self>,
        work: impl FnOnce(&Ledger) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let done = timeout(HANDOVER_MAX, self.blocking(work)).await;
        done.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "the disk hangs")))
    }

    /// Returns whether a member has all of this node's book.
    async fn hand_over(self: &Arc<Self>) -> bool {
        let members = self.other_members();
        let has_rows = self.book.position() > 0;
        let mut calls: FuturesUnordered<_> =
            members.iter().map(|member| self.hand_over_to(*member)).collect();
        // A node without rows only says that it stops, which is not worth a long wait.
        let mut until = Instant::now() + if has_rows { HANDOVER_MAX } else { ROUND / 4 };
        let mut confirmed = 0;
        while let Ok(Some(has_succeeded)) = timeout_at(until, calls.next()).await {
            confirmed += usize::from(has_succeeded);
            if confirmed >= members.len().div_ceil(2) {
                // The other members get a moment too, so that their reports are exact at once.
                until = until.min(Instant::now() + ROUND / 4);
            }
        }
        if confirmed == 0 && has_rows && !members.is_empty() {
            tracing::info!(
                "no member has taken the last counts of this node; they stay in its data directory"
            );
        }
        confirmed > 0
    }

    /// A removed node gets no later chance, so it tries again. Its connection may be waiting for its next attempt.
    async fn hand_over_to(self: &Arc<Self>, member: u64) -> bool {
        while !self.exchange_with(member).await {
            if !self.host.is_removed() {
                return false;
            }
            sleep(ROUND / 10).await;
        }
        true
    }

    /// Waits until a member that stays has the counts of the nodes that are `leaving`, as far as these respond.
    ///
    /// # Errors
    /// Says that the removal has to wait, because no such member has copied the ledger yet.
    pub async fn wait_for_handover(&self, leaving: &[u64]) -> Result<(), String> {
        let channel = self.host.channel();
        let (leaving, staying): (Vec<u64>, Vec<u64>) = channel
            .network
            .members()
            .into_iter()
            .partition(|member| leaving.contains(member));
        for node in leaving {
            let ask = || async {
                let reply = timeout(ROUND, channel.ask(node, HANDOVER, Json::of(&staying))).await;
                reply.ok()?.ok()?.read()
            };
            if ask().await.is_none() {
                continue;
            }
            sleep(WORKER_DELAY).await;
            let closing = async {
                while let Ok(is_closed) = channel.ask(node, CLOSE_RUN, ()).await
                    && is_closed.read() == Some(false)
                {
                    sleep(ROUND / 10).await;
                }
            };
            // A member that still gets requests keeps its row open until it has drained.
            let _ = timeout(HANDOVER_MAX, closing).await;
            let (since, mut goal) = (Instant::now(), None);
            while let Some((position, delivered)) = ask().await {
                let lacking = goal.get_or_insert(position).saturating_sub(delivered);
                let is_late = since.elapsed() >= HANDOVER_MAX;
                if is_late && lacking > BEHIND_MAX {
                    return Err(format!(
                        "the other members are still copying the quotas and the usage of node {node}; try again in a few minutes"
                    ));
                } else if is_late || lacking == 0 {
                    break;
                }
                sleep(ROUND / 10).await;
            }
        }
        Ok(())
    }
}

fn is_hanging(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::TimedOut
}
