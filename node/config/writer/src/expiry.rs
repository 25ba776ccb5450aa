//! Deletes expired records, abandoned chunks of staged change sets, and stored responses for retries. Expired
//! records are hidden from readers already; this deletes them, with a delete event.
//!
//! Only the leader does it, so that nodes do not compete, and only for what has expired by the clocks of a majority.
//! A failed attempt is repeated.

use crate::{
    author::Author, config_store::ConfigStore, error::ChangeError, idempotency::stale_rows, plan::Plan,
    writer::Writer,
};
use std::{sync::Arc, time::Duration};
use troop_catalog::{Catalog, CatalogError, CurrentCatalog, PreparedWrite};
use troop_schema::Record;
use troop_stdx::clock;
use troop_store::{Op, ReadView, read, stage};

/// Rows of one kind deleted by one entry. A full batch of 256 expired records has at least as many: each record has
/// a row for its expiry too.
const ROWS_AT_ONCE: usize = 512;

/// A record may stay this long after it expired; it is hidden meanwhile.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// The same while one entry does not delete them all. So they are deleted as fast as they can be written.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// Who made these changes, in the history.
const ACTOR: &str = "troop";

/// Runs until `leads` returns `None`, which means that Raft has stopped. `leads` says whether this node is the leader
/// of a quorum, and `agreed_time_ms` is the time that the clocks of a majority have reached.
pub async fn remove_expired<T: Future<Output = u64>>(
    store: Arc<ConfigStore>,
    catalog: CurrentCatalog,
    (leads, agreed_time_ms): (impl Fn() -> Option<bool>, impl Fn() -> T),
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
        // Uploaded plugins may have entities that expire.
        let writer = Writer::with_all_rights(&store, catalog.load());
        let mut removal = read(&*store, |view| plan_removal(&writer, view, clock::now_ms()));
        if matches!(removal, Ok(Some(_))) {
            let now_ms = agreed_time_ms().await;
            removal = read(&*store, |view| plan_removal(&writer, view, now_ms));
        }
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
            // It is planned again on newer state.
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "cannot delete expired records; retrying"),
        }
    }
}

/// The plan of the next removal, and the number of its rows.
fn plan_removal(
    writer: &Writer,
    view: &dyn ReadView,
    now_ms: u64,
) -> Result<Option<(Plan, usize)>, ChangeError> {
    let Some(mut write) = next_removal(&writer.catalog, view, now_ms)? else {
        return Ok(None);
    };
    let rows = write.ops.len();
    Ok(Some((
        writer.plan_write(view, Author::troop(ACTOR), &mut write)?,
        rows,
    )))
}

/// The next write that deletes expired rows, some hundred at a time.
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
