//! What every write needs: the store, the schemas of one moment, and the role that the write is checked against.

use crate::{
    config_store::ConfigStore,
    roles::{Requester, Role},
};
use std::sync::Arc;
use troop_catalog::Catalog;

#[derive(Clone)]
pub struct Writer {
    /// The whole state, whatever the role sees of it.
    pub store: Arc<ConfigStore>,
    pub catalog: Arc<Catalog>,
    /// A plan reads the rights of this role again, from the state that it is made on.
    pub role: Arc<Role>,
    /// See [`Requester::snapshot`].
    pub snapshot: Option<troop_model::Snapshot>,
}

impl Writer {
    pub fn with_all_rights(store: &Arc<ConfigStore>, catalog: Arc<Catalog>) -> Self {
        Writer {
            store: Arc::clone(store),
            catalog,
            role: Role::admin(),
            snapshot: None,
        }
    }

    pub(crate) fn requester(&self) -> Requester<'_> {
        Requester {
            role: &self.role,
            catalog: &self.catalog,
            store: &*self.store,
            snapshot: self.snapshot.as_ref(),
        }
    }
}
