//! What the checks of a write know about the one who asks for it.

use crate::roles::role::Role;
use troop_catalog::Catalog;
use troop_model::Snapshot;
use troop_store::Store;

#[derive(Clone, Copy)]
pub struct Requester<'a> {
    pub role: &'a Role,
    pub catalog: &'a Catalog,
    /// The whole state, whatever the role sees of it.
    pub store: &'a dyn Store,
    /// A recent model. Without it, the check of a limited role reads the whole configuration.
    pub snapshot: Option<&'a Snapshot>,
}
