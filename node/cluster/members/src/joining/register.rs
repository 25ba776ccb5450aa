//! Makes this node a member: bootstraps a new cluster, or registers with the leader of an existing one. Every
//! step is retried until it succeeds.

use crate::{
    credentials::authority::Authority,
    duties::base_level,
    joining::{
        announce::Announcer,
        bootstrap::{self, Seed},
    },
    records::member_records::{self, Admitted, MemberRecordsError, NodeRow},
    state::cluster::{CALL_TIMEOUT, Cluster, within},
};
use bytes::Bytes;
use std::time::{Duration, Instant};
use troop_proto::peer as wire;
use troop_stdx::clock::now_ms;
use troop_store::{Guard, Op, Outcome, ReadView, Revision, feature_level::FeatureLevel, read};

/// Pause between two attempts to register or to bootstrap.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The pause between two attempts to update this node's name in the store. The update is not urgent.
const NAME_PAUSE: Duration = Duration::from_secs(5);
/// How often a member checks the address that the membership lists for it. If two processes claim one node and cannot
/// reach each other, each changes the membership at most this often.
const ADDRESS_PAUSE: Duration = Duration::from_secs(5);
/// How long a registered node waits for the leader's first call before it warns that it is unreachable. The leader
/// normally calls at once, and then several times a second.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The shortest interval between log messages about failed attempts, because attempts keep failing for as long as there
/// is no quorum.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

const NOT_REGISTERED: &str = "this node cannot register";

/// Gets this node into the membership, and keeps its address and its name up to date.
#[derive(Clone, Copy)]
pub(crate) struct Registration<'a>(pub(crate) &'a Cluster);

