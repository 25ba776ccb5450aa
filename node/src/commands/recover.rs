//! `troop recover`: makes the last node of a cluster a cluster of one. The node must be stopped. One write gives its log
//! a membership with this node only and the removal of the other members. Raft then runs without a peer port to apply
//! the log, which the next start would do, too.

use crate::{
    options::part_options,
    run::{report_error, runtime},
};
use anyhow::{Context, Result, bail};
use std::{
    io::{IsTerminal, Write},
    net::TcpListener,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};
use tokio::runtime::Runtime;
use troop_cli::{StartArgs, environment};
use troop_cluster::{
    connect::PeerConnector,
    data_dir::DataDir,
    identity::NodeIdentity,
    recover::{begin_epoch, find_quorum},
};
use troop_raft_store::{
    RaftStore,
    recover::{StoppedNode, inspect},
};
use troop_settings::Settings;
use troop_store::Store;

/// A cluster of one elects itself within two seconds, and then applies its whole log.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(120);

pub fn recover(args: &StartArgs, yes: bool) -> ExitCode {
    let settings = match args.load(&environment()) {
        Ok(loaded) => crate::host::address::without_missing_ipv6(loaded).settings,
        Err(error) => return report_error(troop_cli::exit::USAGE, &error),
    };
    // An error means that the same provider is installed already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let recovered = runtime("raft", troop_raft_store::options::RUNTIME_THREADS)
        .and_then(|raft| raft.block_on(recover_with(&settings, yes, &raft)));
    match recovered {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report_error(troop_cli::exit::FAILED, &*error),
    }
}

async fn recover_with(settings: &Settings, yes: bool, raft: &Runtime) -> Result<()> {
    let address = address_of(settings)?;
    let dir = DataDir::open(&settings.data_dir)?;
    let Some(identity) = dir.load_identity()? else {
        bail!(
            "{} holds no node: name its data directory with --data-dir, or its settings file with --conf",
            dir.path().display()
        );
    };
    if identity.peer_identity().is_edge {
        bail!(
            "{} belongs to an edge, which cannot vote; nothing was changed. If no member is left, save its state with `troop snapshot salvage FILE`, and make a new cluster of it with `troop snapshot restore FILE` and an empty data directory",
            dir.path().display()
        );
    }
    let options = part_options::store_options(settings, dir.path().to_owned(), identity.node_id());
    let stopped = inspect(&options)?;
    let names: Vec<String> = settings.join.iter().map(ToString::to_string).collect();
    if let Some(member) = find_quorum(&identity, &stopped, &names, raft.handle()).await? {
        bail!(
            "the cluster is alive: the member at {member} has contact with a leader that has a quorum. Start this node normally, it will find the others; nothing was changed"
        );
    }
    if !yes && !is_confirmed(&identity, &stopped)? {
        bail!("nothing was changed");
    }
    let removed = begin_epoch(&options, &address)?;
    let connector = Arc::new(PeerConnector::new(identity.clone(), raft.handle().clone()));
    let store = RaftStore::open(options, identity.cluster_id().to_string(), connector).await?;
    let revision = store.linearize(ELECTION_TIMEOUT).await?;
    store.stop().await;
    print(&format!(
        "node {} is a cluster of one at revision {revision}; {removed} other members were removed.\n\
         Start it as usual. New nodes join it with a new token and an empty data directory.\n",
        identity.node_id()
    ))
}

/// The address under which others will reach the peer port of this stopped node.
pub fn address_of(settings: &Settings) -> Result<String> {
    let peer = TcpListener::bind(settings.peer_listen).with_context(|| {
        format!(
            "peer_listen {} is in use: stop the node first",
            settings.peer_listen
        )
    })?;
    crate::host::address::advertise(settings, &peer, &[])
}

fn is_confirmed(identity: &NodeIdentity, stopped: &StoppedNode) -> Result<bool> {
    let me = identity.node_id();
    let others = stopped.members.iter().filter(|(id, _)| **id != me);
    let others: Vec<String> = others.map(|(id, address)| format!("{id} at {address}")).collect();
    print(&format!(
        "Node {me} ({}) has the configuration up to revision {}.\n\
         Later changes are lost, even if they were acknowledged.\n\
         These members can never come back: {}.\n",
        troop_stdx::escaped(identity.name()),
        stopped.revision,
        if others.is_empty() {
            "none".to_owned()
        } else {
            others.join(", ")
        },
    ))?;
    if !std::io::stdin().is_terminal() {
        bail!("no terminal to confirm it: add --yes; nothing was changed");
    }
    print("Make it a cluster of one? [y/N] ")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

pub fn print(text: &str) -> Result<()> {
    let mut output = std::io::stdout().lock();
    output.write_all(troop_stdx::escaped_lines(text).as_bytes())?;
    Ok(output.flush()?)
}
