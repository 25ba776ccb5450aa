//! The store handle that the Admin API, the proxy and the Kubernetes controller use. It allows reads and writes of
//! system rows. It has no public method to propose an arbitrary transaction, so entities can be changed only through a
//! [`Plan`](crate::Plan).

use crate::{
    error::ChangeError,
    feature_level::{Levels, NoOtherNodes, NodeVersions},
    request_ids::RequestIds,
};
use futures_util::future::BoxFuture;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;
use troop_catalog::{Conditions, level_marks};
use troop_schema::Descriptors;
use troop_stdx::clock::now_ms;
use troop_store::{
    ConfigBudget, Deadline, Event, EventPage, EventsError, Guard, LargeCommit, Op, Outcome, ProposeError,
    ReadError, ReadView, RequestId, Revision, Store, Txn, ViewError, WritableStore, memory::check_size,
    state::StateSummary,
};

pub struct ConfigStore {
    store: Arc<dyn WritableStore>,
    nodes: Arc<dyn NodeVersions>,
    request_ids: RequestIds,
    budget: Option<Arc<ConfigBudget>>,
    plugins: Descriptors,
}

impl ConfigStore {
    pub fn new(
        store: Arc<dyn WritableStore>,
        nodes: Arc<dyn NodeVersions>,
        budget: Option<Arc<ConfigBudget>>,
        plugins: Descriptors,
    ) -> Arc<Self> {
        Arc::new(ConfigStore {
            store,
            nodes,
            request_ids: RequestIds::random(),
            budget,
            plugins,
        })
    }

    /// Creates a single-node store without a memory limit, for tests and examples.
    pub fn alone(store: Arc<dyn WritableStore>) -> Arc<Self> {
        ConfigStore::new(store, Arc::new(NoOtherNodes), None, Descriptors::default())
    }

    /// Commits operations that write system rows, broadcast messages or compact the history. Operations that change an
    /// entity are rejected.
    pub async fn write_rows(
        &self,
        actor: &str,
        Conditions { guards, ensures }: Conditions,
        ops: Vec<Op>,
        within: Duration,
    ) -> Result<Outcome, ChangeError> {
        let changes_entity = |op: &Op| match op {
            Op::Put { key, .. } | Op::Delete { key } => !key.is_system() && !level_marks::is_mark(key),
            Op::Unstage { .. } | Op::Rewrite { .. } => true,
            Op::Emit { .. } | Op::CompactEvents { .. } => false,
        };
        if ops.iter().any(changes_entity) {
            return Err(ChangeError::Invalid(format!(
                "{actor} has changed an entity without a plan"
            )));
        }
        let txn = Txn {
            ensures,
            ..self.txn(actor, guards, ops)
        };
        Ok(self.propose(txn, within).await?)
    }

    pub(crate) fn txn(&self, actor: &str, guards: Vec<Guard>, ops: Vec<Op>) -> Txn {
        Txn {
            request: self.next_request(),
            guards,
            ops,
            ensures: Vec::new(),
            stamped_at_ms: now_ms(),
            actor: actor.to_owned(),
        }
    }

    pub(crate) fn next_request(&self) -> RequestId {
        self.request_ids.next()
    }

    /// Proposes a transaction, first raising the cluster's feature level if the transaction needs that. Afterwards,
    /// lowers the level if nothing needs it any more.
    pub(crate) async fn propose(&self, mut txn: Txn, within: Duration) -> Result<Outcome, ProposeError> {
        let levels = self.levels();
        let may_end_need = levels.require(&mut txn, within).await?;
        let outcome = self.store.propose(txn, within).await?;
        if let (Outcome::Applied(revision), true) = (&outcome, may_end_need) {
            levels.lower_after(*revision).await;
        }
        Ok(outcome)
    }

    /// Runs the same checks as [`ConfigStore::propose`], without proposing the transaction.
    pub(crate) async fn check(&self, mut txn: Txn, within: Duration) -> Result<(), ProposeError> {
        self.levels().require(&mut txn, within).await?;
        check_size(&txn).map(drop)
    }

    pub(crate) fn plugins(&self) -> &Descriptors {
        &self.plugins
    }

    pub(crate) fn levels(&self) -> Levels<'_> {
        Levels {
            store: &*self.store,
            nodes: &*self.nodes,
            request_ids: &self.request_ids,
            plugins: &self.plugins,
        }
    }
}

impl Store for ConfigStore {
    fn budget(&self) -> Option<&Arc<ConfigBudget>> {
        self.budget.as_ref()
    }

    fn read_dyn(&self, f: &mut dyn FnMut(&dyn ReadView)) {
        self.store.read_dyn(f);
    }

    fn summary(&self) -> Result<StateSummary, ViewError> {
        self.store.summary()
    }

    fn generation(&self) -> u64 {
        self.store.generation()
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.store.applied()
    }

    fn large_commits(&self) -> watch::Receiver<LargeCommit> {
        self.store.large_commits()
    }

    fn waiting_events(&self) -> Result<Vec<Event>, ViewError> {
        self.store.waiting_events()
    }

    fn applied_at(&self, revision: Revision) -> Option<Instant> {
        self.store.applied_at(revision)
    }

    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<Revision, ReadError>> {
        // Clients wait for a large change set. Health probes use the store below, and must not wait.
        Box::pin(async move {
            let deadline = Deadline::after(deadline, self.large_commits());
            loop {
                let extension = deadline.extension();
                match self.store.linearize(deadline.remaining()).await {
                    Err(ReadError::Behind { .. }) if deadline.extension() > extension => {}
                    result => return result,
                }
            }
        })
    }

    fn log_len(&self, bytes: usize, parts: usize) -> usize {
        self.store.log_len(bytes, parts)
    }

    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
        self.store.events(after, limit)
    }

    fn unchanged_since(&self, revision: Revision) -> Result<bool, ViewError> {
        self.store.unchanged_since(revision)
    }
}
