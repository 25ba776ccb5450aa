//! `troop recover`: turns the last surviving node of a cluster into a one-node cluster. The node must be stopped. One
//! write appends a membership with only this node, and the removal of the other members, to its log. Raft then runs
//! without a peer port to apply the log, which the next start would otherwise do.

use crate::{process::Process, start::open_store};
use anyhow::{Context as _, Result, bail};
use std::time::Duration;
use troop_cluster::{
    data_dir::DataDir,
    identity::NodeIdentity,
    recover::{begin_epoch, find_quorum},
};
use troop_ledger_store::Database;
use troop_raft_store::recover::{StoppedNode, inspect};
use troop_store::Store;

/// How long to wait for the recovered node. A one-node cluster elects itself within two seconds, but must then apply
/// its whole log.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(120);

/// Recovers the cluster from this node, and returns the message for the user. `address` is where other nodes will reach
/// it.
pub async fn recover(
    process: &Process<'_>,
    address: &str,
    is_confirmed: impl FnOnce(&NodeIdentity, &StoppedNode) -> Result<bool>,
) -> Result<String> {
    let dir = DataDir::open(&process.settings.data_dir)?;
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
    let options = process.store_options(&dir, identity.node_id());
    let stopped = inspect(&options)?;
    let names: Vec<String> = process.settings.join.iter().map(ToString::to_string).collect();
    if let Some(member) = find_quorum(&identity, &stopped, &names, &process.raft).await? {
        bail!(
            "the cluster is alive: the member at {member} has contact with a leader that has a quorum. Start this node normally, it will find the others; nothing was changed"
        );
    }
    if !is_confirmed(&identity, &stopped)? {
        bail!("nothing was changed");
    }
    // The gaps in the usage are stored first, so that a crash cannot leave a recovered cluster without them.
    note_lost_usage(&dir, identity.node_id(), &stopped)?;
    let removed = begin_epoch(&options, address)?;
    let (store, _) = open_store(process, &dir, &identity).await?;
    let revision = store.linearize(ELECTION_TIMEOUT).await?;
    store.stop().await;
    Ok(format!(
        "node {} is a cluster of one at revision {revision}; {removed} other members were removed.\n\
         Start it as usual. New nodes join it with a new token and an empty data directory.\n",
        identity.node_id()
    ))
}

/// Makes usage reports name the other members, whose counts may not have reached this node.
fn note_lost_usage(dir: &DataDir, me: u64, stopped: &StoppedNode) -> Result<()> {
    let others = stopped.members.iter().filter(|(id, _)| **id != me);
    let given_up = others.map(|(id, address)| (*id, format!("the member at {address}")));
    troop_ledger::mark_as_recovered(&Database::unopened(dir.path()), given_up.collect())
        .context("noting the usage that is lost; nothing was changed")
}
