//! A source of an earlier release cannot send its current state to an edge whose last changes the cluster has lost. That
//! edge removes log and state at its next start, unless the cluster cannot be reached: then it serves what it has.

use crate::{
    credentials::{data_dir::DataDir, identity::NodeIdentity},
    joining::{
        announce::{self, Found},
        start_files::{self, FileError, SEEDS_FILE, Seed},
    },
};
use std::{fs, io, path::Path};
use tokio::runtime::Handle;

/// Has the nodes to start with, as JSON.
const MARK_FILE: &str = "start-anew.json";
/// Files and directories of the store; numbers follow the last three.
const STORE: [&str; 6] = ["raft", "STATE", "SYNCED", "state-", "checkpoint-", "incoming-"];

/// Marks the data directory for the next start.
pub(crate) fn request(dir: &DataDir, sources: &[Seed]) -> Result<(), FileError> {
    start_files::save_seeds(dir, MARK_FILE, sources)
}

pub(crate) fn cancel(dir: &DataDir) {
    if let Err(error) = start_files::delete(dir, MARK_FILE) {
        tracing::warn!(%error, "this edge will load the state of the cluster again at its next start");
    }
}

/// Removes the store of a marked directory, if a node with a quorum answers.
pub(crate) async fn perform(
    dir: &DataDir,
    identity: &NodeIdentity,
    runtime: &Handle,
) -> Result<(), FileError> {
    let sources = start_files::load_seeds(dir, MARK_FILE)?;
    if sources.is_empty() {
        return Ok(());
    }
    let addresses: Vec<String> = sources.iter().map(|source| source.address.clone()).collect();
    let found = announce::find_quorum(identity, runtime, "", &addresses).await;
    if !matches!(found, Some(Found::Quorum(_))) {
        tracing::warn!("the cluster cannot be reached; this edge serves changes that the cluster has lost");
        return Ok(());
    }
    tracing::warn!("removing the state of this edge, because the cluster has lost a part of it");
    drop_state(dir, &sources)
}

/// Removes log and state. The node then waits for those of the `sources`, like a new one.
pub(crate) fn drop_state(dir: &DataDir, sources: &[Seed]) -> Result<(), FileError> {
    // First, so that a crash in between does not end in a node without a configuration that serves.
    start_files::save_seeds(dir, SEEDS_FILE, sources)?;
    remove_store(dir.path()).map_err(|source| FileError {
        path: dir.path().to_owned(),
        source,
    })?;
    start_files::delete(dir, MARK_FILE)
}

fn remove_store(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let is_of_store = STORE
            .iter()
            .any(|known| name == *known || (known.ends_with('-') && name.starts_with(known)));
        if !is_of_store {
            continue;
        }
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_store_is_removed() {
        let temp = tempfile::tempdir().unwrap();
        for name in ["raft", "state-3", "checkpoint-1", "identity"] {
            fs::create_dir(temp.path().join(name)).unwrap();
            fs::write(temp.path().join(name).join("file"), "x").unwrap();
        }
        for name in ["STATE", "SYNCED", "node.lock", "seeds.json"] {
            fs::write(temp.path().join(name), "x").unwrap();
        }
        remove_store(temp.path()).unwrap();
        let left = fs::read_dir(temp.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        let mut left: Vec<_> = left.collect();
        left.sort();
        assert_eq!(left, ["identity", "node.lock", "seeds.json"]);
    }
}
