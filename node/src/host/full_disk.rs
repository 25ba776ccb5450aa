//! Lets a node start on a full disk, by releasing the disk space that [`disk_reserve`] has set aside.

use anyhow::Error;
use std::path::Path;
use troop_cluster::data_dir::{DataDir, DataDirError};
use troop_runtime::{Shutdown, TaskSet, disk_reserve};
use troop_settings::Settings;

/// Opens the data directory. If the disk is full, a part of the reserved space is released first.
pub fn open_data_dir(path: &Path) -> Result<DataDir, DataDirError> {
    disk_reserve::release_for_start(path);
    DataDir::open(path)
}

/// Starts the task that reserves disk space for the case that the disk fills up. Most of the reserve is taken only
/// from the space above the node's low-disk warning threshold.
pub fn reserve_space(settings: &Settings, (tasks, shutdown): (&TaskSet, &Shutdown)) {
    let warned_below = settings
        .disk_reserve
        .limit()
        .unwrap_or_default()
        .saturating_mul(2);
    let reserving = disk_reserve::keep(settings.data_dir.clone(), warned_below);
    tasks.spawn("disk reserve", shutdown.clone().run_until_stopped(reserving));
}

/// Adds a hint to `error` if the disk is full.
pub fn with_hint(error: Error) -> Error {
    if disk_reserve::tells_of_full_disk(&format!("{error:#}")) {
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
    fn an_error_of_a_full_disk_says_what_to_do() {
        let no_space = std::io::Error::from(rustix::io::Errno::NOSPC);
        let error = with_hint(Error::from(no_space).context("cannot write node.lock"));
        assert_eq!(
            format!("{error:#}"),
            "the disk is full: free some space, then start the node again: cannot write node.lock: \
             No space left on device (os error 28)"
        );
        assert_eq!(with_hint(anyhow!("in use")).to_string(), "in use");
    }
}
