//! Writes the spending of budgets to the data directory and exchanges it with the members, every tenth of a second once
//! a budget is configured. Disk and network have a task each, so neither holds up the other. Both do a last round after
//! the last request.

use super::subjects::SPENDING;
use anyhow::{Context, Result};
use futures_util::{StreamExt, stream::FuturesUnordered};
use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    task::spawn_blocking,
    time::{MissedTickBehavior, interval, sleep},
};
use troop_cluster::{cluster::Cluster, durable::write_private};
use troop_plugins::{Ledger, LedgerFile, LedgerSync};
use troop_runtime::Shutdown;

const FILE: &str = "budgets";

/// What a node admits in two of these is unknown to the others, and what it counts in one may be lost if it is killed.
const ROUND: Duration = Duration::from_millis(100);

/// After an error the whole file is written, which a full disk should not get ten times a second.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// For the last calls. An edge may never return with its file, but a member that is down must not hold up the stop.
const LAST_CALLS_MAX: Duration = Duration::from_secs(1);

/// Reads what this node knew before it stopped.
pub fn open(data_dir: &Path, ledger: &Arc<Ledger>) -> Result<LedgerFile> {
    let path = data_dir.join(FILE);
    LedgerFile::open(path.clone(), Arc::clone(ledger), write_private).with_context(|| {
        format!(
            "the spending of budgets cannot be read from {}; move it away to start with what the other nodes know",
            path.display()
        )
    })
}

/// Runs until the node stops.
pub async fn keep_saved(ledger: Arc<Ledger>, mut file: LedgerFile, shutdown: Shutdown) {
    tokio::select! {
        biased;
        () = ledger.needed() => {}
        () = shutdown.stopping() => return,
    }
    let mut has_failed = false;
    loop {
        let is_last = tokio::select! {
            () = shutdown.stopping() => true,
            () = sleep(if has_failed { RETRY_DELAY } else { ROUND }) => false,
        };
        if file.is_due() {
            let Ok((saved, same_file)) = spawn_blocking(move || (file.save(is_last), file)).await else {
                return tracing::error!("the spending of budgets is no longer written to disk");
            };
            match &saved {
                Err(error) if !has_failed => {
                    tracing::error!(%error, "the spending of budgets cannot be written to disk")
                }
                Ok(()) if has_failed => tracing::info!("the spending of budgets is written to disk again"),
                _ => {}
            }
            (file, has_failed) = (same_file, saved.is_err());
        }
        if is_last {
            return;
        }
    }
}

/// Runs until the node stops.
pub async fn keep_synchronized(cluster: Arc<Cluster>, ledger: Arc<Ledger>, shutdown: Shutdown) {
    tokio::select! {
        biased;
        () = ledger.needed() => {}
        () = shutdown.stopping() => return,
    }
    let (mut sync, mut calls) = (LedgerSync::new(ledger), FuturesUnordered::new());
    let mut ticks = interval(ROUND);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut others, mut stopping_since) = (cluster.others(), None);
    loop {
        let due = tokio::select! {
            _ = ticks.tick() => {
                if stopping_since.is_none() {
                    others = cluster.others();
                }
                others.clone()
            }
            () = shutdown.stopping(), if stopping_since.is_none() => {
                stopping_since = Some(Instant::now());
                others.clone()
            }
            Some((node, reply)) = calls.next() => {
                let reply: Option<bytes::Bytes> = reply;
                let has_more = sync.replied(node, reply.as_deref(), Instant::now());
                Vec::from_iter(has_more.then_some(node))
            }
        };
        sync.round(&others, Instant::now());
        if stopping_since.is_some_and(|since| sync.is_delivered() || since.elapsed() >= LAST_CALLS_MAX) {
            return;
        }
        for node in due {
            if let Some(call) = sync.call_for(node, Instant::now()) {
                let cluster = Arc::clone(&cluster);
                calls.push(async move { (node, cluster.query_node(node, SPENDING, call).await) });
            }
        }
    }
}
