//! `troop recover`: after a confirmation, turns the last surviving node of a cluster, which must be stopped, into a
//! single-node cluster.

use crate::{
    host::{address::without_missing_ipv6, memory_limit},
    run::{report_error, runtime},
};
use anyhow::{Context, Result, bail};
use std::{
    io::{IsTerminal, Write},
    net::TcpListener,
    process::ExitCode,
};
use troop_cli::{StartArgs, environment};
use troop_cluster::identity::NodeIdentity;
use troop_raft_store::recover::StoppedNode;
use troop_replica::Process;
use troop_settings::Settings;

pub fn recover(args: &StartArgs, yes: bool) -> ExitCode {
    run_on_stopped_node(args, |process| {
        let address = address_of(process.settings)?;
        let confirm = |identity: &NodeIdentity, stopped: &StoppedNode| {
            print(&losses(identity, stopped))?;
            Ok(yes || is_confirmed()?)
        };
        print(
            &process
                .raft
                .block_on(troop_replica::recover::recover(process, &address, confirm))?,
        )
    })
}

/// Runs a command that works on the data directory, and reports its error.
pub fn run_on_stopped_node(args: &StartArgs, work: impl FnOnce(&Process<'_>) -> Result<()>) -> ExitCode {
    let loaded = match args.load(&environment()) {
        Ok(loaded) => without_missing_ipv6(loaded),
        Err(error) => return report_error(troop_cli::exit::USAGE, &error),
    };
    // An error means that the same provider is installed already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let done = runtime("raft", troop_raft_store::options::RUNTIME_THREADS).and_then(|raft| {
        work(&Process::new(
            &loaded,
            raft.handle(),
            memory_limit::bytes(&loaded.settings),
        ))
    });
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report_error(troop_cli::exit::FAILED, &*error),
    }
}

/// Returns the address at which other nodes will reach this stopped node's peer port.
pub fn address_of(settings: &Settings) -> Result<String> {
    let peer = TcpListener::bind(settings.peer_listen).with_context(|| {
        format!(
            "peer_listen {} is in use: stop the node first",
            settings.peer_listen
        )
    })?;
    crate::host::address::advertise(settings, &peer, &[])
}

fn losses(identity: &NodeIdentity, stopped: &StoppedNode) -> String {
    let me = identity.node_id();
    let others = stopped.members.iter().filter(|(id, _)| **id != me);
    let others: Vec<String> = others.map(|(id, address)| format!("{id} at {address}")).collect();
    format!(
        "Node {me} ({}) has the configuration up to revision {}.\n\
         Later changes are lost, even if they were acknowledged, and so is the usage that has not reached this node.\n\
         Pending roll-outs are aborted.\n\
         These members can never come back: {}.\n",
        troop_stdx::escaped(identity.name()),
        stopped.revision,
        if others.is_empty() {
            "none".to_owned()
        } else {
            others.join(", ")
        },
    )
}

fn is_confirmed() -> Result<bool> {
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
