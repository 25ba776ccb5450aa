//! Takes secrets out of the messages of the schema, which quote values. These go into statuses, Events and the log, also
//! those of objects in other namespaces.

use serde_json::Value;
use troop_schema::{Entity, Record, Registry};

/// Shorter secrets are not searched for in messages: they would match parts of words.
const SECRET_MIN_BYTES: usize = 3;

/// Masks what the Admin API would not show of the record.
pub fn without_secrets(mut message: String, registry: &Registry, entity: &Entity, record: Record) -> String {
    let shown = Value::Object(registry.redacted(entity, record.clone()));
    hide_secrets(&mut message, &Value::Object(record), &shown);
    message
}

/// Replaces the texts of `given` that `shown` lacks.
fn hide_secrets(message: &mut String, given: &Value, shown: &Value) {
    match given {
        Value::String(text) if given != shown && text.len() >= SECRET_MIN_BYTES => {
            *message = message.replace(text.as_str(), troop_schema::MASK);
        }
        Value::Object(members) => {
            for (name, inner) in members {
                hide_secrets(message, inner, &shown[name]);
            }
        }
        Value::Array(elements) => {
            for (at, inner) in elements.iter().enumerate() {
                hide_secrets(message, inner, &shown[at]);
            }
        }
        _ => {}
    }
}
