//! The history of the configuration: what changed between two revisions, and what a way back would change. It
//! is read from the store's events in small parts, because a history may be larger than the memory.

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
pub(crate) use changed_records::{ChangedRecords, RecordFilter, changed_at, each_event};
pub(crate) use document::RecordVersions;
pub(crate) use entries::{EntryQuery, entry};
pub(crate) use later_writes::later_writes;
pub(crate) use moment::Moment;
pub(crate) use planned::planned_changes;
pub(crate) use purge::remove_before;
pub(crate) use rollback::{Goal, Rollback, RollbackPlan, RollbackRequest, named};