impl Registration<'_> {
    /// Bootstraps the cluster or registers with it; retries until it succeeds. The peer port must accept
    /// calls already.
    pub(crate) async fn become_member(self, new_authority: Option<Authority>, seeds: Vec<Seed>) {
        match new_authority {
            Some(authority) => self.bootstrap(&authority).await,
            // Announce first, so that a process with a copied data directory exits before the Raft membership lists its
            // address.
            None => Announcer(self.0).announce().await,
        }
        self.register(seeds).await;
        self.list_name().await;
    }

    /// Registers again whenever the membership lists this node at another address. A process with a copy of the data
    /// directory leaves its address there if it could not reach this node at first. Announcements repair that only for
    /// the members that are running, so a new member could never call this node.
    pub(crate) async fn keep_address_listed(self) {
        while !self.0.has_departed() && self.0.store.status().stopped.is_none() {
            let mut members = self.0.store.members().into_iter();
            let own = members.find(|member| member.id == self.0.node_id());
            if let Some(own) = own.filter(|own| own.address != self.0.advertise) {
                tracing::warn!(
                    listed = own.address,
                    advertise = self.0.advertise,
                    "the cluster lists this node at another address; registering again"
                );
                Announcer(self.0).announce().await;
                self.register(Vec::new()).await;
            }
            tokio::time::sleep(ADDRESS_PAUSE).await;
        }
    }

    /// Keeps this node's name in the store up to date. It checks again after each duplicate process has gone, because a
    /// copy of an edge may store its own name before it is refused.
    pub(crate) async fn keep_name_listed(self) {
        let mut copies = self.0.edges.has_seen.subscribe();
        loop {
            self.list_name().await;
            // The sender lives longer than this future.
            let _ = copies.wait_for(|seen| !seen.is_empty()).await;
            let _ = copies.wait_for(Vec::is_empty).await;
        }
    }

    /// Stores this node's current name in its record. The name may have changed since the node joined.
    async fn list_name(self) {
        while !self.0.has_departed() && self.0.store.status().stopped.is_none() {
            match self.try_list_name().await {
                Ok(()) => return,
                Err(reason) => tracing::debug!(reason, "cannot change the name of this node; retrying"),
            }
            tokio::time::sleep(NAME_PAUSE).await;
        }
    }

    /// Updates the name in this node's record if it differs. A local read is enough, because only this node changes its
    /// name. An edge may also be unable to reach the leader for a linearizable read.
    async fn try_list_name(self) -> Result<(), String> {
        let found = read(&*self.0.store, |view| record_of(view, self.0.node_id()));
        let (node, revision) = found
            .map_err(|e| e.to_string())?
            .ok_or("its record is not here yet")?;
        if node.row.name == self.0.name() {
            return Ok(());
        }
        let row = NodeRow {
            name: self.0.name().to_owned(),
            ..node.row
        };
        let guard = Guard::RevisionIs {
            key: node.key.clone(),
            revision,
        };
        let op = Op::Put {
            key: node.key,
            value: row.to_bytes().map_err(|e| e.to_string())?,
        };
        match self.0.writer.write(vec![guard], vec![op]).await {
            Ok(Outcome::Applied(_)) => Ok(()),
            Ok(Outcome::Refused { .. }) => Err("somebody else changed its record".into()),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn bootstrap(self, authority: &Authority) {
        let mut logged = None;
        loop {
            match self.try_bootstrap(authority).await {
                Ok(()) => break,
                Err(reason) if should_log(&mut logged) => {
                    tracing::info!(reason, "bootstrap failed; retrying");
                }
                Err(_) => {}
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        if let Err(error) = bootstrap::authority_stored(&self.0.dir) {
            tracing::warn!(%error, "cannot delete the bootstrap file; it is no longer needed");
        }
    }

    async fn try_bootstrap(self, authority: &Authority) -> Result<(), String> {
        let bootstrapped = self.0.store.bootstrap(&self.0.advertise).await;
        bootstrapped.map_err(|e| e.to_string())?;
        let row = NodeRow::first_node(self.0.identity.name().to_owned(), now_ms());
        let row = row.to_bytes().map_err(|e| e.to_string())?;
        let authority = Bytes::copy_from_slice(authority.to_bytes().expose());
        // Never lower the feature level: the entities in a restored snapshot may need a higher one.
        let restored = self.0.feature_level().map_err(|e| e.to_string())?;
        // If the guard fails, an earlier attempt succeeded.
        let guards = vec![Guard::Absent(member_records::authority_key())];
        let mut ops = vec![
            Op::Put {
                key: member_records::authority_key(),
                value: authority,
            },
            Op::Put {
                key: member_records::first_node_key(),
                value: row,
            },
        ];
        ops.extend(base_level::ops(FeatureLevel {
            at_most: None,
            ..restored
        }));
        let ancestor = bootstrap::restored_from(&self.0.dir).map_err(|e| e.to_string())?;
        ops.extend(ancestor.map(|cluster_id| Op::Put {
            key: member_records::ancestor_key(&cluster_id),
            value: Bytes::from_static(member_records::WITH_LEDGER),
        }));
        let written = self.0.writer.write(guards, ops).await;
        written.map(drop).map_err(|e| e.to_string())
    }

    /// Registers with the leader repeatedly until the Raft membership lists this node at its current address.
    async fn register(self, mut seeds: Vec<Seed>) {
        let mut next = 0;
        let (mut logged, mut warned) = (None, None);
        let mut silent_since: Option<Instant> = None;
        while !self.is_listed() && !self.0.has_departed() {
            let known = self.0.store.members().into_iter();
            for member in known.filter(|member| member.id != self.0.node_id()) {
                let seed = Seed {
                    id: member.id,
                    address: member.address,
                };
                if !seeds.contains(&seed) {
                    seeds.push(seed);
                }
            }
            let outcome = match seeds.get(next % seeds.len().max(1)) {
                None => self.register_as_leader().await,
                Some(seed) => self.register_with(seed).await,
            };
            match outcome {
                Ok(()) => {
                    let is_silent = self.0.store.status().leader.is_none();
                    silent_since = is_silent.then(|| silent_since.unwrap_or_else(Instant::now));
                    let is_unreachable = silent_since.is_some_and(|since| since.elapsed() >= SILENCE_MAX);
                    if is_unreachable {
                        troop_telemetry::background::retrying(
                            NOT_REGISTERED,
                            &"the leader cannot reach the address in advertise",
                        );
                    }
                    if is_unreachable && should_log(&mut warned) {
                        tracing::warn!(
                            advertise = self.0.advertise,
                            "the leader cannot reach this node: set advertise to an address that the members can connect to, and open its port for them"
                        );
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(reason) => {
                    troop_telemetry::background::retrying(NOT_REGISTERED, &reason);
                    if should_log(&mut logged) {
                        tracing::info!(reason, "registration failed; retrying");
                    }
                    next += 1;
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
        troop_telemetry::background::succeeded(NOT_REGISTERED);
        if self.0.has_departed() {
            return;
        }
        if let Err(error) = bootstrap::registered(&self.0.dir) {
            tracing::warn!(%error, "cannot delete the seeds file; it is no longer needed");
        }
    }

    async fn register_as_leader(self) -> Result<(), String> {
        let (id, address) = (self.0.node_id(), &self.0.advertise);
        let added = self.0.store.add_learner(id, address).await;
        added.map_err(|e| e.to_string())
    }

    /// Whether both the logged and the applied membership list this node at its current address. The log entry alone is
    /// not enough: it can be lost if the leader crashes, and the next leader would then never call this node.
    fn is_listed(self) -> bool {
        let is_here = |id: u64, address: &String| id == self.0.node_id() && *address == self.0.advertise;
        let (logged, applied) = (self.0.store.members(), self.0.store.stored_members());
        logged.iter().any(|member| is_here(member.id, &member.address))
            && applied.is_ok_and(|members| members.iter().any(|(id, address)| is_here(*id, address)))
    }

    /// Registers with `seed`, or with the leader that `seed` redirects to.
    async fn register_with(self, seed: &Seed) -> Result<(), String> {
        let request = wire::RegisterRequest {
            address: self.0.advertise.clone(),
        };
        let leader = match self.send_register(seed, &request).await? {
            None => return Ok(()),
            Some(leader) => leader,
        };
        if leader.id == self.0.node_id() {
            return self.register_as_leader().await;
        }
        match self.send_register(&leader, &request).await? {
            None => Ok(()),
            Some(other) => Err(format!(
                "node {} names node {} as the leader",
                leader.id, other.id
            )),
        }
    }

    /// Returns `None` when registered, otherwise the leader to call.
    async fn send_register(
        self,
        seed: &Seed,
        request: &wire::RegisterRequest,
    ) -> Result<Option<Seed>, String> {
        use wire::register_reply::Result as Reply;
        let mut client = self.0.client(seed.id, &seed.address);
        let reply = within(CALL_TIMEOUT, client.register(request.clone())).await;
        let reply = reply.map_err(|status| self.0.check_refusal(&status))?;
        match reply.result {
            Some(Reply::Done(_)) => Ok(None),
            Some(Reply::NotLeader(hint)) if hint.leader != 0 && !hint.address.is_empty() => Ok(Some(Seed {
                id: hint.leader,
                address: hint.address,
            })),
            Some(Reply::NotLeader(hint)) => Err(hint.reason),
            Some(Reply::Refused(reason)) => Err(reason),
            None => Err("the reply is empty".into()),
        }
    }
}

/// An admitted node, and the revision that last changed its record.
fn record_of(view: &dyn ReadView, id: u64) -> Result<Option<(Admitted, Revision)>, MemberRecordsError> {
    let mut nodes = member_records::nodes(view)?.into_iter();
    let Some(node) = nodes.find(|node| node.id == id) else {
        return Ok(None);
    };
    let row = view.get(&node.key)?;
    Ok(row.map(|row| (node, row.modified)))
}

/// Rate-limits log messages: returns true at most once per `LOG_INTERVAL`. `last` holds the time of the previous
/// message.
fn should_log(last: &mut Option<Instant>) -> bool {
    let is_due = last.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_many_failed_attempts_the_first_is_logged() {
        let mut last = None;
        assert_eq!([(); 3].map(|()| should_log(&mut last)), [true, false, false]);
    }
}
