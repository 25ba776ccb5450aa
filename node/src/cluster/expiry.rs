//! Deletes expired records, abandoned chunks of staged change sets, and stored responses for retries. Expired
//! records are hidden from readers already; this deletes them, with a delete event.
//!
//! Only the leader does it, so that nodes do not compete, and only for what has expired by the clocks of a majority.
//! A failed attempt is repeated.

use std::{sync::Arc, time::Duration};
use troop_catalog::CurrentCatalog;
use troop_cluster::{cluster::Cluster, writer};
use troop_stdx::clock;
use troop_store::{Outcome, RequestId, Store, read};
use troop_writer::expiry::{ROWS_AT_ONCE, next_removal};

/// A record may stay this long after it expired; it is hidden meanwhile.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// The same while one entry does not delete them all. So they are deleted as fast as they can be written.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// Who made these changes, in the history.
const ACTOR: &str = "troop";

/// Runs until Raft stops. Returns at once on an edge, which never leads.
pub async fn remove_expired(cluster: Arc<Cluster>, store: Arc<dyn Store>, catalog: CurrentCatalog) {
    if cluster.is_edge() {
        return;
    }
    let client: u128 = uuid::Uuid::new_v4().as_u128();
    let mut deleted = 0;
    for sequence in 0.. {
        tokio::time::sleep(pause_after(std::mem::take(&mut deleted))).await;
        let raft = cluster.raft_status();
        if raft.stopped.is_some() {
            return;
        }
        if raft.leader != Some(cluster.node_id()) || !raft.quorum {
            continue;
        }
        // Uploaded plugins may have entities that expire.
        let (catalog, mut now_ms) = (catalog.load(), clock::now_ms());
        let mut removal = read(&*store, |view| next_removal(&catalog, view, now_ms));
        if matches!(removal, Ok(Some(_))) {
            now_ms = cluster.agreed_time_ms().await;
            removal = read(&*store, |view| next_removal(&catalog, view, now_ms));
        }
        let write = match removal {
            Ok(Some(write)) => write,
            Ok(None) => continue,
            Err(error) => {
                troop_telemetry::background::retrying("expired entities cannot be read", &error);
                tracing::warn!(%error, "cannot read expired records");
                continue;
            }
        };
        let rows = write.ops.len();
        let txn = write.into_txn(RequestId { client, sequence }, now_ms, ACTOR);
        match store.propose(txn, writer::WRITE_DEADLINE).await {
            Ok(Outcome::Applied(_)) => deleted = rows,
            // Prepared again on newer state.
            Ok(Outcome::Refused { .. }) => {}
            Err(error) => tracing::debug!(%error, "cannot delete expired records; retrying"),
        }
    }
}

/// `deleted`: rows of the last entry.
fn pause_after(deleted: usize) -> Duration {
    if deleted < ROWS_AT_ONCE {
        EXPIRY_INTERVAL
    } else {
        BUSY_INTERVAL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_as_many_rows_as_fit_into_an_entry_the_next_ones_are_deleted_soon() {
        assert_eq!([0, 3].map(pause_after), [EXPIRY_INTERVAL; 2]);
        assert_eq!([ROWS_AT_ONCE, 5_000].map(pause_after), [BUSY_INTERVAL; 2]);
    }
}
