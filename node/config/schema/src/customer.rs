//! Recognizes a customer across the deletion of its consumer.

use crate::record::Record;
use serde_json::Value;
use uuid::Uuid;

/// Returns a hash of a consumer's `custom_id`, or of its `username` if it has none. The result is stored, so the computation
/// must never change.
pub fn customer_of(consumer: &Record) -> Option<Uuid> {
    let hash = |field: &str| {
        let text = consumer.get(field).and_then(Value::as_str)?;
        Some(Uuid::new_v5(&Uuid::nil(), format!("{field}={text}").as_bytes()))
    };
    hash("custom_id").or_else(|| hash("username"))
}
