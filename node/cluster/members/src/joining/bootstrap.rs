//! Determines the identity of this process before Raft starts: it loads a stored identity, joins a cluster, or creates
//! a new cluster.
//!
//! Every step can be repeated after a crash. A new cluster's CA stays in a file until it is in the Raft log, and a
//! joining node keeps the addresses to register with until it is a member.

pub use crate::joining::start_files::Seed;

use crate::{
    credentials::{
        authority::{Authority, AuthorityError, NodeCertificate, NodeKey},
        cluster_secret::ClusterSecret,
        data_dir::{DataDir, DataDirError},
        identity::{IdentityError, NodeIdentity},
        peer::PeerIdentity,
        tls::{self, TlsError},
        token::{JoinToken, Role},
    },
    joining::{
        discovery::{self, Decision, Discovery, root_cause},
        empty_node::{EmptyNode, EmptyNodeError},
        former_state,
        start_files::{self, ABANDONED_FILE, FileError, SEEDS_FILE},
    },
    records::member_records::FIRST_NODE_ID,
    transport::{connect, sockets::Listener},
};
use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};
use thiserror::Error;
use tokio::runtime::Handle;
use tonic::Code;
use troop_proto::peer::{self as wire, admit_client::AdmitClient, join_reply};
use troop_raft_store::disk::Layout;
use troop_stdx::{Backoff, clock::now_ms};
use troop_store::feature_level::KNOWN_LEVEL;
use uuid::Uuid;

/// The timeout of one join call. It allows for two leader elections during the call.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a join with a token is repeated while no address accepts connections: members restart in seconds.
const UNREACHABLE_MAX: Duration = Duration::from_secs(15);
/// How long a join is retried while the members have no quorum or are busy admitting other nodes, such as hundreds of
/// edges.
const BUSY_MAX: Duration = Duration::from_secs(300);
/// How long a join is retried while the calls stall. An address that drops all packets also looks like a stall.
const STALLED_MAX: Duration = Duration::from_secs(60);
/// A call that takes longer than this to fail counts as stalled. With a wrong port or CA, a call fails within a few
/// round trips.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// The first pause of the backoff between attempts to find or join a cluster. `PAUSE_MAX` bounds how much the backoff
/// can delay a start.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long a node listens for calls from an existing cluster before it creates a new one. That cluster's members may
/// be missing from `join`. They notice the loss of their leader within 2.4 seconds, and then call its address every
/// second.
const LISTEN_MIN: Duration = Duration::from_secs(5);
/// The same reason for waiting is logged again after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(30);
const NEW_AUTHORITY_FILE: &str = "founding";
/// The file that holds the id of the cluster whose snapshot was restored, until that id is in the Raft log.
const ANCESTOR_FILE: &str = "restored-from";
/// How long an edge with a cluster secret looks, at each start, for a cluster that was restored from its own. The edge
/// serves no clients during this time.
const RESTORED_SEARCH: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct JoinOptions {
    /// The node's display name.
    pub name: String,
    /// The `host:port` at which other nodes reach this node's peer port.
    pub advertise: String,
    /// The peer addresses of members of the cluster to join. After joining, the node still uses them to find the other
    /// members.
    pub join: Vec<String>,
    /// The join token, which is needed only until the node has joined.
    pub token: Option<JoinToken>,
    /// The role to join in. `None` means the role of the token.
    pub role: Option<Role>,
    /// The secret that all nodes share, as an alternative to a join token.
    pub cluster_secret: Option<ClusterSecret>,
    /// Whether a cluster that has lost its majority is replaced by a new one.
    pub is_ephemeral: bool,
}

pub struct Bootstrapped {
    pub identity: NodeIdentity,
    /// The CA of a newly created cluster, as long as it is not yet in the Raft log.
    pub new_authority: Option<Authority>,
    /// Members to register with, if this node is not a member yet.
    pub seeds: Vec<Seed>,
}

