//! Connects the ledger with the cluster, the disk and encryption at rest.

use crate::{leadership::leads, process::Process};
use anyhow::{Context as _, Result};
use futures_util::{FutureExt as _, future::BoxFuture};
use std::{io, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use troop_cluster::{
    clocks::{agreed_time, trusted_time},
    cluster::{Cluster, Departure},
};
use troop_encryption::Keys;
use troop_ledger::{Host, Ledger, Options, accounts::Table, quotas::Quotas};
use troop_ledger_store::{Database, FOLDER, Sealed};
use troop_raft_store::RaftStore;
use troop_runtime::blocking;
use troop_stdx::{
    clock::TrustedTime,
    memory::{self, Part},
};
use troop_store::Store as _;
use troop_topics::Channel;

/// The ledger stops writing while less than this many times `disk_reserve` is free. A leader steps down at twice the reserve.
const RESERVES_LEFT: u64 = 2;

/// The pause after a step of a rewrite, in which the ledger's own writes get their turn.
const REWRITE_PAUSE: Duration = Duration::from_millis(5);

/// How often the encryption of the cluster is checked at most.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct OpenLedger {
    pub ledger: Arc<Ledger>,
    pub storage: Arc<Sealed>,
}

struct ClusterHost(Arc<Cluster>);

impl Host for ClusterHost {
    fn channel(&self) -> Channel<'_> {
        self.0.channel()
    }

    fn trusted_time(&self) -> TrustedTime {
        trusted_time(&self.0)
    }

    fn agreed_time(&self) -> BoxFuture<'_, TrustedTime> {
        agreed_time(&self.0).boxed()
    }

    fn is_down(&self, member: u64) -> BoxFuture<'_, bool> {
        self.0.refuses_connections(member).boxed()
    }

    fn is_removed(&self) -> bool {
        matches!(*self.0.departure().borrow(), Some(Departure::Removed))
    }

    fn leads(&self) -> bool {
        leads(&self.0) == Some(true)
    }
}

impl OpenLedger {
    pub(crate) fn start(
        process: &Process<'_>,
        cluster: &Arc<Cluster>,
        store: &Arc<RaftStore>,
        quotas: Arc<Quotas>,
        tables: Vec<Arc<dyn Table>>,
    ) -> Result<OpenLedger> {
        let (settings, rows_max) = (process.settings, memory::max_entries(Part::Quotas));
        quotas.accounts.set_accounts_max(rows_max);
        memory::track(Part::Quotas, &quotas, |quotas| {
            quotas.accounts.occupancy().0 * Part::Quotas.entry_bytes()
        });
        let options = Options {
            cluster: store.cluster().parse().unwrap_or_default(),
            node_name: process.node_name(),
            retention: Some(settings.usage_retention).filter(|retention| !retention.is_zero()),
            disk_max_bytes: settings.ledger_max_size.limit(),
            waiting_rows_max: rows_max,
        };
        let watched = Arc::downgrade(store);
        let has_room = move || {
            let space = watched.upgrade().and_then(|store| store.disk_space());
            space.is_none_or(|space| space.free_bytes > space.reserve_bytes.saturating_mul(RESERVES_LEFT))
        };
        let open = || -> io::Result<OpenLedger> {
            let storage = Arc::new(Sealed::open(
                Database::open(&settings.data_dir, has_room)?,
                Keys::of(settings),
            )?);
            storage.follow(&**store)?;
            let ledger = Ledger::open(
                Arc::new(ClusterHost(Arc::clone(cluster))),
                storage.clone(),
                options,
                quotas,
                tables,
            )?;
            Ok(OpenLedger { ledger, storage })
        };
        let opened = open().with_context(|| {
            format!(
                "quotas, budgets and usage cannot be read from {}; move it away to start with what the other nodes know",
                settings.data_dir.join(FOLDER).display()
            )
        })?;
        for (name, task) in opened.ledger.tasks() {
            process.spawn(name, task);
        }
        process.spawn(
            "ledger encryption",
            follow_encryption(Arc::clone(&opened.storage), Arc::clone(store)),
        );
        Ok(opened)
    }

    /// Stops the database, after storing the latest keys: the node may restart without the operator's previous key.
    pub(crate) async fn end(&self, store: &Arc<RaftStore>, within: Duration) {
        let (storage, store) = (Arc::clone(&self.storage), Arc::clone(store));
        let ending = blocking::spawn(move || {
            if let Err(error) = storage.follow(&*store).and_then(|()| storage.save_keys()) {
                tracing::warn!(%error, "the keys of the ledger were not brought up to date");
            }
            storage.database.end_background_work();
        });
        if timeout(within, ending).await.is_err() {
            tracing::warn!("compactions of the ledger did not end in time");
        }
    }
}

async fn follow_encryption(storage: Arc<Sealed>, store: Arc<RaftStore>) {
    let mut applied = store.applied();
    loop {
        applied.mark_unchanged();
        let (storage, store) = (Arc::clone(&storage), Arc::clone(&store));
        let step = blocking::spawn(move || storage.follow(&*store).and_then(|()| storage.rewrite())).await;
        match step.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(true) => sleep(REWRITE_PAUSE).await,
            Ok(false) => {
                sleep(FOLLOW_INTERVAL).await;
                if applied.changed().await.is_err() {
                    return;
                }
            }
            Err(error) => {
                troop_telemetry::background::retrying(
                    "the encryption of the ledger cannot be changed",
                    &error,
                );
                sleep(FOLLOW_INTERVAL).await;
            }
        }
    }
}
