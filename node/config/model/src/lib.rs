//! The configuration in typed form, with every reference indexed in both directions. This crate alone decides which
//! plugins run for a request, and which routes a change affects.
//!
//! A [`Model`] has no handlers, does no I/O and reads no clock. Copies share all unchanged data, so the cost of an
//! update is proportional to the change, and readers need no lock. Consumers and credentials are not in the model.

mod affected;
mod destinations;
mod entities;
mod entry;
mod model;
mod places;
mod references;
mod servers;
mod shares;
mod snapshot;

pub use affected::Affected;
pub use entities::{Answered, Listener, PREFIXES_MAX, Plugin, Route};
pub use model::{ENTITIES, Model};
pub use references::{Reference, Subject};
pub use servers::Server;
pub use shares::Share;
pub use snapshot::Snapshot;
pub use troop_entities::{Protocols, Traffic};
pub use troop_schema::Scope;
