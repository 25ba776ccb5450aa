//! Decides from traffic counts whether a guarded change or a rollout harms clients. It does no I/O and reads no clock.
//!
//! The traffic with the change and the traffic without it are compared by every measure that the counts have. Whatever is
//! clearly worse is held against the change. If the change explains it, less evidence is needed, and the change is aborted.

mod blame;
mod callers;
mod change;
mod comparison;
mod counts;
mod coverage;
mod finding;
mod groups;
mod judgement;
mod lost_successes;
mod measure;
mod outcomes;
mod probes;
mod risk;
mod statistics;
mod table;
mod wording;

pub use change::{Change, ChangedRecord};
pub use counts::{Counts, LATEST_S, PAST_S, Phase, Report, Sides};
pub use coverage::EXTENSION_MAX_S;
pub use finding::Verdict;
pub use judgement::{Judgement, judge, routes_needing_callers};
pub use risk::{Versions, changed_fields};
