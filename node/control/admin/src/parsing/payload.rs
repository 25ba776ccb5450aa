//! Parses request bodies: JSON, URL-encoded and multipart forms, and YAML. Form values remain strings until a schema
//! gives them a type, so a payload is converted for a specific entity type ([`Payload::record`]).

use crate::{
    error::ApiError,
    options::Options,
    parsing::{
        form,
        multipart::{self, BinaryParts},
        query,
    },
};
use bytes::Bytes;
use http::StatusCode;
use serde_json::{Map, Value};
use std::sync::LazyLock;
use troop_declarative::{PackedDocument, ReadError};
use troop_schema::{Entity, Record, Registry};

#[derive(Clone, Debug, PartialEq)]
pub enum Payload {
    Json(Record),
    /// A form body, nested according to the field names. Each value is a string, or `true` for a name without a value.
    Form(Record),
    /// An unparsed YAML body. Only a few endpoints accept YAML.
    Text(String),
    /// A JSON body sent to an endpoint that takes a declarative configuration.
    Document(PackedDocument),
}

enum Kind {
    Json,
    Form,
    Multipart,
    Yaml,
}

/// The content types of YAML.
const YAML: [&str; 4] = [
    "application/yaml",
    "application/x-yaml",
    "text/yaml",
    "text/x-yaml",
];

/// The maximum number of JSON objects in a body that is not a declarative configuration. Even a tiny object takes 700
/// bytes once it is parsed. The largest allowed batch has about 20,000 objects.
const OBJECTS_MAX: usize = 100_000;

impl Payload {
    pub fn read(content_type: Option<&str>, body: &Bytes, options: &Options) -> Result<Self, ApiError> {
        Payload::read_with(content_type, body, options, BinaryParts::Refused)
    }

    pub fn read_document(
        content_type: Option<&str>,
        body: &Bytes,
        options: &Options,
    ) -> Result<Self, ApiError> {
        if !matches!(kind(content_type, body.is_empty())?, Kind::Json) {
            return Payload::read(content_type, body, options);
        }
        let text = troop_text::decode(body);
        let text = text.map_err(|error| ApiError::bad(format!("{}: {error}", ApiError::BadJson)))?;
        match PackedDocument::from_json(&text) {
            Ok(document) => Ok(Payload::Document(document)),
            Err(ReadError::NotAnObject) => json(body, options).map(Payload::Json),
            Err(ReadError::Syntax { .. }) => Err(ApiError::BadJson),
            Err(limit) => Err(ApiError::bad(format!("{}: {limit}", ApiError::BadJson))),
        }
    }

    /// Parses the body of a request to a plugin's endpoint. Binary multipart parts are skipped, because the plugin also
    /// gets the raw body and can read uploaded files from it.
    pub fn read_for_plugin(
        content_type: Option<&str>,
        body: &Bytes,
        options: &Options,
    ) -> Result<Self, ApiError> {
        Payload::read_with(content_type, body, options, BinaryParts::Skipped)
    }

    fn read_with(
        content_type: Option<&str>,
        body: &Bytes,
        options: &Options,
        binary: BinaryParts,
    ) -> Result<Self, ApiError> {
        match kind(content_type, body.is_empty())? {
            Kind::Json => json(body, options).map(Payload::Json),
            Kind::Form => {
                let pairs = query::parse_pairs(troop_text::body_without_bom(body), options.args_max)?;
                let record = form::nest(pairs.into_iter().map(form::value_of), options.arg_depth_max)?;
                Ok(Payload::Form(record))
            }
            Kind::Multipart => {
                let fields =
                    multipart::parse(content_type.unwrap_or_default(), body, options.args_max, binary)?;
                Ok(Payload::Form(form::nest(fields, options.arg_depth_max)?))
            }
            // The text stays verbatim, because `check_hash` compares its hash with a stored one.
            Kind::Yaml => {
                let text = troop_text::decode_verbatim(body);
                let text = text.map_err(|error| ApiError::bad(format!("the request body: {error}")))?;
                Ok(Payload::Text(text.into_owned()))
            }
        }
    }

