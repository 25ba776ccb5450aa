//! The context that Admin API handlers receive: the store, interfaces to the rest of the node, the options, and state
//! shared between requests. This module does not depend on any endpoint.

use crate::{
    inventory::Inventory,
    node::{
        members::MemberControl,
        traits::{NodeInfo, Serving},
    },
    options::Options,
    revoked::RevokedSecrets,
};
use bytes::Bytes;
use std::{
    sync::{Arc, LazyLock, Mutex, PoisonError},
    time::Duration,
};
use tokio::sync::{Semaphore, watch};
use troop_access::Reader;
use troop_catalog::{Catalog, CurrentCatalog};
use troop_model::{Model, Snapshot};
use troop_schema::Registry;
use troop_store::Key;
use troop_store::{ReadView, Revision, Store, ViewError, read};
use troop_writer::{
    ChangeSets, ConfigStore, WriteQueues, Writer,
    guards::GuardTimers,
    roles::{Role, VisibleStore, VisibleView},
};
use uuid::Uuid;

/// The maximum number of concurrent downloads of all entities. Each holds a thread and about 1 MiB.
const DOWNLOADS_MAX: usize = 64;

pub struct AdminParts {
    pub store: Arc<ConfigStore>,
    pub catalog: CurrentCatalog,
    pub serving: Arc<dyn Serving>,
    pub cluster: Arc<dyn MemberControl>,
    pub node_info: Arc<dyn NodeInfo>,
    pub options: Options,
}

