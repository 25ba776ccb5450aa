//! Decides from traffic counts whether a guarded change or a rollout harms clients. It does no I/O and reads no clock.
//!
//! Each failure is first classified by its cause. A new failure of a changed entity is evidence by itself. Other
//! failures that the change may have caused go through a statistical test, and failures that it cannot have caused are
//! ignored.

mod blame;
mod callers;
mod change;
mod comparison;
mod counts;
mod coverage;
mod finding;
mod groups;
mod judgement;
mod probes;
mod risk;
mod statistics;
mod wording;

pub use change::{Change, ChangedRecord};
pub use counts::{Counts, LATEST_S, PAST_S, Phase, Report, Sides};
pub use coverage::EXTENSION_MAX_S;
pub use finding::Verdict;
pub use judgement::{Judgement, judge, routes_needing_callers};
pub use risk::{Versions, changed_fields};
