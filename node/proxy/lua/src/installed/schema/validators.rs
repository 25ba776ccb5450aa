//! Kong: validators get the very tables that are stored, and plugins use that to encrypt a password. Validation here
//! changes nothing, since stored records are validated too. So they run once more for a write, as a conversion.

use super::functions::Functions;
use mlua::{Result, Table};
use serde_json::Value as Json;
use troop_schema::{Conversion, Convert, Field, Kind, MASK, Record, Shape};

/// Keeps what the validators of `schema` write into the fields of `shape`. `None` if they get no table.
pub(super) fn conversion(
    functions: &Functions<'_>,
    schema: &Table,
    shape: Shape,
) -> Result<Option<Conversion>> {
    let Some(function) = functions.made_if_needed(include_str!("validators.lua"), schema)? else {
        return Ok(None);
    };
    let validated = shape.fields().map(|(name, _)| name).collect();
    let convert = move |record: &Record| -> std::result::Result<Record, String> {
        let old = Json::Object(record.clone());
        let mut changed = record_of(&shape, &old, function.expand(&old)?);
        changed.retain(|name, value| record.get(name) != Some(&*value));
        Ok(changed)
    };
    Ok(Some(Conversion {
        validated,
        on_write: Some(Convert::new(convert)),
        ..Conversion::default()
    }))
}

/// A member that is no field is left out: it would make the stored record invalid.
fn record_of(shape: &Shape, old: &Json, mut new: Record) -> Record {
    let members = shape.fields().filter_map(|(name, field)| {
        let value = new.remove(name).or_else(|| old.get(name).map(|_| Json::Null))?;
        Some((name.to_owned(), value_of(field, &old[name], value)))
    });
    members.collect()
}

/// Restores what Lua does not know: empty lists, integers beyond a double, and that a mask stands for the stored value.
fn value_of(field: &Field, old: &Json, new: Json) -> Json {
    match (field.kind(), new) {
        _ if *old == MASK => old.clone(),
        (_, Json::Number(number)) if number.as_f64() == old.as_f64() => old.clone(),
        (Kind::Record(shape), Json::Object(members)) => record_of(shape, old, members).into(),
        (Kind::Array(_) | Kind::Set(_), Json::Object(members)) if members.is_empty() => {
            Json::Array(Vec::new())
        }
        (Kind::Array(inner) | Kind::Set(inner), Json::Array(list)) => {
            let elements = list.into_iter().enumerate();
            elements
                .map(|(at, value)| value_of(inner, &old[at], value))
                .collect()
        }
        (Kind::Map(_, inner), Json::Object(mut members)) => {
            for (key, value) in &mut members {
                *value = value_of(inner, &old[key], value.take());
            }
            members.into()
        }
        (_, new) => new,
    }
}
