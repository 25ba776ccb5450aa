//! Decides on guarded changes ([`troop_writer::guards`]): which routes a change touches, whether their errors have
//! risen, and the write that ends its guard.

mod comparison;
mod confidence;
mod ending;
mod judge;
mod measures;
mod observation;
mod plugin_secrets;
mod rollout;
mod silence;
mod stages;
mod touched_routes;
mod ways;
mod wording;

pub(crate) use ending::{Undo, commit, keep, undo};
pub(crate) use judge::Judge;
pub(crate) use rollout::deadline_ms;