/// The context of the Admin API handlers. It holds one version of the schemas and is replaced when the set of plugins
/// changes.
#[derive(Clone)]
pub(crate) struct ApiContext {
    /// The store, filtered to what the caller's role can see.
    pub(crate) store: Arc<dyn Store>,
    /// The unfiltered store. Use it only to prepare and commit writes, which are checked against the role.
    pub(crate) whole_store: Arc<ConfigStore>,
    /// The role of the request's caller.
    pub(crate) role: Arc<Role>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) serving: Arc<dyn Serving>,
    pub(crate) cluster: Arc<dyn MemberControl>,
    pub(crate) node_info: Arc<dyn NodeInfo>,
    pub(crate) options: Options,
    pub(crate) write_queues: Arc<WriteQueues>,
    pub(crate) event_streams: Arc<Semaphore>,
    pub(crate) downloads: Arc<Semaphore>,
    pub(crate) change_sets: Arc<ChangeSets>,
    pub(crate) guard_timers: Arc<GuardTimers>,
    pub(crate) revoked: Arc<RevokedSecrets>,
    /// The cached result of the last lint pass over the whole configuration. Only one pass runs at a time, because a
    /// pass uses a whole CPU core.
    pub(crate) full_pass: Arc<tokio::sync::Mutex<troop_lint::FullPass>>,
    /// A configuration snapshot that the Admin API built itself. It exists only while the proxy serves an older
    /// revision, for example because the configuration is too large for the proxy.
    fallback_snapshot: Arc<Mutex<Option<Snapshot>>>,
    pub(crate) inventory: Arc<Inventory>,
    /// Ensures that only one declarative configuration is loaded at a time.
    pub(crate) document_permit: Arc<Semaphore>,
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
            downloads: Arc::new(Semaphore::new(DOWNLOADS_MAX)),
            change_sets: Arc::default(),
            guard_timers: Arc::default(),
            revoked: Arc::default(),
            full_pass: Arc::default(),
            fallback_snapshot: Arc::default(),
            inventory: Arc::default(),
            document_permit: Arc::new(Semaphore::new(1)),
            closing: watch::Sender::new(false),
            openapi: Arc::new(LazyLock::new(Box::new(move || openapi(catalog.registry())))),
        }
    }

    /// Returns a copy of this context that uses the schemas of `catalog`.
    pub(crate) fn with_catalog(&self, catalog: Arc<Catalog>, openapi: fn(&Registry) -> Bytes) -> Self {
        ApiContext {
            catalog: Arc::clone(&catalog),
            openapi: Arc::new(LazyLock::new(Box::new(move || openapi(catalog.registry())))),
            ..self.clone()
        }
    }

    /// Returns a copy of this context that is restricted to `role`.
    pub(crate) fn of_role(&self, role: &Arc<Role>) -> Self {
        ApiContext {
            store: VisibleStore::of(&(self.whole_store.clone() as _), &self.catalog, role),
            role: Arc::clone(role),
            ..self.clone()
        }
    }

    /// Filters `view` down to the entities that the caller's role can see, without masking secrets. Returns `None` if
    /// the role sees all entities.
    pub(crate) fn visible<'a>(&'a self, view: &'a dyn ReadView) -> Option<VisibleView<'a>> {
        let rights = self.role.limits().filter(|rights| !rights.all)?;
        Some(VisibleView::with_secrets(view, self.registry(), rights))
    }

    /// Runs `work` with a description of what the caller's role may see in `view`.
    pub(crate) fn as_reader<R>(&self, view: &dyn ReadView, work: impl FnOnce(Reader<'_>) -> R) -> R {
        let visible = self.visible(view);
        // An entity that cannot be read counts as hidden.
        let is_hidden = |entity: &str, id: Uuid| {
            let key = Key::record(entity, id.as_bytes());
            visible.as_ref().is_some_and(|visible| {
                !matches!(visible.get(&key), Ok(Some(_))) && !matches!(view.get(&key), Ok(None))
            })
        };
        let sees_secrets = self
            .role
            .limits()
            .is_none_or(|rights| rights.secrets && rights.all);
        work(Reader {
            is_hidden: &is_hidden,
            sees_secrets,
        })
    }

    /// Returns the configuration model that the proxy is serving, if that model is at `revision` or later.
    pub(crate) fn served_model(&self, revision: Revision) -> Option<Model> {
        let generation = self.whole_store.generation();
        let served = self.node_info.snapshot();
        let served =
            served.filter(|served| served.generation == generation && served.revision >= revision)?;
        if let Ok(mut fallback) = self.fallback_snapshot.try_lock() {
            *fallback = None;
        }
        Some(served.model)
    }

    /// Returns the whole configuration at `revision` or later. If the proxy does not serve that revision yet, this
    /// blocks while it builds the model from the store.
    pub(crate) fn model(&self, revision: Revision) -> Result<Model, ViewError> {
        if let Some(model) = self.served_model(revision) {
            return Ok(model);
        }
        let (generation, store) = (self.whole_store.generation(), &*self.whole_store);
        let known = self.latest_snapshot();
        let current = read(store, |view| {
            Snapshot::of(view, generation, known, self.registry().descriptors())
        })?;
        let mut fallback = self
            .fallback_snapshot
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        Ok(fallback.insert(current).model.clone())
    }

    fn latest_snapshot(&self) -> Option<Snapshot> {
        let fallback = self
            .fallback_snapshot
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let known = fallback.clone().into_iter().chain(self.node_info.snapshot());
        known.max_by_key(|known| (known.generation, known.revision))
    }

    /// Returns the whole configuration at the latest revision that this node has applied. It may block, like
    /// [`ApiContext::model`].
    pub(crate) fn current_model(&self) -> Result<Model, ViewError> {
        self.model(read(&*self.whole_store, |view| view.revision()))
    }

    /// Calls `read` with the part of `whole` that the caller's role may read.
    pub(crate) fn as_role_sees<R>(&self, whole: &dyn ReadView, read: impl FnOnce(&dyn ReadView) -> R) -> R {
        match self.role.limits() {
            Some(rights) => read(&VisibleView::of(whole, self.registry(), rights)),
            None => read(whole),
        }
    }

    /// Returns whether this node is applying or compiling a large change set.
    pub(crate) fn is_loading(&self) -> bool {
        self.whole_store.large_commits().borrow().revision > *self.serving.served().borrow()
    }

    /// Returns how long a request waits by default until this node serves a change.
    pub(crate) fn serve_timeout(&self) -> Duration {
        if self.is_loading() {
            self.options.wait_timeout_max
        } else {
            self.options.serve_timeout
        }
    }

    pub(crate) fn registry(&self) -> &Registry {
        self.catalog.registry()
    }

    /// Returns a writer that has the caller's role.
    pub(crate) fn writer(&self) -> Writer {
        self.writer_with(Arc::clone(&self.role))
    }

    /// Returns a writer that acts on behalf of the named role, to carry out a change that was requested earlier.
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
