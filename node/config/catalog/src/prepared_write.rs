//! A prepared write: its operations, together with their preconditions (`guards`) and postconditions (`ensures`).

use crate::{
    layout::{self, IndexChanges, IndexRow},
    level_marks,
    replacement::Unnamed,
    validated::Validated,
};
use troop_schema::{Entity, Record, former_tags::FormerTag};
use troop_store::{Ensure, Guard, Key, Op, RequestId, Revision, Txn};
use uuid::Uuid;

/// A write that was prepared on one view of the store. If its conditions fail, the caller must prepare it again on
/// newer state.
#[derive(Clone, Debug)]
pub struct PreparedWrite {
    pub guards: Vec<Guard>,
    pub ops: Vec<Op>,
    pub ensures: Vec<Ensure>,
    pub id: Uuid,
    /// The record to return in the response. For a delete, this is the record as it was before.
    pub record: Record,
    pub unnamed: Unnamed,
    pub validated: Validated,
}

impl PreparedWrite {
    pub(crate) fn new(id: Uuid) -> Self {
        PreparedWrite {
            guards: Vec::new(),
            ops: Vec::new(),
            ensures: Vec::new(),
            id,
            record: Record::new(),
            unnamed: Unnamed::None,
            validated: Validated::default(),
        }
    }

    /// Creates a write without any operations, whose response is `record`. It represents, for example, a write that was
    /// already applied.
    pub fn of_record(record: Record) -> Self {
        let id = layout::id_of(&record).unwrap_or_default();
        PreparedWrite {
            record,
            ..PreparedWrite::new(id)
        }
    }

    pub fn into_txn(self, request: RequestId, stamped_at_ms: u64, actor: impl Into<String>) -> Txn {
        let txn = Txn {
            request,
            guards: self.guards,
            ops: self.ops,
            ensures: self.ensures,
            stamped_at_ms,
            actor: actor.into(),
        };
        txn.with_note(None)
    }

    pub(crate) fn guard_revision(&mut self, key: Key, revision: Revision) {
        self.guards.push(Guard::RevisionIs { key, revision });
    }

    /// Writes a record and its new index rows, and removes those that only `old` had.
    pub(crate) fn put(&mut self, entity: &Entity, id: Uuid, old: Option<&Record>, new: &Record) {
        self.put_indexed(entity, id, (old, new), layout::index_changes(entity, old, new));
    }

    /// Like [`PreparedWrite::put`], for a caller that has already worked out the index rows.
    pub(crate) fn put_indexed(
        &mut self,
        entity: &Entity,
        id: Uuid,
        (old, new): (Option<&Record>, &Record),
        (removed, written): IndexChanges,
    ) {
        self.ops.push(Op::Put {
            key: layout::record(entity.name(), id),
            value: encode(new),
        });
        self.ops.extend(level_marks::of_write(entity, id, old, Some(new)));
        let former_row = old.and_then(|old| former_tag_row(entity.name(), id, old));
        self.ops.extend(
            removed
                .into_iter()
                .chain(former_row)
                .map(|key| Op::Delete { key }),
        );
        self.ops
            .extend(written.into_iter().map(|(key, index_row)| Op::Put {
                key,
                value: match index_row {
                    IndexRow::UniqueKey(_) => id.as_bytes().to_vec().into(),
                    IndexRow::Listing => Vec::new().into(),
                },
            }));
    }

    pub(crate) fn remove(&mut self, entity: &Entity, id: Uuid, old: &Record) {
        let record = layout::record(entity.name(), id);
        let index_rows = layout::index_rows(entity, old).into_iter().map(|(key, _)| key);
        let former_row = former_tag_row(entity.name(), id, old);
        let keys = std::iter::once(record).chain(index_rows).chain(former_row);
        self.ops.extend(keys.map(|key| Op::Delete { key }));
        self.ops
            .extend(level_marks::of_write(entity, id, Some(old), None));
    }

    /// Merges the preconditions, operations and postconditions of a write to other records into this write.
    pub fn add(&mut self, other: PreparedWrite) {
        self.guards.extend(other.guards);
        self.ops.extend(other.ops);
        self.ensures.extend(other.ensures);
        self.validated.add(other.validated);
    }

    pub(crate) fn and(mut self, other: PreparedWrite) -> Self {
        self.add(other);
        self
    }
}

pub(crate) fn encode<B: From<Vec<u8>>>(record: &Record) -> B {
    // Most entities fit, which spares the steps in which the buffer would grow.
    let mut json = Vec::with_capacity(512);
    serde_json::to_writer(&mut json, record).expect("invariant: a JSON object can be written as JSON");
    json.into()
}

/// Returns the key of the [former tag](troop_schema::former_tags)'s index row, which exists if the decoded `record` is stored in the form of level 9.
fn former_tag_row(entity: &str, id: Uuid, record: &Record) -> Option<Key> {
    let former = FormerTag::of_entity(entity).filter(|former| former.is_set_in(record))?;
    Some(layout::tag_key(entity, former.tag, id.as_bytes()))
}
