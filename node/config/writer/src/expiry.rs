//! Finds what has expired: records, abandoned chunks of staged change sets, and stored responses for retries.

use crate::idempotency::stale_rows;
use troop_catalog::{Catalog, CatalogError, PreparedWrite};
use troop_schema::Record;
use troop_store::{Op, ReadView, stage};

/// Rows of one kind deleted by one entry. A full batch of 256 expired records has at least as many: each record has
/// a row for its expiry too.
pub const ROWS_AT_ONCE: usize = 512;

/// The next write that deletes expired rows, some hundred at a time.
pub fn next_removal(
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
