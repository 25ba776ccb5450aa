//! Every node exchanges changed rows with every member. A call carries the caller's changes and the reply carries the
//! member's, so nobody has to reach an edge. Members pass on what they receive, so counts outlive the node that counted
//! them. An edge receives only quotas and budgets.

use crate::{
    book::{Cursor, Page},
    codec::{decode, encode},
    key,
    ledger::Ledger,
    peers::Standing,
};
use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use troop_telemetry::background;
use troop_topics::{Failure, Handlers, Json, Topic};

const ROWS: Topic<Bytes> = Topic::new("ledger").with_extra_time(Duration::from_secs(3));

/// Asks a node that is to be removed to write its counts. The reply has the position of its book, and the position up to
/// which the most advanced of the members in the call has that book.
const HANDOVER: Topic<Json<Vec<u64>>, Json<(u64, u64)>> = Topic::new("ledger_handover");

const ROUND: Duration = Duration::from_secs(1);

/// An edge without changes calls this seldom, because there may be a thousand edges.
const EDGE_HEARTBEAT: Duration = Duration::from_secs(3);

/// How long a node's stop or removal waits for its counts to reach the members.
const HANDOVER_MAX: Duration = Duration::from_secs(3);

/// A worker hands its usage to the ledger within this time.
const WORKER_DELAY: Duration = Duration::from_millis(300);

/// A member that lacks more changes than this is still copying the ledger, and not merely a second behind.
const BEHIND_MAX: u64 = 100_000;

const UNREADABLE: &str = "the ledger cannot be exchanged with the other nodes";

#[derive(Serialize, Deserialize)]
struct Message {
    node: u64,
    process: u64,
    is_edge: bool,
    counts_usage: bool,
    /// Whether the sender is stopping. The receiver then replies only when the rows are safe on its disk.
    is_leaving: bool,
    /// How far the sender has read the receiver's changes.
    has: Cursor,
    /// The sender's changes, unless it does not know yet how far the receiver has read them.
    page: Option<Page>,
}

impl Ledger {
    /// Adds the handlers for the calls of other nodes' ledgers.
    pub fn connect(self: &Arc<Self>, handlers: &mut Handlers) {
        // The handlers belong to the cluster, which the ledger holds.
        let ledger = Arc::downgrade(self);
        handlers.on_slow(ROWS, move |call| {
            // An empty reply says that this node has a ledger, but cannot use it.
            Some(
                ledger
                    .upgrade()?
                    .respond(&call)
                    .map(Bytes::from)
                    .unwrap_or_default(),
            )
        });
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
    }

    fn respond(&self, call: &[u8]) -> io::Result<Vec<u8>> {
        let call: Message = decode(call)?;
        let (node, is_edge, is_leaving, has) = (call.node, call.is_edge, call.is_leaving, call.has.clone());
        self.receive(call)?;
        if is_leaving {
            self.book.sync()?;
        }
        Ok(encode(&self.message(
            node,
            (!is_leaving).then_some(has),
            is_edge,
        )?))
    }

    fn message(&self, to: u64, from: Option<Cursor>, only_limits: bool) -> io::Result<Message> {
        Ok(Message {
            node: self.host.channel().network.me(),
            process: self.book.process,
            is_edge: self.is_edge(),
            counts_usage: self.options.retention.is_some(),
            is_leaving: self.is_closed.load(SeqCst),
            has: self.book.cursor(to)?,
            page: from
                .map(|from| self.book.changes(&from, only_limits))
                .transpose()?,
        })
    }

    fn receive(&self, message: Message) -> io::Result<()> {
        let has_more = message.page.as_ref().is_some_and(|page| page.has_more);
        self.has_company.store(true, SeqCst);
        self.peers.update(message.node, |peer| {
            (peer.standing, peer.process) = (Standing::HasLedger, message.process);
            peer.counts_usage = message.counts_usage;
            (peer.has, peer.has_more) = (Some(message.has), has_more);
        });
        let Some(page) = message.page else { return Ok(()) };
        let mut limits = Vec::new();
        let is_complete = self.book.take(message.node, page, !self.is_edge(), |key, row| {
            limits.extend(key::is_limit(key).then(|| (key.to_vec(), row.clone())));
        })?;
        self.tables.iter().for_each(|table| table.take_rows(&limits));
        if is_complete {
            self.peers
                .update(message.node, |peer| peer.complete_at = Some(Instant::now()));
        }
        Ok(())
    }

