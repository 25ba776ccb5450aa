//! Deletes expired entities, abandoned chunks of staged change sets, and old stored responses for idempotent retries.
//! Expired entities are already hidden from readers; this task removes them and emits a delete event. Only the leader
//! runs it, so that nodes do not compete, and it deletes only what has expired according to the clocks of a majority. A
//! failed attempt is retried.

use crate::{
    author::Author, config_store::ConfigStore, error::ChangeError, idempotency::stale_rows, plan::Plan,
    writer::Writer,
};
use std::{sync::Arc, time::Duration};
use troop_catalog::{Catalog, CatalogError, CurrentCatalog, PreparedWrite};
use troop_schema::Record;
use troop_stdx::clock::{self, TrustedTime};
use troop_store::{Op, ReadView, read, stage};

/// The maximum number of rows of one kind that a single Raft log entry deletes. A full batch of 256 expired entities
/// has at least this many rows, because each entity also has an expiry index row.
const ROWS_AT_ONCE: usize = 512;

/// The interval between checks for expired entities. An expired entity may stay stored for this long, but is hidden
/// from readers.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between deletions while there is a backlog that one log entry cannot clear. It is short enough to
/// delete entities as fast as they can be created.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// The author name that the history shows for these deletions.
const ACTOR: &str = "troop";

/// Periodically deletes expired rows. `leads` returns whether this node is a leader with a quorum, or `None` once Raft
/// has stopped, which ends the loop. `agreed_time` returns the time that the clocks of a majority of nodes have
/// reached.
pub async fn remove_expired<T: Future<Output = TrustedTime>>(
    store: Arc<ConfigStore>,
    catalog: CurrentCatalog,
    (leads, agreed_time): (impl Fn() -> Option<bool>, impl Fn() -> T),
    within: Duration,
) {
    let mut deleted = 0;
    loop {
        tokio::time::sleep(pause_after(std::mem::take(&mut deleted))).await;
        match leads() {
            None => return,
            Some(false) => continue,
            Some(true) => {}
        }
        // Reload the catalog each time, because uploaded plugins may define entities that expire.
        let writer = Writer::with_all_rights(&store, catalog.load());
        // The wall clock only says whether it is worth asking the other nodes.
        let removal = match read(&*store, |view| {
            next_removal(&writer.catalog, view, clock::now_ms())
        }) {
            Ok(Some(_)) => {
                let passed = agreed_time().await;
                read(&*store, |view| plan_removal(&writer, view, passed))
            }
            Ok(None) => continue,
            Err(error) => Err(error.into()),
        };
        let (plan, rows) = match removal {
            Ok(Some(removal)) => removal,
            Ok(None) => continue,
            Err(error) => {
                troop_telemetry::background::retrying("expired entities cannot be read", &error);
                tracing::warn!(%error, "cannot read expired records");
                continue;
            }
        };
        match plan.within(within).commit().await {
            Ok(Some(_)) => deleted = rows,
            // A concurrent write conflicted with the removal, so the next iteration plans it again.
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "cannot delete expired records; retrying"),
        }
    }
}

/// Plans the next deletion of expired rows, and returns the plan with the number of its operations.
fn plan_removal(
    writer: &Writer,
    view: &dyn ReadView,
    passed: TrustedTime,
) -> Result<Option<(Plan, usize)>, ChangeError> {
    let Some(mut write) = next_removal(&writer.catalog, view, passed.as_ms())? else {
        return Ok(None);
    };
    let rows = write.ops.len();
    Ok(Some((
        writer.plan_write(view, Author::troop(ACTOR), &mut write)?,
        rows,
    )))
}

/// Prepares the next write that deletes expired rows. It deletes at most several hundred rows of each kind.
fn next_removal(
    catalog: &Catalog,
    view: &dyn ReadView,
    now_ms: u64,
) -> Result<Option<PreparedWrite>, CatalogError> {
    let expired = catalog.delete_expired(view, now_ms)?;
    let begun_before = now_ms.saturating_sub(stage::STAGE_AGE_MAX_MS);
    let mut rows = stage::stale(view, begun_before, ROWS_AT_ONCE)?;
    rows.extend(stale_rows(view, now_ms, ROWS_AT_ONCE)?);
    if rows.is_empty() {
        return Ok(expired);
    }
    let mut write = expired.unwrap_or_else(|| PreparedWrite::of_record(Record::new()));
    write.ops.extend(rows.into_iter().map(|key| Op::Delete { key }));
    Ok(Some(write))
}

/// Returns how long to wait before the next check, given the number of rows that the last write `deleted`.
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
