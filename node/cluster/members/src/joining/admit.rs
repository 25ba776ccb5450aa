//! The gRPC service that admits joining nodes. It is the only service that accepts calls without a client certificate.
//!
//! One transaction redeems the token and writes the new node's record, so a single-use token admits one node even if
//! two nodes present it to two members at once. The certificate is signed afterwards. A repeated request finds the
//! record and gets the same node id.

use crate::{
    credentials::{
        cluster_secret::Introduction,
        peer::PeerIdentity,
        token::{JoinToken, NotARole, Role},
    },
    joining::address_claims::{Refusal, claim_address},
    records::{
        authority_records,
        member_records::{self, MEMBER_RECORDS_MAX, NodeRow},
        writer::WRITE_DEADLINE,
    },
    state::{cluster::Cluster, own_report::Reporter},
    transport::listen::ANONYMOUS_MESSAGE_MAX_BYTES,
};
use bytes::Bytes;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use tokio::sync::{Mutex, Semaphore};
use tonic::{Request, Response, Status};
use troop_proto::peer::{self as wire, admit_server, join_reply, probe_reply};
use troop_stdx::clock::now_ms;
use troop_store::{Guard, Key, Op, Outcome, ProposeError, ReadError, Store, read};

/// How far the clock of a joining node may differ from this node's. The limit ensures that all nodes agree on when
/// certificates and other data expire.
pub const CLOCK_SKEW_MAX_MS: u64 = 60_000;
/// The most joins in progress at once. Each join costs two log entries and a signature.
const JOINS_MAX: usize = 8;
/// The most attempts to redeem a token that other nodes are redeeming at other members. An attempt fails only because
/// another node's attempt succeeded.
const ATTEMPTS_MAX: usize = 64;
/// The longest node name, chosen so that a table can still show it.
const NAME_MAX_BYTES: usize = 253;

pub struct AdmitService {
    cluster: Arc<Cluster>,
    permits: Semaphore,
    /// This lock is held while a token is redeemed. If many edges joined with one token at once, their guarded writes
    /// would conflict.
    redeeming: Mutex<()>,
}

#[tonic::async_trait]
impl admit_server::Admit for AdmitService {
    async fn join(&self, request: Request<wire::JoinRequest>) -> Result<Response<wire::JoinReply>, Status> {
        let _permit = self
            .permits
            .try_acquire()
            .map_err(|_| Status::resource_exhausted("too many nodes are joining at once: try again"))?;
        let result = match self.admit(request.into_inner()).await {
            Ok(admission) => join_reply::Result::Admission(admission),
            Err(Refusal::Final(reason)) => join_reply::Result::Refused(reason),
            Err(Refusal::NotYet(reason)) => return Err(Status::resource_exhausted(reason)),
        };
        Ok(Response::new(wire::JoinReply { result: Some(result) }))
    }

    async fn probe(
        &self,
        request: Request<wire::ProbeRequest>,
    ) -> Result<Response<wire::ProbeReply>, Status> {
        let result = match self.reply_to_probe(request.get_ref()) {
            Ok(introduction) => probe_reply::Result::Introduction(introduction),
            Err(reason) => probe_reply::Result::Refused(reason.into()),
        };
        let is_ready =
            matches!(result, probe_reply::Result::Introduction(_)) && Reporter(&self.cluster).is_ready();
        Ok(Response::new(wire::ProbeReply {
            result: Some(result),
            is_ready,
        }))
    }
}

