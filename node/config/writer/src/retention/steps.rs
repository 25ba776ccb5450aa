//! Builds the writes that shorten the history, each of limited size. Their progress is stored, so a new leader can
//! continue the work.

use super::cause::{is_by_operator, is_configuration};
use troop_schema::Registry;
use troop_store::{
    Archive, ChangeNote, Guard, History, Op, ReadView, Revision, ViewError, codec::packed_len, scan_all,
    state_machine::COMPACT_MAX_EVENTS,
};

/// The number of history events fetched per read. It is small because each event may hold two values of up to a
/// megabyte each.
pub(super) const EVENTS_PER_READ: usize = 16;
/// The maximum number of bytes read in one step before yielding to other work. Reading this much takes a few tens of
/// milliseconds.
pub(super) const READ_MAX_BYTES: usize = 8 << 20;
/// The size of the events copied to the archive in one log entry, which may be exceeded by one row. It is small enough
/// not to delay other writes noticeably.
const COPIED_MAX_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub struct Step {
    /// A precondition that the archive is unchanged, so that a delayed copy cannot bring back events that were purged.
    pub guard: Guard,
    pub ops: Vec<Op>,
}

impl Step {
    pub(super) fn new(view: &dyn ReadView, ops: Vec<Op>) -> Result<Step, ViewError> {
        let key = Archive::key();
        let guard = match view.get(&key)?.map(|row| row.modified) {
            Some(revision) => Guard::RevisionIs { key, revision },
            None => Guard::Absent(key),
        };
        Ok(Step { guard, ops })
    }
}

/// Returns the next write that removes revisions before `below`, regardless of their author. Returns `None` once they
/// are all gone.
pub fn removal(view: &dyn ReadView, below: Revision) -> Result<Option<Step>, ViewError> {
    let history = view.history();
    let ops = match history.archive()? {
        Some(archive) if below <= archive.from => deletes(view, archive.from)?,
        Some(archive) if below < history.complete_floor()? => vec![
            Archive {
                from: below,
                ..archive
            }
            .put(),
        ],
        // These operations only delete, so they are allowed even when the disk is full.
        _ if view.get(&Archive::key())?.is_some() || history.needs_compaction(below)? => {
            vec![Op::Delete { key: Archive::key() }, Op::CompactEvents { below }]
        }
        _ => deletes(view, Revision::new(u64::MAX))?,
    };
    if !ops.is_empty() {
        return Step::new(view, ops).map(Some);
    }
    compaction(view, below)
}

/// Returns the next write that removes events caused by proxy clients before revision `below`, archiving the operator
/// changes among them. Call it only when [`removal`] has nothing left to do.
pub(super) fn archiving(
    registry: &Registry,
    view: &dyn ReadView,
    below: Revision,
) -> Result<Option<Step>, ViewError> {
    let history = view.history();
    let from = history.complete_floor()?;
    let ops = match history.archive()? {
        None if below <= from => return Ok(None),
        // Create the archive empty, so that it has no effect if a concurrent purge is applied first.
        None => vec![
            Archive {
                from,
                next: (from, 0, 0),
                ..Archive::default()
            }
            .put(),
        ],
        Some(archive) if below <= archive.next.0 => return compaction(view, archive.next.0),
        Some(mut archive) => {
            let mut ops = copies(registry, history, &mut archive, below)?;
            ops.extend([
                archive.put(),
                Op::CompactEvents {
                    below: archive.next.0,
                },
            ]);
            ops
        }
    };
    Step::new(view, ops).map(Some)
}

fn compaction(view: &dyn ReadView, below: Revision) -> Result<Option<Step>, ViewError> {
    let is_needed = view.history().needs_compaction(below)?;
    let step = is_needed.then(|| Step::new(view, vec![Op::CompactEvents { below }]));
    step.transpose()
}

/// Returns operations that delete the oldest archived events from revisions before `below`, up to a size limit.
fn deletes(view: &dyn ReadView, below: Revision) -> Result<Vec<Op>, ViewError> {
    let (prefix, end) = (Archive::prefix(), Archive::key_before(below, 0));
    let (mut ops, mut bytes) = (Vec::new(), 0);
    for found in scan_all(view, &prefix, EVENTS_PER_READ).take(COMPACT_MAX_EVENTS) {
        let (key, row) = found?;
        if key >= end || bytes > READ_MAX_BYTES {
            break;
        }
        bytes += row.value.len();
        ops.push(Op::Delete { key });
    }
    Ok(ops)
}

/// Returns operations that copy the next operator changes to the archive, and advances `archive`. Tokens that were
/// deleted together with their consumer are not copied, because proxy clients control how many of them there are.
fn copies(
    registry: &Registry,
    history: History<'_>,
    archive: &mut Archive,
    below: Revision,
) -> Result<Vec<Op>, ViewError> {
    let (mut ops, mut copied_bytes, mut read_bytes) = (Vec::new(), 0, 0);
    for _ in 0..COMPACT_MAX_EVENTS / EVENTS_PER_READ {
        let mut events = history.from(archive.next.0, archive.next.1, EVENTS_PER_READ)?;
        events.retain(|event| event.revision < below);
        for event in &events {
            let (revision, is_change) = (event.revision, is_configuration(registry, &event.body));
            if is_change && revision > archive.last_copied.max(archive.last_omitted) {
                if is_by_operator(history.note(revision)?.as_ref()) {
                    archive.last_copied = revision;
                } else {
                    archive.last_omitted = revision;
                }
            }
            if archive.last_copied == revision && (is_change || ChangeNote::is_in(&event.body)) {
                for (at, part) in Archive::parts(event)?
                    .into_iter()
                    .enumerate()
                    .skip(archive.next.2)
                {
                    if copied_bytes > COPIED_MAX_BYTES {
                        archive.next = (revision, event.ordinal, at);
                        return Ok(ops);
                    }
                    copied_bytes += packed_len(&part);
                    ops.push(part);
                }
            }
            read_bytes += packed_len(event);
            archive.next = (revision, event.ordinal + 1, 0);
        }
        if events.len() < EVENTS_PER_READ {
            archive.next = (below, 0, 0);
            break;
        }
        if read_bytes > READ_MAX_BYTES {
            break;
        }
    }
    Ok(ops)
}
