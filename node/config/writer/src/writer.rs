//! What every write needs: the store, the schemas of one moment, and the role that the write is checked against.

use crate::{author::Author, request_ids::RequestIds, roles::Role, staging::Staging};
use std::{sync::Arc, time::Duration};
use troop_catalog::Catalog;
use troop_store::Store;

#[derive(Clone)]
pub struct Writer {
    /// The whole state, whatever the role sees of it.
    pub store: Arc<dyn Store>,
    pub catalog: Arc<Catalog>,
    pub role: Arc<Role>,
    pub request_ids: Arc<RequestIds>,
    /// How long to wait for the leader to confirm that this node's state is current.
    pub read_timeout: Duration,
}

impl Writer {
    /// An empty change set.
    pub fn staging(&self, author: Author) -> Staging {
        let (store, request_ids) = (Arc::clone(&self.store), Arc::clone(&self.request_ids));
        Staging::new(store, request_ids, author, Arc::clone(self.catalog.registry())).of_role(&self.role)
    }
}
