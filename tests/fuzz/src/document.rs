//! Configuration documents are refused with reasons, or they load, export and load again to the same records.

use serde_json::Value;
use std::sync::LazyLock;
use troop_declarative::{Dialect, Export, Format, Loader, Records};
use troop_schema::{Field, PluginSchema, Registry, WriteContext};

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    let fields = vec![
        ("key_names", Field::array(Field::string())),
        ("limits", Field::map(Field::string(), Field::number().gt(0))),
    ];
    Registry::new(vec![PluginSchema::new("key-auth", fields)]).expect("plugin names are unique")
});

pub fn check(bytes: &[u8]) {
    let Some((first, text)) = bytes.split_first() else {
        return;
    };
    let Ok(text) = std::str::from_utf8(text) else {
        return;
    };
    let dialect = if first % 2 == 0 {
        Dialect::Kong
    } else {
        Dialect::Deck
    };
    let Some(records) = load(text, dialect) else {
        return;
    };
    let exported = Export::new(&REGISTRY, &records).to_yaml();
    let again = load(&exported, Dialect::Kong);
    assert_eq!(
        again.map(|records| whole_numbers(records.to_json())),
        Some(whole_numbers(records.to_json())),
        "the export loads to other records: {exported}"
    );
}

/// `serde_json` distinguishes `1` and `1.0`. Whole numbers are written without a fraction.
fn whole_numbers(value: Value) -> Value {
    match value {
        Value::Number(number) => number.as_f64().map_or(Value::Null, Value::from),
        Value::Array(list) => list.into_iter().map(whole_numbers).collect(),
        Value::Object(map) => map
            .into_iter()
            .map(|(name, value)| (name, whole_numbers(value)))
            .collect(),
        other => other,
    }
}

fn load(text: &str, dialect: Dialect) -> Option<Records> {
    let mut ids = 0u128;
    let mut random = || {
        ids += 1;
        ids.to_be_bytes()
    };
    let mut context = WriteContext::new(1_700_000_000_000, &mut random);
    let loader = Loader::new(&REGISTRY).dialect(dialect);
    let document = loader.load_text(text, Format::Either, &mut context).ok()?;
    Some(document.into_records())
}
