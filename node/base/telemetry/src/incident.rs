//! Tracks incidents: resources that are exhausted or parts that are stuck in this process. Any code may report an
//! incident as often as it observes it, and the node's health status lists it.
//!
//! An incident ends [`HOLD`] after its last report, so a lasting condition must be reported repeatedly. Reporting never
//! blocks: a report is skipped if another report of the same kind is in progress.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
    sync::{Mutex, PoisonError, TryLockError},
    time::{Duration, Instant},
};

/// How long an incident stays active after its last report. It is longer than a typical scrape interval, so that even a
/// single rejected request is noticed.
pub const HOLD: Duration = Duration::from_secs(20);
/// How often the detail text of an incident is refreshed. The text contains changing figures, but formatting it for
/// every rejected request would be too costly.
const DETAIL_AGE_MAX: Duration = Duration::from_secs(1);
/// The maximum number of concurrent incidents of one kind. Nodes send their incidents to each other every second, and
/// an operator would not read more.
const SUBJECTS_MAX: usize = 8;

/// The kind of an incident. Each kind corresponds to a code in the node's health status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncidentKind {
    ConfigNotLoaded,
    /// No worker makes progress.
    ProxyStuck,
    WorkerStuck,
    RouteShed,
    Overloaded,
    ConnectionsShort,
    MemoryShort,
    RouteLost,
    FieldsLost,
    ServiceStuck,
    CountersFull,
    LedgerFull,
    /// Usage was counted under a later day, because the clock was ahead.
    UsageMisdated,
    MetricsFull,
    UndoFailed,
    InternalRedirect,
    /// A plugin that balances over its own targets finds one of them down.
    TargetDown,
    LogBlocked,
    EdgeDiverged,
    EdgeStateSaved,
    HandshakeRefused,
    ReleaseTooOld,
    RestartNeeded,
}

const KINDS: usize = IncidentKind::RestartNeeded as usize + 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    pub kind: IncidentKind,
    /// A clause that names the cause, such as `service shop has 900 open requests`.
    pub detail: String,
}

static INCIDENTS: Incidents = Incidents::new();

/// Reports an incident, and logs it if it is new. `subject` distinguishes incidents of the same kind.
#[cold]
pub fn report(kind: IncidentKind, subject: impl Hash, detail: impl Fn() -> String) {
    report_hashed(kind, hash(subject), &detail);
}

/// Ends an incident at once.
pub fn resolve(kind: IncidentKind, subject: impl Hash) {
    INCIDENTS.resolve(kind, hash(subject));
}

pub fn current() -> Vec<Incident> {
    INCIDENTS.current(Instant::now())
}

fn report_hashed(kind: IncidentKind, subject: u64, detail: &dyn Fn() -> String) {
    if let Some(detail) = INCIDENTS.report(kind, subject, detail, Instant::now()) {
        tracing::warn!(?kind, detail, "this node needs attention; see troop status");
    }
}

fn hash(subject: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(subject)
}

struct Incidents([Mutex<Vec<Entry>>; KINDS]);

struct Entry {
    subject: u64,
    reported_at: Instant,
    incident: Incident,
}

impl Incidents {
    const fn new() -> Self {
        Incidents([const { Mutex::new(Vec::new()) }; KINDS])
    }

    /// Records a report. Returns the detail text if the incident is new.
    fn report(
        &self,
        kind: IncidentKind,
        subject: u64,
        detail: &dyn Fn() -> String,
        now: Instant,
    ) -> Option<String> {
        let mut entries = match self.0[kind as usize].try_lock() {
            Ok(entries) => entries,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        entries.retain(|entry| now < entry.reported_at + HOLD);
        if let Some(entry) = entries.iter_mut().find(|entry| entry.subject == subject) {
            if now >= entry.reported_at + DETAIL_AGE_MAX {
                (entry.reported_at, entry.incident.detail) = (now, detail());
            }
            return None;
        }
        let detail = (entries.len() < SUBJECTS_MAX).then(detail)?;
        entries.push(Entry {
            subject,
            reported_at: now,
            incident: Incident {
                kind,
                detail: detail.clone(),
            },
        });
        Some(detail)
    }

    fn resolve(&self, kind: IncidentKind, subject: u64) {
        let mut entries = self.0[kind as usize]
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| entry.subject != subject);
    }

    fn current(&self, now: Instant) -> Vec<Incident> {
        let mut found = Vec::new();
        for entries in &self.0 {
            let entries = entries.lock().unwrap_or_else(PoisonError::into_inner);
            let recent = entries.iter().filter(|entry| now < entry.reported_at + HOLD);
            found.extend(recent.map(|entry| entry.incident.clone()));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::{IncidentKind::*, *};

    #[test]
    fn an_incident_begins_once_and_ends_some_time_after_its_last_report() {
        let (incidents, start) = (Incidents::new(), Instant::now());
        let report = |text: &str, at| incidents.report(MemoryShort, 1, &|| text.into(), at);
        assert!(report("first", start).is_some());
        assert!(report("second", start + HOLD / 2).is_none());
        assert_eq!(incidents.current(start + HOLD)[0].detail, "second");
        assert_eq!(incidents.current(start + 2 * HOLD), []);
        assert!(report("third", start + 2 * HOLD).is_some());
        incidents.resolve(MemoryShort, 1);
        assert_eq!(incidents.current(start + 2 * HOLD), []);
    }

    #[test]
    fn many_incidents_of_one_kind_hide_no_other_kind() {
        let (incidents, now) = (Incidents::new(), Instant::now());
        for subject in 0..100 {
            incidents.report(ServiceStuck, subject, &String::new, now);
        }
        incidents.report(RestartNeeded, 0, &String::new, now);
        assert_eq!(incidents.current(now).len(), SUBJECTS_MAX + 1);
    }
}
