//! What every write needs: the store, the schemas of one moment, and the role that the write is checked against.

use crate::{
    author::Author,
    config_store::ConfigStore,
    error::ChangeError,
    plan::{Plan, Reads},
    roles::{Requester, Role},
};
use std::{mem::take, sync::Arc};
use troop_catalog::{Catalog, Conditions, PreparedWrite};
use troop_store::{ReadView, Revision};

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

    /// An empty plan for a change that is worked out on the state of `since`.
    pub fn plan(&self, author: Author, since: Revision, reads: Reads) -> Plan {
        Plan::new(self.clone(), author, since, reads)
    }

    /// The plan of a write that the catalog has prepared on `view`. It takes the ops and conditions out of the write.
    pub fn plan_write(
        &self,
        view: &dyn ReadView,
        author: Author,
        prepared: &mut PreparedWrite,
    ) -> Result<Plan, ChangeError> {
        let mut plan = self.plan(author, view.revision(), Reads::Guarded);
        plan.rely_on(Conditions {
            guards: take(&mut prepared.guards),
            ensures: take(&mut prepared.ensures),
        });
        plan.add(view, take(&mut prepared.ops))?;
        Ok(plan)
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
