//! What the VMs of all workers share: settings, limits, and the watch over workers that a script holds up.

use crate::{
    database::{Database, Records},
    events::Events,
    trust::Trust,
    watchdog::Watchdog,
};
use futures_util::future::BoxFuture;
use ipnet::IpNet;
use serde_json::{Map, Value};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};
use tokio::sync::watch;
use troop_plugin_api::{HostNames, Node};
pub use troop_settings::UntrustedLua;
use troop_store::Revision;
use uuid::Uuid;

/// The settings of the node that scripts depend on.
#[derive(Clone, Debug)]
pub struct Options {
    /// Whether scripts that are part of the configuration run.
    pub untrusted_lua: UntrustedLua,
    /// Modules that such scripts may load in the sandbox.
    pub sandbox_requires: Vec<String>,
    /// Global variables that such scripts see in the sandbox, with dots for members: `os.getenv`.
    pub sandbox_environment: Vec<String>,
    /// Where modules of plugins are, as in Lua's `package.path`, before the usual places.
    pub package_path: String,
    /// The same for modules in C.
    pub package_cpath: String,
    /// Whether plugins in files may use modules in C, `ffi` and other processes.
    pub native_code: bool,
    /// What `kong.configuration` shows. Without secrets.
    pub configuration: Map<String, Value>,
    /// Connections that may report a client's address.
    pub trusted_ips: Vec<IpNet>,
    /// This node.
    pub node: Node,
    /// Number of workers.
    pub workers: usize,
    /// What a script may use.
    pub limits: Limits,
}

/// What a script may use.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Memory of the VM of one worker.
    pub memory_bytes: usize,
    /// Time of the processor without waiting. Meanwhile the worker serves nobody else.
    pub cpu_time: Duration,
    /// Time in `rewrite` or `access`, with waiting.
    pub call_time: Duration,
    /// A response body that a script reads or prints.
    pub response_body_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            // Ten plugins with their modules need 2 MiB; the rest is for bodies and caches of scripts.
            memory_bytes: 128 * 1024 * 1024,
            // A handler usually needs microseconds; parsing a large document in Lua some hundred milliseconds.
            cpu_time: Duration::from_secs(1),
            // Clients and load balancers give up earlier.
            call_time: Duration::from_secs(600),
            response_body_bytes: 32 * 1024 * 1024,
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Options {
            untrusted_lua: UntrustedLua::Sandbox,
            sandbox_requires: Vec::new(),
            sandbox_environment: Vec::new(),
            package_path: String::new(),
            package_cpath: String::new(),
            native_code: false,
            configuration: Map::new(),
            trusted_ips: Vec::new(),
            node: Node {
                id: String::new(),
                hostname: String::new(),
            },
            workers: 1,
            limits: Limits::default(),
        }
    }
}

/// Runs the Lua plugins of a node.
pub struct Runtime {
    pub(crate) options: Options,
    /// Those of the options, until [`Runtime::set_trusted_ips`] is called.
    pub(crate) trusted_ips: watch::Sender<Vec<IpNet>>,
    pub(crate) watchdog: Watchdog,
    pub(crate) events: Arc<Events>,
    /// The records for `kong.db`, once [`Runtime::connect`] was called.
    pub(crate) database: Arc<OnceLock<Arc<Database>>>,
    /// For sockets, once [`Runtime::set_names`] was called.
    pub(crate) names: Arc<OnceLock<Arc<dyn HostNames>>>,
    /// For `kong.nginx.get_statistics`, once [`Runtime::set_statistics`] was called.
    pub(crate) statistics: OnceLock<Statistics>,
    /// Of external vaults, once [`Runtime::set_secrets`] was called.
    pub(crate) secrets: OnceLock<Arc<troop_vault::Secrets>>,
    pub(crate) added: Added,
}

