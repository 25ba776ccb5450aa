//! Decides on guarded changes ([`troop_writer::guards`]): which routes a change touches, whether their clients have
//! lost successes, and the write that ends its guard.

mod comparison;
mod confidence;
mod counts;
mod ending;
mod evidence;
mod judge;
mod measures;
mod moves;
mod observation;
mod plugin_secrets;
mod preview;
mod rates;
mod refused_undos;
mod revocations;
mod rollout;
mod silence;
mod stages;
mod touched_routes;
mod watch;
mod ways;
mod wording;

pub(crate) use ending::{Undo, commit, keep, undo};
pub(crate) use judge::Judge;
pub(crate) use watch::deadline_ms;
