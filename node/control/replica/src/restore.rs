//! Creates a new one-node cluster from a snapshot file.
//!
//! The new cluster has its own id, CA and certificates, so members and tokens of the old cluster cannot join it. The
//! identity is written last, and a data directory without an identity refuses to start.

use crate::process::Process;
use anyhow::{Context as _, Result};
use std::io::Read;
use troop_backup::SnapshotReader;
use troop_cluster::{
    bootstrap::{JoinOptions, create_cluster, set_restored_from},
    data_dir::DataDir,
    member_records::FIRST_NODE_ID,
};
use troop_encryption::{KeyError, Keys, ring_key};
use troop_ledger::storage::{Batch, Storage as _};
use troop_ledger_store::Database;
use troop_raft_store::Restore;
use troop_store::{
    Key, Revision, Table,
    memory::RevisionView,
    state::{Changes, MemoryState, Pair},
};

/// Creates the cluster in an empty data directory, and returns the message for the user.
pub fn restore(
    mut snapshot: SnapshotReader<impl Read>,
    dir: &DataDir,
    process: &Process<'_>,
    address: String,
) -> Result<String> {
    let options = process.store_options(dir, FIRST_NODE_ID);
    let mut building = Restore::begin(&options)?;
    let ledger = Database::open(dir.path(), || true)?;
    let mut key_ring = MemoryState::default();
    while let Some((table, pairs)) = snapshot.next_block()? {
        key_ring.write(key_ring_among(table, &pairs));
        building.take(table, pairs)?;
        let counts: Batch = snapshot
            .take_ledger()
            .into_iter()
            .map(|(key, value)| (key.into(), Some(value.into())))
            .collect();
        if !counts.is_empty() {
            ledger.write(&counts)?;
        }
    }
    ledger.sync()?;
    let contents = snapshot.contents().context("the snapshot has no end")?;
    troop_ledger::mark_as_restored(&ledger, contents.head.usage_complete_s())?;
    let continues = building.finish(&contents.summary(), &address)?;
    set_restored_from(dir, &contents.head.cluster)?;
    let created = create_cluster(
        dir,
        &JoinOptions {
            name: process.node_name(),
            advertise: address,
            join: Vec::new(),
            token: None,
            role: None,
            cluster_secret: None,
            is_ephemeral: false,
        },
    )?;
    let key_ring = RevisionView::new(&key_ring, Revision::new(contents.head.revision));
    let advice = key_advice(Keys::of(process.settings).key_error(&key_ring)?)
        + &flavor_advice(
            &contents.head.router_flavor,
            process.settings.router_flavor.as_str(),
        );
    Ok(format!(
        "{} holds a new cluster, {}, with the state of revision {} from {} UTC; it continues after revision {continues}.\n\
         {advice}The join tokens of the old cluster are not restored, and pending roll-outs are aborted.\n\
         Credentials and Admin tokens that were revoked after the snapshot work again.\n\
         Start the node as usual. Other nodes join it with a new token and an empty data directory; edges of the old cluster need only the token.\n",
        dir.path().display(),
        created.identity.cluster_id(),
        contents.head.revision,
        contents.head.taken_at(),
    ))
}

/// Returns the row with the cluster's encrypted data keys, if it is among `pairs`.
fn key_ring_among(table: Table, pairs: &[Pair]) -> Changes {
    let wanted = ring_key();
    let rows = pairs
        .iter()
        .filter(|(key, _)| table == Table::Rows && Key::from_bytes(key.clone()) == wanted);
    rows.map(|(key, value)| ((table, key.clone()), Some(value.clone())))
        .collect()
}

/// Returns a warning if this node's settings cannot decrypt the snapshot. That is no error, because only the start
/// needs the key, and a service often gets it from an environment that this command lacks.
fn key_advice(error: Option<KeyError>) -> String {
    let (wanted, found) = match error {
        None => return String::new(),
        Some(KeyError::Missing { wanted }) => (wanted, "no key".to_owned()),
        Some(KeyError::Other { wanted, found }) => (wanted, format!("the key {found}")),
        Some(KeyError::Damaged(reason)) => {
            return format!(
                "The node will not start, because the snapshot's data keys cannot be read: {reason}.\n"
            );
        }
    };
    format!(
        "The snapshot is encrypted with the key whose fingerprint is {wanted}, and the settings here have {found}. \
         The node starts only with the snapshot's key in encryption_key or encryption_key_previous.\n"
    )
}

/// Returns a warning if the snapshot's `router_flavor` differs from this node's, because a node skips routes that its
/// flavor does not support.
fn flavor_advice(saved: &str, set: &str) -> String {
    if saved == set {
        return String::new();
    }
    let saved = troop_stdx::escaped(saved);
    format!(
        "The old nodes had router_flavor = {saved}, and the settings here have {set}: routes may be missing unless you set the old one.\n"
    )
}