    /// Converts the payload to the fields of an `entity`. Form values get their types from the schema, and JSON is used
    /// as it is.
    pub fn record(&self, registry: &Registry, entity: &Entity) -> Record {
        match self {
            Payload::Json(record) => record.clone(),
            Payload::Form(record) => with_typed_ttl(entity, registry.infer(entity, record.clone())),
            Payload::Text(_) | Payload::Document(_) => Record::new(),
        }
    }

    pub fn fields(&self) -> &Record {
        static NONE: LazyLock<Record> = LazyLock::new(Record::new);
        match self {
            Payload::Json(record) | Payload::Form(record) => record,
            Payload::Document(document) => document.members(),
            Payload::Text(_) => LazyLock::force(&NONE),
        }
    }

    /// Adds a field unless the client sent it.
    pub fn with_default(&self, name: &str, value: Value) -> Payload {
        let mut payload = self.clone();
        if let Payload::Json(record) | Payload::Form(record) = &mut payload {
            record.entry(name).or_insert(value);
        }
        payload
    }
}

/// Refuses JSON with more than [`OBJECTS_MAX`] objects or `values_max` values, before it is parsed.
fn check_counts(text: &[u8], values_max: usize) -> Result<(), ApiError> {
    if text.len() < OBJECTS_MAX.min(values_max) {
        return Ok(());
    }
    let (mut objects, mut values) = (0, 0);
    let (mut is_quoted, mut is_escaped) = (false, false);
    for byte in text {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_quoted,
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'{' => {
                objects += 1;
                values += 1;
            }
            // Each value inside a list or an object follows its opening bracket or a comma.
            b'[' | b',' => values += 1,
            _ => {}
        }
    }
    let text = if objects > OBJECTS_MAX {
        format!("the body has {objects} JSON objects; the limit is {OBJECTS_MAX}")
    } else if values > values_max {
        format!("the body has {values} JSON values; with this node's memory_limit, the limit is {values_max}")
    } else {
        return Ok(());
    };
    Err(ApiError::other(StatusCode::PAYLOAD_TOO_LARGE, text))
}

/// Rejects a body that has a field which is not in `known`. Otherwise a misspelled field would be silently ignored.
///
/// # Errors
/// Returns a message with the unknown field and the list of known fields.
pub(crate) fn check_names(body: &Record, known: &[&str]) -> Result<(), String> {
    match body.keys().find(|name| !known.contains(&name.as_str())) {
        Some(unknown) => Err(format!("{unknown}: unknown; expected {}", known.join(", "))),
        None => Ok(()),
    }
}

impl Default for Payload {
    fn default() -> Self {
        Payload::Form(Map::new())
    }
}

/// Converts a form's `ttl` value to a number. The schema's type inference does not do that, because `ttl` is not a
/// schema field.
fn with_typed_ttl(entity: &Entity, mut record: Record) -> Record {
    if entity.has_ttl()
        && let Some(Value::String(text)) = record.get("ttl")
    {
        let typed = match Registry::infer_number(text) {
            Some(number) => Value::Number(number),
            None if text.is_empty() => Value::Null,
            None => Value::String(text.clone()), // validation reports the error
        };
        record.insert("ttl".into(), typed);
    }
    record
}

/// Determines the body format from the content type. Kong: the match is a case-sensitive prefix match, so
/// `application/json-patch+json` is accepted and `APPLICATION/JSON` is not.
fn kind(content_type: Option<&str>, is_empty: bool) -> Result<Kind, ApiError> {
    let Some(content_type) = content_type else {
        return if is_empty {
            Ok(Kind::Form)
        } else {
            Err(ApiError::UnsupportedMediaType)
        };
    };
    let starts = |prefix| content_type.starts_with(prefix);
    if starts("application/json") {
        Ok(Kind::Json)
    } else if YAML.iter().any(|yaml| starts(yaml)) {
        Ok(Kind::Yaml)
    } else if starts("multipart/form-data") {
        Ok(Kind::Multipart)
    } else if starts("application/x-www-form-urlencoded") || (content_type.is_empty() && is_empty) {
        Ok(Kind::Form)
    } else {
        Err(ApiError::UnsupportedMediaType)
    }
}

