//! Builds the stored record for an entity that a translation produced. Values that the schema generates, such as
//! timestamps, salts and secrets, are copied from the existing record, so the same input gives the same record on every
//! leader.

use crate::masking::without_secrets;
use serde_json::{Value, json};
use std::cell::Cell;
use troop_schema::{Auto, Entity, Record, Registry, Sent, WriteContext};

/// The size limit of a record. It is half the limit of a Raft log entry, so that a record always fits together with its
/// index rows.
const RECORD_MAX_BYTES: usize = 512 << 10;

/// Fills in the defaults and validates the JSON `text`, and returns the record to store. The error message never
/// contains a secret from the record.
pub fn completed(
    registry: &Registry,
    entity: &Entity,
    text: &str,
    stored: Option<&Record>,
    now_ms: u64,
) -> Result<Record, String> {
    if text.len() > RECORD_MAX_BYTES {
        return Err(format!("it is larger than {RECORD_MAX_BYTES} bytes"));
    }
    let given: Record = serde_json::from_str(text).map_err(|_| "it is not an object".to_owned())?;
    let completed = complete(registry, entity, &given, stored, now_ms);
    completed.map_err(|message| without_secrets(message, registry, entity, given))
}

/// Returns whether two records differ in any field other than their update time.
pub fn differ(entity: &Entity, one: &Record, other: &Record) -> bool {
    let mut clocks = entity.self_filled_fields();
    let clock = clocks.find(|(_, auto)| *auto == Auto::UpdatedAt);
    let counts = |name: &&String| clock.is_none_or(|(clock, _)| clock != name.as_str());
    let mut names = one.keys().chain(other.keys()).filter(counts);
    names.any(|name| one.get(name).unwrap_or(&Value::Null) != other.get(name).unwrap_or(&Value::Null))
}

/// Returns a copy of the route that matches the same requests but responds with 500. If the route were removed instead,
/// its requests would go to a less specific route that may lack its plugins. The copy has no name, because the name may
/// be the reason why the route was rejected.
pub fn closed_route(text: &str) -> String {
    let mut route: Record = serde_json::from_str(text).unwrap_or_default();
    for field in ["name", "service", "filters", "timeouts", "retry"] {
        route.remove(field);
    }
    route.insert("backends".to_owned(), json!([{ "status": 500 }]));
    Value::Object(route).to_string()
}

fn complete(
    registry: &Registry,
    entity: &Entity,
    given: &Record,
    stored: Option<&Record>,
    now_ms: u64,
) -> Result<Record, String> {
    let has_generated = Cell::new(false);
    let mut random = || {
        has_generated.set(true);
        rand::random::<[u8; 16]>()
    };
    let context = &mut WriteContext::new(now_ms, &mut random);
    let mut with_defaults = || {
        let record = registry.new_record(entity, given.clone(), context);
        record.map_err(|error| error.to_string())
    };
    let mut record = with_defaults()?;
    if let Some(stored) = stored {
        if has_generated.get() {
            keep_generated(&mut record, &with_defaults()?, stored);
        }
        let fields = entity.self_filled_fields();
        for (name, _) in fields.filter(|(_, auto)| *auto == Auto::CreatedAt) {
            record.extend(stored.get(name).map(|time| (name.to_owned(), time.clone())));
        }
    }
    let validated = registry.validated(entity, record, false);
    let mut record = validated.map_err(|error| error.to_string())?;
    let checked = registry.check_input(entity, &record, stored);
    checked.map_err(|error| error.to_string())?;
    registry.derive(entity, &mut record, context);
    registry.hash_secret(entity, &mut record, stored, context);
    if let Some(stored) = stored {
        entity.keep_fingerprint(&mut record, stored);
    }
    if entity.converts(&record) {
        let sent = record.clone();
        let converted = registry.convert(entity, &mut record, &Sent::whole(&sent));
        converted.map_err(|errors| errors.to_json().to_string())?;
    }
    let mut required = entity.never_null_fields();
    match required.find(|field| record.get(*field).is_none_or(Value::is_null)) {
        Some(field) => Err(format!("{field}: required field missing")),
        None => Ok(record),
    }
}

/// Replaces the randomly generated values in `record` with those from `stored`. A value counts as generated if it
/// differs in `again`, a second record built from the same input.
fn keep_generated(record: &mut Record, again: &Record, stored: &Record) {
    for (name, value) in record {
        match (value, again.get(name), stored.get(name)) {
            (Value::Object(inner), Some(Value::Object(again)), Some(Value::Object(stored))) => {
                keep_generated(inner, again, stored);
            }
            (value, Some(again), Some(stored)) if *value != *again && stored.is_string() => {
                value.clone_from(stored);
            }
            _ => {}
        }
    }
}
