//! What all parts of a running node share: settings, background tasks and the signal to stop.

use super::open_store::OpenStore;
use anyhow::Result;
use tokio::{runtime::Runtime, sync::watch};
use troop_runtime::{Shutdown, TaskSet, hostname, listen_to_signals};
use troop_settings::{Loaded, Settings};

pub struct Process<'a> {
    pub loaded: &'a Loaded,
    pub settings: &'a Settings,
    /// The settings of the start, with what was reloaded since.
    pub in_effect: watch::Sender<Loaded>,
    pub hostname: String,
    pub shutdown: Shutdown,
    pub tasks: TaskSet,
    /// The runtime of Raft and the peer port.
    pub raft: &'a Runtime,
    pub open_store: &'a OpenStore,
}

pub enum ExitReason {
    Stopped,
    Removed,
    Duplicate,
    Abandoned,
}

impl<'a> Process<'a> {
    pub fn new(loaded: &'a Loaded, raft: &'a Runtime, open_store: &'a OpenStore) -> Result<Self> {
        let shutdown = Shutdown::new();
        listen_to_signals(shutdown.clone())?;
        Ok(Process {
            loaded,
            settings: &loaded.settings,
            in_effect: watch::Sender::new(loaded.clone()),
            hostname: hostname(),
            shutdown,
            tasks: TaskSet::new(),
            raft,
            open_store,
        })
    }

    /// For parts that spawn tasks of their own.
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
        self.tasks.spawn_on(name, self.raft.handle(), task);
    }
}
