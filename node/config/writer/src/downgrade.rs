//! Prepares the cluster for nodes of an older release by lowering its feature level. The write checks that nothing needs
//! a higher level, so an entity or a roll-out that is created at the same time prevents the downgrade.

use crate::{
    config_store::ConfigStore,
    error::{ChangeError, no_change},
    guards::parts_prefix,
};
use std::time::Duration;
use troop_catalog::{Conditions, former_tags, level_marks};
use troop_schema::former_tags::LEVEL as LEVEL_OF_FIELDS;
use troop_store::{
    Ensure, FailedCondition, Guard, Key, Outcome, ReadView, Store, Txn, ViewError,
    feature_level::{FeatureLevel, level_guard, read_level},
    read, scan_all,
};

/// One log entry rewrites records until it has this many, or this many bytes.
const RECORDS_PER_ENTRY: usize = 200;
const BYTES_PER_ENTRY: usize = 256 * 1024;
const ROLLOUT_PENDING: &str = "a roll-out is pending: `troop rollout list --pending` shows it";

/// Lowers the feature level to `level`. If `hold` is set, the level does not rise again until [`cancel`] is called. Fails
/// if a roll-out is pending, or if an entity needs a higher level.
pub async fn prepare(
    store: &ConfigStore,
    level: u32,
    hold: bool,
    actor: &str,
    within: Duration,
) -> Result<(), ChangeError> {
    if level < LEVEL_OF_FIELDS {
        store_fields_as_tags(store, actor, within).await?;
    }
    let ensures = vec![Ensure::PrefixEmpty(parts_prefix()), level_marks::none(level + 1)];
    let lowered = |now: FeatureLevel| FeatureLevel {
        level: now.level.min(level),
        at_most: hold.then_some(level).or(now.at_most),
    };
    let text = match write_level(store, lowered, ensures, actor, within).await? {
        None => return Ok(()),
        Some(0) => ROLLOUT_PENDING.to_owned(),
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

/// Rewrites the records that have a form with [tags in place of fields](former_tags). They mean the same in both forms, so
/// the rewriting needs no plan.
async fn store_fields_as_tags(store: &ConfigStore, actor: &str, within: Duration) -> Result<(), ChangeError> {
    loop {
        store.linearize(within).await.map_err(no_change)?;
        let txn = read(store, |view| next_rewrites(store, view, actor))?;
        if txn.ops.is_empty() {
            return Ok(());
        }
        if let Outcome::Refused { refusal, .. } = store.propose(txn, within).await? {
            return Err(match refusal {
                FailedCondition::Ensure(_) => ChangeError::Conflict(ROLLOUT_PENDING.to_owned()),
                _ => ChangeError::Unavailable("an entity changed meanwhile: try again".to_owned()),
            });
        }
    }
}

fn next_rewrites(store: &ConfigStore, view: &dyn ReadView, actor: &str) -> Result<Txn, ViewError> {
    let mut txn = store.txn(actor, Vec::new(), Vec::new());
    txn.ensures.push(Ensure::PrefixEmpty(parts_prefix()));
    let mut bytes = 0;
    for mark in scan_all(view, level_marks::prefix(LEVEL_OF_FIELDS), RECORDS_PER_ENTRY) {
        let (mark, _) = mark?;
        let Some((_, entity, id)) = level_marks::marked(&mark) else {
            continue;
        };
        let key = Key::record(entity, id.as_bytes());
        let Some(row) = view.get(&key)? else { continue };
        let Some(ops) = former_tags::rewrite(&key, &row.value, store.plugins()) else {
            continue;
        };
        bytes += row.value.len();
        if !txn.ops.is_empty() && (txn.guards.len() == RECORDS_PER_ENTRY || bytes > BYTES_PER_ENTRY) {
            break;
        }
        txn.ops.extend(ops);
        let revision = row.modified;
        txn.guards.push(Guard::RevisionIs { key, revision });
    }
    Ok(txn)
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
