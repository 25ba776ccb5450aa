//! The certificates of listeners, and the verification of clients.

pub(crate) mod client_authorities;
pub(crate) mod client_certificates;
pub(crate) mod listener_tls;