#[derive(Debug, Error)]
pub enum BootstrapError {
    #[error(
        "this edge cannot save its state before it changes over to another cluster: {0}. Fix the cause, and start the edge again. To do without its state, give it an empty --data-dir"
    )]
    UnsavedState(String),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// The received certificate does not match the private key or the CA.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    EmptyNode(#[from] EmptyNodeError),
    #[error(transparent)]
    File(#[from] FileError),
    /// The data directory is empty and `join` points to a cluster, but there is no token or cluster secret.
    #[error(
        "{path} is empty and join is set: this node has to join that cluster and needs a token for it. Get one with `troop token create` on a member, or set the cluster_secret of that cluster; to make a new cluster, leave out --join"
    )]
    NoToken { path: PathBuf },
    /// The data directory belongs to an edge while a member role is configured, or the other way round.
    #[error(
        "{path} belongs to {found}, and role = {wanted} was asked for: remove that node with `troop node remove`, empty the directory, and join with a new token; or leave out --role"
    )]
    OtherRole {
        path: PathBuf,
        found: PeerIdentity,
        wanted: Role,
    },
    /// A restore was interrupted, or somebody deleted the identity.
    #[error(
        "{} holds a state but no identity, so it is not known whose it is. If `troop snapshot restore` was interrupted, empty the directory and repeat it. Otherwise put the directory `identity` back, or save the state with `troop snapshot salvage`",
        path.display()
    )]
    NoIdentity { path: PathBuf },
    #[error("could not join through {address}, which has to be the peer port of a member: {reason}")]
    NoReply { address: String, reason: String },
    #[error("could not join through {address}, which does not respond in time: {reason}")]
    Stalled { address: String, reason: String },
    #[error("{address} is busy: {reason}")]
    Busy { address: String, reason: String },
    #[error("{address} refused: {reason}")]
    Refused { address: String, reason: String },
}

/// Loads this node's identity. If there is none, joins the cluster of the token or creates a new cluster. A refused
/// join leaves the data directory unchanged.
///
/// With a cluster secret, this waits until the node finds a cluster or may create one. Meanwhile it responds to other
/// nodes' probes on `peer_port`.
///
/// An edge calls `save_state` with its former identity before it asks to change over to a restored cluster. That
/// function returns the file that it has created, if any.
pub async fn load_or_create_identity(
    dir: &DataDir,
    options: &JoinOptions,
    peer_port: &dyn Listener,
    runtime: &Handle,
    save_state: impl FnOnce(&NodeIdentity) -> Result<Option<PathBuf>, String>,
) -> Result<Bootstrapped, BootstrapError> {
    if start_files::load(dir, ABANDONED_FILE)?.is_some() {
        tracing::warn!("discarding the state of the lost cluster");
        former_state::drop_state(dir, &[])?;
        dir.forget_identity()?;
        for name in [NEW_AUTHORITY_FILE, ANCESTOR_FILE, SEEDS_FILE, ABANDONED_FILE] {
            start_files::delete(dir, name)?;
        }
    }
    if let Some(attached) = attach_to_restored(dir, options, runtime, save_state).await? {
        return Ok(attached);
    }
    let known = match &options.token {
        Some(token) => dir.load_identity_of(token.ca())?,
        None => dir.load_identity()?,
    };
    if known.is_none() && Layout::is_used(dir.path()) {
        return Err(BootstrapError::NoIdentity {
            path: dir.path().to_owned(),
        });
    }
    match (known, &options.token) {
        (Some(identity), _) => {
            check_role(dir, &identity, options.role)?;
            Ok(Bootstrapped {
                identity: identity.named(&options.name),
                new_authority: load_new_authority(dir)?,
                seeds: start_files::load_seeds(dir, SEEDS_FILE)?,
            })
        }
        (None, Some(token)) => join_with_token(dir, options, token, runtime).await,
        (None, None) if options.join.is_empty() => {
            let created = create_cluster(dir, options)?;
            // A member whose directory was lost ends up here, too; without a warning this would go unnoticed.
            tracing::warn!(
                cluster = %created.identity.cluster_id(),
                data_dir = %dir.path().display(),
                "A NEW CLUSTER WAS CREATED, because the data directory was empty and join is not set"
            );
            Ok(created)
        }
        (None, None) => match &options.cluster_secret {
            Some(secret) => {
                let empty_node = EmptyNode::start(secret, peer_port, runtime)?;
                let found = find_or_create_cluster(dir, options, secret, &empty_node, runtime).await;
                empty_node.stop().await;
                found
            }
            None => Err(BootstrapError::NoToken {
                path: dir.path().to_owned(),
            }),
        },
    }
}

