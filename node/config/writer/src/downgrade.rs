//! Prepares the cluster for nodes of an older release by lowering its feature level. The write checks that nothing needs
//! a higher level, so an entity or a roll-out that is created at the same time prevents the downgrade.

use crate::{
    config_store::ConfigStore,
    error::{ChangeError, no_change},
    guards::parts_prefix,
};
use std::time::Duration;
use troop_catalog::{Conditions, level_marks};
use troop_store::{
    Ensure, FailedCondition, Outcome, Store, ViewError,
    feature_level::{FeatureLevel, level_guard, read_level},
    read,
};

/// Lowers the feature level to `level`. If `hold` is set, the level does not rise again until [`cancel`] is called. Fails
/// if a roll-out is pending, or if an entity needs a higher level.
pub async fn prepare(
    store: &ConfigStore,
    level: u32,
    hold: bool,
    actor: &str,
    within: Duration,
) -> Result<(), ChangeError> {
    let ensures = vec![Ensure::PrefixEmpty(parts_prefix()), level_marks::none(level + 1)];
    let lowered = |now: FeatureLevel| FeatureLevel {
        level: now.level.min(level),
        at_most: hold.then_some(level).or(now.at_most),
    };
    let text = match write_level(store, lowered, ensures, actor, within).await? {
        None => return Ok(()),
        Some(0) => "a roll-out is pending: `troop rollout list --pending` shows it".to_owned(),
        Some(_) => format!("entities need a feature level above {level}: run the command again to see which"),
    };
    Err(ChangeError::Conflict(text))
}

/// Lets the feature level rise again.
pub async fn cancel(store: &ConfigStore, actor: &str, within: Duration) -> Result<(), ChangeError> {
    let released = |now| FeatureLevel { at_most: None, ..now };
    let written = write_level(store, released, Vec::new(), actor, within).await;
    written.map(drop)
}

/// Replaces the current feature level with the result of `change`. Returns the index of the postcondition that failed, if
/// one did.
async fn write_level(
    store: &ConfigStore,
    change: impl FnOnce(FeatureLevel) -> FeatureLevel,
    ensures: Vec<Ensure>,
    actor: &str,
    within: Duration,
) -> Result<Option<u32>, ChangeError> {
    store.linearize(within).await.map_err(no_change)?;
    let (now, guard) = read(store, |view| {
        Ok::<_, ViewError>((read_level(view)?, level_guard(view)?))
    })?;
    let conditions = Conditions {
        guards: vec![guard],
        ensures,
    };
    let ops = vec![change(now).put()];
    match store.write_rows(actor, conditions, ops, within).await? {
        Outcome::Applied(_) => {
            store.linearize(within).await.map_err(no_change)?;
            Ok(None)
        }
        Outcome::Refused {
            refusal: FailedCondition::Ensure(index),
            ..
        } => Ok(Some(index)),
        Outcome::Refused { .. } => Err(ChangeError::Unavailable(
            "the feature level of the cluster changed meanwhile: try again".to_owned(),
        )),
    }
}
