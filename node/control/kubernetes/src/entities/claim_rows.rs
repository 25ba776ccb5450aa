//! Claims in the store: a system row for each, written in one change with the entities that follow from it. Earlier
//! versions do not read these rows, and the next leader of this one drops those that are outdated.

use crate::model::{Claim, Claims};
use troop_store::{Key, Op, ReadView, ViewError, scan_all};
use uuid::Uuid;

/// Also stands for the collection, where a row is compared like an entity.
pub const TABLE: &str = "kubernetes_claims";
/// The first byte of a row. JSON follows.
const VERSION: u8 = 1;
const ROWS_PER_READ: usize = 256;

pub fn restore_claims(view: &dyn ReadView, claims: &mut Claims) -> Result<(), ViewError> {
    let prefix = Key::system(TABLE, &[]);
    for row in scan_all(view, &prefix, ROWS_PER_READ) {
        let (key, row) = row?;
        let json = row.value.strip_prefix(&[VERSION]);
        match json.and_then(|json| serde_json::from_slice(json).ok()) {
            Some(claim) => claims.restore(claim),
            None => tracing::warn!(
                ?key,
                "cannot read a claim of a Kubernetes resource; it counts as new"
            ),
        }
    }
    Ok(())
}

pub fn op(id: Uuid, claim: Option<&Claim>) -> Op {
    let key = Key::system(TABLE, id.as_bytes());
    let Some(claim) = claim else {
        return Op::Delete { key };
    };
    let mut value = vec![VERSION];
    serde_json::to_writer(&mut value, claim).expect("invariant: texts and numbers are JSON");
    Op::Put {
        key,
        value: value.into(),
    }
}
