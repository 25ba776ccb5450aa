//! The headers of a request as JSON, as plugins show or send them.

use serde_json::{Map, Value};
use troop_plugin_api::Exchange;

/// The headers with the edits of earlier plugins. Repeated ones are lists.
pub fn of(exchange: &Exchange<'_>) -> Map<String, Value> {
    collected(|visit| exchange.request.each(visit))
}

/// The same of the headers that `each` visits.
pub fn collected(each: impl FnOnce(&mut dyn FnMut(&str, &[u8]))) -> Map<String, Value> {
    let mut object: Map<String, Value> = Map::new();
    each(&mut |name, value| {
        let value = Value::from(String::from_utf8_lossy(value));
        match object.get_mut(name) {
            None => _ = object.insert(name.to_owned(), value),
            Some(Value::Array(values)) => values.push(value),
            Some(first) => *first = vec![first.take(), value].into(),
        }
    });
    object
}