/// Moves an edge to a cluster that was restored from the edge's own cluster, if it has a token or the cluster secret
/// for it. The edge keeps its state until it is admitted. Returns `None` if the node keeps its current identity.
async fn attach_to_restored(
    dir: &DataDir,
    options: &JoinOptions,
    runtime: &Handle,
    save_state: impl FnOnce(&NodeIdentity) -> Result<Option<PathBuf>, String>,
) -> Result<Option<Bootstrapped>, BootstrapError> {
    let Some(former) = dir.load_identity()?.filter(|found| found.peer_identity().is_edge) else {
        return Ok(None);
    };
    check_role(dir, &former, options.role)?;
    let (token, addresses) = match (&options.token, &options.cluster_secret) {
        (Some(token), _) => (token.clone(), options.join.clone()),
        (None, Some(secret)) if !options.join.is_empty() => {
            let discovery = Discovery {
                secret,
                names: &options.join,
                advertise: &options.advertise,
                process: 0,
                runtime,
            };
            match discovery
                .find_other_cluster(|authority| former.joined_with(authority), RESTORED_SEARCH)
                .await
            {
                Some((address, authority)) => (secret.token(authority), vec![address]),
                None => return Ok(None),
            }
        }
        (None, _) => return Ok(None),
    };
    if former.joined_with(token.ca()) {
        return Ok(None);
    }
    let key = NodeKey::generate()?;
    let csr = key.csr_der()?;
    // The edge may have the only copy of the changes that were made after the backup. It saves them before the admission,
    // because a failure after it would use up the token and leave the cluster with a node that never responds.
    let saved = match save_state(&former).map_err(BootstrapError::UnsavedState) {
        Ok(saved) => saved,
        Err(error) if options.token.is_some() => return Err(error),
        // With a cluster secret, the edge can keep serving its former state.
        Err(error) => {
            tracing::error!(%error, "this edge does not change over to the cluster at the addresses in join");
            return Ok(None);
        }
    };
    let admitted = request_admission(options, &addresses, &token, &csr, Some(&former), runtime).await;
    let (identity, seeds) = match admitted.and_then(|admission| identity_from(options, admission, key)) {
        Ok(admitted) => admitted,
        // If a token is configured, the caller then refuses to start, as for any data directory of another cluster.
        Err(error) => {
            tracing::warn!(%error, "this edge does not change over to the cluster at the addresses in join");
            // The edge keeps its state, and the copy would be reported as changes that the cluster has lost.
            if let Some(Err(error)) = saved.map(fs::remove_file) {
                tracing::warn!(%error, "cannot delete the copy of this edge's state");
            }
            return Ok(None);
        }
    };
    tracing::warn!(
        former = %former.cluster_id(),
        cluster = %identity.cluster_id(),
        "this edge changes over to a cluster that was restored from its own, and replaces its state"
    );
    // Replace the identity last. After a crash in between, the next start finds the old identity without a state, and
    // repeats these steps.
    former_state::drop_state(dir, &seeds)?;
    dir.replace_identity(&identity)?;
    Ok(Some(Bootstrapped {
        identity,
        new_authority: None,
        seeds,
    }))
}

