//! The writes of entities among the ops of a change, and their refusal.

use crate::{error::ChangeError, roles::role::Role};
use troop_schema::Record;
use troop_store::{Key, Op};

/// A record that is written; `None` if it is deleted.
pub(super) type Write = (Key, Option<Record>);

/// The record that an op writes. Other rows follow from records.
pub(super) fn write(op: &Op) -> Option<Write> {
    match op {
        Op::Put { key, value } if key.as_record().is_some() => {
            // What is no JSON object belongs to no entity, and is refused as such.
            let record = serde_json::from_slice(value).unwrap_or_default();
            Some((key.clone(), Some(record)))
        }
        Op::Delete { key } if key.as_record().is_some() => Some((key.clone(), None)),
        _ => None,
    }
}

pub(super) fn refused(role: &Role, what: &str) -> ChangeError {
    ChangeError::Forbidden(format!("the role '{}' may not {what}", role.name))
}
