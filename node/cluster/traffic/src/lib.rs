//! What became of the requests of the last hour, by service, route, target and caller. No I/O, and time is an argument.
//!
//! Workers count in a [`Tally`] for each route and backend. A node adds these to its [`NodeCounts`], which answer a
//! [`Question`]; the answers of all nodes make one [`report`]. [`Failures`] watches for services that fail now.

mod answer;
mod caller;
mod callers;
mod cause;
mod counts;
mod failures;
mod history;
pub mod latency;
mod node_counts;
mod own_past;
mod own_routes;
mod question;
mod service_totals;
mod slice;
mod tally;
mod wait;

pub use answer::{Answer, report};
pub use caller::{Caller, CallerCounts};
pub use cause::{Cause, Decider, ErrorKind};
pub use failures::{Failures, ServiceFacts};
pub use node_counts::{Delivery, NodeAnswer, NodeCounts};
pub use question::Question;
pub use service_totals::{ResponseCounts, ServiceTotals};
pub use tally::{Routing, Tally};
pub use wait::Wait;
