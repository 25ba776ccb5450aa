//! Counts lookups, and knows the names whose lookups keep failing. Callers get the last good answer meanwhile, so
//! nothing else would show such a failure.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// A failure is reported once it has lasted this long, which is longer than the restart of a name server.
const REPORT_DELAY: Duration = Duration::from_secs(5);

/// The numbers of lookups since the process started, by their result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LookupCounts {
    pub found: u64,
    pub not_found: u64,
    /// The lookups in which a query failed, also if an earlier answer took its place.
    pub failed: u64,
}

#[derive(Default)]
pub(crate) struct Failures {
    counts: Mutex<LookupCounts>,
    /// Only names with a running task are listed, so the limit on tasks bounds this map.
    names: Mutex<BTreeMap<Arc<str>, Failure>>,
}

struct Failure {
    since: Instant,
    cause: String,
}

impl Failures {
    pub fn count(&self, has_failed: bool, has_addresses: bool) {
        let mut counts = locked(&self.counts);
        match (has_failed, has_addresses) {
            (true, _) => counts.failed += 1,
            (false, true) => counts.found += 1,
            (false, false) => counts.not_found += 1,
        }
    }

    pub fn counts(&self) -> LookupCounts {
        *locked(&self.counts)
    }

    /// Records that the lookup of `name` that started at `began` has failed.
    pub fn add(&self, name: &Arc<str>, began: Instant, cause: String) {
        let mut names = locked(&self.names);
        if names.is_empty() {
            tracing::warn!(%name, cause, "a DNS lookup has failed");
        }
        let since = names.get(name).map_or(began, |known| known.since);
        names.insert(Arc::clone(name), Failure { since, cause });
    }

    pub fn remove(&self, name: &str) {
        locked(&self.names).remove(name);
    }

    /// Describes the lasting failures in one line.
    pub fn describe(&self, servers: &[SocketAddr]) -> Option<String> {
        let names = locked(&self.names);
        let mut lasting = names
            .iter()
            .filter(|(_, failure)| failure.since.elapsed() >= REPORT_DELAY);
        let (name, Failure { cause, .. }) = lasting.next()?;
        let others = match lasting.count() {
            0 => String::new(),
            count => format!(" and {}", troop_stdx::counted(count as u64, "other name")),
        };
        let servers = Vec::from_iter(servers.iter().map(ToString::to_string)).join(", ");
        Some(format!(
            "DNS lookups of {name}{others} fail at {servers}: {cause}"
        ))
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
