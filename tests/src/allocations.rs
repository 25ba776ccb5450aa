//! Counts the allocations of single operations in a debug build of troop. Reading the count allocates nothing in the node.

use std::{os::unix::net::UnixDatagram, path::PathBuf};
use tempfile::TempDir;

pub struct Allocations {
    dir: TempDir,
    socket: UnixDatagram,
}

impl Allocations {
    pub fn open() -> Self {
        let dir = TempDir::new().expect("a directory");
        let socket = UnixDatagram::bind(dir.path().join("test")).expect("a socket");
        socket
            .set_read_timeout(Some(crate::deadline::DEADLINE))
            .expect("a socket");
        Allocations { dir, socket }
    }

    /// Returns the environment variable with which the node must be started.
    pub fn variable(&self) -> (&'static str, String) {
        ("ALLOCATIONS_SOCKET", self.path().display().to_string())
    }

    /// Returns how often the node has allocated since it started.
    pub fn count(&self) -> u64 {
        let mut count = [0; 8];
        self.socket.send_to(&[0], self.path()).expect("a debug build");
        self.socket.recv(&mut count).expect("a count");
        u64::from_le_bytes(count)
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("node")
    }
}

/// Runs `operation` a number of `times`, and returns what one run allocates in each of the `nodes`. That is the lower
/// quartile of the runs, because a timer of the node adds to those during which it fires.
pub fn per_operation<const N: usize>(
    nodes: [&Allocations; N],
    times: u64,
    mut operation: impl FnMut(u64),
) -> [u64; N] {
    let mut counts = vec![nodes.map(Allocations::count)];
    for number in 0..times {
        operation(number);
        counts.push(nodes.map(Allocations::count));
    }
    std::array::from_fn(|node| {
        let mut runs = Vec::from_iter(counts.windows(2).map(|pair| pair[1][node] - pair[0][node]));
        runs.sort_unstable();
        runs[runs.len() / 4]
    })
}
