//! The server's side of HTTP/3 (RFC 9114) and QPACK (RFC 9204) on top of `quinn`, which implements QUIC. The crate h3 is
//! not used, because it buffers frames of any length and its QPACK is slow
//! (`docs/internals/decisions/0034-http3-on-quinn.md`).

pub(crate) mod connection;
mod control;
pub(crate) mod endpoint;
pub(crate) mod errors;
pub(crate) mod frames;
mod incomplete_frames;
pub(crate) mod qpack;
mod request_body;
pub(crate) mod request_head;
mod steering;
mod stream;
mod transport;
mod windows;