/// Fails if the configured role contradicts the certificate, which permanently records whether the node is an edge.
fn check_role(dir: &DataDir, identity: &NodeIdentity, wanted: Option<Role>) -> Result<(), BootstrapError> {
    let found = identity.peer_identity();
    match wanted {
        Some(wanted) if found.is_edge != (wanted == Role::Edge) => Err(BootstrapError::OtherRole {
            path: dir.path().to_owned(),
            found,
            wanted,
        }),
        _ => Ok(()),
    }
}

/// Probes the addresses in `join` until this node has joined a cluster, has created one, or a member rejects its
/// cluster secret.
async fn find_or_create_cluster(
    dir: &DataDir,
    options: &JoinOptions,
    secret: &ClusterSecret,
    empty_node: &EmptyNode,
    runtime: &Handle,
) -> Result<Bootstrapped, BootstrapError> {
    let discovery = Discovery {
        secret,
        names: &options.join,
        advertise: &options.advertise,
        process: empty_node.process(),
        runtime,
    };
    tracing::info!(join = ?options.join, advertise = options.advertise, "looking for the cluster");
    let key = NodeKey::generate()?;
    let csr = key.csr_der()?;
    let listening_since = Instant::now();
    let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX);
    let mut logged: Option<(String, Instant)> = None;
    loop {
        let mut pause_max = PAUSE_MAX;
        let reason = match discovery.probe().await {
            Decision::Join { members, authority } => {
                tracing::info!(?members, "joining the cluster");
                match request_admission(options, &members, &secret.token(authority), &csr, None, runtime)
                    .await
                {
                    Err(
                        error @ (BootstrapError::NoReply { .. }
                        | BootstrapError::Stalled { .. }
                        | BootstrapError::Busy { .. }
                        | BootstrapError::Refused { .. }),
                    ) => error.to_string(),
                    finished => return save_admission(dir, options, finished?, key),
                }
            }
            Decision::Refused { address, reason } => return Err(BootstrapError::Refused { address, reason }),
            Decision::Wait { reason } => reason,
            Decision::Create if options.role == Some(Role::Edge) => {
                "an edge creates no cluster; it waits for a member".into()
            }
            // An ephemeral cluster skips this check, because its surviving members keep calling until a new cluster
            // exists.
            Decision::Create if !options.is_ephemeral && empty_node.is_called_by_member() => {
                "a member of an existing cluster calls this address: add that member to join".into()
            }
            Decision::Create if listening_since.elapsed() < LISTEN_MIN => {
                pause_max = LISTEN_MIN.saturating_sub(listening_since.elapsed());
                "members of an existing cluster could still call".into()
            }
            Decision::Create => {
                // A node that is listed earlier in `join` may have restarted empty since it replied, and may also be
                // about to create a cluster. Each node declares its intent and then probes again, so at most one of
                // them proceeds.
                empty_node.set_creating(true);
                if discovery.probe().await != Decision::Create {
                    empty_node.set_creating(false);
                    continue;
                }
                let created = create_cluster(dir, options)?;
                tracing::warn!(
                    cluster = %created.identity.cluster_id(),
                    "A NEW CLUSTER WAS CREATED, because no node in join belongs to one"
                );
                return Ok(created);
            }
        };
        if !logged
            .as_ref()
            .is_some_and(|(last, at)| *last == reason && at.elapsed() < LOG_INTERVAL)
        {
            tracing::info!(reason, "no cluster joined yet; retrying");
            logged = Some((reason, Instant::now()));
        }
        tokio::time::sleep(backoff.next_delay(rand::random()).min(pause_max)).await;
    }
}

