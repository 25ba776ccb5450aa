//! Servers and clients for the tests of all crates. Those for TCP share no code with troop, not even an HTTP parser.
//!
//! * [`http_server`], [`origin`], [`redis`], [`redis_groups`]: servers; [`listener`] and [`received`] are for those of
//!   one test
//! * [`wire`] (blocking), [`raw_client`] (async), [`response`]: clients that send exactly what a test wrote
//! * [`http3`]: a client for HTTP/3, which has the same QUIC library as troop
//! * [`deadline`], [`ports`], [`tls_files`]: waiting, free ports, certificates
//!
//! Servers run on threads of their own, so blocking and async tests use the same. A test that needs another program
//! is marked `#[ignore = "needs NAME"]`; `./ci test --all` provides the program and runs it.

pub mod countries;
pub mod deadline;
pub mod http3;
pub mod http_server;
pub mod listener;
mod message;
pub mod name_server;
pub mod origin;
pub mod ports;
pub mod raw_client;
pub mod received;
pub mod redis;
pub mod redis_groups;
pub mod response;
pub mod seeds;
pub mod tls_files;
pub mod wire;
