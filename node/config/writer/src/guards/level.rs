//! The feature levels of guarded changes. Guards need level 4, because an older leader would ignore them. Rollouts need
//! level 5, and a second pending rollout needs level 6. Each level has one mark that stays until a downgrade, even
//! after the guards have ended. This is because raising the level needs a response from every member, and a guard is
//! most useful when a member is down.

use super::stored::{parts_prefix, pending_prefix};
use crate::{config_store::ConfigStore, error::ChangeError, feature_level::highest_mark};
use std::time::Duration;
use troop_catalog::{Conditions, level_marks};
use troop_store::{
    Ensure, FailedCondition, Op, Outcome, ReadView, ViewError,
    feature_level::{CLAIMS_LEVEL, FeatureLevel, KNOWN_LEVEL, PROTECTION_LEVEL, read_level},
};
use uuid::Uuid;

const KIND: &str = "guard";

pub(super) fn mark() -> Op {
    level_marks::put(CLAIMS_LEVEL, KIND, Uuid::nil())
}

pub(super) fn rollout_marks(place: u16) -> impl Iterator<Item = Op> {
    let highest = PROTECTION_LEVEL + u32::from(place > 0);
    (PROTECTION_LEVEL..=highest).map(|level| level_marks::put(level, KIND, Uuid::nil()))
}

/// Returns the operations that delete the guards' feature level marks for level `from` and all higher levels.
fn unmark(from: u32) -> Vec<Op> {
    (from..=KNOWN_LEVEL)
        .map(|level| level_marks::delete(level, KIND, Uuid::nil()))
        .collect()
}

/// Returns an operation that raises the feature level if a rollout's change needs a higher level than rollouts
/// themselves do. Otherwise older nodes would serve the change without its new fields.
pub(super) fn raise_for(view: &dyn ReadView, change: &[Op]) -> Result<Option<Op>, ViewError> {
    let now = read_level(view)?;
    let needed = highest_mark(change).map(|(level, ..)| level);
    let higher = needed.filter(|level| *level > PROTECTION_LEVEL.max(now.level));
    Ok(higher.map(|level| FeatureLevel { level, ..now }.put()))
}

/// Removes the feature level marks of guarded changes, so that the cluster can lower its level. Fails if a guard is
/// pending.
pub async fn release_level(store: &ConfigStore, actor: &str, within: Duration) -> Result<(), ChangeError> {
    let ops = unmark(CLAIMS_LEVEL);
    let conditions = Conditions {
        guards: Vec::new(),
        ensures: vec![Ensure::PrefixEmpty(pending_prefix())],
    };
    match store.write_rows(actor, conditions, ops, within).await? {
        Outcome::Applied(_) => Ok(()),
        Outcome::Refused { .. } => Err(ChangeError::Conflict(
            "guarded changes are pending, which older versions would never undo: `troop rollout list --pending` shows them"
                .to_owned(),
        )),
    }
}

/// Lets the cluster drop below feature level `level`, which is 5 or higher. Fails if a rollout is pending or an entity
/// needs that level.
pub async fn leave_level(
    store: &ConfigStore,
    level: u32,
    actor: &str,
    within: Duration,
) -> Result<(), ChangeError> {
    // The level may also still be raised from an aborted rollout that needed it. Deleting any mark triggers the check
    // that lowers the level.
    let ops = unmark(level);
    let conditions = Conditions {
        guards: Vec::new(),
        ensures: vec![Ensure::PrefixEmpty(parts_prefix()), level_marks::none(level)],
    };
    let text = match store.write_rows(actor, conditions, ops, within).await? {
        Outcome::Applied(_) => return Ok(()),
        Outcome::Refused {
            refusal: FailedCondition::Ensure(0),
            ..
        } => "a roll-out is pending: `troop rollout list --pending` shows it".to_owned(),
        Outcome::Refused { .. } => {
            format!("entities need feature level {level}: run the command again to see which")
        }
    };
    Err(ChangeError::Conflict(text))
}