    /// Calls a member until neither side has more to send, and returns whether that has succeeded.
    pub(crate) async fn exchange_with(self: &Arc<Self>, member: u64) -> bool {
        let has_succeeded = self.call_until_done(member).await.unwrap_or_else(|error| {
            background::retrying(UNREADABLE, &error);
            false
        });
        self.peers.update(member, |peer| peer.has_failed = !has_succeeded);
        has_succeeded
    }

    async fn call_until_done(self: &Arc<Self>, member: u64) -> io::Result<bool> {
        loop {
            let (peer, position) = (self.peers.get(member), self.book.position());
            // A member that has failed gets no rows before it has answered again.
            let from = peer.has.filter(|_| !peer.has_failed);
            let call = self
                .blocking(move |ledger| ledger.message(member, from, false))
                .await?;
            let is_last = call.page.as_ref().is_some_and(|page| !page.has_more);
            let reply = self.host.channel().ask(member, ROWS, encode(&call).into()).await;
            if reply == Err(Failure::Refused) {
                self.peers.update(member, |peer| {
                    (peer.standing, peer.complete_at) = (Standing::Refuses, None)
                });
            }
            let reply = reply.ok().and_then(|reply| decode::<Message>(&reply).ok());
            let Some(reply) = reply.filter(|reply| reply.node == member) else {
                return Ok(false);
            };
            self.blocking(move |ledger| ledger.receive(reply)).await?;
            self.peers.update(member, |peer| peer.has_failed = false);
            let peer = self.peers.get(member);
            if is_last && !peer.has_more && peer.delivered() >= position {
                return Ok(true);
            }
        }
    }

    /// Exchanges rows with the members for ever. A member that does not respond delays no other.
    pub(crate) async fn keep_exchanging(self: Arc<Self>) {
        let (mut calls, mut open, mut ticks) = (FuturesUnordered::new(), BTreeSet::new(), interval(ROUND));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let ledger = &self;
        loop {
            tokio::select! {
                biased;
                Some(member) = calls.next() => {
                    open.remove(&member);
                    self.check_company();
                    continue;
                }
                () = self.written.notified() => ticks.reset(),
                _ = ticks.tick() => {}
            }
            self.check_nodes();
            for member in self.other_members() {
                let peer = self.peers.get(member);
                let is_recent = peer
                    .complete_at
                    .is_some_and(|at| at.elapsed() + ROUND < EDGE_HEARTBEAT);
                let may_rest = self.is_edge() && is_recent && peer.delivered() >= self.book.position();
                if !may_rest && open.insert(member) {
                    calls.push(async move {
                        ledger.exchange_with(member).await;
                        member
                    });
                }
            }
        }
    }

    /// An edge that was upgraded before any member can share its quotas only in the way of the earlier release.
    fn check_company(&self) {
        let is_alone = !self.has_company.load(SeqCst)
            && self.is_edge()
            && self
                .other_members()
                .iter()
                .any(|member| self.standing(*member) == Standing::Refuses);
        self.quotas.is_suspended.store(is_alone, SeqCst);
    }

    fn check_nodes(&self) {
        let network = self.host.channel().network;
        let nodes: BTreeSet<u64> = match network.is_edge() {
            true => network.members().into_iter().collect(),
            false => network.names().unwrap_or_default().into_keys().collect(),
        };
        self.peers.retain(|node| nodes.contains(&node));
        let is_heard = |node: &u64| *node == network.me() || self.peers.get(*node).is_heard();
        self.has_heard_all
            .store(!nodes.is_empty() && nodes.iter().all(is_heard), SeqCst);
    }

    /// Writes the last counts of this process, and hands them to half of the other members. Call it after the last request.
    pub async fn close(self: &Arc<Self>) {
        self.is_closed.store(true, SeqCst);
        match timeout(HANDOVER_MAX, self.blocking(Ledger::save)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "the last counts of this node were not written to its disk")
            }
            Err(_) => {
                tracing::error!("the last counts of this node were not written, because its disk hangs")
            }
        }
        let members = self.other_members();
        if self.book.position() == 0 || members.is_empty() {
            return;
        }
        let mut calls: FuturesUnordered<_> =
            members.iter().map(|member| self.exchange_with(*member)).collect();
        let (mut until, mut confirmed) = (Instant::now() + HANDOVER_MAX, 0);
        while let Ok(Some(has_succeeded)) = tokio::time::timeout_at(until, calls.next()).await {
            confirmed += usize::from(has_succeeded);
            if confirmed >= members.len().div_ceil(2) {
                // The other members get a moment too, so that their reports are exact at once.
                until = until.min(Instant::now() + ROUND / 4);
            }
        }
        if confirmed == 0 {
            tracing::info!(
                "no member has taken the last counts of this node; they stay in its data directory"
            );
        }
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
