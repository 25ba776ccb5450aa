//! Traffic statistics of the last hour, by service, route, target and caller. This crate does no I/O, and takes the
//! time as an argument.
//!
//! Workers count in a [`Tally`] for each route and backend. A node adds the tallies to its [`NodeCounts`], which
//! respond to a [`Question`]. The replies of all nodes are merged into one [`report`]. [`Failures`] tracks the services
//! that are currently failing, and [`Silences`] those whose targets hang.

mod answer;
mod baseline;
mod caller;
mod callers;
mod cause;
pub mod columns;
mod counts;
mod failures;
mod history;
pub mod latency;
mod load;
mod measures;
mod node_counts;
mod question;
mod route_sources;
mod served_routes;
mod service_totals;
mod silences;
mod slice;
mod tally;
mod wait;

pub use answer::{Answer, report};
pub use caller::{Caller, CallerCounts};
pub use cause::{Cause, Decider, ErrorKind};
pub use failures::{Failures, ServiceFacts};
pub use load::{Burst, ClusterLoad, LOAD_WINDOW_S, LoadQuestion, NodeLoad, Responses, RouteLoad};
pub use measures::{Distribution, Measures};
pub use node_counts::{Delivery, NodeAnswer, NodeCounts};
pub use question::Question;
pub use service_totals::{ResponseCounts, ServiceTotals};
pub use silences::{Silences, SilentTarget, WaitingRequests};
pub use tally::{Content, Routing, Tally};
pub use wait::{Wait, WaitingRequest};
