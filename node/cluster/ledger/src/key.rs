//! The keys of the ledger. Each has a kind, a big-endian number and a subject. The number is usually a time in seconds, so
//! all that has expired is one range of keys.

use std::ops::Range;
use uuid::Uuid;

pub type Key = Vec<u8>;

/// The numbers are stored. A new node receives rows in this order, so those that decide on requests come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The values that the storage keeps for itself.
    Storage = 1,
    Head = 2,
    /// How far this node has read another node's changes, by the id of that node.
    Cursor = 3,
    /// The key of a changed budget or quota, by the position of the change.
    LimitChange = 4,
    /// The key of any other changed row, by the position of the change.
    OtherChange = 5,
    /// An account of a budget, by the time of its expiry.
    Budget = 16,
    /// A count of a rate limit, by the time of its expiry.
    Quota = 17,
    /// Whether a process has saved all its usage.
    Run = 32,
    /// The last known name of a consumer, a service, a route or a model.
    Name = 33,
    /// When a credential was last used.
    LastUse = 34,
    /// The traffic of a service in ten minutes.
    FineTraffic = 35,
    /// The traffic of a service in an hour.
    CoarseTraffic = 36,
    /// The usage of a route or of one of its models on a day, by all consumers together.
    ServiceUsage = 37,
    /// The usage of a route or of one of its models on a day, by one consumer.
    Usage = 38,
}

const SUBJECT_AT: usize = 9;

impl Kind {
    pub fn key(self, number: u64, subject: &[u8]) -> Key {
        [&[self as u8][..], &number.to_be_bytes(), subject].concat()
    }

    pub fn range(self, numbers: Range<u64>) -> Range<Key> {
        self.key(numbers.start, &[])..self.key(numbers.end, &[])
    }

    pub fn all(self) -> Range<Key> {
        vec![self as u8]..vec![self as u8 + 1]
    }

    pub fn has(self, key: &[u8]) -> bool {
        key.first() == Some(&(self as u8))
    }
}

/// Returns the range of all rows, or only of the budgets and quotas.
pub(crate) fn rows(only_limits: bool) -> Range<Key> {
    vec![Kind::Budget as u8]..vec![if only_limits { Kind::Run as u8 } else { u8::MAX }]
}

pub(crate) fn is_limit(key: &[u8]) -> bool {
    Kind::Budget.has(key) || Kind::Quota.has(key)
}

pub fn number(key: &[u8]) -> u64 {
    let bytes = key.get(1..).and_then(|rest| rest.first_chunk());
    bytes.map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

pub(crate) fn subject(key: &[u8]) -> &[u8] {
    key.get(SUBJECT_AT..).unwrap_or_default()
}

/// Returns one of the ids of which a key's subject consists.
pub fn id(key: &[u8], index: usize) -> Uuid {
    subject(key)
        .as_chunks()
        .0
        .get(index)
        .map_or(Uuid::nil(), |bytes| Uuid::from_bytes(*bytes))
}

/// Returns the lowest key that is above `key`.
pub fn after(key: &[u8]) -> Key {
    [key, &[0]].concat()
}
