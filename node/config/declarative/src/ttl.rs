//! Compares the `ttl` of a document with the remaining seconds of the stored record.
//!
//! The remaining time shrinks by itself, and the store does not know when it was set. So a `ttl` counts as
//! unchanged if it can have been set at any time since the record was created. A change to a longer `ttl`
//! within that range is not noticed.

use crate::records::TTL;
use serde_json::Value;
use troop_schema::{Entity, Record};

/// Both sides count whole seconds, and the clocks of two machines differ.
const SLACK_SECONDS: f64 = 3.0;

/// Replaces the `ttl` of a record by the stored one if the two are compatible.
pub(crate) fn keep_remaining(entity: &Entity, record: &mut Record, stored: &Record, now: u64) {
    if !entity.has_ttl() {
        return;
    }
    let number = |record: &Record, field: &str| record.get(field).and_then(Value::as_f64);
    let given = number(record, TTL);
    let left = number(stored, TTL);
    let age = number(stored, "created_at").map_or(0.0, |created_at| (now as f64 - created_at).max(0.0));
    if let (Some(given), Some(left)) = (given, left)
        && (left - SLACK_SECONDS..=left + age + SLACK_SECONDS).contains(&given)
    {
        record.extend(stored.get(TTL).map(|left| (TTL.to_owned(), left.clone())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use troop_schema::Registry;

    /// The resulting `ttl`, 100 s after the record was created.
    #[track_caller]
    fn check(given: Value, left: Value, expected: Value) {
        let registry = Registry::new(Vec::new()).unwrap();
        let keys = registry.entity("keyauth_credentials").unwrap();
        let mut record = Record::from_iter([(TTL.to_owned(), given)]);
        let stored = json!({"created_at": 1_000, TTL: left});
        keep_remaining(keys, &mut record, stored.as_object().unwrap(), 1_100);
        assert_eq!(record[TTL], expected);
    }

    #[test]
    fn only_a_ttl_that_cannot_have_been_set_before_is_a_change() {
        check(json!(600), json!(500), json!(500));
        check(json!(500), json!(500), json!(500));
        check(json!(550), json!(500), json!(500));
        check(json!(700), json!(500), json!(700));
        check(json!(300), json!(500), json!(300));
        check(json!(600), Value::Null, json!(600));
    }
}
