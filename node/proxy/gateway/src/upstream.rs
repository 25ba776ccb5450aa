//! Sends requests to backends: picks a backend, opens or reuses a connection, sends the request and reads the response.
//! `retry` decides whether another attempt follows.
//!
//! HTTP/1.1 uses a custom codec, because retries depend on whether any byte of the request was sent before a connection
//! broke. It also saves a task, two channels and a copy of the head per request.

pub(crate) mod attempt;
pub(crate) mod attempt_log;
pub(crate) mod connect;
pub(crate) mod context;
pub(crate) mod forward_proxy;
pub(crate) mod http1;
pub(crate) mod http2;
pub(crate) mod io;
pub(crate) mod large_reads;
pub(crate) mod picker;
pub(crate) mod pinning;
pub(crate) mod pool;
pub(crate) mod proxy_protocol;
pub(crate) mod retry;
pub(crate) mod sent_requests;
pub(crate) mod server_names;
mod tls_by_names;
pub(crate) mod upload_counter;
