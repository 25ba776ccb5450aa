//! Plugins that change requests and responses. `grpc/` reads gRPC messages as JSON.

pub mod correlation_id;
pub(crate) mod grpc;
pub mod grpc_gateway;
pub mod grpc_web;
pub mod request_transformer;
pub mod response_transformer;
