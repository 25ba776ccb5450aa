//! Deserializes a stored plugin configuration into a struct. Errors name the field but never its value, which may be a
//! secret.

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor,
    value::{MapDeserializer, SeqDeserializer},
};
use serde_json::Value;
use std::{cell::OnceCell, fmt::Display, slice};
use thiserror::Error;
use troop_schema::{Field, Kind, PluginSchema, Record, Shape, tidy};

const MISSING: &str = "missing";
const MISTYPED: &str = "has another type or range than the plugin reads";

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

    fn missing_field(field: &'static str) -> Self {
        let reason = MISSING;
        FieldError { field, reason }
    }
}

/// Deserializes a configuration. `schema` is called only when a default is needed, for a field that is null, not
/// stored, or newer than the record.
pub(crate) fn read<T: DeserializeOwned>(
    record: &Record,
    schema: &dyn Fn() -> PluginSchema,
) -> Result<T, FieldError> {
    let built = OnceCell::new();
    T::deserialize(Fields::new(record, Place::Config(&built, schema)))
}

pub(crate) fn read_without_schema<T: DeserializeOwned>(record: &Record) -> Result<T, FieldError> {
    T::deserialize(Fields::new(record, Place::Unknown))
}

/// The position of a value in the schema, which is used to look up its default.
#[derive(Clone, Copy)]
enum Place<'a> {
    Unknown,
    Config(&'a OnceCell<PluginSchema>, &'a dyn Fn() -> PluginSchema),
    Member(&'a Place<'a>, &'static str),
    /// An element of a list or a map.
    Element(&'a Place<'a>),
}

impl<'a> Place<'a> {
    fn field(self) -> Option<&'a Field> {
        match self {
            Place::Unknown | Place::Config(..) => None,
            Place::Member(record, name) => record.member(name),
            Place::Element(collection) => match collection.field()?.kind() {
                Kind::Array(element) | Kind::Set(element) | Kind::Map(_, element) => Some(element.as_ref()),
                _ => None,
            },
        }
    }

    fn member(self, name: &str) -> Option<&'a Field> {
        self.shape()?
            .fields()
            .find(|(field_name, _)| *field_name == name)
            .map(|(_, field)| field)
    }

    /// Returns the defaults of those members that turn a protection on.
    fn protective_defaults(self) -> Vec<(&'static str, &'a Value)> {
        let fields = self.shape().into_iter().flat_map(Shape::fields);
        fields
            .filter_map(|(name, field)| Some((name, field.protective_default()?)))
            .collect()
    }

    fn shape(self) -> Option<&'a Shape> {
        match self {
            Place::Config(built, build) => Some(built.get_or_init(build).config()),
            _ => match self.field()?.kind() {
                Kind::Record(shape) => Some(shape.as_ref()),
                _ => None,
            },
        }
    }
}

/// A deserializer that yields the fields of a record that the target struct declares.
struct Fields<'a> {
    record: &'a Record,
    place: Place<'a>,
    names: slice::Iter<'static, &'static str>,
    current: (&'static str, &'a Value),
    /// They are collected at the first null, because a search for each null would take quadratic time.
    protective_defaults: Option<Vec<(&'static str, &'a Value)>>,
}

impl<'a> Fields<'a> {
    fn new(record: &'a Record, place: Place<'a>) -> Self {
        Fields {
            record,
            place,
            names: [].iter(),
            current: ("config", &Value::Null),
            protective_defaults: None,
        }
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
        let (record, place) = (self.record, self.place);
        for &field in &mut self.names {
            let default = || Some(place.member(field)?.declared_default().unwrap_or(&Value::Null));
            // Null would otherwise be read as false or as an empty list, and turn a protection off.
            let stored = record.get(field).map(|value| match value {
                Value::Null => {
                    let defaults = self
                        .protective_defaults
                        .get_or_insert_with(|| place.protective_defaults());
                    let found = defaults.iter().find(|(name, _)| *name == field);
                    found.map_or(value, |(_, default)| *default)
                }
                value => value,
            });
            if let Some(value) = stored.or_else(default) {
                self.current = (field, value);
                return seed.deserialize(field.into_deserializer()).map(Some);
            }
            // Only at the top level is an unknown field an error. In nested values the name may be an alias, or the
            // value may be free-form JSON.
            if matches!(place, Place::Config(..)) {
                let reason = "is not in the plugin's schema";
                return Err(FieldError { field, reason });
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, FieldError> {
        let (field, value) = self.current;
        let reason = if value.is_null() { MISSING } else { MISTYPED };
        seed.deserialize(Lenient(value, Place::Member(&self.place, field)))
            .map_err(|_| FieldError { field, reason })
    }
}

/// A deserializer that reads null as false, as an empty collection or as the default, and a number without a fraction
/// as an integer.
struct Lenient<'a>(&'a Value, Place<'a>);

impl Lenient<'_> {
    /// Replaces null with the schema's default, for types that have no empty value.
    fn or_default(self) -> Self {
        let field = self.0.is_null().then(|| self.1.field()).flatten();
        Lenient(field.and_then(Field::declared_default).unwrap_or(self.0), self.1)
    }
}

impl IntoDeserializer<'_, FieldError> for Lenient<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! scalars {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
            self.or_default().deserialize_any(visitor)
        }
    )*};
}