/// Returns counters of connections and requests, by Kong's names.
type Statistics = Box<dyn Fn() -> Vec<(&'static str, u64)> + Send + Sync>;

/// What plugins in files add besides their handlers.
#[derive(Default)]
pub(crate) struct Added(Mutex<AddedParts>);

#[derive(Default)]
struct AddedParts {
    /// Modules with further methods of `kong.db.ENTITY`, by entity.
    methods: BTreeMap<&'static str, &'static str>,
    /// Plugins with routes for the Admin API.
    routes: BTreeSet<&'static str>,
    /// Directories of the plugins that are installed as files.
    directories: BTreeMap<&'static str, PathBuf>,
}

impl Added {
    fn parts(&self) -> MutexGuard<'_, AddedParts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_methods(&self, entity: &'static str, module: &'static str) {
        self.parts().methods.insert(entity, module);
    }

    pub fn methods(&self, entity: &str) -> Option<&'static str> {
        self.parts().methods.get(entity).copied()
    }

    pub fn set_routes(&self, plugin: &'static str) {
        self.parts().routes.insert(plugin);
    }

    pub fn with_routes(&self) -> Vec<&'static str> {
        self.parts().routes.iter().copied().collect()
    }

    pub fn set_directory(&self, plugin: &'static str, directory: &Path) {
        self.parts().directories.insert(plugin, directory.to_owned());
    }

    pub fn directories(&self) -> BTreeMap<&'static str, PathBuf> {
        self.parts().directories.clone()
    }
}

/// Work that keeps scripts informed of what the log has. It runs until the store stops.
pub struct Connection {
    /// The last revision whose changes the caches of scripts know.
    pub known: watch::Receiver<Revision>,
    /// Forgets changed records.
    pub caches: BoxFuture<'static, ()>,
    /// Passes events and changes on to plugins.
    pub events: BoxFuture<'static, ()>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

impl fmt::Debug for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Runtime").finish_non_exhaustive()
    }
}

impl Runtime {
    /// Makes no VM yet: each worker makes one when it runs its first script.
    pub fn new(options: Options) -> Arc<Runtime> {
        Arc::new(Runtime {
            trusted_ips: watch::Sender::new(options.trusted_ips.clone()),
            options,
            watchdog: Watchdog::default(),
            events: Arc::default(),
            database: Arc::default(),
            names: Arc::default(),
            statistics: OnceLock::new(),
            secrets: OnceLock::new(),
            added: Added::default(),
        })
    }

    /// For `kong.ip.is_trusted`, after a reload of the settings.
    pub fn set_trusted_ips(&self, ranges: Vec<IpNet>) {
        self.trusted_ips.send_replace(ranges);
    }

    /// From now on, sockets of scripts find hosts as the gateway does. Only the first call counts.
    pub fn set_names(&self, names: Arc<dyn HostNames>) {
        _ = self.names.set(names);
    }

    /// From now on, scripts can use references to external vaults. Only the first call counts.
    pub fn set_secrets(&self, secrets: Arc<troop_vault::Secrets>) {
        _ = self.secrets.set(secrets);
    }

    /// `read` returns the counters of connections and requests, by Kong's names. Only the first call counts.
    pub fn set_statistics(&self, read: impl Fn() -> Vec<(&'static str, u64)> + Send + Sync + 'static) {
        _ = self.statistics.set(Box::new(read));
    }

    /// From now on, scripts read a change that is not committed, which writes the records with these keys.
    pub fn set_pending(&self, change: Option<(Vec<troop_store::Key>, crate::database::ReadOver)>) {
        if let Some(database) = self.database.get() {
            database.set_pending(change);
        }
    }

    /// Connects scripts with the store. Must be called once, before workers start, on the runtime whose
    /// blocking threads may wait for the disk.
    pub fn connect(&self, records: Records) -> Connection {
        let database = Arc::clone(self.database.get_or_init(|| Arc::new(Database::new(records))));
        let (own, events, node) = (Arc::clone(&database), Arc::clone(&self.events), self.node());
        Connection {
            known: database.known.subscribe(),
            caches: Box::pin(async move { database.invalidate_caches().await }),
            events: Box::pin(async move { events.feed.run(&own, node).await }),
        }
    }

    /// Of the VMs for plugins in files.
    pub(crate) fn trust_in_files(&self) -> Trust {
        if self.options.native_code {
            Trust::Native
        } else {
            Trust::Confined
        }
    }

    /// This node, as events name it.
    pub(crate) fn node(&self) -> Option<Uuid> {
        self.options.node.id.parse().ok()
    }
}
