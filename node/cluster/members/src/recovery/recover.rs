//! Disaster recovery of the last node of a cluster: membership records. The lost members get tombstones like
//! removed nodes. Any earlier member that comes back is refused, see [`crate::records::epoch`].
//! If enough of them have formed the old majority again before, they stop taking changes, see [`crate::recovery::former_members`].

use crate::{
    credentials::{identity::NodeIdentity, token::Role},
    joining::announce::{self, Found},
    records::member_records::{self, MemberRecordsError, Recovery, Tombstone},
    recovery::former_members,
};
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;
use tokio::runtime::Handle;
use troop_health::Exclusion;
use troop_raft_store::{
    Options,
    disk::DiskError,
    recover::{StoppedNode, force_new_cluster},
};
use troop_stdx::clock::now_ms;
use troop_store::{Op, ReadView, codec};

#[derive(Debug, Error)]
pub enum RecoverError {
    #[error(
        "the member at {by} says that this node was removed from the cluster; nothing was changed. To use this machine again, empty the data directory and join with a new token"
    )]
    Removed {
        /// The address of that member.
        by: String,
    },
    #[error(transparent)]
    MemberRecords(#[from] MemberRecordsError),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The address of a member that has contact with a quorum. If there is one, the cluster works and must not be
/// recovered. Fails if this node was removed: with it, there would be a second cluster.
pub async fn find_quorum(
    identity: &NodeIdentity,
    stopped: &StoppedNode,
    names: &[String],
    runtime: &Handle,
) -> Result<Option<String>, RecoverError> {
    let me = identity.node_id();
    let own = stopped.members.get(&me).cloned().unwrap_or_default();
    let members = stopped.members.iter().filter(|(id, _)| **id != me);
    let members = members.map(|(_, address)| address.clone());
    let addresses: BTreeSet<String> = members.chain(names.iter().cloned()).collect();
    let addresses: Vec<String> = addresses.into_iter().collect();
    match announce::find_quorum(identity, runtime, &own, &addresses).await {
        Some(Found::Quorum(address)) => Ok(Some(address)),
        Some(Found::Removal(by)) => Err(RecoverError::Removed { by }),
        None => Ok(None),
    }
}

/// Makes a stopped node the only member of its cluster, in one write to its log. Returns the number of other members
/// that are removed.
pub fn begin_epoch(options: &Options, address: &str) -> Result<usize, RecoverError> {
    let mut removed = 0;
    force_new_cluster(options, address, |view, members| {
        let (ops, count) = removal_of_others(view, options.node_id, members)?;
        removed = count;
        Ok::<_, RecoverError>(ops)
    })?;
    Ok(removed)
}

/// The records of a recovery, and the number of members that they remove.
fn removal_of_others(
    view: &dyn ReadView,
    me: u64,
    members: &BTreeMap<u64, String>,
) -> Result<(Vec<Op>, usize), MemberRecordsError> {
    let admitted = member_records::nodes(view)?;
    // Edges go on with the recovered node.
    let others = admitted
        .iter()
        .filter(|node| node.id != me && node.row.role != Role::Edge);
    let gone: BTreeSet<u64> = others
        .clone()
        .map(|node| node.id)
        .chain(members.keys().copied().filter(|id| *id != me))
        .collect();
    let tombstone = |id: &u64| {
        let tombstone = Tombstone {
            address: members.get(id).cloned().unwrap_or_default(),
            ..Tombstone::new(now_ms(), Some(Exclusion::Recovery))
        };
        tombstone.put(*id)
    };
    // A repeated run finds no members, and those of the first one must still be told.
    let mut removed = member_records::former_members(view)?;
    removed.retain(|(_, tombstone)| former_members::is_to_be_told(tombstone));
    let recovery = Recovery {
        line: rand::random(),
        removed: removed
            .iter()
            .map(|(id, _)| *id)
            .chain(gone.iter().copied())
            .collect(),
    };
    let record = Op::Put {
        key: member_records::recovery_key(),
        value: codec::pack(&recovery)?.into(),
    };
    let rows = others.map(|node| Op::Delete {
        key: node.key.clone(),
    });
    let ops: Vec<Op> = gone.iter().map(tombstone).chain(rows).chain([record]).collect();
    Ok((ops, gone.len()))
}