macro_rules! integers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
            // Integer keys of a map arrive as strings, so parse them.
            match self.0.as_str().and_then(|text| text.parse().ok()) {
                Some(integer) => visitor.visit_i64(integer),
                None => self.or_default().deserialize_any(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Lenient<'_> {
    type Error = FieldError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        let mut value = self.0.clone();
        if value.is_number() {
            tidy(&mut value);
        }
        value.deserialize_any(visitor).map_err(de::Error::custom)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        match self.0 {
            Value::Null => visitor.visit_bool(false),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        if !self.0.is_null() && !self.0.is_array() {
            return self.deserialize_any(visitor);
        }
        let place = Place::Element(&self.1);
        let elements = self.0.as_array().into_iter().flatten();
        visitor.visit_seq(SeqDeserializer::new(elements.map(|value| Lenient(value, place))))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        if !self.0.is_null() && !self.0.is_object() {
            return self.deserialize_any(visitor);
        }
        let place = Place::Element(&self.1);
        let entries = self.0.as_object().into_iter().flatten();
        let entries: Vec<_> = entries
            .map(|(key, value)| (Value::from(key.as_str()), value))
            .collect();
        let lenient = entries
            .iter()
            .map(|(key, value)| (Lenient(key, Place::Unknown), Lenient(value, place)));
        visitor.visit_map(MapDeserializer::new(lenient))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FieldError> {
        match self.0 {
            Value::Null => Fields::new(&Record::new(), self.1).deserialize_struct(name, fields, visitor),
            Value::Object(record) => Fields::new(record, self.1).deserialize_struct(name, fields, visitor),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, FieldError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FieldError> {
        let value = self.or_default().0.clone();
        value
            .deserialize_enum(name, variants, visitor)
            .map_err(de::Error::custom)
    }

    scalars! { deserialize_f32 deserialize_f64 deserialize_str deserialize_string }
    integers! { deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 }
    integers! { deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 }

    serde::forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use serde_json::json;
    use std::collections::BTreeMap;

    #[derive(Debug, Deserialize, PartialEq)]
    struct Options {
        port: u16,
        realm: Option<String>,
    }

    fn check<T: DeserializeOwned>(stored: Value) -> Result<T, String> {
        let schema = || {
            let mut fields = vec![("port", Field::integer().default(80)), ("realm", Field::string())];
            let rule = Field::record(vec![
                ("server", Field::record(fields.clone())),
                ("is_on", Field::boolean()),
                ("names", Field::array(Field::string())),
                ("statuses", Field::map(Field::string(), Field::number())),
                ("weight", Field::integer().default(7).unlisted()),
            ]);
            fields.push(("rules", Field::array(rule)));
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
    fn nulls_whole_floats_and_absent_fields_are_read_at_any_depth() {
        #[derive(Deserialize)]
        struct Rules {
            rules: Vec<Rule>,
        }
        #[derive(Deserialize)]
        struct Rule {
            server: Options,
            is_on: bool,
            names: Vec<String>,
            statuses: BTreeMap<u16, u16>,
            weight: u8,
        }
        let nulls = json!({"server": null, "is_on": null, "names": null, "statuses": null});
        let floats = json!({"server": {"port": 1.0}, "statuses": {"404": 200.0}});
        let Rules { rules } = check(json!({"rules": [nulls, {}, floats]})).expect("rules");
        for rule in &rules[..2] {
            assert_eq!((rule.server.port, rule.is_on, rule.weight), (80, false, 7));
            assert!(rule.names.is_empty() && rule.statuses.is_empty());
        }
        assert_eq!((rules[2].server.port, rules[2].statuses[&404]), (1, 200));
        assert!(check::<Rules>(json!({"rules": [{"weight": 1.5}]})).is_err());
    }

    #[test]
    fn null_stands_for_the_default_where_a_value_is_needed() {
        #[derive(Debug, Deserialize, PartialEq)]
        struct Needed {
            realm: String,
        }
        assert_eq!(
            check::<Options>(json!({"port": null})).map(|read| read.port),
            Ok(80)
        );
        assert_eq!(
            check::<Needed>(json!({"realm": null})),
            Err("realm: missing".to_owned())
        );
    }

    #[test]
    fn null_leaves_a_protection_on() {
        #[derive(Debug, Deserialize, PartialEq)]
        struct Switches {
            verify: bool,
            check: Option<bool>,
            claims: Vec<String>,
            greet: bool,
        }
        let schema = || {
            let on = || Field::boolean().default(true);
            let claims = Field::array(Field::string()).default(json!(["exp"]));
            let fields = vec![
                ("verify", on().protects_when(true)),
                ("check", on().access(troop_schema::Access::CHECKS)),
                ("claims", claims.protects_when(json!(["exp"]))),
                ("greet", on()),
            ];
            PluginSchema::new("example", fields)
        };
        let nulls = json!({"verify": null, "check": null, "claims": null, "greet": null});
        let expected = Switches {
            verify: true,
            check: Some(true),
            claims: vec!["exp".to_owned()],
            greet: false,
        };
        let found = read::<Switches>(nulls.as_object().expect("an object"), &schema);
        assert_eq!(found.ok(), Some(expected));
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
        ] {
            assert_eq!(check::<Options>(json!({"port": port})), Err(error.to_owned()));
        }
    }
}
