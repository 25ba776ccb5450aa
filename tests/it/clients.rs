//! Real client programs against a node: decK, aio-kong, schemathesis, grpcio, sslyze, aioquic, ngtcp2, Chromium and
//! Kong's plugin servers.
//!
//! Admin API clients talk to a follower, so their writes are forwarded to the leader. The tests are ignored
//! by default because the programs may be missing. `./ci test --all` installs them and runs these tests.

mod aio_kong;
mod applications;
mod deck;
mod grpc;
mod http3;
mod models;
mod openid;
mod plugin_servers;
mod schemathesis;
mod tls_scan;
mod zitadel;

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use troop_tests::{
    cluster::{Cluster, with_cluster},
    program::{Finished, finish_within},
};

/// Longest run of a program. On a busy machine each of a thousand requests waits for the processor.
const TOOL_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs a test with the URL of a follower's Admin API.
#[track_caller]
fn with_follower(test: impl FnOnce(&Cluster, &str)) {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let follower = cluster.others(leader)[0];
        let url = format!("http://{}", cluster.node(follower).admin().address());
        test(cluster, &url);
    });
}

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(name)
}

#[track_caller]
fn run(command: Command) -> Finished {
    finish_within(command, TOOL_TIMEOUT)
}

/// The Python interpreter that has the clients.
pub fn python() -> Command {
    python_of("TROOP_CLIENTS_PYTHON", "clients")
}

/// The interpreter that a variable names, or else that of a venv in the cache.
fn python_of(variable: &str, venv: &str) -> Command {
    let home = env::var_os("HOME").unwrap_or_default();
    let usual = || Path::new(&home).join(format!(".cache/troop/{venv}/bin/python"));
    let path = env::var_os(variable).map_or_else(usual, PathBuf::from);
    assert!(
        path.exists(),
        "there is no {}; `./ci test --all` installs it",
        path.display()
    );
    Command::new(path)
}
