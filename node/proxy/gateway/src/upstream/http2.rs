//! The HTTP/2 client for connections to backends, which gRPC services use.

mod liveness;
pub(crate) mod pool;
pub(crate) mod request_body;
mod request_head;
pub(crate) mod response_body;
pub(crate) mod send;
