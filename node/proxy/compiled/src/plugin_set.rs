//! The plugins that can be configured, and the schemas with them, as one immutable value. When code in the
//! store changes, each node compiles it before it serves the revision, and replaces the value as a whole.
//! Code that a node cannot compile is reported. Its instances fail their requests there, as they would after a
//! restart, and it cannot be configured.

use arc_swap::ArcSwap;
use bytes::Bytes;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::watch;
use troop_catalog::{Catalog, CurrentCatalog, PLUGIN_CODE, PluginCode, StoredCode};
use troop_plugin_api::{AdminEndpoints, Plugin, PluginFiles, PluginLoader};
use troop_schema::Registry;
use troop_store::{Event, EventBody, ReadView, Revision, Store, ViewError, read};
use uuid::Uuid;

pub type PluginList = Arc<[Arc<dyn Plugin>]>;

/// The plugins of a node.
pub struct Plugins {
    /// Bundled plugins, and those in files of this node.
    own: PluginList,
    /// The schemas of `own`. Those of plugins from the store are added to a copy.
    registry: Arc<Registry>,
    loader: Option<Arc<dyn PluginLoader>>,
    /// Names that code in the store cannot have, also of plugins that this node does not offer.
    reserved: Vec<String>,
    /// Those of `own` that give way to code in the store.
    replaceable: Vec<&'static str>,
    current: ArcSwap<PluginSet>,
    catalog: CurrentCatalog,
    running: watch::Sender<PluginList>,
}

/// The plugins at one revision.
pub struct PluginSet {
    /// Those from the store, by the id of their record.
    stored: BTreeMap<Uuid, Arc<StoredPlugin>>,
    /// Bundled ones that code in the store could replace, and does not.
    standing_in: Vec<Arc<dyn Plugin>>,
    /// When code in the store last changed.
    code_at: Revision,
    /// Those whose code the last events changed.
    changed: Vec<String>,
    catalog: Arc<Catalog>,
}

struct StoredPlugin {
    revision: Revision,
    name: String,
    /// `None` if the code cannot be compiled.
    plugin: Option<Arc<dyn Plugin>>,
    /// Why the code of this revision cannot be used.
    error: Option<String>,
}

impl Plugins {
    /// `registry` has the schemas of `own`. Without a loader, code in the store cannot be used.
    pub fn new(registry: Arc<Registry>, own: Vec<Arc<dyn Plugin>>) -> Self {
        own.iter().for_each(|plugin| report_missing(&**plugin));
        let own: PluginList = own.into();
        let catalog = Arc::new(Catalog::new(Arc::clone(&registry)));
        Plugins {
            reserved: own.iter().map(|plugin| plugin.name().to_owned()).collect(),
            running: watch::Sender::new(Arc::clone(&own)),
            own,
            registry,
            loader: None,
            replaceable: Vec::new(),
            current: ArcSwap::from_pointee(PluginSet {
                stored: BTreeMap::new(),
                standing_in: Vec::new(),
                code_at: Revision::ZERO,
                changed: Vec::new(),
                catalog: Arc::clone(&catalog),
            }),
            catalog: catalog.into(),
        }
    }

    #[must_use]
    pub fn with_loader(
        mut self,
        loader: Arc<dyn PluginLoader>,
        reserved: impl IntoIterator<Item = String>,
    ) -> Self {
        self.loader = Some(loader);
        self.reserved.extend(reserved);
        self
    }

    /// Code in the store with one of these names runs instead of the bundled plugin. If it cannot be compiled, neither
    /// runs: the bundled one would lack its checks.
    #[must_use]
    pub fn with_replaceable(mut self, names: Vec<&'static str>) -> Self {
        self.reserved
            .retain(|reserved| !names.contains(&reserved.as_str()));
        self.replaceable = names;
        self.current
            .store(self.set(BTreeMap::new(), Revision::ZERO, Vec::new()));
        self
    }

    /// The schemas with the plugins that this node serves.
    pub fn catalog(&self) -> &CurrentCatalog {
        &self.catalog
    }

    /// The plugins that can be configured here.
    pub fn available(&self) -> Vec<Arc<dyn Plugin>> {
        let set = self.current.load();
        let others = set.standing_in.iter().chain(set.configurable()).cloned();
        self.fixed().into_iter().chain(others).collect()
    }

    /// The endpoints of the plugins from the store.
    pub fn stored_endpoints(&self) -> Vec<Arc<dyn AdminEndpoints>> {
        let set = self.current.load();
        set.configurable()
            .filter_map(|plugin| plugin.admin_endpoints())
            .collect()
    }

