//! gRPC messages as JSON, by the `.proto` file that describes them.

pub(crate) mod frames;
mod sources;
#[cfg(test)]
pub(crate) mod tests;

use crate::transform::grpc::sources::compile;
use bytes::Bytes;
use prost_reflect::{
    DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions,
    prost::Message as _,
};
use serde_json::Value;
use std::{path::Path, sync::Arc};
use troop_plugin_api::Response;

/// Whether a server, or a proxy in front of it, failed in HTTP instead of gRPC. The body has no messages then.
pub(crate) fn is_error_page(response: &Response<'_>) -> bool {
    let content_type = response.arrived().first("content-type");
    response.status() != 200 && !content_type.is_some_and(|kind| kind.starts_with(b"application/grpc"))
}

/// The methods of all services in a file.
pub(crate) struct GrpcSchema(Vec<MethodDescriptor>);

impl GrpcSchema {
    /// Reads the file that `proto` names; `None` if it names none. A file with errors is reported with each
    /// request: other nodes may have a better one.
    pub fn load(proto: Option<&str>) -> Option<Result<Arc<Self>, String>> {
        let loaded = compile(Path::new(proto?)).map(|pool| {
            let services: Vec<_> = pool.services().collect();
            let methods = services
                .iter()
                .flat_map(|service| service.methods().collect::<Vec<_>>());
            Arc::new(GrpcSchema(methods.collect()))
        });
        Some(loaded)
    }

    pub fn methods(&self) -> impl Iterator<Item = &MethodDescriptor> {
        self.0.iter()
    }

    /// The method that a request to this path calls.
    pub fn method(&self, path: &str) -> Option<&MethodDescriptor> {
        self.methods().find(|method| path_of(method) == path)
    }
}

/// `/package.Service/Method`
pub(crate) fn path_of(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// # Errors
/// The document does not fit the message.
pub(crate) fn from_json(descriptor: &MessageDescriptor, document: &Value) -> Result<Bytes, String> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let message = DynamicMessage::deserialize_with_options(descriptor.clone(), document, &options);
    let message = message.map_err(|error| error.to_string())?;
    Ok(message.encode_to_vec().into())
}

/// Kong: fields have the names of the file, and those without a value their default.
///
/// # Errors
/// The bytes are not such a message.
pub(crate) fn to_json(descriptor: &MessageDescriptor, message: Bytes) -> Result<Vec<u8>, String> {
    let message = DynamicMessage::decode(descriptor.clone(), message);
    let message = message.map_err(|error| error.to_string())?;
    let options = SerializeOptions::new()
        .use_proto_field_name(true)
        .skip_default_fields(false)
        .stringify_64_bit_integers(false);
    let mut json = serde_json::Serializer::new(Vec::new());
    let written = message.serialize_with_options(&mut json, &options);
    written.map_err(|error| error.to_string())?;
    Ok(json.into_inner())
}
