//! A disk whose syncs or writes hang or fail, for one node. `hanging_disk.c` is loaded into its process.

use crate::{node::Node, preload};
use std::fs;
use tempfile::TempDir;

const SOURCE: &str = include_str!("hanging_disk.c");

/// The calls return when it is dropped.
#[derive(Debug)]
pub struct HangingDisk {
    home: TempDir,
}

impl HangingDisk {
    /// Restarts a node with such a disk. It works at first.
    #[track_caller]
    pub fn under(node: &mut Node) -> HangingDisk {
        let disk = HangingDisk {
            home: TempDir::with_prefix("troop-disk-").expect("a temporary directory"),
        };
        let library = preload::compile(SOURCE, disk.home.path());
        let root = node.data_dir().canonicalize().expect("a data directory");
        node.stop();
        node.start_with_env(&[
            ("LD_PRELOAD", &library),
            ("HANGING_DISK_ROOT", &root.display().to_string()),
            ("HANGING_DISK_SYNCS", &disk.path("syncs")),
            ("HANGING_DISK_WRITES", &disk.path("writes")),
            ("HANGING_DISK_ERRORS", &disk.path("errors")),
        ]);
        node.wait_healthy();
        disk
    }

    pub fn hang_syncs(&self) {
        fs::write(self.path("syncs"), "").expect("the flag can be written");
    }

    pub fn hang_writes(&self) {
        fs::write(self.path("writes"), "").expect("the flag can be written");
    }

    pub fn fail_syncs(&self) {
        fs::write(self.path("errors"), "").expect("the flag can be written");
    }

    fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }
}
