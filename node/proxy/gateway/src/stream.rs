//! TCP, TLS passthrough and UDP proxying. The route is found by addresses and SNI, then bytes are forwarded
//! unchanged.
//!
//! A session is closed without a response if it has no route or backend, or if a plugin rejects it; the
//! reason is in the session log.

mod session;
mod session_log;
pub(crate) mod tcp;
pub(crate) mod udp;
mod udp_listener;
