//! What handlers work with: the state, the rest of the node, the options, and what outlives a request. It
//! knows no endpoint.

use crate::{
    inventory::Inventory,
    node::{
        members::MemberControl,
        traits::{NodeInfo, Serving},
    },
    options::Options,
    search::SearchIndex,
};
use bytes::Bytes;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use tokio::sync::{Semaphore, watch};
use troop_catalog::{Catalog, CurrentCatalog};
use troop_model::{Model, Snapshot};
use troop_schema::Registry;
use troop_store::{ReadView, Revision, Store, ViewError, read};
use troop_writer::{
    ChangeSets, ConfigStore, WriteQueues, Writer,
    guards::GuardTimers,
    roles::{Role, VisibleStore, VisibleView},
};

pub struct AdminParts {
    pub store: Arc<ConfigStore>,
    pub catalog: CurrentCatalog,
    pub serving: Arc<dyn Serving>,
    pub cluster: Arc<dyn MemberControl>,
    pub node_info: Arc<dyn NodeInfo>,
    pub options: Options,
}

/// It has the schemas of one moment. When plugins change, a new one replaces it.
#[derive(Clone)]
pub(crate) struct ApiContext {
    /// The state as the role sees it.
    pub(crate) store: Arc<dyn Store>,
    /// The whole state. Only for preparing writes, which are checked against the role, and for making them.
    pub(crate) whole_store: Arc<ConfigStore>,
    /// Of the sender of the request.
    pub(crate) role: Arc<Role>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) serving: Arc<dyn Serving>,
    pub(crate) cluster: Arc<dyn MemberControl>,
    pub(crate) node_info: Arc<dyn NodeInfo>,
    pub(crate) options: Options,
    pub(crate) write_queues: Arc<WriteQueues>,
    pub(crate) event_streams: Arc<Semaphore>,
    pub(crate) change_sets: Arc<ChangeSets>,
    pub(crate) guard_timers: Arc<GuardTimers>,
    pub(crate) search: Arc<SearchIndex>,
    /// The last check of the whole configuration. One runs at a time, because it takes a core.
    pub(crate) full_pass: Arc<tokio::sync::Mutex<troop_lint::FullPass>>,
    /// Kept only while the proxy is behind, as when the configuration is too large for it.
    own_snapshot: Arc<Mutex<Option<Snapshot>>>,
    pub(crate) inventory: Arc<Inventory>,
    /// Only one document is loaded at a time.
    pub(crate) document_turn: Arc<Semaphore>,
    pub(crate) closing: watch::Sender<bool>,
    /// The OpenAPI document. It is generated at the first request and kept: most nodes never need it, and it
    /// takes a megabyte of memory.
    pub(crate) openapi: Arc<LazyLock<Bytes, GenerateOpenApi>>,
}

type GenerateOpenApi = Box<dyn FnOnce() -> Bytes + Send>;

impl ApiContext {
    pub(crate) fn new(parts: AdminParts, openapi: fn(&Registry) -> Bytes) -> Self {
        let catalog = parts.catalog.load();
        ApiContext {
            store: parts.store.clone(),
            whole_store: parts.store,
            role: Role::admin(),
            catalog: Arc::clone(&catalog),
            serving: parts.serving,
            cluster: parts.cluster,
            node_info: parts.node_info,
            event_streams: Arc::new(Semaphore::new(parts.options.event_streams_max)),
            options: parts.options,
            write_queues: Arc::default(),
            change_sets: Arc::default(),
            guard_timers: Arc::default(),
            search: Arc::default(),
            full_pass: Arc::default(),
            own_snapshot: Arc::default(),
            inventory: Arc::default(),
            document_turn: Arc::new(Semaphore::new(1)),
            closing: watch::Sender::new(false),
            openapi: Arc::new(LazyLock::new(Box::new(move || openapi(catalog.registry())))),
        }
    }

    /// The same with other schemas.
    pub(crate) fn with_catalog(&self, catalog: Arc<Catalog>, openapi: fn(&Registry) -> Bytes) -> Self {
        ApiContext {
            catalog: Arc::clone(&catalog),
            openapi: Arc::new(LazyLock::new(Box::new(move || openapi(catalog.registry())))),
            ..self.clone()
        }
    }

    /// The same for requests of a role.
    pub(crate) fn of_role(&self, role: &Arc<Role>) -> Self {
        ApiContext {
            store: VisibleStore::of(&(self.whole_store.clone() as _), &self.catalog, role),
            role: Arc::clone(role),
            ..self.clone()
        }
    }

    /// What the role sees of a view of the whole state, with secrets. `None` if it sees everything.
    pub(crate) fn visible<'a>(&'a self, view: &'a dyn ReadView) -> Option<VisibleView<'a>> {
        let rights = self.role.limits().filter(|rights| !rights.all)?;
        Some(VisibleView::with_secrets(view, self.registry(), rights))
    }

    /// The model that the proxy serves, if that is at this revision or a later one.
    pub(crate) fn served_model(&self, revision: Revision) -> Option<Model> {
        let generation = self.whole_store.generation();
        let served = self.node_info.snapshot();
        let served =
            served.filter(|served| served.generation == generation && served.revision >= revision)?;
        if let Ok(mut own) = self.own_snapshot.try_lock() {
            *own = None;
        }
        Some(served.model)
    }

    /// The whole configuration at this revision or a later one. Blocks if the proxy does not serve that yet.
    pub(crate) fn model(&self, revision: Revision) -> Result<Model, ViewError> {
        if let Some(model) = self.served_model(revision) {
            return Ok(model);
        }
        let (generation, store) = (self.whole_store.generation(), &*self.whole_store);
        let known = self.latest_snapshot();
        let current = read(store, |view| {
            Snapshot::of(view, generation, known, self.registry().descriptors())
        })?;
        let mut own = self.own_snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(own.insert(current).model.clone())
    }

    fn latest_snapshot(&self) -> Option<Snapshot> {
        let own = self.own_snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        let known = own.clone().into_iter().chain(self.node_info.snapshot());
        known.max_by_key(|known| (known.generation, known.revision))
    }

    /// As [`ApiContext::model`], with all that this node has applied.
    pub(crate) fn current_model(&self) -> Result<Model, ViewError> {
        self.model(read(&*self.whole_store, |view| view.revision()))
    }

    pub(crate) fn registry(&self) -> &Registry {
        self.catalog.registry()
    }

    /// Writes with the role of the request.
    pub(crate) fn writer(&self) -> Writer {
        self.writer_with(Arc::clone(&self.role))
    }

    /// Writes on behalf of a role, for a change that was asked for earlier.
    pub(crate) fn writer_for(&self, role: &str) -> Writer {
        self.writer_with(Role::named(role))
    }

    fn writer_with(&self, role: Arc<Role>) -> Writer {
        Writer {
            store: Arc::clone(&self.whole_store),
            catalog: Arc::clone(&self.catalog),
            snapshot: role.limits().and_then(|_| self.latest_snapshot()),
            role,
        }
    }
}