impl AdmitService {
    pub fn server(cluster: Arc<Cluster>) -> admit_server::AdmitServer<Self> {
        admit_server::AdmitServer::new(Self::new(cluster))
            .max_decoding_message_size(ANONYMOUS_MESSAGE_MAX_BYTES)
    }

    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        AdmitService {
            cluster,
            permits: Semaphore::new(JOINS_MAX),
            redeeming: Mutex::new(()),
        }
    }

    /// Replies to a discovery probe from local state only, so it works without a quorum.
    fn reply_to_probe(&self, request: &wire::ProbeRequest) -> Result<wire::Introduction, &'static str> {
        let secret = self.cluster.cluster_secret.as_ref().ok_or(
            "this member has no cluster_secret: set the same one on all nodes, or join with a token from `troop token create`",
        )?;
        let introduction = Introduction {
            process: self.cluster.process.number(),
            authority: Some(if self.cluster.has_abandoned() {
                Introduction::abandoned()
            } else {
                self.cluster.identity.load().ca_fingerprint()
            }),
        };
        secret
            .reply(
                request,
                self.cluster.identity.load().certificate_fingerprint(),
                introduction,
            )
            .ok_or("this member has another cluster_secret: set the same one on all nodes")
    }

    pub(crate) async fn admit(&self, request: wire::JoinRequest) -> Result<wire::Admission, Refusal> {
        crate::transport::old_nodes::check_joining(request.feature_level)?;
        let token = self.check(&request)?;
        let wanted = wanted_role(&request)?;
        let store = &*self.cluster.store;
        store.linearize(WRITE_DEADLINE).await.map_err(not_read)?;
        let nodes = read(store, |view| member_records::nodes(view)).map_err(|e| e.to_string())?;
        let key = record_key(&request);
        if nodes.len() >= MEMBER_RECORDS_MAX && nodes.iter().all(|node| node.key != key) {
            return Err(format!(
                "the cluster has {MEMBER_RECORDS_MAX} nodes, which is the most: remove those that are gone with `troop node remove`, or let the cluster do it (dead_node_timeout)"
            ).into());
        }
        self.check_former_cluster(&request.former_cluster)?;
        let name = request.name.clone();
        let has_secret = self
            .cluster
            .cluster_secret
            .as_ref()
            .is_some_and(|secret| secret.has_derived(&token));
        // The cluster secret admits any number of nodes.
        let token = (!has_secret).then_some(&token);
        let turn = match token {
            Some(_) => Some(self.redeeming.lock().await),
            None => None,
        };
        let (node_id, role) = self.add_node(&key, token, name, &request.address, wanted).await?;
        drop(turn);
        let subject = PeerIdentity {
            cluster_id: self.cluster.identity.cluster_id(),
            node_id,
            is_edge: role == Role::Edge,
        };
        let authorities = read(store, authority_records::authorities).map_err(|e| e.to_string())?;
        let certificate = authorities
            .sign(&request.signing_request, subject, now_ms())
            .map_err(|e| e.to_string())?;
        tracing::info!(
            node_id,
            name = request.name,
            address = request.address,
            "a node was admitted"
        );
        Ok(wire::Admission {
            cluster_id: subject.cluster_id.to_string(),
            node_id,
            certificate: certificate.certificate_pem,
            authority: certificate.ca_pem,
            role: role.to_string(),
            members: self.registration_seeds(),
            continues_former_cluster: !request.former_cluster.is_empty(),
        })
    }

    fn check(&self, request: &wire::JoinRequest) -> Result<JoinToken, String> {
        let token: JoinToken = request
            .token
            .parse()
            .map_err(|e: crate::credentials::token::TokenError| e.to_string())?;
        let authority = read(&*self.cluster.store, |view| member_records::authority(view));
        if token.ca() != authority.map_err(|e| e.to_string())?.fingerprint() {
            return Err("the join token is for another cluster, or for an authority that was replaced: make a new one with `troop token create`".into());
        }
        let level = self.cluster.feature_level().map_err(|e| e.to_string())?.level;
        check_level(request.feature_level, level)?;
        let skew = now_ms().abs_diff(request.clock_ms);
        if skew > CLOCK_SKEW_MAX_MS {
            return Err(format!(
                "the clocks of the two nodes differ by {} s, at most {} s are allowed: set the time (NTP) and try again",
                skew / 1_000,
                CLOCK_SKEW_MAX_MS / 1_000
            ));
        }
        if request.address.is_empty() || request.name.is_empty() || request.name.len() > NAME_MAX_BYTES {
            return Err(format!(
                "a node needs an address and a name of 1 to {NAME_MAX_BYTES} bytes"
            ));
        }
        Ok(token)
    }

    /// Refuses an edge from cluster `id` unless this cluster was restored from that one. A joining edge discards its
    /// state, which may be the last copy of that cluster's configuration.
    fn check_former_cluster(&self, id: &str) -> Result<(), String> {
        if id.is_empty() {
            return Ok(());
        }
        let key = member_records::ancestor_key(id);
        let found = read(&*self.cluster.store, |view| view.get(&key));
        found.map_err(|e| e.to_string())?.map(drop).ok_or_else(|| {
            format!("this cluster was not restored from a snapshot of the cluster {id}, to which the edge belongs: to join it anyway, empty the data directory of the edge")
        })
    }

    /// Writes the record of a node, which assigns its id. The same write redeems one use of the token, if there is one,
    /// and claims the address.
    async fn add_node(
        &self,
        key: &Key,
        token: Option<&JoinToken>,
        name: String,
        address: &str,
        wanted: Option<Role>,
    ) -> Result<(u64, Role), Refusal> {
        let store = &*self.cluster.store;
        for _ in 0..ATTEMPTS_MAX {
            let redeemed = token.map(|token| self.redeem(token, wanted)).transpose();
            // Look for the node's record only after reading the token, because an earlier attempt of the same join may
            // use up the token at any moment.
            if let Some(row) = read(store, |view| view.get(key)).map_err(|e| e.to_string())? {
                let node = member_records::admitted(key.clone(), &row).map_err(|e| e.to_string())?;
                return Ok((node.id, node.row.role));
            }
            let redeemed = redeemed?;
            let role = redeemed
                .as_ref()
                .map_or(wanted.unwrap_or(Role::Voter), |(role, ..)| *role);
            let (mut guards, mut ops) = claim_address(&self.cluster, address, role).await?;
            guards.push(Guard::Absent(key.clone()));
            if let Some((_, guard, op)) = redeemed {
                guards.push(guard);
                ops.push(op);
            }
            let node = NodeRow::joined(name.clone(), role, now_ms());
            ops.push(Op::Put {
                key: key.clone(),
                value: node.to_bytes().map_err(|e| e.to_string())?,
            });
            let written = self.cluster.writer.write(guards, ops).await;
            match written.map_err(not_written)? {
                Outcome::Applied(revision) => {
                    // A timeout is ignored. The token has been redeemed, so the joining node must get its certificate
                    // even if this member lags behind.
                    let _ = self.cluster.wait_until_applied(revision).await;
                    return Ok((revision.get(), role));
                }
                Outcome::Refused { .. } => store.linearize(WRITE_DEADLINE).await.map_err(not_read)?,
            };
        }
        Err("too many nodes are joining at once: try again".to_owned().into())
    }

    /// Validates the token. Returns the role of the joining node, and the guard and operation that redeem one use of
    /// the token.
    fn redeem(&self, token: &JoinToken, wanted: Option<Role>) -> Result<(Role, Guard, Op), String> {
        let store = &*self.cluster.store;
        let found =
            read(store, |view| member_records::token(view, &token.id())).map_err(|e| e.to_string())?;
        let (row, options) =
            found.ok_or_else(|| crate::credentials::token::TokenRefusal::WrongSecret.to_string())?;
        let redeemed = options
            .redeem(token.secret().expose(), now_ms())
            .map_err(|e| e.to_string())?;
        let role = wanted.unwrap_or(options.role());
        if !options.role().includes(role) {
            return Err(format!(
                "the join token is for the role {}, not {role}: leave out --role, or make a token with `troop token create --role {role}`",
                options.role()
            ));
        }
        let key = member_records::token_key(&token.id());
        let guard = Guard::RevisionIs {
            key: key.clone(),
            revision: row.modified,
        };
        let value = Bytes::from(redeemed.to_bytes());
        Ok((role, guard, Op::Put { key, value }))
    }

    /// Returns the members that the joining node can register with. This node comes first, because the joining node has
    /// just reached it.
    fn registration_seeds(&self) -> Vec<wire::Member> {
        let me = wire::Member {
            node_id: self.cluster.node_id(),
            address: self.cluster.advertise.clone(),
        };
        let members = self.cluster.store.members().into_iter();
        let others = members.filter(|member| member.id != me.node_id);
        let others = others.map(|member| wire::Member {
            node_id: member.id,
            address: member.address,
        });
        std::iter::once(me.clone()).chain(others).collect()
    }
}

