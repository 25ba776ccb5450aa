//! Converts Protobuf messages to and from JSON.

use super::kong_json;
use bytes::Bytes;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions, prost::Message as _,
};
use serde::Deserialize;
use serde_json::{Map, Value};
use troop_plugins_shared::json_object::JsonObject;
use troop_schema::Field;

/// Whether responses use the standard JSON mapping of Protobuf or Kong's variant.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum JsonFormat {
    #[default]
    Protobuf,
    Kong,
}

impl JsonFormat {
    pub fn field() -> Field {
        Field::string()
            .one_of(["protobuf", "kong"])
            .default("protobuf")
            .unlisted()
            .describe(
                "Format of Protobuf's timestamps, durations, field masks and wrapper types in JSON \
                 responses. `protobuf` is the standard JSON mapping, and `kong` matches Kong's output.",
            )
    }
}

/// Encodes a JSON document as a Protobuf message.
///
/// # Errors
/// Fails if the document does not match the message type.
pub(crate) fn from_json(descriptor: &MessageDescriptor, document: &Value) -> Result<Bytes, String> {
    // Remove unknown fields first. The library's option to ignore unknown fields would also ignore unknown enum names.
    let document = with_known_fields(descriptor, document.clone());
    let message = DynamicMessage::deserialize(descriptor.clone(), document);
    let message = message.map_err(|error| error.to_string())?;
    Ok(message.encode_to_vec().into())
}

/// Converts a Protobuf message to JSON. Kong: fields use their names from the `.proto` file, and unset fields are
/// written with their default values.
///
/// # Errors
/// Fails if the bytes are not a valid message of this type.
pub(crate) fn to_json(
    descriptor: &MessageDescriptor,
    message: Bytes,
    format: JsonFormat,
) -> Result<Vec<u8>, String> {
    field_to_json(descriptor, message, &[], format)
}

/// Like `to_json`, but converts only the nested field at the path `fields`. An unset field yields its default value.
pub(crate) fn field_to_json(
    descriptor: &MessageDescriptor,
    message: Bytes,
    fields: &[FieldDescriptor],
    format: JsonFormat,
) -> Result<Vec<u8>, String> {
    let message = DynamicMessage::decode(descriptor.clone(), message);
    let mut message = message.map_err(|error| error.to_string())?;
    let Some((field, outer)) = fields.split_last() else {
        return written(&message, format);
    };
    for field in outer {
        let inner = message.get_field(field).as_message().cloned();
        message = inner.ok_or_else(|| format!("{} is no message", field.name()))?;
    }
    let mut holder = DynamicMessage::new(field.parent_message().clone());
    holder.set_field(field, message.get_field(field).into_owned());
    let object = JsonObject::read(&written(&holder, format)?.into());
    let value = object.as_ref().and_then(|object| object.value(field.name()));
    value
        .map(<[u8]>::to_vec)
        .ok_or_else(|| format!("{} has no JSON", field.name()))
}

fn written(message: &DynamicMessage, format: JsonFormat) -> Result<Vec<u8>, String> {
    let options = SerializeOptions::new()
        .use_proto_field_name(true)
        .skip_default_fields(false)
        .stringify_64_bit_integers(false);
    if format == JsonFormat::Kong {
        let json = message.serialize_with_options(serde_json::value::Serializer, &options);
        let mut json = json.map_err(|error| error.to_string())?;
        kong_json::from_standard(message, &mut json);
        return Ok(json.to_string().into_bytes());
    }
    let mut json = serde_json::Serializer::new(Vec::new());
    let written = message.serialize_with_options(&mut json, &options);
    written.map_err(|error| error.to_string())?;
    Ok(json.into_inner())
}

/// Finds a field by its name in the `.proto` file or by its JSON name.
pub(crate) fn field_named(descriptor: &MessageDescriptor, name: &str) -> Option<FieldDescriptor> {
    let by_name = descriptor.get_field_by_name(name);
    by_name.or_else(|| descriptor.get_field_by_json_name(name))
}

/// Renames the members of a JSON document to their names in the `.proto` file. Kong: members that are not fields of the
/// message are dropped.
pub(crate) fn with_known_fields(descriptor: &MessageDescriptor, document: Value) -> Value {
    match document {
        // Well-known types, such as `Struct`, have a special JSON form.
        well_known if descriptor.package_name() == "google.protobuf" => {
            kong_json::to_standard(descriptor.name(), &well_known).unwrap_or(well_known)
        }
        // Kong: `[]` is accepted for `{}`, because both are the same empty table in Lua.
        Value::Array(values) if values.is_empty() => Map::new().into(),
        Value::Object(members) => {
            let known =
                members
                    .into_iter()
                    .filter_map(|(name, value)| match field_named(descriptor, &name) {
                        Some(field) => Some((field.name().to_owned(), of_field(&field, value))),
                        None => descriptor
                            .get_extension_by_json_name(&name)
                            .map(|_| (name, value)),
                    });
            known.collect::<Map<_, _>>().into()
        }
        other => other,
    }
}

fn of_field(field: &FieldDescriptor, value: Value) -> Value {
    match (field.kind(), value) {
        (Kind::Message(entry), Value::Object(members)) if field.is_map() => {
            let kind = entry.map_entry_value_field().kind();
            let members = members
                .into_iter()
                .map(|(key, value)| (key, of_kind(&kind, value)));
            members.collect::<Map<_, _>>().into()
        }
        (_, Value::Object(members)) if field.is_list() && members.is_empty() => Value::Array(Vec::new()),
        (kind, Value::Array(values)) if field.is_list() => {
            values.into_iter().map(|value| of_kind(&kind, value)).collect()
        }
        (kind, value) => of_kind(&kind, value),
    }
}

/// Normalizes one value of the given type. An enum's number may be given as a string, because all values in URLs are
/// strings.
fn of_kind(kind: &Kind, value: Value) -> Value {
    match (kind, value) {
        (Kind::Message(descriptor), value) => with_known_fields(descriptor, value),
        (Kind::Enum(_), Value::String(text)) => text.parse::<i32>().map_or(Value::String(text), Value::from),
        (_, value) => value,
    }
}
