//! Starts on a full disk. RocksDB cannot open its files without writing, so a node could not proxy with the
//! configuration that it has. While there is plenty of space, a node keeps some of it in a file, and a start that finds
//! less uses it.

use anyhow::Error;
use rustix::fs::{FallocateFlags, fallocate, statfs};
use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::Path,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};
use troop_cluster::data_dir::{DataDir, DataDirError};
use troop_runtime::{Shutdown, TaskSet, free_disk_bytes};
use troop_settings::Settings;

/// Its length is 0, so copies of the directory do not have these bytes.
const FILE: &str = "start-reserve";
/// A start writes the changes in the write-ahead logs to tables. There are few, unless the configuration is large.
const RESERVE_BYTES: u64 = 64 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// In `linux/magic.h`. There the space would be memory.
const TMPFS: i128 = 0x0102_1994;

/// Opens the data directory. If the disk is full, the reserved space is free afterwards.
pub fn open_data_dir(path: &Path) -> Result<DataDir, DataDirError> {
    release(path, RESERVE_BYTES);
    DataDir::open(path)
}

fn release(data_dir: &Path, needed_bytes: u64) {
    let is_short = free_disk_bytes(data_dir).is_some_and(|free| free < needed_bytes);
    if is_short && fs::remove_file(data_dir.join(FILE)).is_ok() {
        tracing::warn!(path = %data_dir.display(), "the disk is full: starting with space that was kept for this. Free some space before the next start");
    }
}

/// Reserves the space, as soon as the disk has so much that the node does not warn of it.
pub fn reserve_space(settings: &Settings, (tasks, shutdown): (&TaskSet, &Shutdown)) {
    let warned_below = settings
        .disk_reserve
        .limit()
        .unwrap_or_default()
        .saturating_mul(2);
    let data_dir = settings.data_dir.clone();
    let reserving = async move {
        loop {
            let data_dir = data_dir.clone();
            match spawn_blocking(move || reserve(&data_dir, warned_below)).await {
                Ok(Ok(false)) => sleep(CHECK_INTERVAL).await,
                Ok(Err(error)) => {
                    return tracing::debug!(%error, "no space reserved for a start on a full disk");
                }
                Ok(Ok(true)) | Err(_) => return,
            }
        }
    };
    tasks.spawn("start reserve", shutdown.clone().run_until_stopped(reserving));
}

/// Returns whether there is nothing left to do.
fn reserve(data_dir: &Path, left_bytes: u64) -> io::Result<bool> {
    let path = data_dir.join(FILE);
    if is_allocated(&path) || i128::from(statfs(data_dir)?.f_type) == TMPFS {
        return Ok(true);
    }
    let wanted_bytes = left_bytes.saturating_add(RESERVE_BYTES);
    if free_disk_bytes(data_dir).is_none_or(|free| free < wanted_bytes) {
        return Ok(false);
    }
    allocate(&path)?;
    Ok(true)
}

fn is_allocated(path: &Path) -> bool {
    // The unit of `blocks` is 512 bytes on every file system.
    fs::metadata(path).is_ok_and(|file| file.blocks() >= RESERVE_BYTES / 512)
}

fn allocate(path: &Path) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(false).mode(0o600);
    let file = file.open(path)?;
    let allocated = fallocate(&file, FallocateFlags::KEEP_SIZE, 0, RESERVE_BYTES);
    if allocated.is_err() {
        // What is left of it would be of no use.
        let _ = fs::remove_file(path);
    }
    allocated?;
    Ok(())
}

/// Says what to do if the disk is full. RocksDB's errors are texts.
pub fn with_advice(error: Error) -> Error {
    let text = format!("{error:#}");
    let is_full = ["No space left on device", "Disk quota exceeded"]
        .iter()
        .any(|reason| text.contains(reason));
    if is_full {
        error.context("the disk is full: free some space, then start the node again")
    } else {
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;

    #[test]
    fn a_start_uses_the_reserved_space_only_if_the_disk_is_full() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        reserve(directory.path(), u64::MAX).unwrap();
        assert!(!path.exists(), "the disk is smaller");
        allocate(&path).unwrap();
        assert!(is_allocated(&path) && reserve(directory.path(), u64::MAX).unwrap());
        assert_eq!(fs::metadata(&path).unwrap().len(), 0);
        release(directory.path(), 0);
        assert!(path.exists());
        release(directory.path(), u64::MAX);
        assert!(!path.exists());
    }

    #[test]
    fn an_error_of_a_full_disk_says_what_to_do() {
        let no_space = io::Error::from(rustix::io::Errno::NOSPC);
        let error = with_advice(Error::from(no_space).context("cannot write node.lock"));
        assert_eq!(
            format!("{error:#}"),
            "the disk is full: free some space, then start the node again: cannot write node.lock: \
             No space left on device (os error 28)"
        );
        assert_eq!(with_advice(anyhow!("in use")).to_string(), "in use");
    }
}
