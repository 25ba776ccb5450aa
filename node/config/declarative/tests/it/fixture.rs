//! A registry with four plugins, and functions to load documents.

use serde_json::{Value, json};
use troop_declarative::{Dialect, Document, Format, LoadError, Loader, Records};
use troop_schema::{Check, Descriptor, Field, Meaning, PluginSchema, Record, Registry, WriteContext};

pub const NOW_MS: u64 = 1_700_000_000_123;

pub const ID_1: &str = "00000001-1111-4111-8111-111111111111";
pub const ID_2: &str = "00000002-1111-4111-8111-111111111111";

pub fn registry() -> Registry {
    let limits = ["second", "minute", "hour", "day", "month", "year"];
    let rate_limiting = PluginSchema::new(
        "rate-limiting",
        limits.map(|limit| (limit, Field::number().gt(0))).to_vec(),
    )
    .check(Check::AtLeastOneOf(vec![
        "config.second",
        "config.minute",
        "config.hour",
        "config.day",
        "config.month",
        "config.year",
    ]));
    let texts = || Field::array(Field::string());
    let hides_groups = ("hide_groups_header", Field::boolean());
    let acl = PluginSchema::new("acl", vec![("allow", texts()), ("deny", texts()), hides_groups])
        .check(Check::OnlyOneOf(vec!["config.allow", "config.deny"]));
    let cors = PluginSchema::new("cors", vec![("origins", texts()), ("max_age", Field::number())]);
    let descriptor = Descriptor::default().fields(&[("origins", Meaning::Origins)]);
    let cors = cors.without_consumer().described(descriptor);
    let key_auth = PluginSchema::new(
        "key-auth",
        vec![
            ("key_names", texts().required().default(json!(["apikey"]))),
            ("secret", Field::string().secret()),
        ],
    )
    .without_consumer();
    Registry::new(vec![rate_limiting, acl, cors, key_auth]).unwrap()
}

pub fn object(value: Value) -> Record {
    value.as_object().cloned().unwrap()
}

/// Runs with a context whose random bytes count up.
pub fn with_context<R>(now_ms: u64, f: impl FnOnce(&mut WriteContext<'_>) -> R) -> R {
    let mut counter = 0u128;
    let mut random = || {
        counter += 1;
        counter.to_be_bytes()
    };
    f(&mut WriteContext::new(now_ms, &mut random))
}

/// A document of the current version with these collections.
pub fn document(mut collections: Value) -> Value {
    collections["_format_version"] = json!("3.0");
    collections
}

pub fn load(collections: Value) -> Result<Document, LoadError> {
    let registry = registry();
    with_context(NOW_MS, |context| {
        Loader::new(&registry).load_value(document(collections), context)
    })
}

pub fn load_text(text: &str, dialect: Dialect) -> Result<Document, LoadError> {
    let registry = registry();
    with_context(NOW_MS, |context| {
        Loader::new(&registry)
            .dialect(dialect)
            .load_text(text, Format::Either, context)
    })
}

#[track_caller]
pub fn records(collections: Value) -> Records {
    load(collections).unwrap().into_records()
}

/// The only record of a schema with this value.
#[track_caller]
pub fn one(records: &Records, entity: &str, field: &str, value: &str) -> Record {
    let mut found = records.of(entity).filter(|(_, record)| record[field] == value);
    let (_, record) = found
        .next()
        .unwrap_or_else(|| panic!("no {entity} with {field} {value}"));
    assert!(found.next().is_none(), "two {entity} with {field} {value}");
    record
}
