//! The `log` phase and everything else that records a request: traffic counts, spans and the lines of `troop tail`.

mod cause;
mod cors_check;
pub(crate) mod counting;
pub(crate) mod exchange_log;
mod internal_redirects;
pub(crate) mod refused_head;
mod spans;
mod tail_line;
pub(crate) mod trace;
