//! Handles client connections: sockets, PROXY protocol, TLS, HTTP/1.1, HTTP/2, HTTP/3 and WebSocket tunnels.

pub(crate) mod client_hello;
pub(crate) mod client_io;
pub(crate) mod client_source;
mod field_coding;
pub(crate) mod http1;
pub(crate) mod http2;
pub(crate) mod http3;
pub(crate) mod lingering;
pub(crate) mod listener;
mod multiplexed;
pub(crate) mod proxy_protocol;
mod stream_request;
mod stream_resets;
mod stream_response;
pub(crate) mod tls;
pub(crate) mod tunnel;
mod websocket_frames;
