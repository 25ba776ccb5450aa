//! Workloads: clients with a typical use of the API, and the checks of their recorded
//! [`history`](crate::history).
//!
//! A client sends one request at a time and never retries. To keep the checks feasible, at most five clients
//! use one object, values never repeat, and an object is replaced after some hundred operations or a few
//! unknown ones.

pub mod backup;
pub mod client;
pub mod context;
mod event_log;
pub mod family;
pub mod guards;
pub mod health;
mod interface;
pub mod names;
pub mod objects;
pub mod order;
pub mod register;
pub mod rollback;
pub mod served;
pub mod set;
pub mod stream;

pub use interface::{OperationOutcome, OperationSample, Task, Workload, WorkloadResult};

use context::RunContext;

/// All workloads in the order of reports.
pub const NAMES: [&str; 11] = [
    "register", "set", "names", "family", "order", "served", "rollback", "guard", "confirm", "backup",
    "health",
];

/// Those that expect every proxy to respond, which it need not in the first seconds of a greedy fault.
pub const PROXIED: [&str; 3] = ["served", "guard", "health"];

pub fn by_name(name: &str, context: &RunContext) -> Option<Box<dyn Workload>> {
    Some(match name {
        "register" => Box::new(register::Registers::new(context)),
        "set" => Box::new(set::Sets::new(context)),
        "names" => Box::new(names::UniqueNames::new(context)),
        "family" => Box::new(family::Families::new(context)),
        "order" => Box::new(order::EventOrder::new(context)),
        "served" => Box::new(served::Served::new(context)),
        "rollback" => Box::new(rollback::Rollbacks::new(context)),
        "guard" => Box::new(guards::Guards::of_errors(context)),
        "confirm" => Box::new(guards::Guards::of_confirmations(context)),
        "backup" => Box::new(backup::Backups::new(context)),
        "health" => Box::new(health::Health::new(context)),
        _ => return None,
    })
}
