//! The use of the one cluster by one test.
//!
//! The cluster ends, and removes its files, when its standard input closes: at the latest when this process ends, in
//! whatever way.

use crate::wire::{self, Request};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::{
    env,
    fs::File,
    io::{BufRead as _, BufReader},
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
};

/// Plain HTTP to the API server, and the commands below `/test/`.
pub const CONTROL: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 6080));

static SHARED: Mutex<Option<TestCluster>> = Mutex::new(None);

#[derive(Debug)]
pub struct Lease {
    directory: PathBuf,
    former_network: File,
    cluster: MutexGuard<'static, Option<TestCluster>>,
}

impl Lease {
    /// Waits for the test that has the cluster now, and moves this thread into the cluster's network.
    pub fn take() -> Self {
        let mut cluster = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        let running = cluster.get_or_insert_with(TestCluster::start);
        let former_network = File::open("/proc/thread-self/ns/net").expect("a thread has a network");
        enter(&running.network);
        Lease {
            directory: running.directory.clone(),
            former_network,
            cluster,
        }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let reset = wire::send(CONTROL, &Request::new("POST", "/test/reset"));
        enter(&self.former_network);
        // The test has changed what the cluster started with. The next one gets a new cluster.
        if !reset.is_ok_and(|response| response.status == 200) {
            *self.cluster = None;
        }
    }
}

fn enter(network: &File) {
    move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
        .expect("root can enter a network namespace");
}

#[derive(Debug)]
struct TestCluster {
    process: Child,
    network: File,
    directory: PathBuf,
}

impl TestCluster {
    #[allow(clippy::zombie_processes, reason = "dropping the cluster waits for it")]
    fn start() -> Self {
        let program = env::var_os("TEST_CLUSTER").expect("TEST_CLUSTER is set, as by `./ci test --all`");
        let mut process = Command::new(program)
            .arg("serve")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("TEST_CLUSTER is a program");
        let mut line = String::new();
        let output = process.stdout.take().expect("a pipe");
        BufReader::new(output).read_line(&mut line).expect("a line");
        let ready = line.trim_end().split_once(' ');
        let (pid, directory) = ready.expect("the cluster starts; if not, its error is above");
        TestCluster {
            process,
            network: File::open(format!("/proc/{pid}/ns/net")).expect("the cluster has a network"),
            directory: directory.into(),
        }
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // This closes its standard input first.
        let _ = self.process.wait();
    }
}