    /// Plugins from the store that this node cannot compile, with the reasons.
    pub fn errors(&self) -> BTreeMap<String, String> {
        let set = self.current.load();
        let failed = set.stored.values();
        failed
            .filter_map(|stored| Some((stored.name.clone(), stored.error.clone()?)))
            .collect()
    }

    /// The files of plugins that are installed on this node, without their handlers.
    pub fn installed(&self) -> BTreeMap<String, PluginFiles> {
        let loader = self.loader.as_ref();
        loader.map(|loader| loader.installed()).unwrap_or_default()
    }

    /// Bundled plugins, and those in files of this node.
    pub fn own(&self) -> Vec<Arc<dyn Plugin>> {
        self.own.to_vec()
    }

    /// Those that are the same as long as the node runs.
    pub fn fixed(&self) -> Vec<Arc<dyn Plugin>> {
        let own = self.own.iter().cloned();
        own.filter(|plugin| !self.replaceable.contains(&plugin.name()))
            .collect()
    }

    /// Passes a message on that an instance sent to all nodes.
    pub fn receive(&self, name: &str, message: &Bytes) {
        if let Some(plugin) = self.own.iter().find(|plugin| plugin.name() == name) {
            plugin.receive(Some(message));
        }
    }

    pub(crate) fn messages_lost(&self) {
        self.own.iter().for_each(|plugin| plugin.receive(None));
    }

    /// The plugins that run here, and each following list.
    pub fn running(&self) -> watch::Receiver<PluginList> {
        self.running.subscribe()
    }

