//! Computes who can reach a route, and whether a change lets more clients in. It needs no traffic, reads no clock and
//! costs in proportion to the change. Where a comparison is hard, the answer is "unknown".
//!
//! | file | subject |
//! |---|---|
//! | `compare.rs`, `report.rs` | the entry point for a change, and its result |
//! | `consent.rs` | which findings a file may cause only with consent |
//! | `wording.rs` | the sentence for each finding |
//! | `change.rs`, `entities.rs`, `caller.rs` | a change, the entities outside the model, and a consumer with its groups |
//! | `fields.rs`, `lists.rs` | two versions of a configuration, by what their fields declare |
//! | `gate.rs`, `protections.rs`, `client_plugins.rs` | the checks on a route, and two versions of them |
//! | `conditions.rs`, `routes.rs` | the requests that a route matches, and where they go after a change |
//! | `side.rs`, `ways.rs`, `destinations.rs` | the pages of servers that a route reaches, and what protected them before |
//! | `siblings.rs` | a route that lacks the checks of the other routes of its service |
//! | `grants.rs`, `revoked.rs` | consumers, credentials and other entities, and credentials that return |
//! | `table.rs` | who can reach each route now |

mod caller;
mod change;
mod client_plugins;
mod compare;
mod conditions;
mod consent;
mod destinations;
mod entities;
mod fields;
mod gate;
mod grants;
mod lists;
mod protections;
mod report;
mod revoked;
mod routes;
mod siblings;
mod side;
mod sides;
mod table;
mod ways;
mod wording;

pub use crate::{
    caller::{Caller, Callers},
    change::Change,
    compare::compare,
    entities::{ChangedEntities, Entities, StoredEntities, model_of},
    gate::passes_checks,
    protections::keeps_admitting,
    report::{Report, Subjects, Widening},
    revoked::Revoked,
    sides::{Proposal, Reader},
    table::{AccessTable, Filter, UnknownConsumer, protections_of},
};
