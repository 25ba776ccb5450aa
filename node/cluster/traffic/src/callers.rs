//! Tracks the top callers: consumers and client addresses. There can be any number of client addresses, so only the
//! heaviest callers are kept, together with a bound on the error of their counts.

mod bursts;
mod history;
mod summary;
#[cfg(test)]
mod tests;

pub(crate) use bursts::add_callers;
pub(crate) use history::{CallerAnswer, CallerHistory, CallerSlice, report};
