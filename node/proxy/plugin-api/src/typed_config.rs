//! Reads a stored configuration into a struct. Errors name the field, and never a value, which may be a secret.

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer as _, MapAccess, Visitor,
};
use serde_json::Value;
use std::{fmt::Display, slice};
use thiserror::Error;
use troop_schema::{PluginSchema, Record};

#[derive(Debug, Error)]
#[error("{field}: {reason}")]
pub(crate) struct FieldError {
    pub field: &'static str,
    pub reason: &'static str,
}

impl de::Error for FieldError {
    fn custom<T: Display>(_with_value: T) -> Self {
        FieldError {
            field: "config",
            reason: "cannot be read into a struct",
        }
    }
}

/// `schema` is only called if the record lacks a field, as one does that was stored before the field existed.
pub(crate) fn read<T: DeserializeOwned>(
    record: &Record,
    schema: &dyn Fn() -> PluginSchema,
) -> Result<T, FieldError> {
    T::deserialize(Fields {
        record,
        schema,
        names: [].iter(),
        current: "config",
    })
}

/// Hands out the fields that the struct asks for.
struct Fields<'a> {
    record: &'a Record,
    schema: &'a dyn Fn() -> PluginSchema,
    names: slice::Iter<'static, &'static str>,
    current: &'static str,
}

impl Fields<'_> {
    fn value(&self) -> Option<Value> {
        self.record.get(self.current).cloned().or_else(|| {
            let document = (self.schema)().config_document();
            let mut fields = document["fields"].as_array()?.iter();
            Some(fields.find_map(|field| field.get(self.current))?["default"].clone())
        })
    }
}

impl<'de> Deserializer<'de> for Fields<'_> {
    type Error = FieldError;

    fn deserialize_struct<V: Visitor<'de>>(
        mut self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FieldError> {
        self.names = fields.iter();
        visitor.visit_map(self)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, FieldError> {
        Err(de::Error::custom("no struct"))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = FieldError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, FieldError> {
        let Some(&name) = self.names.next() else {
            return Ok(None);
        };
        self.current = name;
        seed.deserialize(name.into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, FieldError> {
        let field = self.current;
        let error = |reason| FieldError { field, reason };
        let value = self
            .value()
            .ok_or_else(|| error("is not in the plugin's schema"))?;
        let reason = match value {
            Value::Null => "missing",
            _ => "has another type or range than the plugin reads",
        };
        seed.deserialize(value).map_err(|_| error(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use serde_json::json;
    use troop_schema::Field;

    #[derive(Debug, Deserialize, PartialEq)]
    struct Options {
        port: u16,
        realm: Option<String>,
    }

    fn check<T: DeserializeOwned>(stored: Value) -> Result<T, String> {
        let schema = || {
            let fields = vec![("port", Field::integer().default(80)), ("realm", Field::string())];
            PluginSchema::new("example", fields)
        };
        read(stored.as_object().expect("an object"), &schema).map_err(|error| error.to_string())
    }

    #[test]
    fn a_field_that_is_newer_than_the_record_has_its_default() {
        let options = |port, realm: Option<&str>| {
            let realm = realm.map(str::to_owned);
            Ok(Options { port, realm })
        };
        assert_eq!(
            check(json!({"port": 1, "realm": "r", "other": 2})),
            options(1, Some("r"))
        );
        assert_eq!(check(json!({})), options(80, None));
    }

    #[test]
    fn an_optional_field_that_the_schema_lacks_is_an_error() {
        #[derive(Debug, Deserialize, PartialEq)]
        struct Misspelt {
            relam: Option<String>,
        }
        let error = "relam: is not in the plugin's schema".to_owned();
        assert_eq!(check::<Misspelt>(json!({"realm": "r"})), Err(error));
    }

    #[test]
    fn an_error_names_the_field_and_not_its_value() {
        for (port, error) in [
            (
                json!("secret"),
                "port: has another type or range than the plugin reads",
            ),
            (
                json!(70_000),
                "port: has another type or range than the plugin reads",
            ),
            (json!(null), "port: missing"),
        ] {
            assert_eq!(check::<Options>(json!({"port": port})), Err(error.to_owned()));
        }
    }
}
