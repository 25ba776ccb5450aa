//! A point in the history as a user specifies it: a revision, a time, or an age such as `2d`. The time of a revision
//! comes from its change note, and was taken from the clock of the node that accepted the change.

use crate::error::ApiError;
use troop_store::{ChangeNote, History, Revision, ViewError};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    Revision(Revision),
    /// A time in milliseconds since the Unix epoch.
    Time(u64),
}

impl Moment {
    /// Parses a revision, a time or an age. `option` is the parameter name to use in the error message.
    pub(crate) fn parse(option: &str, text: &str, now_ms: u64) -> Result<Self, ApiError> {
        if let Ok(revision) = text.parse() {
            return Ok(Moment::Revision(Revision::new(revision)));
        }
        let age = troop_stdx::parse_duration(text).ok();
        let age_ms = age.and_then(|age| u64::try_from(age.as_millis()).ok());
        let time = troop_telemetry::read_iso(text).or_else(|| Some(now_ms.saturating_sub(age_ms?)));
        time.map(Moment::Time).ok_or_else(|| {
            ApiError::bad(format!(
                "invalid option ({option}: expected a revision, a time such as 2026-12-24T10:00:00Z, or an age such as 2d, got '{text}')"
            ))
        })
    }

    /// Returns the last revision at or before this moment.
    pub(crate) fn revision(self, history: History<'_>, now: Revision) -> Result<Revision, ApiError> {
        match self {
            Moment::Revision(revision) if revision > now => Err(ApiError::bad(format!(
                "revision {revision} does not exist yet; the last one is {now}"
            ))),
            Moment::Revision(revision) => Ok(revision),
            Moment::Time(time_ms) => last_until(history, time_ms, now)?.ok_or_else(|| {
                ApiError::bad("the history does not reach back to that time; name a later one or a revision")
            }),
        }
    }

    /// Works like `revision`, but returns revision zero instead of an error for a time before the start of the history.
    pub(crate) fn revision_or_start(self, history: History<'_>, now: Revision) -> Result<Revision, ApiError> {
        match self {
            Moment::Time(time_ms) => Ok(last_until(history, time_ms, now)?.unwrap_or_default()),
            Moment::Revision(_) => self.revision(history, now),
        }
    }
}

/// Returns the first revision that a purge of the history before `time_ms` must keep. A revision without a change note has
/// no time. If such revisions follow the last one that is older than `time_ms`, they are purged only if `time_ms` is the present
/// or the future, because only then are they certainly older too.
pub(crate) fn first_kept(
    history: History<'_>,
    time_ms: u64,
    now_ms: u64,
    now: Revision,
) -> Result<Revision, ViewError> {
    let after_last = last_until(history, time_ms, now)?.unwrap_or_default().get() + 1;
    if time_ms < now_ms {
        return Ok(Revision::new(after_last));
    }
    let end = now.get() + 1;
    let newer = first_note(history, after_last.max(history.floor()?.get()), end)?;
    Ok(newer.map_or(Revision::new(end), |(revision, _)| revision))
}

/// Finds the last revision made at or before `time_ms` by binary search. Revisions are ordered by time, to the extent
/// that the nodes' clocks agree.
fn last_until(history: History<'_>, time_ms: u64, now: Revision) -> Result<Option<Revision>, ViewError> {
    let (mut low, mut high) = (history.floor()?.get(), now.get() + 1);
    let mut last = None;
    while low < high {
        let middle = low + (high - low) / 2;
        match first_note(history, middle, high)? {
            Some((revision, note)) if note.at_ms <= time_ms => {
                last = Some(revision);
                low = revision.get() + 1;
            }
            _ => high = middle,
        }
    }
    Ok(last)
}

fn first_note(
    history: History<'_>,
    from: u64,
    before: u64,
) -> Result<Option<(Revision, ChangeNote)>, ViewError> {
    let mut from = Revision::new(from);
    while let Some(revision) = history.revision_from(from)?.filter(|found| found.get() < before) {
        if let Some(note) = history.note(revision)? {
            return Ok(Some((revision, note)));
        }
        from = Revision::new(revision.get() + 1);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use troop_store::{Key, MemoryStore, Op, RequestId, Txn, read};

    #[test]
    fn a_moment_is_a_revision_a_time_or_an_age() {
        let now = 1_763_778_600_000;
        let parse = |text| Moment::parse("since", text, now);
        assert_eq!(parse("12").unwrap(), Moment::Revision(Revision::new(12)));
        assert_eq!(parse("2h").unwrap(), Moment::Time(now - 7_200_000));
        assert_eq!(parse("2025-11-22T02:30:00Z").unwrap(), Moment::Time(now));
        assert!(
            parse("yesterday")
                .unwrap_err()
                .to_string()
                .contains("since: expected")
        );
    }

    #[test]
    fn a_time_is_the_last_revision_until_then() {
        let store = MemoryStore::new();
        // Write revisions 1 to 20. Every third revision has no change note.
        for n in 1..=20_u64 {
            let txn = Txn {
                request: RequestId {
                    client: 1,
                    sequence: n,
                },
                guards: Vec::new(),
                ops: vec![Op::Put {
                    key: Key::record("services", &[1]),
                    value: Bytes::from_static(b"{}"),
                }],
                ensures: Vec::new(),
                stamped_at_ms: n * 10,
                actor: "test".into(),
            };
            store
                .apply(&if n % 3 == 0 { txn } else { txn.with_note(None) })
                .unwrap();
        }
        let at = |time_ms| {
            let found = read(&store, |view| {
                Moment::Time(time_ms).revision(view.history(), view.revision())
            });
            found.ok().map(Revision::get)
        };
        assert_eq!(
            [at(9), at(10), at(39), at(45), at(79), at(1_000)],
            [None, Some(1), Some(2), Some(4), Some(7), Some(20)]
        );
    }
}
