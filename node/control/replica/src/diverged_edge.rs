//! Saves the state of an edge before it is discarded because the cluster has lost some of its changes, or was restored from a
//! backup. Each saved state is a snapshot file, which the health verdict reports until an operator deletes it.

use crate::{
    backups::{StoredRows, is_in_snapshot},
    process::Process,
};
use anyhow::{Result, ensure};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;
use troop_backup::{rows, target::write_private, verify};
use troop_cluster::{
    cluster::Cluster, data_dir::DataDir, durable::create_private_dir, identity::NodeIdentity,
};
use troop_raft_store::{Backup, RaftStore, disk::Layout};
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_telemetry::incident::{self, IncidentKind::EdgeStateSaved};

/// The most saved states. The limit keeps an edge that diverges again and again, because of a bug, from filling its
/// disk.
const FILES_MAX: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub fn start(process: &Process<'_>, cluster: &Cluster, store: &Arc<RaftStore>) {
    if !cluster.is_edge() {
        return;
    }
    let (store, dir) = (Arc::clone(store), cluster.saved_states_dir());
    process.spawn("saved states", report_saved_states(dir.clone()));
    let flavor = process.settings.router_flavor.as_str().to_owned();
    cluster.save_state_with(move || {
        save(store.backup(is_in_snapshot), store.cluster(), &dir, &flavor).map(drop)
    });
}

/// Saves the state of an edge whose store is not open yet. `former` is its identity in the cluster that the state is from.
/// Returns the new file, or `None` if there is no state or if a file has it already.
pub fn save_stopped(
    process: &Process<'_>,
    dir: &DataDir,
    former: &NodeIdentity,
) -> Result<Option<PathBuf>, String> {
    // An earlier start may have discarded the state, and ended before it replaced the identity.
    if !Layout::is_used(dir.path()) {
        return Ok(None);
    }
    let state = Backup::of_stopped(&process.store_options(dir, former.node_id()), is_in_snapshot);
    let flavor = process.settings.router_flavor.as_str();
    save(
        state,
        &former.cluster_id().to_string(),
        &dir.saved_states_dir(),
        flavor,
    )
}

fn save<E>(
    state: Result<Backup, E>,
    cluster: &str,
    dir: &Path,
    router_flavor: &str,
) -> Result<Option<PathBuf>, String>
where
    anyhow::Error: From<E>,
{
    let written = state
        .map_err(anyhow::Error::from)
        .and_then(|state| write(state, cluster, dir, router_flavor));
    written.map_err(|error| format!("{}: {error:#}", dir.display()))
}

fn write(state: Backup, cluster: &str, dir: &Path, router_flavor: &str) -> Result<Option<PathBuf>> {
    let summary = state.summary();
    // Name the file after its content, so that a retry does not add another file.
    let hash = (summary.digest ^ summary.chain) as u64;
    let file = dir.join(format!("revision-{}-{hash:016x}.snapshot", summary.revision));
    if file.exists() {
        return Ok(None);
    }
    ensure!(
        files(dir).len() < FILES_MAX,
        "it has {FILES_MAX} saved states already; move them away"
    );
    create_private_dir(dir)?;
    let mut stored = StoredRows {
        state,
        ledger: None,
        is_of_edge: true,
    };
    let head = rows::head(cluster, &stored, router_flavor, now_ms());
    write_private(&file, |out| {
        rows::write_snapshot(&mut stored, head, out).map(drop)
    })?;
    if let Err(error) = verify(fs::File::open(&file)?) {
        fs::remove_file(&file)?;
        return Err(error.into());
    }
    tracing::warn!(file = %file.display(), "saved the state of this edge");
    Ok(Some(file))
}

async fn report_saved_states(dir: PathBuf) {
    loop {
        let dir = dir.clone();
        match blocking::spawn(move || files(&dir)).await {
            Ok(files) if !files.is_empty() => incident::report(EdgeStateSaved, "own", || files.join(", ")),
            _ => incident::resolve(EdgeStateSaved, "own"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn files(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path().display().to_string());
    paths
        .filter(|path| path.ends_with(".snapshot"))
        .take(FILES_MAX)
        .collect()
}
