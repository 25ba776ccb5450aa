//! The two members that say when a record ends. Neither is a field of its entity.

use crate::record::Record;
use serde_json::Value;

/// The seconds that are left, as the Admin API shows and takes them.
pub const TTL: &str = "ttl";
/// The time of expiry in milliseconds since 1970, as it is stored and exported.
pub const EXPIRES_AT: &str = "expires_at_ms";

/// Both sides count whole seconds, and the clocks of two machines differ.
const SLACK_SECONDS: f64 = 3.0;

pub fn expires_at_ms(record: &Record) -> Option<u64> {
    record.get(EXPIRES_AT)?.as_u64()
}

/// The result is at least 1, because a client that sends back a `ttl` of 0 would remove the expiry.
pub fn seconds_left(at_ms: u64, now_ms: u64) -> u64 {
    (at_ms.saturating_sub(now_ms) / 1000).max(1)
}

/// Whether the stored record, with `left` seconds to live, can have got this `ttl` at some time since it was created.
///
/// The store does not record when a `ttl` was set. So a new `ttl` counts as unchanged if it lies between the seconds
/// that are left and the record's whole lifetime.
pub fn can_have_been_set(ttl: f64, left: f64, stored: &Record, now_s: u64) -> bool {
    let created_at = stored.get("created_at").and_then(Value::as_f64);
    let age = created_at.map_or(0.0, |created_at| (now_s as f64 - created_at).max(0.0));
    (left - SLACK_SECONDS..=left + age + SLACK_SECONDS).contains(&ttl)
}
