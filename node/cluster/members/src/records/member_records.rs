//! The cluster's membership rows: nodes, tombstones of removed nodes, join tokens and the CA. A node's id is the log
//! index of the entry that wrote its row, so ids are never reused. The first node has id 1, which no later entry can
//! have.
//!
//! Certificates are signed only for admitted nodes. So a valid certificate without a tombstone proves membership, even
//! to a member that was offline and does not know the newest nodes.

use crate::credentials::{
    authority::{Authority, AuthorityError},
    token::{Role, TokenId, TokenRow},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use troop_health::Exclusion;
use troop_store::{Key, Op, ReadView, Row, Space, ViewError, codec, frame::FrameError};

/// The id of the node that created the cluster.
pub const FIRST_NODE_ID: u64 = 1;
/// The most nodes, and the most tokens, that are listed at once. A cluster has up to 7 voters, a few learners and some
/// hundred edges, and tokens expire.
pub const MEMBER_RECORDS_MAX: usize = 4_096;

const NODES: &str = "node";
const REMOVED: &str = "removed";
pub(crate) const ABSENT: &str = "absent";
pub(crate) const STOPPED: &str = "stopped";
const RECOVERY: &str = "recovery";
pub(crate) const ADDRESSES: &str = "address";
const TOKENS: &str = "token";
pub(crate) const AUTHORITY: &str = "authority";

#[derive(Debug, Error)]
pub enum MemberRecordsError {
    #[error(transparent)]
    View(#[from] ViewError),
    #[error("a member record is damaged: {0}")]
    Damaged(#[from] FrameError),
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error(transparent)]
    Token(#[from] crate::credentials::token::TokenError),
    /// This node has not yet received the log entry that holds the CA.
    #[error("this node does not have the cluster's authority yet: try again, or ask another node")]
    NoAuthority,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRow {
    /// An explicit node id, which is set for the first node and for an edge that has returned after an absence. The id
    /// of any other node is the revision that created its row.
    pub(crate) founder: Option<u64>,
    pub name: String,
    /// The role that the node was admitted with.
    pub role: Role,
    /// When the node was admitted, in milliseconds since 1970.
    pub admitted_at_ms: u64,
}

/// An admitted node with its id and the key of its row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admitted {
    pub id: u64,
    pub key: Key,
    pub row: NodeRow,
}

impl NodeRow {
    pub fn first_node(name: String, now_ms: u64) -> Self {
        NodeRow {
            founder: Some(FIRST_NODE_ID),
            name,
            role: Role::Voter,
            admitted_at_ms: now_ms,
        }
    }

    pub fn joined(name: String, role: Role, now_ms: u64) -> Self {
        NodeRow {
            founder: None,
            name,
            role,
            admitted_at_ms: now_ms,
        }
    }

    pub fn to_bytes(&self) -> Result<Bytes, FrameError> {
        codec::pack(self).map(Bytes::from)
    }
}

/// Returns the key of a node's row. The key is a hash of the join request, because the node id is not known until the
/// row is written.
pub fn node_key(request: &[u8; 16]) -> Key {
    Key::system(NODES, request)
}

pub fn first_node_key() -> Key {
    node_key(&[0; 16])
}

/// Returns the key under which an edge's row is stored while the edge is absent.
pub(crate) fn absent_key(id: u64) -> Key {
    Key::system(ABSENT, &id.to_be_bytes())
}

/// Returns the key of the marker that is written whenever rows of absent edges are purged.
pub(crate) fn purge_key() -> Key {
    Key::system(ABSENT, b"purged")
}

/// Returns the revision of the last purge of absent edges, or zero if there was none. An edge with a lower id may have
/// no row even though it was not removed.
pub(crate) fn last_purge(view: &dyn ReadView) -> Result<u64, ViewError> {
    Ok(view.get(&purge_key())?.map_or(0, |row| row.modified.get()))
}

/// Returns the key of the row of an edge that has returned after an absence.
pub(crate) fn returned_key(id: u64) -> Key {
    node_key(&u128::from(id).to_be_bytes())
}

pub fn tombstone_key(id: u64) -> Key {
    Key::system(REMOVED, &id.to_be_bytes())
}

/// Returns the key of the record of a voter change in progress. It is in the tombstone table, which every release
/// leaves out of snapshot files. It cannot collide with a node id, which has another length.
pub fn voter_intent_key() -> Key {
    Key::system(REMOVED, b"voter change")
}

/// The record of a removed node. It is stored as the time, followed by the exclusion and the address, which earlier
/// releases ignore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tombstone {
    /// When the node was removed, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    /// Why the cluster removed the node automatically. `None` if an operator removed this specific node.
    pub(crate) exclusion: Option<Exclusion>,
    /// The node's last address, if the node still has to be notified of its removal. Otherwise it is empty.
    pub(crate) address: String,
}

impl Tombstone {
    pub(crate) fn new(at_ms: u64, exclusion: Option<Exclusion>) -> Self {
        Tombstone {
            at_ms,
            exclusion,
            address: String::new(),
        }
    }

    /// Returns the operation that marks node `id` as removed. Once it is applied, all members refuse the node.
    pub(crate) fn put(&self, id: u64) -> Op {
        let mut value = self.at_ms.to_le_bytes().to_vec();
        value.extend(self.exclusion.map(|exclusion| match exclusion {
            Exclusion::Absence => b'a',
            Exclusion::Recovery => b'r',
        }));
        value.extend(self.address.bytes());
        Op::Put {
            key: tombstone_key(id),
            value: value.into(),
        }
    }

    fn from_bytes(value: &[u8]) -> Self {
        let (at_ms, rest) = value.split_first_chunk().unwrap_or((&[0; 8], &[]));
        Tombstone {
            at_ms: u64::from_le_bytes(*at_ms),
            exclusion: match rest.first() {
                Some(b'a') => Some(Exclusion::Absence),
                Some(b'r') => Some(Exclusion::Recovery),
                _ => None,
            },
            address: String::from_utf8_lossy(rest.get(1..).unwrap_or_default()).into_owned(),
        }
    }
}

/// The last run of `troop recover`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recovery {
    /// A random id of this branch of the cluster's history. The cluster id is not enough, because the lost members
    /// share it and may keep running or be recovered too.
    pub(crate) line: u32,
    pub(crate) removed: Vec<u64>,
}

pub(crate) fn recovery_key() -> Key {
    Key::system(RECOVERY, b"last")
}

/// Returns the key of the row that records that this state was restored from a snapshot of cluster `cluster_id`. These
/// rows are included in snapshots.
pub(crate) fn ancestor_key(cluster_id: &str) -> Key {
    Key::system("ancestor", cluster_id.as_bytes())
}

/// The value of an ancestor's row if the restore has taken over its ledger. Earlier releases write an empty value.
pub(crate) const WITH_LEDGER: &[u8] = b"ledger";

/// Returns the id of the cluster in which this cluster's ledger began, if a restore has brought it here. `restored_from`
/// is the ancestor of a restored node, whose row may not be written yet.
pub(crate) fn origin_of_ledger(
    view: &dyn ReadView,
    restored_from: Option<String>,
) -> Result<Option<String>, MemberRecordsError> {
    let prefix = ancestor_key("");
    let ancestors = view.scan(&prefix, None, MEMBER_RECORDS_MAX)?.into_iter();
    let first = ancestors
        .filter(|(_, row)| row.value == WITH_LEDGER)
        .min_by_key(|(_, row)| row.created);
    let first = first
        .map(|(key, _)| String::from_utf8_lossy(key.strip_prefix(&prefix).unwrap_or_default()).into_owned());
    let is_founded = view.get(&authority_key())?.is_some();
    Ok(first.or(restored_from.filter(|_| !is_founded)))
}

pub fn token_key(id: &TokenId) -> Key {
    Key::system(TOKENS, id.as_bytes())
}

pub fn authority_key() -> Key {
    Key::system(AUTHORITY, b"1")
}

/// Whether a row holds membership data of this particular cluster: its nodes, join tokens or CAs. Snapshot files leave
/// these rows out, so that reading a snapshot is not enough to join the cluster.
pub fn is_of_this_cluster(key: &Key) -> bool {
    let system = Key::space(Space::System);
    let rest = key.strip_prefix(&system).unwrap_or_default();
    let table = rest.split(|byte| *byte == 0).next().unwrap_or_default();
    [
        NODES, REMOVED, ABSENT, STOPPED, RECOVERY, ADDRESSES, TOKENS, AUTHORITY,
    ]
    .iter()
    .any(|name| name.as_bytes() == table)
}

/// All admitted nodes, ordered by id.
pub fn nodes(view: &dyn ReadView) -> Result<Vec<Admitted>, MemberRecordsError> {
    let rows = view.scan(&Key::system(NODES, b""), None, MEMBER_RECORDS_MAX)?;
    let mut out = rows
        .into_iter()
        .map(|(key, row)| admitted(key, &row))
        .collect::<Result<Vec<_>, _>>()?;
    out.sort_by_key(|node| node.id);
    Ok(out)
}

pub(crate) fn admitted(key: Key, row: &Row) -> Result<Admitted, MemberRecordsError> {
    let node: NodeRow = codec::unpack(&row.value)?;
    Ok(Admitted {
        id: node.founder.unwrap_or(row.created.get()),
        key,
        row: node,
    })
}

pub(crate) fn has_absent(view: &dyn ReadView) -> Result<bool, MemberRecordsError> {
    Ok(!view.scan(&Key::system(ABSENT, b""), None, 1)?.is_empty())
}

/// Whether a node was removed, as far as this node knows.
pub fn is_removed(view: &dyn ReadView, id: u64) -> Result<bool, MemberRecordsError> {
    Ok(view.get(&tombstone_key(id))?.is_some())
}

pub(crate) fn tombstone(view: &dyn ReadView, id: u64) -> Result<Option<Tombstone>, MemberRecordsError> {
    Ok(view
        .get(&tombstone_key(id))?
        .map(|row| Tombstone::from_bytes(&row.value)))
}

fn recovery(view: &dyn ReadView) -> Result<Option<Recovery>, MemberRecordsError> {
    let row = view.get(&recovery_key())?;
    Ok(row.map(|row| codec::unpack(&row.value)).transpose()?)
}

/// Returns the random id that distinguishes this cluster from the one that `troop recover` made it from. Returns `None`
/// if the cluster was never recovered.
pub fn line(view: &dyn ReadView) -> Result<Option<u32>, MemberRecordsError> {
    Ok(recovery(view)?.map(|recovery| recovery.line))
}

/// The members that `troop recover` has removed.
pub(crate) fn former_members(view: &dyn ReadView) -> Result<Vec<(u64, Tombstone)>, MemberRecordsError> {
    let mut found = Vec::new();
    for id in recovery(view)?.into_iter().flat_map(|recovery| recovery.removed) {
        found.extend(tombstone(view, id)?.map(|tombstone| (id, tombstone)));
    }
    Ok(found)
}

pub fn token(view: &dyn ReadView, id: &TokenId) -> Result<Option<(Row, TokenRow)>, MemberRecordsError> {
    let Some(row) = view.get(&token_key(id))? else {
        return Ok(None);
    };
    let token = TokenRow::from_bytes(&row.value)?;
    Ok(Some((row, token)))
}

/// All tokens, used and expired ones included.
pub fn tokens(view: &dyn ReadView) -> Result<Vec<(TokenId, TokenRow)>, MemberRecordsError> {
    let prefix = Key::system(TOKENS, b"");
    let mut out = Vec::new();
    for (key, row) in view.scan(&prefix, None, MEMBER_RECORDS_MAX)? {
        if let Some(id) = key.strip_prefix(&prefix).and_then(TokenId::from_bytes) {
            out.push((id, TokenRow::from_bytes(&row.value)?));
        }
    }
    Ok(out)
}

/// Reads the cluster's active CA. Fails with [`MemberRecordsError::NoAuthority`] until this node has applied the
/// cluster's first entry.
pub fn authority(view: &dyn ReadView) -> Result<Authority, MemberRecordsError> {
    let row = view
        .get(&authority_key())?
        .ok_or(MemberRecordsError::NoAuthority)?;
    Ok(Authority::from_bytes(&row.value)?)
}
