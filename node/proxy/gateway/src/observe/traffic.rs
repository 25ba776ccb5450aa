//! Counts traffic by service, route and target. Each worker counts in a separate [`table`], and sends the contents to
//! the [`collector`] twice a second.

pub(crate) mod collector;
mod hangs;
pub(crate) mod probes;
pub(crate) mod table;
pub(crate) mod usage;
