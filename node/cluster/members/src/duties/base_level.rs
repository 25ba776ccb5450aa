//! Migrates a cluster that an earlier release has left below the base feature level. One transaction raises the stored
//! level, and keeps nodes of release 0.6.0 from lowering it again. Every node tries this until it is done, because the
//! leader may still run that release. Nothing waits for it, since a lower level is read as the base level anyway.

use crate::{
    membership::members::{MemberStatus, Members},
    records::{
        member_records::{self, MemberRecordsError},
        writer::WRITE_DEADLINE,
    },
    state::cluster::Cluster,
};
use std::time::Duration;
use thiserror::Error;
use troop_catalog::level_marks;
use troop_store::{
    Op, Outcome, ProposeError, ReadError, ReadView, Store, ViewError,
    feature_level::{BASE_LEVEL, FeatureLevel, level_guard, read_level},
    read,
};

/// The pause between two attempts. It is short, because this node may write what needs the base level in the meantime.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Error)]
pub(crate) enum MigrationError {
    #[error(transparent)]
    View(#[from] ViewError),
    #[error(transparent)]
    Records(#[from] MemberRecordsError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Returns when this node has applied the migration, or has stopped.
pub(crate) async fn run(cluster: &Cluster) {
    while !read(&*cluster.store, level_marks::has_base).unwrap_or(false) {
        let status = cluster.store.status();
        if status.stopped.is_some() || cluster.has_departed() {
            return;
        }
        if status.leader.is_some()
            && let Err(error) = migrate(cluster).await
        {
            tracing::debug!(%error, "cannot raise the feature level to the base level; retrying");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Returns the operations that store `level` and keep it from falling below the base level.
pub(crate) fn ops(level: FeatureLevel) -> Vec<Op> {
    [level.put()].into_iter().chain(level_marks::put_base()).collect()
}

pub(crate) async fn migrate(cluster: &Cluster) -> Result<(), MigrationError> {
    cluster.store.linearize(WRITE_DEADLINE).await?;
    let (is_needed, level, guard) = read(&*cluster.store, |view| {
        Ok::<_, ViewError>((is_needed(view)?, read_level(view)?, level_guard(view)?))
    })?;
    if !is_needed || !can_rise(&Members(cluster).status().await?.members) {
        return Ok(());
    }
    // The guard fails if another node has been faster, or has changed the level.
    if let Outcome::Applied(_) = cluster.writer.write(vec![guard], ops(level)).await? {
        tracing::info!(
            level = level.level,
            "the cluster uses this feature level from now on"
        );
    }
    Ok(())
}

/// A new or restored cluster has no CA yet, and gets its level together with the CA.
fn is_needed(view: &dyn ReadView) -> Result<bool, ViewError> {
    Ok(!level_marks::has_base(view)? && view.get(&member_records::authority_key())?.is_some())
}

/// A node that lacks the base level stops at the migration. So a majority of the voters must be known to support the
/// level, which keeps the quorum of a cluster whose operator has skipped a release.
fn can_rise(members: &[MemberStatus]) -> bool {
    let voters = || members.iter().filter(|status| status.member.voter);
    let reports = voters().filter_map(|status| status.report.as_ref());
    let supporting = reports.filter(|report| report.feature_level >= BASE_LEVEL);
    2 * supporting.count() > voters().count()
}
