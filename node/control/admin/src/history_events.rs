//! Reads the events of a range of revisions, a few at a time.

use troop_store::{Event, History, Revision, SkipRanges, ViewError};

/// The number of history events fetched per read. It is small because each event may hold two values of up to a
/// megabyte each.
pub(crate) const EVENTS_PER_READ: usize = 16;

/// Calls `take` for every configuration change in `range`, which excludes its first revision and includes its last.
/// Events that are not configuration changes may or may not be passed too.
pub(crate) fn each_event(
    history: History<'_>,
    range: (Revision, Revision),
    take: &mut dyn FnMut(&Event),
) -> Result<(), ViewError> {
    each_event_of(history, false, range, take)
}

/// Returns the revision ranges that contain no configuration changes and can be skipped. With `run_time`, nothing is
/// skipped, because the reader also wants tokens and sessions.
pub(crate) fn skip_ranges(history: History<'_>, run_time: bool) -> Result<SkipRanges, ViewError> {
    if run_time {
        return Ok(SkipRanges::default());
    }
    history.skip_ranges()
}

/// Works like [`each_event`], but passes every event to `take` if `run_time` is set.
pub(crate) fn each_event_of(
    history: History<'_>,
    run_time: bool,
    (after, upto): (Revision, Revision),
    take: &mut dyn FnMut(&Event),
) -> Result<(), ViewError> {
    let (mut revision, mut ordinal) = (Revision::new(after.get() + 1), 0);
    let skipped = skip_ranges(history, run_time)?;
    loop {
        let events = history.from(revision, ordinal, EVENTS_PER_READ)?;
        let within = events.iter().take_while(|event| event.revision <= upto);
        within.for_each(&mut *take);
        match events.last() {
            Some(last) if events.len() == EVENTS_PER_READ && last.revision <= upto => {
                (revision, ordinal) = match skipped.around(last.revision) {
                    Some((_, end)) => (Revision::new(end.get() + 1), 0),
                    None => (last.revision, last.ordinal + 1),
                };
            }
            _ => return Ok(()),
        }
    }
}