/// Creates the CA of a new cluster and the identity of its first node. The CA is written to the Raft log when the node
/// next starts.
pub fn create_cluster(dir: &DataDir, options: &JoinOptions) -> Result<Bootstrapped, BootstrapError> {
    let authority = match load_new_authority(dir)? {
        Some(authority) => authority,
        None => {
            let authority = Authority::create(Uuid::new_v4(), now_ms())?;
            start_files::save(dir, NEW_AUTHORITY_FILE, authority.to_bytes().expose())?;
            authority
        }
    };
    let subject = PeerIdentity {
        cluster_id: authority.cluster_id(),
        node_id: FIRST_NODE_ID,
        is_edge: false,
    };
    let key = NodeKey::generate()?;
    let certificate = authority.sign(&key.csr_der()?, subject, now_ms())?;
    let identity = NodeIdentity::new(options.name.clone(), certificate, key)?;
    dir.save_identity(&identity)?;
    Ok(Bootstrapped {
        identity,
        new_authority: Some(authority),
        seeds: Vec::new(),
    })
}

/// Joins a cluster with a token. Retries for a short time while no address accepts connections, and for longer while
/// the members are busy.
async fn join_with_token(
    dir: &DataDir,
    options: &JoinOptions,
    token: &JoinToken,
    runtime: &Handle,
) -> Result<Bootstrapped, BootstrapError> {
    let key = NodeKey::generate()?;
    let csr = key.csr_der()?;
    let since = Instant::now();
    let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX);
    loop {
        tracing::info!(join = ?options.join, "joining the cluster");
        let outcome = request_admission(options, &options.join, token, &csr, None, runtime).await;
        let error = match &outcome {
            Err(error @ BootstrapError::Busy { .. }) if since.elapsed() < BUSY_MAX => error,
            Err(error @ BootstrapError::Stalled { .. }) if since.elapsed() < STALLED_MAX => error,
            Err(error @ BootstrapError::NoReply { .. })
                if since.elapsed() < UNREACHABLE_MAX && !discovery::is_any_reachable(&options.join).await =>
            {
                error
            }
            _ => return save_admission(dir, options, outcome?, key),
        };
        tracing::info!(%error, "no member admits this node yet; retrying");
        tokio::time::sleep(backoff.next_delay(rand::random())).await;
    }
}

fn save_admission(
    dir: &DataDir,
    options: &JoinOptions,
    admission: wire::Admission,
    key: NodeKey,
) -> Result<Bootstrapped, BootstrapError> {
    let (identity, seeds) = identity_from(options, admission, key)?;
    start_files::save_seeds(dir, SEEDS_FILE, &seeds)?;
    dir.save_identity(&identity)?;
    Ok(Bootstrapped {
        identity,
        new_authority: None,
        seeds,
    })
}

/// Asks the members at `addresses` to admit this node. Members recognize a retry by its `csr`. `former` is the current
/// identity of an edge that is moving to a restored cluster.
async fn request_admission(
    options: &JoinOptions,
    addresses: &[String],
    token: &JoinToken,
    csr: &[u8],
    former: Option<&NodeIdentity>,
    runtime: &Handle,
) -> Result<wire::Admission, BootstrapError> {
    let role = former.map(|_| Role::Edge).or(options.role);
    let request = wire::JoinRequest {
        token: token.to_text().into_inner(),
        signing_request: csr.to_vec().into(),
        address: options.advertise.clone(),
        name: options.name.clone(),
        clock_ms: now_ms(),
        role: role.map(|role| role.to_string()).unwrap_or_default(),
        feature_level: KNOWN_LEVEL,
        former_cluster: former
            .map(|former| former.cluster_id().to_string())
            .unwrap_or_default(),
    };
    join_through_any(addresses, token, &request, runtime).await
}

/// Returns the new identity, and the members to register with.
fn identity_from(
    options: &JoinOptions,
    admission: wire::Admission,
    key: NodeKey,
) -> Result<(NodeIdentity, Vec<Seed>), BootstrapError> {
    let certificate = NodeCertificate {
        certificate_pem: admission.certificate,
        ca_pem: admission.authority,
    };
    let identity = NodeIdentity::new(options.name.clone(), certificate, key)?;
    let seeds: Vec<Seed> = admission
        .members
        .into_iter()
        .map(|member| Seed {
            id: member.node_id,
            address: member.address,
        })
        .collect();
    Ok((identity, seeds))
}

