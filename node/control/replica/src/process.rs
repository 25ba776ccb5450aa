//! What all parts of a running node share: settings, background tasks and the signal to stop.

use crate::options::store_options;
use std::sync::Arc;
use tokio::{runtime::Handle, sync::watch};
use troop_cluster::data_dir::DataDir;
use troop_raft_store::Options;
use troop_runtime::{Shutdown, TaskSet, hostname};
use troop_settings::{Loaded, Settings};

pub struct Process<'a> {
    pub loaded: &'a Loaded,
    pub settings: &'a Settings,
    /// The settings in effect: those from startup, updated by any reloads since.
    pub in_effect: watch::Sender<Loaded>,
    pub hostname: String,
    pub memory_limit_bytes: u64,
    pub shutdown: Shutdown,
    pub tasks: TaskSet,
    /// The runtime of Raft and the peer port.
    pub raft: Handle,
    /// A hook that changes store options for which there is no setting. Only the simulation uses it.
    pub adjust_store: Arc<dyn Fn(&mut Options) + Send + Sync>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    Stopped,
    Removed,
    Duplicate,
    Abandoned,
    /// The node was started in a cluster whose release it does not work with.
    OldCluster,
}

impl<'a> Process<'a> {
    pub fn new(loaded: &'a Loaded, raft: &Handle, memory_limit_bytes: u64) -> Self {
        Process {
            loaded,
            settings: &loaded.settings,
            in_effect: watch::Sender::new(loaded.clone()),
            hostname: hostname(),
            memory_limit_bytes,
            shutdown: Shutdown::new(),
            tasks: TaskSet::new(),
            raft: raft.clone(),
            adjust_store: Arc::new(|_| {}),
        }
    }

    pub fn node_name(&self) -> String {
        self.settings.node_name.as_ref().unwrap_or(&self.hostname).clone()
    }

    pub fn store_options(&self, dir: &DataDir, node_id: u64) -> Options {
        let mut options = store_options(self.settings, dir.path().to_owned(), node_id);
        (self.adjust_store)(&mut options);
        options
    }

    /// Returns the task set and the shutdown signal, for components that spawn their own tasks.
    pub fn background(&self) -> (&TaskSet, &Shutdown) {
        (&self.tasks, &self.shutdown)
    }

    /// Runs a task until the node stops.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.shutdown.clone().run_until_stopped(task);
        self.tasks.spawn(name, task);
    }

    pub fn spawn_on_raft(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.shutdown.clone().run_until_stopped(task);
        self.tasks.spawn_on(name, &self.raft, task);
    }
}