/// Derives the key of the node's record from the token and the signing request, so that all retries of one process use
/// the same record. Replaying a request yields only a certificate for the public key in that request.
fn record_key(request: &wire::JoinRequest) -> Key {
    let digest = Sha256::new()
        .chain_update(Sha256::digest(&request.token))
        .chain_update(&request.signing_request)
        .finalize();
    member_records::node_key(&std::array::from_fn(|at| digest[at]))
}

fn not_read(error: ReadError) -> Refusal {
    match error {
        ReadError::Stopped(_) => Refusal::Final(error.to_string()),
        ReadError::Unavailable(_) | ReadError::Behind { .. } => Refusal::NotYet(error.to_string()),
    }
}

fn not_written(error: ProposeError) -> Refusal {
    match error {
        ProposeError::Unavailable(_) | ProposeError::Unknown { .. } => Refusal::NotYet(error.to_string()),
        _ => Refusal::Final(error.to_string()),
    }
}

/// The role that the joining node asks for, if any.
fn wanted_role(request: &wire::JoinRequest) -> Result<Option<Role>, String> {
    let role = Some(&request.role).filter(|role| !role.is_empty());
    role.map(|role| role.parse().map_err(|e: NotARole| e.to_string()))
        .transpose()
}

/// Fails if a joining node that supports feature levels up to `known` cannot run at the cluster's `level`.
fn check_level(known: u32, level: u32) -> Result<(), String> {
    if known < level {
        return Err(format!(
            "the cluster uses feature level {level}, and the joining node knows up to {known}: install the version of the other nodes on it"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_joins_only_if_it_knows_the_level_of_the_cluster() {
        for (known, level, joins) in [(8, 9, false), (9, 9, true), (9, 10, false), (10, 9, true)] {
            assert_eq!(check_level(known, level).is_ok(), joins, "{known} {level}");
        }
    }
}
