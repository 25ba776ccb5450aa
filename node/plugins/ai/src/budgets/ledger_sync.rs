//! Exchanges shares with the members. One call carries the caller's changes, and its reply those of the member, so an
//! edge needs nobody to call it. Shares of third nodes travel too: spending outlives the node that counted it.
//! A message is a version byte, a process and a position in its ledger, whether more follows, and shares. A call names
//! the position that it has of the member; the reply, the one that it leads to.

use super::{
    ledger::Ledger,
    share::{self, Share},
};
use bytes::{Buf, BufMut};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::{Duration, Instant},
};
use troop_plugins_shared::limits::call_schedule::CallSchedule;

const VERSION: u8 = 1;

/// Three heartbeats, so that one or two lost messages do not matter.
const SILENT_AFTER: Duration = Duration::from_secs(3);

struct Message {
    process: u64,
    position: u64,
    has_more: bool,
    shares: Vec<Share>,
}

impl Message {
    fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.put_u64_le(self.process);
        out.put_u64_le(self.position);
        out.put_u8(self.has_more.into());
        share::write(&self.shares, &mut out);
        out
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let mut bytes = bytes.strip_prefix(&[VERSION])?;
        Some(Message {
            process: bytes.try_get_u64_le().ok()?,
            position: bytes.try_get_u64_le().ok()?,
            has_more: bytes.try_get_u8().ok()? != 0,
            shares: share::read(bytes)?,
        })
    }
}

/// This node's side of its calls. The caller transports them.
pub struct LedgerSync {
    ledger: Arc<Ledger>,
    members: HashMap<u64, Member>,
    schedule: CallSchedule,
}

#[derive(Default)]
struct Member {
    /// The process that the positions belong to.
    process: u64,
    /// In its ledger.
    received: u64,
    /// In ours.
    sent: u64,
    /// The position that the open call leads to.
    under_way: Option<u64>,
    /// When a reply last had all that it knows.
    complete_at: Option<Instant>,
    /// Whether the last call or its reply was full.
    has_more: bool,
}

impl LedgerSync {
    pub fn new(ledger: Arc<Ledger>) -> Self {
        LedgerSync {
            ledger,
            members: HashMap::new(),
            schedule: CallSchedule::default(),
        }
    }

    /// The reply to a call of another node; `None` if the call is not valid.
    pub fn respond(ledger: &Ledger, call: &[u8]) -> Option<Vec<u8>> {
        let call = Message::read(call)?;
        ledger.merge(call.shares);
        let changes = ledger.changes_since(if call.process == ledger.process {
            call.position
        } else {
            0
        });
        let reply = Message {
            process: ledger.process,
            position: changes.position,
            has_more: changes.has_more,
            shares: changes.shares,
        };
        Some(reply.to_bytes())
    }

    /// Takes the ids of the other members, and checks whether a majority is reachable.
    pub fn round(&mut self, others: &[u64], now: Instant) {
        self.members.retain(|node, _| others.contains(node));
        self.schedule.retain(others);
        for node in others {
            self.members.entry(*node).or_default();
        }
        let times = self.members.values().filter_map(|member| member.complete_at);
        let recent = times.filter(|at| now.saturating_duration_since(*at) <= SILENT_AFTER);
        // This node counts itself.
        let has_majority = recent.count() >= others.len().div_ceil(2);
        self.ledger.is_synchronized.store(has_majority, SeqCst);
    }

    /// The next call of a member. `None` while the last one is open, or if there is no need. The caller must report its
    /// result with [`LedgerSync::replied`].
    pub fn call_for(&mut self, node: u64, now: Instant) -> Option<Vec<u8>> {
        let member = self.members.get_mut(&node)?;
        let is_due = self.schedule.is_due(node, now);
        // Until its first reply, a member is likely to be starting too.
        let is_needed = is_due || member.has_more || member.complete_at.is_none();
        if member.under_way.is_some() || !(is_needed || self.ledger.has_changes_since(member.sent)) {
            return None;
        }
        let changes = self.ledger.changes_since(member.sent);
        member.under_way = Some(changes.position);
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

    /// `reply` is `None` if there was none. Returns whether the next call should follow at once.
    pub fn replied(&mut self, node: u64, reply: Option<&[u8]>, now: Instant) -> bool {
        let Some(member) = self.members.get_mut(&node) else {
            return false;
        };
        let (Some(sent), Some(reply)) = (member.under_way.take(), reply.and_then(Message::read)) else {
            self.schedule.failed(node);
            return false;
        };
        self.schedule.replied(node, true);
        // A member that was restarted may have lost what it got last.
        let has_all = reply.process == member.process || member.sent == 0;
        member.sent = if has_all { sent } else { 0 };
        (member.process, member.received) = (reply.process, reply.position);
        member.has_more |= reply.has_more || !has_all;
        if !reply.has_more {
            member.complete_at = Some(now);
        }
        self.ledger.merge(reply.shares);
        member.has_more
    }

    /// Whether every member has all that this node knows.
    pub fn is_delivered(&self) -> bool {
        let mut members = self.members.values();
        members.all(|member| !self.ledger.has_changes_since(member.sent))
    }
}
