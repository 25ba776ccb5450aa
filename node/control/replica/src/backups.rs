//! Connects backups with the cluster and the store.

use crate::{ledger::OpenLedger, store_handle::StoreHandle};
use futures_util::{FutureExt as _, future::BoxFuture};
use std::{io, sync::Arc};
use troop_backup::{
    rows::Rows,
    schedule::{Node, last_key},
};
use troop_cluster::{backup_duty, cluster::Cluster, member_records, writer::Writer};
use troop_ledger_store::Database;
use troop_raft_store::{Backup, RaftStore};
use troop_stdx::clock::now_ms;
use troop_store::{Guard, Key, Op, Outcome, ProposeError, Table, state::Pair, state_machine::StateSummary};

/// Whether a row is included in snapshots. All rows are, except those about this cluster's members and its last backup.
pub fn is_in_snapshot(key: &Key) -> bool {
    !member_records::is_of_this_cluster(key) && *key != last_key()
}

pub struct BackupNode {
    cluster: Arc<Cluster>,
    store: Arc<RaftStore>,
    writer: Writer,
    ledger: Option<OpenLedger>,
}

impl BackupNode {
    pub fn new(
        cluster: &Arc<Cluster>,
        StoreHandle(store): &StoreHandle,
        ledger: Option<OpenLedger>,
    ) -> Arc<Self> {
        Arc::new(BackupNode {
            cluster: Arc::clone(cluster),
            store: Arc::clone(store),
            writer: Writer::new(store.clone(), format!("node {}", store.node_id())),
            ledger,
        })
    }
}

impl Node for BackupNode {
    fn id(&self) -> u64 {
        self.store.node_id()
    }

    fn cluster_id(&self) -> &str {
        self.store.cluster()
    }

    fn line(&self) -> Result<Option<u32>, String> {
        troop_store::read(&*self.store, |view| member_records::line(view)).map_err(|error| error.to_string())
    }

    fn now_ms(&self) -> u64 {
        now_ms()
    }

    fn believed_ms(&self) -> u64 {
        troop_cluster::clocks::believed_time_ms(&self.cluster)
    }

    fn has_quorum(&self) -> Option<bool> {
        let raft = self.store.status();
        raft.stopped.is_none().then_some(raft.quorum)
    }

    fn is_on_duty(&self) -> BoxFuture<'_, bool> {
        backup_duty::is_responsible(&self.cluster).boxed()
    }

    fn rows(&self) -> io::Result<Box<dyn Rows>> {
        if let Some(Err(error)) = self.ledger.as_ref().map(|open| open.ledger.save()) {
            tracing::warn!(%error, "the snapshot lacks the counts that the disk has refused");
        }
        let ledger = self
            .ledger
            .as_ref()
            .map(|open| Arc::clone(&open.storage.database));
        Ok(Box::new(StoredRows {
            state: self.store.backup(is_in_snapshot)?,
            ledger,
            is_of_edge: self.cluster.is_edge(),
        }))
    }

    fn write(&self, guards: Vec<Guard>, ops: Vec<Op>) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        self.writer.write(guards, ops).boxed()
    }
}

/// The replicated state, and the ledger if the snapshot is to have it.
pub struct StoredRows {
    pub state: Backup,
    pub ledger: Option<Arc<Database>>,
    /// The ledger of an edge has all quotas and budgets, but only the usage that the edge has counted itself.
    pub is_of_edge: bool,
}

impl Rows for StoredRows {
    fn summary(&self) -> StateSummary {
        self.state.summary()
    }

    fn next_pairs(&mut self) -> io::Result<Option<(Table, Vec<Pair>)>> {
        Ok(self.state.next_pairs()?)
    }

    fn ledger(&self) -> Box<dyn Iterator<Item = io::Result<Pair>> + '_> {
        let pairs = self.ledger.iter().flat_map(|database| database.all());
        Box::new(pairs.map(|pair| pair.map(|(key, value)| (key.into(), value.into()))))
    }

    fn lacks_usage(&self) -> bool {
        self.is_of_edge || self.ledger.is_none()
    }
}
