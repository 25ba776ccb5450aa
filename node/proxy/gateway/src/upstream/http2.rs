//! HTTP/2 towards backends, for gRPC services.

pub(crate) mod pool;
pub(crate) mod request_body;
mod request_head;
pub(crate) mod response_body;
pub(crate) mod send;
