//! The HTTP/1.1 client for connections to backends.
//!
//! hyper's client is not used, because its header map hashes and copies every header. The measurement is in
//! `docs/internals/decisions/0012-an-http1-codec-of-our-own.md`.

pub(crate) mod connection;
pub(crate) mod early_refusal;
pub(crate) mod request_body;
pub(crate) mod request_head;
pub(crate) mod response_body;
pub(crate) mod response_head;
pub(crate) mod send;
pub(crate) mod spooled_body;
