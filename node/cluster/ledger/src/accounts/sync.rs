//! Exchanges the shares of accounts with the cluster members. A call carries the caller's changes and the reply carries the
//! member's, so an edge node needs no inbound calls. Shares of other nodes are relayed too, so a count outlives the
//! node that counted it. A message holds a version byte, a process id, a position in that process's sequence, a flag for
//! more data, and shares. A call gives the position already received from the member; the reply gives the new position.

use super::{
    account::{AccountKey, KeyedShare},
    in_memory::Accounts,
};
use bytes::{Buf, BufMut};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::{Duration, Instant},
};
use troop_topics::CallSchedule;

const VERSION: u8 = 1;

/// A member counts as unreachable after three heartbeat intervals, so that one or two lost messages do not matter.
const SILENT_AFTER: Duration = Duration::from_secs(3);

struct Message<K> {
    process: u64,
    position: u64,
    has_more: bool,
    shares: Vec<KeyedShare<K>>,
}

impl<K: AccountKey> Message<K> {
    fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.put_u64_le(self.process);
        out.put_u64_le(self.position);
        out.put_u8(self.has_more.into());
        K::write(&self.shares, &mut out);
        out
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let mut bytes = bytes.strip_prefix(&[VERSION])?;
        Some(Message {
            process: bytes.try_get_u64_le().ok()?,
            position: bytes.try_get_u64_le().ok()?,
            has_more: bytes.try_get_u8().ok()? != 0,
            shares: K::read(bytes)?,
        })
    }
}

/// The state of this node's outgoing sync calls. It builds and parses the messages, but does not send them.
pub struct AccountSync<K> {
    accounts: Arc<Accounts<K>>,
    members: HashMap<u64, Member>,
    schedule: CallSchedule,
}

#[derive(Default)]
struct Member {
    /// The id of the member's process. The positions below are valid only for that process.
    process: u64,
    /// The position in the member's sequence up to which this node has received shares.
    received: u64,
    /// The position in this node's sequence up to which the member has received shares.
    sent: u64,
    /// If a call is in flight, the value that `sent` will have once it succeeds.
    in_flight: Option<u64>,
    /// When the member last replied with no further shares pending.
    complete_at: Option<Instant>,
    /// Whether the last call or its reply left further shares to be sent.
    has_more: bool,
}

impl<K: AccountKey> AccountSync<K> {
    pub fn new(accounts: Arc<Accounts<K>>) -> Self {
        AccountSync {
            accounts,
            members: HashMap::new(),
            schedule: CallSchedule::default(),
        }
    }

    /// Handles a call from another node and returns the reply, or `None` if the call is malformed.
    pub fn respond(accounts: &Accounts<K>, call: &[u8]) -> Option<Vec<u8>> {
        let call = Message::read(call)?;
        accounts.merge(call.shares);
        let changes = accounts.changes_since(if call.process == accounts.process {
            call.position
        } else {
            0
        });
        let reply = Message {
            process: accounts.process,
            position: changes.position,
            has_more: changes.has_more,
            shares: changes.shares,
        };
        Some(reply.to_bytes())
    }

    /// Updates the set of other members to `others`, and checks whether a majority is reachable.
    pub fn round(&mut self, others: &[u64], now: Instant) {
        self.members.retain(|node, _| others.contains(node));
        self.schedule.retain(others);
        for node in others {
            self.members.entry(*node).or_default();
        }
        let times = self.members.values().filter_map(|member| member.complete_at);
        let recent = times.filter(|at| now.saturating_duration_since(*at) <= SILENT_AFTER);
        // This node counts towards the majority, so half of the other members are enough.
        let has_majority = recent.count() >= others.len().div_ceil(2);
        self.accounts.is_synchronized.store(has_majority, SeqCst);
    }

    /// Returns the next message to send to a member, or `None` if a call is in flight or no call is needed. The caller
    /// must report the result with [`AccountSync::replied`].
    pub fn call_for(&mut self, node: u64, now: Instant) -> Option<Vec<u8>> {
        let member = self.members.get_mut(&node)?;
        let is_due = self.schedule.is_due(node, now);
        // Keep calling a member that has never replied, because it is probably starting up too.
        let is_needed = is_due || member.has_more || member.complete_at.is_none();
        if member.in_flight.is_some() || !(is_needed || self.accounts.has_changes_since(member.sent)) {
            return None;
        }
        let changes = self.accounts.changes_since(member.sent);
        member.in_flight = Some(changes.position);
        self.schedule.called(node, now);
        member.has_more = changes.has_more;
        let call = Message {
            process: member.process,
            position: member.received,
            has_more: changes.has_more,
            shares: changes.shares,
        };
        Some(call.to_bytes())
    }

    /// Processes the result of a call; `reply` is `None` if the call failed. Returns whether the next call should
    /// follow immediately.
    pub fn replied(&mut self, node: u64, reply: Option<&[u8]>, now: Instant) -> bool {
        let Some(member) = self.members.get_mut(&node) else {
            return false;
        };
        let (Some(sent), Some(reply)) = (member.in_flight.take(), reply.and_then(Message::read)) else {
            self.schedule.failed(node);
            return false;
        };
        self.schedule.replied(node, true);
        // A member that has restarted may have lost the latest shares, so everything is sent again.
        let has_all = reply.process == member.process || member.sent == 0;
        member.sent = if has_all { sent } else { 0 };
        (member.process, member.received) = (reply.process, reply.position);
        member.has_more |= reply.has_more || !has_all;
        if !reply.has_more {
            member.complete_at = Some(now);
        }
        self.accounts.merge(reply.shares);
        member.has_more
    }

    /// Returns whether every member has received all shares that this node knows.
    pub fn is_delivered(&self) -> bool {
        let mut members = self.members.values();
        members.all(|member| !self.accounts.has_changes_since(member.sent))
    }
}
