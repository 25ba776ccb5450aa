//! Every node exchanges changed rows with every member. A call carries the caller's changes and the reply carries the
//! member's, so nobody has to reach an edge. Members pass on what they receive, so counts outlive the node that counted
//! them. An edge receives only quotas and budgets. A removed node receives nothing, but delivers its rows until it has drained.

use crate::{
    book::{Cursor, Page},
    codec::{decode, encode},
    key,
    ledger::Ledger,
    peers::{Peer, Standing},
    runs::{self, Cause, Run, State, Unfinished},
    storage::locked,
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
use tokio::time::{Instant, MissedTickBehavior, interval};
use troop_stdx::clock::now_s;
use troop_telemetry::background;
use troop_topics::{Failure, Handlers, Reach, Topic};

const ROWS: Topic<Bytes> = Topic::new("ledger").with_extra_time(Duration::from_secs(3));

/// Like [`ROWS`], but the reply has no rows.
const LAST_ROWS: Topic<Bytes> = Topic::new("ledger_last_rows")
    .reaching(Reach::MembersAfterRemoval)
    .with_extra_time(Duration::from_secs(3));

pub(crate) const ROUND: Duration = Duration::from_secs(1);

/// An edge without changes calls this seldom, because there may be a thousand edges.
const EDGE_HEARTBEAT: Duration = Duration::from_secs(3);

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
    pub(crate) fn connect_exchange(self: &Arc<Self>, handlers: &mut Handlers) {
        for (topic, sends_rows) in [(ROWS, true), (LAST_ROWS, false)] {
            // The handlers belong to the cluster, which the ledger holds.
            let ledger = Arc::downgrade(self);
            handlers.on_slow(topic, move |call| {
                let reply = ledger.upgrade()?.respond(&call, sends_rows);
                // An empty reply says that this node has a ledger, but cannot use it.
                Some(reply.map(Bytes::from).unwrap_or_default())
            });
        }
    }

    fn respond(&self, call: &[u8], sends_rows: bool) -> io::Result<Vec<u8>> {
        let call: Message = decode(call)?;
        let (node, is_edge, is_leaving, has) = (call.node, call.is_edge, call.is_leaving, call.has.clone());
        self.receive(call)?;
        if is_leaving {
            self.book.sync()?;
        }
        Ok(encode(&self.message(
            node,
            (sends_rows && !is_leaving).then_some(has),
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
        self.peers.update(message.node, |peer| {
            (peer.standing, peer.process) = (Standing::HasLedger, message.process);
            peer.counts_usage = message.counts_usage;
            peer.is_edge = message.is_edge;
            (peer.has_stopped, peer.may_run_again) = (false, false);
            (peer.has, peer.has_more) = (Some(message.has), has_more);
        });
        let Some(page) = message.page else { return Ok(()) };
        let mut limits = Vec::new();
        let is_complete = self.book.take(message.node, page, !self.is_edge(), |key, row| {
            limits.extend(key::is_limit(key).then(|| (key.to_vec(), row.clone())));
        })?;
        self.take_limits(&limits)?;
        if is_complete {
            self.peers.update(message.node, |peer| {
                (peer.complete_at, peer.has_stopped) = (Some(Instant::now()), message.is_leaving);
            });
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
        if !has_succeeded && !self.is_edge() {
            self.check_stop(member).await;
        }
        has_succeeded
    }

    /// Finds out whether a member that does not respond has stopped, and has stayed off ever since. Otherwise it may serve requests.
    async fn check_stop(self: &Arc<Self>, member: u64) {
        let peer = self.peers.get(member);
        if peer.standing != Standing::HasLedger || peer.may_run_again {
            return;
        }
        // A stopping member waits for only half of the others, which pass its closed row on.
        let process = peer.process;
        let is_closed = self.blocking(move |ledger| runs::has_closed(&ledger.book, process));
        if peer.has_stopped || is_closed.await.unwrap_or(false) {
            let is_off = peer.is_heard() || self.host.is_down(member).await;
            self.peers.update(member, |peer| {
                if peer.process == process {
                    (peer.has_stopped, peer.may_run_again) = (is_off, !is_off);
                }
            });
        }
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
            let topic = if self.host.is_removed() { LAST_ROWS } else { ROWS };
            let reply = self.host.channel().ask(member, topic, encode(&call).into()).await;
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

    fn check_nodes(&self) {
        let network = self.host.channel().network;
        let names = network.names();
        if let Some(names) = &names {
            let unlisted = self.peers.keep_listed(names).into_iter();
            // A member that lags behind would miss nodes that left in good order before it started.
            let names_unheard = self.options.retention.is_some() && self.host.leads();
            let unfinished = unlisted
                .filter(|(node, _)| *node != network.me())
                .filter_map(|(node, peer)| unfinished(node, peer))
                .filter(|process| names_unheard || process.cause != Cause::Unheard);
            locked(&self.unrecorded).extend(unfinished.filter(|_| !network.is_edge()));
        }
        let nodes: BTreeSet<u64> = match network.is_edge() {
            true => network.members().into_iter().collect(),
            false => names.unwrap_or_default().into_keys().collect(),
        };
        let is_heard = |node: &u64| *node == network.me() || self.peers.get(*node).is_heard();
        self.has_heard_all
            .store(!nodes.is_empty() && nodes.iter().all(is_heard), SeqCst);
    }
}

/// Describes a node that has left the list, unless it has handed over all that it counted.
fn unfinished(node: u64, peer: Peer) -> Option<Unfinished> {
    if peer.has_stopped || (peer.standing == Standing::HasLedger && !peer.counts_usage) {
        return None;
    }
    let (cause, process, complete_s) = match peer.complete_s() {
        // The known process has stopped, so whatever may have run since is another one.
        _ if peer.may_run_again => (Cause::Unheard, node, now_s()),
        // A node writes its counts once a second, and only then passes them on.
        Some(complete_s) => (Cause::Unlisted, peer.process, complete_s.saturating_sub(1)),
        None => {
            // The list is read once in a round, and both times are cut to whole seconds.
            let missed_for = peer.listed_at?.elapsed() + 2 * ROUND;
            (Cause::Unheard, node, now_s().saturating_sub(missed_for.as_secs()))
        }
    };
    Some(Unfinished {
        run: Run {
            state: State::Open,
            process,
            node,
            name: peer.name?,
        },
        cause,
        complete_s,
        ended_s: None,
        dated_s: None,
    })
}
