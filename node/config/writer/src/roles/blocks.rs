//! Lets a role that is limited to some entities lift or change only the blocks that such a role has made.
//!
//! A mark in a system row says that a limited role wrote the block of a consumer last. The mark counts only while it has
//! the revision of that block, so any other write of the block ends it without touching it.

use crate::roles::{visible::stored, writes::Write};
use troop_catalog::parent_id;
use troop_schema::CALLER_BLOCKS;
use troop_store::{Key, Op, ReadView, ViewError};
use uuid::Uuid;

const MARKS: &str = "blocks-of-roles";

/// Returns the ops that keep the marks current for these writes of a limited role, or `None` if the role changes a block
/// that is not of such a role.
pub(super) fn marks(view: &dyn ReadView, writes: &[Write]) -> Result<Option<Vec<Op>>, ViewError> {
    let mark = |consumer: Uuid| Key::system(MARKS, consumer.as_bytes());
    let mut ops = Vec::new();
    for (key, after) in writes {
        let Some((CALLER_BLOCKS, id)) = key.as_record() else {
            continue;
        };
        let consumer = stored(view, key)?
            .record()
            .and_then(|before| parent_id(&before, "consumer"));
        if let Some((block, consumer)) = view.get(key)?.zip(consumer) {
            if !view
                .get(&mark(consumer))?
                .is_some_and(|row| row.modified == block.modified && row.value == id)
            {
                return Ok(None);
            }
            ops.push(Op::Delete { key: mark(consumer) });
        }
        let consumer = after.as_ref().and_then(|after| parent_id(after, "consumer"));
        ops.extend(consumer.map(|consumer| Op::Put {
            key: mark(consumer),
            value: id.to_vec().into(),
        }));
    }
    Ok(Some(ops))
}
