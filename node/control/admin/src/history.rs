//! The configuration history: what changed between two revisions, and what a rollback would change. The store's events
//! are read in small pages, because the history may not fit into memory.

mod change_list;
mod changed_records;
mod document;
mod entries;
mod later_writes;
mod moment;
mod named_records;
mod planned;
mod purge;
mod rollback;
mod undo;

pub(crate) use change_list::ChangeList;
pub(crate) use changed_records::{ChangedRecords, RecordFilter, changed_at};
pub(crate) use document::RecordVersions;
pub(crate) use entries::{EntryQuery, entry};
pub(crate) use later_writes::later_writes;
pub(crate) use moment::{Moment, first_kept};
pub(crate) use planned::planned_changes;
pub(crate) use purge::remove_before;
pub(crate) use rollback::{Goal, Rollback, RollbackPlan, RollbackRequest, named};
