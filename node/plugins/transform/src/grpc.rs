//! gRPC messages as JSON, by the `.proto` file that describes them.

pub(crate) mod frames;
pub(crate) mod json_response;
mod kong_json;
pub(crate) mod messages;
mod sources;
pub(crate) mod status;
#[cfg(test)]
pub(crate) mod tests;

use crate::grpc::sources::compile;
use prost_reflect::MethodDescriptor;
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
