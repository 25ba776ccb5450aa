//! Deletes the log and state of a node that goes on in another cluster.

use crate::{
    credentials::data_dir::DataDir,
    joining::start_files::{self, FileError, SEEDS_FILE, Seed},
};
use std::{fs, io, path::Path};

/// The names of the store's files and directories. The last three are prefixes that are followed by a number.
const STORE: [&str; 6] = ["raft", "STATE", "SYNCED", "state-", "checkpoint-", "incoming-"];

/// Deletes the log and state. Like a new node, this node then waits to receive them from `sources`.
pub(crate) fn drop_state(dir: &DataDir, sources: &[Seed]) -> Result<(), FileError> {
    // Save the seeds first. They make the next start wait for the configuration, so a crash in between cannot leave a
    // node that serves an empty one.
    start_files::save_seeds(dir, SEEDS_FILE, sources)?;
    remove_store(dir.path()).map_err(|source| FileError {
        path: dir.path().to_owned(),
        source,
    })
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