    /// Compiles a plugin without using it. Blocks as [`PluginLoader::load`] does.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn compile(&self, name: &str, files: &PluginFiles) -> Result<Arc<dyn Plugin>, String> {
        if self.reserved.iter().any(|reserved| reserved == name) {
            return Err("this node has another plugin of that name, bundled or in its files".to_owned());
        }
        match &self.loader {
            Some(loader) => {
                let plugin = loader.load(name, files)?;
                // Its entities may have the names of those of a plugin in files.
                let fits = self.registry.with_plugins(vec![plugin.schema()]);
                fits.map(|_| plugin).map_err(|error| error.to_string())
            }
            None => Err("this program runs no plugins from the store".to_owned()),
        }
    }

    /// Compiles what changed in the store since the last time, before the gateway runs. Blocks as
    /// [`PluginLoader::load`] does.
    ///
    /// # Errors
    /// The storage fails.
    pub fn refresh(&self, store: &dyn Store) -> Result<(), ViewError> {
        let set = read(store, |view| self.load(view))?;
        self.publish(&set);
        Ok(())
    }

    /// Has the next load compile all code: a replaced state can have other code at the same revision.
    pub(crate) fn forget_revisions(&self) {
        let (current, unknown) = (self.current.load_full(), Revision::new(u64::MAX));
        let stored = current.stored.iter().map(|(id, known)| {
            let known = StoredPlugin {
                revision: Revision::ZERO,
                name: known.name.clone(),
                plugin: known.plugin.clone(),
                error: known.error.clone(),
            };
            (*id, Arc::new(known))
        });
        let set = self.set(stored.collect(), unknown, Vec::new());
        self.current.store(set);
    }

    /// The plugins of a state.
    pub fn load(&self, view: &dyn ReadView) -> Result<Arc<PluginSet>, ViewError> {
        let current = self.current.load_full();
        let code_at = PluginCode::changed_at(view)?;
        if code_at == current.code_at {
            return Ok(current);
        }
        let all = PluginCode::all(view)?;
        let stored = all.iter().map(|code| (code.id, self.compiled(&current, code)));
        Ok(self.set(stored.collect(), code_at, Vec::new()))
    }

    /// Whether an event changes code.
    pub(crate) fn is_concerned(event: &Event) -> bool {
        matches!(&event.body, EventBody::Crud { schema, .. } if schema == PLUGIN_CODE)
    }

    /// The plugins after these events, some of which change code.
    pub fn after(&self, events: &[Event]) -> Arc<PluginSet> {
        let current = self.current.load_full();
        let mut code_at = current.code_at;
        // Only the last version of each is compiled.
        let mut last = BTreeMap::new();
        for event in events.iter().filter(|event| Plugins::is_concerned(event)) {
            if let EventBody::Crud { id, entity, .. } = &event.body {
                last.insert(Uuid::from_slice(id).unwrap_or_default(), (event.revision, entity));
                code_at = event.revision;
            }
        }
        let (mut stored, mut changed) = (current.stored.clone(), Vec::new());
        for (id, (revision, entity)) in last {
            let Some(bytes) = entity else {
                stored.remove(&id);
                continue;
            };
            let bytes = bytes.to_vec();
            let plugin = self.compiled(&current, &StoredCode { id, revision, bytes });
            changed.push(plugin.name.clone());
            stored.insert(id, plugin);
        }
        self.set(stored, code_at, changed)
    }

    /// From now on records are validated with these plugins.
    pub fn publish(&self, set: &Arc<PluginSet>) {
        if Arc::ptr_eq(set, &self.current.load()) {
            return;
        }
        self.current.store(Arc::clone(set));
        self.catalog.replace(Arc::clone(&set.catalog));
        self.run_with(None);
    }

    /// Has the workers start the current plugins, and those of a roll-out.
    pub(crate) fn run_with(&self, pending: Option<&PluginSet>) {
        let mut running = self.fixed();
        running.extend(self.current.load().running());
        for plugin in pending.into_iter().flat_map(|set| set.running()) {
            if !running.iter().any(|known| Arc::ptr_eq(known, &plugin)) {
                running.push(plugin);
            }
        }
        self.running.send_replace(running.into());
    }

    fn compiled(&self, current: &PluginSet, code: &StoredCode) -> Arc<StoredPlugin> {
        let known = current.stored.get(&code.id);
        if let Some(known) = known.filter(|known| known.revision == code.revision) {
            return Arc::clone(known);
        }
        let (name, compiled) = match PluginCode::read(&code.bytes) {
            Ok(code) => {
                let compiled = self.compile(&code.name, &code.files);
                (code.name, compiled)
            }
            Err(_) => (code.id.to_string(), Err("its record is damaged".to_owned())),
        };
        let (plugin, error) = match compiled {
            Ok(plugin) => {
                tracing::info!(plugin = name, revision = %code.revision, "plugin from the cluster compiled");
                report_missing(&*plugin);
                (Some(plugin), None)
            }
            Err(error) => {
                tracing::error!(
                    plugin = name,
                    revision = %code.revision,
                    error,
                    "plugin from the cluster cannot be compiled on this node"
                );
                (None, Some(error))
            }
        };
        Arc::new(StoredPlugin {
            revision: code.revision,
            name,
            plugin,
            error,
        })
    }

    fn set(
        &self,
        stored: BTreeMap<Uuid, Arc<StoredPlugin>>,
        code_at: Revision,
        changed: Vec<String>,
    ) -> Arc<PluginSet> {
        let stands_in = |plugin: &&Arc<dyn Plugin>| {
            self.replaceable.contains(&plugin.name()) && !stored.contains_key(&PluginCode::id(plugin.name()))
        };
        let mut set = PluginSet {
            standing_in: self.own.iter().filter(stands_in).cloned().collect(),
            stored,
            code_at,
            changed,
            catalog: self.catalog.load(),
        };
        let schemas: Vec<_> = set.configurable().map(|plugin| plugin.schema()).collect();
        let registry = match self.registry.with_plugins(schemas) {
            Ok(registry) => Arc::new(registry),
            Err(error) => {
                tracing::error!(%error, "plugins from the cluster cannot be configured on this node");
                Arc::clone(&self.registry)
            }
        };
        set.catalog = Arc::new(Catalog::new(registry).with_code_of(code_at));
        Arc::new(set)
    }
}

fn report_missing(plugin: &dyn Plugin) {
    for missing in plugin.missing() {
        tracing::warn!(
            plugin = plugin.name(),
            missing,
            "plugin needs something that this node lacks"
        );
    }
}

impl PluginSet {
    /// Why code of this revision cannot be used.
    pub fn error_at(&self, revision: Revision) -> Option<String> {
        self.stored.values().find_map(|stored| {
            let error = stored.error.as_ref().filter(|_| stored.revision == revision)?;
            Some(format!("plugin {} cannot be compiled: {error}", stored.name))
        })
    }

    pub fn changed(&self) -> impl Iterator<Item = &str> {
        self.changed.iter().map(String::as_str)
    }

    pub fn running(&self) -> impl Iterator<Item = Arc<dyn Plugin>> {
        let stored = self.stored.values().filter_map(|stored| stored.plugin.clone());
        stored.chain(self.standing_in.iter().cloned())
    }

    fn configurable(&self) -> impl Iterator<Item = &Arc<dyn Plugin>> {
        self.stored.values().filter_map(|stored| stored.plugin.as_ref())
    }
}
