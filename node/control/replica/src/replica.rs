//! A started node as part of its cluster. It builds the Admin API on top of its store, and handles the shutdown.

use crate::{
    admin_cluster::AdminCluster,
    encryption::AdminEncryption,
    leadership::leads,
    ledger::OpenLedger,
    process::{ExitReason, Process},
    store_handle::StoreHandle,
};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::watch;
use troop_admin::{Admin, AdminParts, NodeInfo, Options};
use troop_backup::Backups;
use troop_catalog::CurrentCatalog;
use troop_cluster::{
    absent_edges::EdgeList,
    cluster::{Cluster, Departure},
    startup::until_in_old_cluster,
};
use troop_encryption::rewriter::Rewriter;
use troop_gateway::sharing::rollout_reports::RolloutReports;
use troop_ledger::{accounts::Table, quotas::Quotas};
use troop_runtime::TaskSet;
use troop_store::Revision;
use troop_topics::{Exchange, keep_exchanging};
use troop_writer::ConfigStore;

/// How long tasks get to end after they were told to stop. They need this time only if the disk hangs.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the peer port gets at shutdown to finish sending replies. Its connections do not close by themselves,
/// because the other nodes keep calling for as long as they get replies.
const REPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// How long the ledger's compactions get to end. They need this time only if the disk hangs.
const LEDGER_END_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Replica {
    pub cluster: Arc<Cluster>,
    pub store: StoreHandle,
    /// The store that all readers and writers of the configuration use. It encrypts and decrypts values.
    pub records: Arc<ConfigStore>,
    pub encryption: Arc<Rewriter>,
    /// Whether this is the first start of a node that has joined a cluster.
    pub is_joining: bool,
    /// Whether this node has run before, so that it has lost what it kept only in memory.
    pub is_restarted: bool,
    pub(crate) catalog: CurrentCatalog,
    pub(crate) peer_port: TaskSet,
    pub(crate) ledger: OnceLock<OpenLedger>,
}

impl Replica {
    /// Opens the ledger with blocking I/O, and starts its tasks. `tables` has the accounts other than quotas.
    pub fn start_ledger(
        &self,
        process: &Process<'_>,
        quotas: Arc<Quotas>,
        tables: Vec<Arc<dyn Table>>,
    ) -> anyhow::Result<&OpenLedger> {
        let opened = OpenLedger::start(process, &self.cluster, &self.store.0, quotas, tables)?;
        Ok(self.ledger.get_or_init(|| opened))
    }

    pub fn ledger(&self) -> Option<&OpenLedger> {
        self.ledger.get()
    }

    /// Builds the APIs' interface to the cluster. `served` is the configuration revision that the proxy currently
    /// serves.
    pub fn admin_cluster(
        &self,
        process: &Process<'_>,
        served: watch::Receiver<Revision>,
        rollout_reports: Option<RolloutReports>,
        backups: Option<Arc<Backups>>,
    ) -> Arc<AdminCluster> {
        Arc::new(AdminCluster {
            cluster: Arc::clone(&self.cluster),
            served,
            shutdown: process.shutdown.clone(),
            rollout_reports,
            backups,
            ledger: self.ledger().map(|open| Arc::clone(&open.ledger)),
            encryption: Arc::new(AdminEncryption(Arc::clone(&self.encryption))),
        })
    }

    /// Returns the Admin API without a listener.
    pub fn admin(
        &self,
        cluster: Arc<AdminCluster>,
        node_info: Arc<dyn NodeInfo>,
        options: Options,
    ) -> Arc<Admin> {
        Admin::new(AdminParts {
            store: Arc::clone(&self.records),
            catalog: self.catalog.clone(),
            serving: cluster.clone(),
            cluster,
            node_info,
            options,
        })
    }

    /// Starts the task that evaluates guarded changes and roll-outs whenever this node is the leader.
    pub fn check_guards(&self, process: &Process<'_>, admin: &Arc<Admin>) {
        let task_cluster = Arc::clone(&self.cluster);
        process.spawn(
            "guarded changes",
            Arc::clone(admin).keep_checking_guards(move || leads(&task_cluster)),
        );
    }

    /// Spawns a task that periodically exchanges a topic's data with other nodes, until this node stops.
    pub fn exchange(&self, process: &Process<'_>, exchange: impl Exchange + 'static) {
        let (cluster, shutdown) = (Arc::clone(&self.cluster), process.shutdown.clone());
        let name = exchange.topic().name;
        let running = async move { keep_exchanging(cluster.channel(), exchange, shutdown.stopping()).await };
        process.tasks.spawn(name, running);
    }

    pub async fn wait_for_exit(&self, process: &Process<'_>) -> ExitReason {
        let mut departure = self.cluster.departure();
        let departed = async {
            match departure.wait_for(Option::is_some).await {
                Ok(why) => *why,
                Err(_) => None,
            }
        };
        tokio::select! {
            () = process.shutdown.draining() => ExitReason::Stopped,
            () = until_in_old_cluster(&self.cluster) => {
                process.shutdown.drain("the cluster runs a release before 0.6.0");
                ExitReason::OldCluster
            }
            why = departed => {
                let (reason, exit_reason) = match why {
                    Some(Departure::Duplicate) => ("another process runs as this node", ExitReason::Duplicate),
                    Some(Departure::Abandoned) => ("this node has to restart to join the new cluster", ExitReason::Abandoned),
                    Some(Departure::Removed) | None => ("this node was removed from the cluster", ExitReason::Removed),
                };
                process.shutdown.drain(reason);
                exit_reason
            }
        }
    }

    /// Stops Raft and the background tasks.
    pub async fn end(self, process: &Process<'_>) {
        // An edge hands its counts over while it is still listed.
        if let Some(open) = self.ledger() {
            open.ledger.close().await;
        }
        troop_cluster::clocks::store(&self.cluster).await;
        tokio::select! {
            () = EdgeList(&self.cluster).report_stop() => {}
            () = process.shutdown.stopping() => {}
        }
        process.shutdown.stop("drained");
        // The peer port has stayed open up to this point, so the node kept voting, following and leading while it
        // drained.
        self.store.stop().await;
        self.peer_port.finish(REPLY_TIMEOUT).await;
        if let Some(open) = self.ledger.get() {
            open.end(&self.store.0, LEDGER_END_TIMEOUT).await;
        }
        let unfinished = process.tasks.finish(STOP_TIMEOUT).await;
        if !unfinished.is_empty() {
            tracing::warn!(?unfinished, "tasks did not end in time");
        }
    }
}
