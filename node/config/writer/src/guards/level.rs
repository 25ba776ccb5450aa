//! Guards need feature level 4, because an older leader would never look at them. They have one mark, which stays until
//! a downgrade: raising the level needs a response from every member, and a guard is most useful when one is down.
//! Roll-outs need level 5, and their mark stays likewise, or until a downgrade to level 4.

use super::stored::{part_key, pending_prefix};
use crate::error::ChangeError;
use std::time::Duration;
use troop_catalog::level_marks;
use troop_stdx::clock::now_ms;
use troop_store::{Ensure, FailedCondition, Guard, Op, Outcome, RequestId, Store, Txn};
use uuid::Uuid;

const KIND: &str = "guard";

pub(super) fn mark() -> Op {
    level_marks::put(KIND, Uuid::nil())
}

pub(super) fn rollout_mark() -> Op {
    let (key, value) = (level_marks::key_of_level_5(KIND, Uuid::nil()), Vec::new().into());
    Op::Put { key, value }
}

/// Lets the cluster lower its level, unless a guard is pending.
pub async fn release_level(
    store: &dyn Store,
    request: RequestId,
    actor: &str,
    within: Duration,
) -> Result<(), ChangeError> {
    let key = level_marks::key_of_level_5(KIND, Uuid::nil());
    let txn = Txn {
        request,
        guards: Vec::new(),
        ops: vec![level_marks::delete(KIND, Uuid::nil()), Op::Delete { key }],
        ensures: vec![Ensure::PrefixEmpty(pending_prefix())],
        stamped_at_ms: now_ms(),
        actor: actor.to_owned(),
    };
    match store.propose(txn, within).await? {
        Outcome::Applied(_) => Ok(()),
        Outcome::Refused { .. } => Err(ChangeError::Conflict(
            "guarded changes are pending, which older versions would never undo: `troop guard list --pending` shows them"
                .to_owned(),
        )),
    }
}

/// Lets the cluster leave level 5, unless a roll-out is pending or a record needs that level.
pub async fn release_level_5(
    store: &dyn Store,
    request: RequestId,
    actor: &str,
    within: Duration,
) -> Result<(), ChangeError> {
    let key = level_marks::key_of_level_5(KIND, Uuid::nil());
    let txn = Txn {
        request,
        guards: vec![Guard::Absent(part_key(0))],
        ops: vec![Op::Delete { key }],
        ensures: vec![level_marks::none_of_level_5()],
        stamped_at_ms: now_ms(),
        actor: actor.to_owned(),
    };
    let text = match store.propose(txn, within).await? {
        Outcome::Applied(_) => return Ok(()),
        Outcome::Refused {
            refusal: FailedCondition::Guard(_),
            ..
        } => "a roll-out is pending: `troop guard list --pending` shows it",
        Outcome::Refused { .. } => {
            "entities need feature level 5: the manual lists them under \"Feature levels\""
        }
    };
    Err(ChangeError::Conflict(text.to_owned()))
}
