//! Memory of idle client connections.
//!
//! Each connection sends one request, so that everything a proxy keeps per client exists. Then the node's
//! memory is compared with what it was before.

use crate::{
    args::ConnectionsArgs,
    figure::Report,
    load, machine,
    node::{Node, Setup},
    origin,
    request_kind::RequestKind,
};
use anyhow::{Context, Result, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{net::SocketAddr, path::Path, time::Duration};
use tokio::{net::TcpStream, runtime::Builder, time::sleep};

/// Pause before memory is read.
const PAUSE: Duration = Duration::from_secs(5);
/// File descriptors that a node reserves for itself.
const OTHER_FILES: u64 = 2_000;

pub fn measure(troop: &Path, args: ConnectionsArgs, report: &mut Report) -> Result<()> {
    let count = affordable(args.idle_connections)?;
    let dir = tempfile::tempdir()?;
    let origin = origin::start(machine::cores())?;
    let node = Node::create(&Setup::plain(troop), dir.path())?;
    node.route_to(origin)?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        drop(open(node.proxy, 1).await?);
        sleep(PAUSE).await;
        let before = node.program.rss_mib()?;
        let held = open(node.proxy, count).await?;
        sleep(PAUSE).await;
        let after = node.program.rss_mib()?;
        let alive = held.iter().filter(|stream| is_alive(stream)).count();
        ensure!(alive == count, "only {alive} of {count} connections are open");
        let each = (after - before) * 1024.0 / count as f64;
        let note = format!("{count} connections: {before:.1} MiB before, {after:.1} after");
        report.count(
            "RSS of an idle connection",
            each,
            "KiB",
            "idle_connection_kib",
            note,
        );
        Ok(())
    })
}

async fn open(proxy: SocketAddr, count: usize) -> Result<Vec<TcpStream>> {
    let request = RequestKind::Lean.request(proxy);
    let mut buffer = Vec::with_capacity(origin::READ_BYTES);
    let mut held = Vec::with_capacity(count);
    for number in 0..count {
        let mut stream = TcpStream::connect(proxy)
            .await
            .with_context(|| format!("connection {number}"))?;
        load::exchange(&mut stream, &request, &mut buffer)
            .await
            .with_context(|| format!("connection {number}"))?;
        held.push(stream);
    }
    Ok(held)
}

/// Whether the connection is open and has no unread data.
fn is_alive(stream: &TcpStream) -> bool {
    let mut byte = [0];
    stream
        .try_read(&mut byte)
        .is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}

/// The possible number of connections with the limit of open files. The node inherits the limit and reserves
/// half of it for upstream connections.
pub fn affordable(wanted: usize) -> Result<usize> {
    let given = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: given.maximum,
        maximum: given.maximum,
    };
    setrlimit(Resource::Nofile, raised)?;
    let files = given.maximum.unwrap_or(u64::MAX);
    let fitting = usize::try_from(files.saturating_sub(OTHER_FILES) / 2).unwrap_or(usize::MAX);
    Ok(wanted.min(fitting))
}
