//! Connections of clients: sockets, PROXY protocol, TLS, HTTP/1.1 and HTTP/2, WebSocket tunnels.

pub(crate) mod client_hello;
pub(crate) mod client_io;
pub(crate) mod client_source;
pub(crate) mod http1;
pub(crate) mod http2;
mod http2_headers;
mod http2_io;
pub(crate) mod lingering;
pub(crate) mod listener;
pub(crate) mod proxy_protocol;
pub(crate) mod tls;
pub(crate) mod tunnel;
mod websocket_over_http2;
