//! Rewrites stored rows in the current form, some at a time. A row that is written meanwhile has that form already. A
//! new leader begins again: it finds what is left.

use crate::{
    data_key::number_in,
    key_ring::KeyRing,
    stored_row::{has_secret_value, secret_tables, values_at},
    view::DecryptedView,
};
use troop_store::{Key, Op, ReadView, Revision, Row, Space, ViewError, codec};

/// A row may have a megabyte.
const ROWS_PER_READ: usize = 16;
/// Rows that are looked at before others have their turn: some ten milliseconds.
const ROWS_PER_STEP: usize = 2_048;
/// Bytes of one log entry, or one row if it is larger: writes do not wait for it noticeably.
const STEP_BYTES: usize = 256 << 10;

/// How far the rows are rewritten.
#[derive(Clone, Debug, Default)]
pub struct Conversion {
    /// Of the data keys that it is for.
    ring: Option<Revision>,
    done: Position,
    /// After the step that is being written.
    next: Position,
}

#[derive(Clone, Debug, Default)]
struct Position {
    range: usize,
    after: Option<Key>,
}

/// Prefixes of all rows that may have secrets.
fn ranges() -> [Key; 4] {
    let [responses, rollout] = secret_tables();
    [
        Key::space(Space::Record),
        Key::space(Space::Index),
        responses,
        rollout,
    ]
}

impl Conversion {
    /// The last step was applied.
    pub fn confirm(&mut self) {
        self.done = self.next.clone();
    }

    /// Rows to rewrite, perhaps none yet. `None` when all rows have the current form. `view` is the state as it is
    /// stored.
    pub(crate) fn next_ops(
        &mut self,
        view: &dyn ReadView,
        decrypted: &DecryptedView<'_>,
    ) -> Result<Option<Vec<Op>>, ViewError> {
        let ring = decrypted.ring()?;
        if self.ring != ring.revision {
            *self = Conversion {
                ring: ring.revision,
                ..Conversion::default()
            };
        }
        let mut next = self.done.clone();
        let (mut ops, mut bytes, mut seen) = (Vec::new(), 0, 0);
        let ranges = ranges();
        'reading: while let Some(prefix) = ranges.get(next.range) {
            let rows = view.scan(prefix, next.after.as_ref(), ROWS_PER_READ)?;
            let is_end = rows.len() < ROWS_PER_READ;
            for (key, row) in rows {
                if let Some(op) = rewritten(ring, decrypted, &key, row)? {
                    let len = codec::packed_len(&op);
                    if !ops.is_empty() && bytes + len > STEP_BYTES {
                        break 'reading;
                    }
                    bytes += len;
                    ops.push(op);
                }
                next.after = Some(key);
                seen += 1;
            }
            if is_end {
                next = Position {
                    range: next.range + 1,
                    after: None,
                };
            }
            if seen >= ROWS_PER_STEP {
                break;
            }
        }
        let is_over = ops.is_empty() && next.range == ranges.len();
        self.next = next;
        Ok((!is_over).then_some(ops))
    }
}

/// `None` if the row has the current form, or no secret.
fn rewritten(
    ring: &KeyRing,
    decrypted: &DecryptedView<'_>,
    key: &Key,
    row: Row,
) -> Result<Option<Op>, ViewError> {
    let has_secret = values_at(key).is_some() || has_secret_value(key);
    if !has_secret || number_in(&row.value) == ring.stored.current {
        return Ok(None);
    }
    let modified = row.modified;
    let (plain_key, row) = decrypted.decrypted(key.clone(), row)?;
    let (to, value) = ring.stored_row(&plain_key, &row.value)?;
    Ok(Some(Op::Rewrite {
        key: key.clone(),
        to,
        value,
        modified,
    }))
}
