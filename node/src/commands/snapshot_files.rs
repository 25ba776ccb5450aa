//! `troop snapshot restore` creates a new single-node cluster from a snapshot file. `troop snapshot salvage` writes a
//! snapshot file from the data directory of a stopped node.

use crate::commands::recover::{address_of, print, run_on_stopped_node};
use anyhow::{Context, Result, bail};
use std::{
    fs::{self, File},
    io::{ErrorKind, Read},
    path::Path,
    process::ExitCode,
    sync::Arc,
};
use troop_backup::{BackupName, SnapshotReader, Target, rows, target::write_private, verify};
use troop_cli::StartArgs;
use troop_cluster::{data_dir::DataDir, member_records::FIRST_NODE_ID};
use troop_ledger_store::Database;
use troop_raft_store::Backup;
use troop_replica::{
    Process,
    backups::{StoredRows, is_in_snapshot},
};
use troop_stdx::clock::now_ms;

/// The entries that a data directory may contain and still count as empty: its lock file, the log of a failed start,
/// and ext4's `lost+found`.
const IGNORED_ENTRIES: [&str; 3] = ["node.lock", troop_cli::LOG_FILE, "lost+found"];

pub fn restore(file: &Path, args: &StartArgs) -> ExitCode {
    run_on_stopped_node(args, |process| restore_with(file, process))
}

pub fn salvage(file: &Path, args: &StartArgs) -> ExitCode {
    run_on_stopped_node(args, |process| salvage_with(file, process))
}

fn restore_with(file: &Path, process: &Process<'_>) -> Result<()> {
    let settings = process.settings;
    let about = || file.display().to_string();
    let open = || -> Result<Box<dyn Read + Send>> {
        let error = match File::open(file) {
            Ok(opened) => return Ok(Box::new(opened)),
            Err(error) => error,
        };
        let is_missing = error.kind() == ErrorKind::NotFound;
        match Target::of(settings)? {
            // Also try `backup_target` after other errors if the argument looks like a backup name, because the node's
            // user may not be allowed to read the working directory.
            Some(target) if is_missing || BackupName::parse(&about()).is_some() => {
                // The async runtime downloads the file from the bucket while this thread reads it.
                Ok(process.raft.block_on(target.open(&about()))?)
            }
            None if is_missing => bail!(
                "{} does not exist; if it is a backup in backup_target, name the settings file of the nodes with --conf",
                file.display()
            ),
            _ => Err(error).with_context(about),
        }
    };
    // Verify the file in a separate pass first, so that a damaged file changes nothing.
    verify(open()?).with_context(about)?;
    let address = address_of(settings)?;
    let dir = DataDir::open(&settings.data_dir)?;
    check_empty(&settings.data_dir)?;
    let snapshot = SnapshotReader::open(open()?).with_context(about)?;
    match troop_replica::restore::restore(snapshot, &dir, process, address).with_context(about) {
        Ok(report) => print(&report),
        Err(error) => {
            remove_leftovers(&settings.data_dir);
            Err(error)
        }
    }
}

/// Removes what a failed restore left in the previously empty data directory, so that the user can run the command
/// again.
fn remove_leftovers(data_dir: &Path) {
    for entry in fs::read_dir(data_dir).into_iter().flatten().flatten() {
        let (name, path) = (entry.file_name(), entry.path());
        if IGNORED_ENTRIES.iter().any(|ignored| name == *ignored) {
            continue;
        }
        // Ignore errors here, so that the original error is reported. The next run names any file that is left.
        let _ = if path.is_dir() {
            fs::remove_dir_all(path)
        } else {
            fs::remove_file(path)
        };
    }
}

fn check_empty(data_dir: &Path) -> Result<()> {
    for entry in fs::read_dir(data_dir).with_context(|| data_dir.display().to_string())? {
        let name = entry?.file_name();
        if !IGNORED_ENTRIES.iter().any(|ignored| name == *ignored) {
            bail!(
                "{} is not empty (it has {}): restore into an empty --data-dir, or move this one away. To change a running cluster, use `troop snapshot apply`. Nothing was changed",
                data_dir.display(),
                name.display()
            );
        }
    }
    Ok(())
}

fn salvage_with(file: &Path, process: &Process<'_>) -> Result<()> {
    let settings = process.settings;
    if !settings.data_dir.join("STATE").is_file() {
        bail!("{} holds no state of a node", settings.data_dir.display());
    }
    let dir = DataDir::open(&settings.data_dir)?;
    // Do not fail if the node's identity cannot be read, because it may be the damaged part.
    let identity = dir.load_identity().ok().flatten();
    let is_of_edge = identity
        .as_ref()
        .is_some_and(|identity| identity.peer_identity().is_edge);
    if is_of_edge {
        print("The snapshot has no usage of other nodes, because an edge keeps only its own.\n")?;
    }
    let cluster = identity.map_or("unknown".to_owned(), |identity| identity.cluster_id().to_string());
    let options = process.store_options(&dir, FIRST_NODE_ID);
    let state = Backup::of_stopped(&options, is_in_snapshot)?;
    let ledger = Database::open(dir.path(), || false).and_then(|ledger| {
        ledger.all().try_for_each(|pair| pair.map(drop))?;
        Ok(Arc::new(ledger))
    });
    if let Err(error) = &ledger {
        print(&format!(
            "Quotas, budgets and usage are left out, because they cannot be read: {error}\n"
        ))?;
    }
    let mut stored = StoredRows {
        state,
        ledger: ledger.ok(),
        is_of_edge,
    };
    let head = rows::head(&cluster, &stored, settings.router_flavor.as_str(), now_ms());
    let revision = head.revision;
    write_private(file, |out| -> Result<()> {
        rows::write_snapshot(&mut stored, head, out)?;
        Ok(())
    })
    .with_context(|| file.display().to_string())?;
    verify(File::open(file)?).with_context(|| file.display().to_string())?;
    print(&format!(
        "{} has the state of revision {revision}. Later changes, if there were any, are lost.\n\
         Make a new cluster of it with `troop snapshot restore` and an empty data directory.\n",
        file.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_restore_leaves_an_empty_directory() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("node.lock"), "1").unwrap();
        fs::create_dir_all(dir.path().join("state/incoming")).unwrap();
        fs::write(dir.path().join("STATE"), "").unwrap();
        assert!(check_empty(dir.path()).is_err());
        remove_leftovers(dir.path());
        check_empty(dir.path()).unwrap();
        assert!(dir.path().join("node.lock").exists());
    }
}