/// Parses a JSON body into an object. The parser limits nesting to 127 levels, keeps the last of duplicate keys, and
/// reads very large numbers with the precision of a double.
///
/// Kong: `[]` and `{}` are the same empty table, and an array becomes an object with the keys `1`, `2`, and so on.
fn json(body: &Bytes, options: &Options) -> Result<Record, ApiError> {
    let text = troop_text::decode(body);
    let text = text.map_err(|error| ApiError::bad(format!("{}: {error}", ApiError::BadJson)))?;
    check_counts(text.as_bytes(), options.json_values_max)?;
    match serde_json::from_str(&text) {
        Ok(Value::Object(record)) => Ok(record),
        Ok(Value::Array(elements)) => {
            let numbered = elements.into_iter().zip(1..);
            Ok(numbered
                .map(|(element, number): (Value, u32)| (number.to_string(), element))
                .collect())
        }
        _ => Err(ApiError::BadJson),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(content_type: Option<&str>, body: &str) -> Result<Payload, ApiError> {
        Payload::read(
            content_type,
            &Bytes::copy_from_slice(body.as_bytes()),
            &Options::default(),
        )
    }

    #[test]
    fn too_many_objects_are_refused_and_braces_in_strings_are_none() {
        let check = |body: String| check_counts(body.as_bytes(), usize::MAX);
        let list = |objects: usize| format!("[{}1]", "{},".repeat(objects));
        assert!(check(list(OBJECTS_MAX)).is_ok());
        assert!(check(list(OBJECTS_MAX + 1)).is_err());
        assert!(check(json!({"a": format!("\"{}", list(OBJECTS_MAX + 1))}).to_string()).is_ok());
    }

    #[test]
    fn too_many_values_are_refused_by_every_reader_of_json() {
        let options = Options {
            json_values_max: 4,
            ..Options::default()
        };
        for read in [Payload::read, Payload::read_for_plugin, Payload::read_document] {
            let status = |body: &'static str| {
                let read = read(Some("application/json"), &body.into(), &options);
                read.err().map(|error| error.status().as_u16())
            };
            assert_eq!(status(r#"[1,"a,b,[c",{"d":2}]"#), None);
            assert_eq!(status("[1,2,3,4,5]"), Some(413));
            assert_eq!(status("[[[[[1]]]]]"), Some(413));
        }
    }

    #[track_caller]
    fn check_json(body: &str, expected: Option<Value>) {
        let seen = read(Some("application/json"), body)
            .ok()
            .map(|p| Value::Object(p.fields().clone()));
        assert_eq!(seen, expected, "{body}");
    }

    #[test]
    fn json_becomes_a_record_or_is_refused() {
        check_json(r#"{"a":1,"a":2}"#, Some(json!({"a": 2})));
        check_json("\u{feff}{}", Some(json!({})));
        check_json("[]", Some(json!({})));
        check_json("[5]", Some(json!({"1": 5})));
        check_json(
            r#"{"n":1e20,"m":99999999999999999999999}"#,
            Some(json!({"n": 1e20, "m": 1e23})),
        );
        for broken in ["", "{", "null", "5", "\"x\"", "{\"a\":}", "{} trailing"] {
            check_json(broken, None);
        }
        check_json(&format!("{}1{}", "[".repeat(500), "]".repeat(500)), None);
    }

    #[test]
    fn the_content_type_is_a_case_sensitive_prefix() {
        for good in ["application/json; charset=utf-8", "application/json-patch+json"] {
            assert!(read(Some(good), "{}").is_ok(), "{good}");
        }
        for bad in ["APPLICATION/JSON", "text/plain", "", "application/xml"] {
            assert!(
                matches!(read(Some(bad), "{}"), Err(ApiError::UnsupportedMediaType)),
                "{bad}"
            );
        }
        assert!(matches!(read(None, "{}"), Err(ApiError::UnsupportedMediaType)));
        assert_eq!(read(None, "").unwrap(), Payload::default());
    }

    #[test]
    fn forms_of_both_kinds_are_nested() {
        let expected = json!({"config": {"a": "1"}});
        let form = read(Some("application/x-www-form-urlencoded"), "config.a=1").unwrap();
        let parts = "--X\r\nContent-Disposition: form-data; name=\"config.a\"\r\n\r\n1\r\n--X--";
        let multipart = read(Some("multipart/form-data; boundary=X"), parts).unwrap();
        assert_eq!(Value::Object(form.fields().clone()), expected);
        assert_eq!(multipart, form);
    }
}
