//! The leader keeps the history within its limits. [`Compactor`] decides what is removed.

pub use troop_writer::retention::Retention;

use crate::{
    duties::clocks::{agreed_time, trusted_time},
    state::cluster::Cluster,
};
use std::{sync::Arc, time::Duration};
use troop_catalog::{Catalog, CurrentCatalog};
use troop_encryption::KnownForms;
use troop_stdx::clock::WallTime;
use troop_store::{ViewError, read};
use troop_writer::retention::Compactor;

/// Pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two checks while there are more events to count or to remove.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// The most compaction entries that one check proposes. Each entry removes up to 4,096 events, and delays other writes
/// while it is applied.
const ENTRIES_PER_CHECK: usize = 8;

const NOT_LIMITED: &str = "the history cannot be limited";

/// Compacts the history whenever this node is the leader, until Raft stops. Returns at once on an edge, which is never
/// the leader.
pub async fn run(cluster: Arc<Cluster>, catalog: CurrentCatalog, retention: Retention) {
    let (mut compactor, mut is_behind) = (Compactor::default(), false);
    while !cluster.is_edge() {
        let pause = if is_behind { BUSY_INTERVAL } else { CHECK_INTERVAL };
        tokio::time::sleep(pause).await;
        let status = cluster.store.status();
        if status.stopped.is_some() {
            return;
        }
        if status.leader != Some(cluster.node_id()) {
            (compactor, is_behind) = (Compactor::default(), false);
            continue;
        }
        let checked = check(&cluster, &catalog.load(), &mut compactor, retention).await;
        is_behind = checked.unwrap_or_else(|error| {
            troop_telemetry::background::retrying(NOT_LIMITED, &error);
            tracing::warn!(%error, "cannot read the history to limit its size");
            false
        });
    }
}

/// Runs one round of history compaction, and returns whether there is more to do.
async fn check(
    cluster: &Cluster,
    catalog: &Catalog,
    compactor: &mut Compactor,
    retention: Retention,
) -> Result<bool, ViewError> {
    let is_behind = read(&*cluster.store, |view| {
        let forms = KnownForms::read(view)?;
        compactor.count_more(catalog.registry(), view, &|event| !forms.cover(event))
    })?;
    let now = WallTime::now();
    let passed = if compactor.depends_on_time(retention, now) {
        agreed_time(cluster).await
    } else {
        trusted_time(cluster).at_most(now)
    };
    for _ in 0..ENTRIES_PER_CHECK {
        let step = read(&*cluster.store, |view| {
            compactor.next_step(catalog.registry(), view, retention, passed)
        })?;
        let Some(step) = step else {
            return Ok(is_behind);
        };
        if let Err(error) = cluster.writer.write(vec![step.guard], step.ops).await {
            troop_telemetry::background::retrying(NOT_LIMITED, &error);
            tracing::warn!(%error, "cannot compact the event history; retrying");
            return Ok(false);
        }
    }
    Ok(true)
}
