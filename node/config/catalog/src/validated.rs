//! The proof that the catalog has validated a write.

use std::collections::BTreeMap;
use troop_store::{Key, Op};

/// The writes that the catalog has validated while it prepared them. No other crate can add to them.
#[derive(Clone, Debug, Default)]
pub struct Validated(BTreeMap<Key, Op>);

impl Validated {
    /// Notes the writes of entities among `ops`.
    pub(crate) fn note(&mut self, ops: &[Op]) {
        for op in ops {
            if let Op::Put { key, .. } = op
                && key.as_record().is_some()
            {
                self.0.insert(key.clone(), op.clone());
            }
        }
    }

    pub(crate) fn has(&self, key: &Key, op: &Op) -> bool {
        self.0.get(key) == Some(op)
    }

    pub(crate) fn add(&mut self, other: Validated) {
        self.0.extend(other.0);
    }
}
