//! A registry with one plugin, and functions to write records.

use serde_json::Value;
use troop_schema::{Check, Field, PluginSchema, Record, Registry, Sent, ValidationError, WriteContext};

pub const NOW_MS: u64 = 1_700_000_000_123;

pub fn registry() -> Registry {
    Registry::new(vec![stamp()]).unwrap()
}

fn stamp() -> PluginSchema {
    PluginSchema::new(
        "stamp",
        vec![
            ("header", Field::string().required().default("X-Stamp")),
            ("password", Field::string().secret()),
            ("second", Field::number().gt(0)),
            ("minute", Field::number().gt(0)),
            (
                "limits",
                Field::map(
                    Field::string(),
                    Field::record(vec![("hour", Field::number()), ("day", Field::number())]),
                ),
            ),
            ("redis", Field::record(vec![("host", Field::string())])),
            ("old", Field::integer().deprecated("gone", 1)),
        ],
    )
    .without_consumer()
    .protocols(["http", "https"])
    .old_name("redis_host", Field::string(), "redis.host")
    .check(Check::custom(vec!["config"], |plugin| {
        let limit = |name: &str| plugin["config"][name].as_f64();
        match (limit("minute"), limit("second")) {
            (Some(minute), Some(second)) if minute < second => Err("minute is lower than second".into()),
            _ => Ok(()),
        }
    }))
}

pub fn object(value: Value) -> Record {
    value.as_object().cloned().unwrap()
}

/// Runs with a context whose random bytes count up.
pub fn with_context<R>(f: impl FnOnce(&mut WriteContext<'_>) -> R) -> R {
    let mut byte = 0;
    let mut random = || {
        byte += 1;
        [byte; 16]
    };
    f(&mut WriteContext::new(NOW_MS, &mut random))
}

/// Validates a new record.
pub fn validate(entity: &str, input: Value) -> Result<Record, ValidationError> {
    validate_by(&registry(), entity, input)
}

/// As [`validate`], with another registry.
pub fn validate_by(registry: &Registry, entity: &str, input: Value) -> Result<Record, ValidationError> {
    let entity = registry.entity(entity).unwrap();
    let body = object(input);
    with_context(|context| {
        let record = registry.new_record(entity, body.clone(), context)?;
        registry.validated_as_sent(entity, record, &Sent::whole(&body), false, context)
    })
}

/// `message` is a part of the error message, or empty if a record with these fields is valid.
#[track_caller]
pub fn check_message(entity: &str, fields: &Value, message: &str) {
    let error = validate(entity, fields.clone()).err();
    let found = error.map(|error| error.message()).unwrap_or_default();
    assert!(
        found.contains(message) && found.is_empty() == message.is_empty(),
        "{fields}: {found}"
    );
}

/// Applies a change to a stored record.
pub fn change(entity: &str, stored: &Record, body: Value) -> Result<Record, ValidationError> {
    let registry = registry();
    let entity = registry.entity(entity).unwrap();
    with_context(|context| {
        let body = registry.new_change(entity, object(body), context)?;
        let record = registry.merged(entity, body.clone(), stored, context)?;
        let sent = Sent {
            fields: &body,
            stored: Some(stored),
            before: Some(stored),
        };
        registry.validated_as_sent(entity, record, &sent, true, context)
    })
}

/// A valid record.
#[track_caller]
pub fn record(entity: &str, input: Value) -> Record {
    validate(entity, input).unwrap()
}