/// Tries the addresses in order until a member admits this node. If none does, returns the error of a busy member if
/// there was one, and otherwise the last error.
async fn join_through_any(
    addresses: &[String],
    token: &JoinToken,
    request: &wire::JoinRequest,
    runtime: &Handle,
) -> Result<wire::Admission, BootstrapError> {
    let mut outcome = Err(BootstrapError::NoReply {
        address: "any member".into(),
        reason: "join lists no address".into(),
    });
    for address in addresses {
        let next = join_through(address, token, request.clone(), runtime).await;
        if next.is_ok() {
            return next;
        }
        if !matches!(
            (&outcome, &next),
            (Err(BootstrapError::Busy { .. }), _)
                | (
                    Err(BootstrapError::Stalled { .. }),
                    Err(BootstrapError::NoReply { .. })
                )
        ) {
            outcome = next;
        }
    }
    outcome
}

async fn join_through(
    address: &str,
    token: &JoinToken,
    request: wire::JoinRequest,
    runtime: &Handle,
) -> Result<wire::Admission, BootstrapError> {
    // A long connect timeout: a joining node may be far away, and no election waits for it.
    let channel = connect::channel(runtime, address, tls::join_config(token.ca())?, JOIN_TIMEOUT);
    let began = Instant::now();
    let no_reply = |reason: String| {
        let address = address.to_owned();
        if began.elapsed() < STALLED_AFTER {
            BootstrapError::NoReply { address, reason }
        } else {
            BootstrapError::Stalled { address, reason }
        }
    };
    let mut client = AdmitClient::new(channel);
    let reply = tokio::time::timeout(JOIN_TIMEOUT, client.join(request))
        .await
        .map_err(|_| no_reply(format!("no reply within {JOIN_TIMEOUT:?}")))?
        .map_err(|status| match status.code() {
            Code::ResourceExhausted => BootstrapError::Busy {
                address: address.to_owned(),
                reason: status.message().to_owned(),
            },
            _ => no_reply(root_cause(&status)),
        })?;
    match reply.into_inner().result {
        Some(join_reply::Result::Admission(admission)) => Ok(admission),
        Some(join_reply::Result::Refused(reason)) => Err(BootstrapError::Refused {
            address: address.to_owned(),
            reason,
        }),
        None => Err(no_reply("the reply is empty".into())),
    }
}

/// Deletes the files that hold a new cluster's CA and origin. Call it once they are in the Raft log.
pub fn authority_stored(dir: &DataDir) -> Result<(), BootstrapError> {
    start_files::delete(dir, NEW_AUTHORITY_FILE)?;
    Ok(start_files::delete(dir, ANCESTOR_FILE)?)
}

/// Records the id of the cluster whose snapshot the new cluster is restored from, so that the old cluster's edges may
/// move to the new one.
pub fn set_restored_from(dir: &DataDir, cluster_id: &str) -> Result<(), BootstrapError> {
    Ok(start_files::save(dir, ANCESTOR_FILE, cluster_id.as_bytes())?)
}

pub(crate) fn restored_from(dir: &DataDir) -> Result<Option<String>, BootstrapError> {
    let id = start_files::load(dir, ANCESTOR_FILE)?;
    Ok(id.map(|id| String::from_utf8_lossy(&id).into_owned()))
}

/// Deletes the stored seeds, once this node is a member.
pub fn registered(dir: &DataDir) -> Result<(), BootstrapError> {
    Ok(start_files::delete(dir, SEEDS_FILE)?)
}

fn load_new_authority(dir: &DataDir) -> Result<Option<Authority>, BootstrapError> {
    start_files::load(dir, NEW_AUTHORITY_FILE)?
        .map(|bytes| Authority::from_bytes(&bytes))
        .transpose()
        .map_err(Into::into)
}
