//! The configuration in typed form, with every reference in both directions. It is the one place that says which
//! plugins run for a request, and which routes a change affects.
//!
//! A [`Model`] has no handlers, does no I/O and reads no clock. A copy shares all that did not change, so an update
//! costs in proportion to the change, and a reader needs no lock. Consumers and credentials are not in it.

mod affected;
mod entities;
mod model;
mod protocols;
mod references;
mod snapshot;

pub use affected::Affected;
pub use entities::{Backend, Listener, PREFIXES_MAX, Plugin, Route, Service, Target};
pub use model::{ENTITIES, Model};
pub use protocols::{Protocols, Traffic};
pub use references::{Reference, Subject};
pub use snapshot::Snapshot;
pub use troop_schema::Scope;
