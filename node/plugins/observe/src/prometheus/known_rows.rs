//! A per-worker cache of the metric rows (time series) in which requests were counted. Looking up a row by its labels
//! costs several times as much as incrementing it, and a request touches up to six rows. An entry is valid for one
//! version of the metric store and one set of entity names. The cache is cleared when it is full.

use super::metric_store::{Entities, Latency};
use std::{
    cell::RefCell,
    collections::HashMap,
    sync::{Arc, atomic::AtomicU64},
};
use troop_plugin_api::Source;
use troop_stdx::memory::{self, Part, Usage};
use uuid::Uuid;

/// Everything that determines a request's metric rows, apart from the entity names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Subject {
    /// The version of the metric store.
    pub version: u64,
    pub entities: Entities,
    pub status: u16,
    pub source: Source,
}

/// The cached metric rows for one kind of request. Each row is `None` until something has been counted in it.
#[derive(Default)]
pub(super) struct KnownRows {
    pub requests: Option<Arc<AtomicU64>>,
    pub ingress: Option<Arc<AtomicU64>>,
    pub egress: Option<Arc<AtomicU64>>,
    pub gateway_latency: Option<Arc<Latency>>,
    pub request_latency: Option<Arc<Latency>>,
    pub upstream_latency: Option<Arc<Latency>>,
}

struct Entry {
    subject: Subject,
    names: [Box<str>; 3],
    rows: KnownRows,
}

thread_local! {
    static ENTRIES: RefCell<HashMap<u64, Entry>> = RefCell::default();
    static USAGE: Usage = Usage::new(Part::MetricLookups);
}

/// Calls `count` with the cached rows for `subject`. `names` holds the names of the service, the route and the
/// consumer.
pub(super) fn with(subject: Subject, names: [&str; 3], count: impl FnOnce(&mut KnownRows)) {
    let mut uncounted = Some(count);
    // The thread-local cache may already be destroyed when the thread ends. Requests that finish then are counted
    // without it.
    let _ = ENTRIES.try_with(|entries| {
        if let Some(count) = uncounted.take() {
            count_in(&mut entries.borrow_mut(), subject, names, count);
        }
    });
    if let Some(count) = uncounted {
        count(&mut KnownRows::default());
    }
}

fn count_in(
    entries: &mut HashMap<u64, Entry>,
    subject: Subject,
    names: [&str; 3],
    count: impl FnOnce(&mut KnownRows),
) {
    let key = subject.key();
    if let Some(entry) = entries.get_mut(&key)
        && entry.subject == subject
        && entry
            .names
            .iter()
            .zip(names)
            .all(|(cached, name)| is_same(cached, name))
    {
        return count(&mut entry.rows);
    }
    let mut rows = KnownRows::default();
    count(&mut rows);
    if entries.len() >= memory::max_entries(Part::MetricLookups) {
        *entries = HashMap::new();
    }
    let names = names.map(Box::<str>::from);
    entries.insert(key, Entry { subject, names, rows });
    let _ = USAGE.try_with(|usage| usage.set(entries.len() * Part::MetricLookups.entry_bytes()));
}

/// Compares two names, skipping the `memcmp` call if they are empty, as the consumer name usually is.
fn is_same(one: &str, other: &str) -> bool {
    one.len() == other.len() && (one.is_empty() || one == other)
}

impl Subject {
    /// Returns the cache key. It excludes the version, so that an outdated entry is overwritten. Subjects with
    /// colliding keys overwrite each other.
    fn key(&self) -> u64 {
        let Entities {
            service,
            route,
            consumer,
        } = self.entities;
        let mut key = (u64::from(self.status) << 1) | u64::from(self.source == Source::Upstream);
        for id in [service, route, consumer] {
            let (high, low) = id.unwrap_or(Uuid::nil()).as_u64_pair();
            key = (key.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ high.rotate_left(32)).wrapping_add(low);
        }
        key
    }
}
