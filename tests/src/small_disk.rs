//! A small file system that a test can fill to its last byte. It is a tmpfs in a mount namespace of its own, and other
//! processes reach it through `/proc`.

use std::{
    fs::{self, OpenOptions},
    io::{self, BufRead as _, BufReader, ErrorKind},
    path::PathBuf,
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

/// The file system disappears when this is dropped.
#[derive(Debug)]
pub struct SmallDisk {
    /// The process that keeps the namespace alive until its input is closed.
    holder: Child,
    mount_point: TempDir,
}

impl SmallDisk {
    #[track_caller]
    pub fn new(size_mib: u64) -> Self {
        let mount_point = TempDir::with_prefix("troop-disk-").expect("a temporary directory");
        let script = format!("mount -t tmpfs -o size={size_mib}m none \"$0\" && echo mounted && exec cat");
        let mut holder = Command::new("unshare")
            .args(["--map-root-user", "--mount", "sh", "-c", &script])
            .arg(mount_point.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare runs");
        let mut line = String::new();
        let output = holder.stdout.take().expect("a pipe");
        BufReader::new(output).read_line(&mut line).expect("a line");
        assert_eq!(line, "mounted\n");
        SmallDisk { holder, mount_point }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        let pid = self.holder.id();
        let mount_point = self.mount_point.path().display();
        PathBuf::from(format!("/proc/{pid}/root{mount_point}/{name}"))
    }

    /// Takes all space that is free now.
    #[track_caller]
    pub fn fill(&self) {
        let file = OpenOptions::new()
            .append(true)
            .create(true)
            .open(self.path("filling"));
        let error = io::copy(&mut io::repeat(0), &mut file.expect("a file")).expect_err("the disk is finite");
        assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
    }

    #[track_caller]
    pub fn empty(&self) {
        fs::remove_file(self.path("filling")).expect("the disk was filled");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // This closes the input first. It fails only if the process was waited for already.
        let _ = self.holder.wait();
    }
}
