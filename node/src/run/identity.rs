//! Who this node is: its identity from the data directory, or a new one from the cluster that it creates or joins.

use super::process::Process;
use crate::{
    host::{address, full_disk},
    options::{part_options, request_logs::make_log_directories},
};
use anyhow::Result;
use std::net::TcpListener;
use troop_cluster::{
    bootstrap::{self, Bootstrapped, JoinOptions},
    cluster_secret::ClusterSecret,
    data_dir::DataDir,
    token::JoinToken,
};
use uuid::Uuid;

pub struct Identity {
    pub dir: DataDir,
    pub join_options: JoinOptions,
    pub bootstrapped: Bootstrapped,
}

impl Identity {
    /// `None` if the node is told to stop while it waits for the cluster.
    pub async fn find(
        process: &Process<'_>,
        peer: &TcpListener,
        token: Option<JoinToken>,
    ) -> Result<Option<Self>> {
        let settings = process.settings;
        let advertise = address::advertise(settings, peer, &settings.join)?;
        let dir = full_disk::open_data_dir(&settings.data_dir)?;
        make_log_directories(settings)?;
        let secret = settings.cluster_secret.as_ref();
        let join_options = JoinOptions {
            name: settings.node_name.as_ref().unwrap_or(&process.hostname).clone(),
            advertise,
            join: settings.join.iter().map(ToString::to_string).collect(),
            token,
            cluster_secret: secret.map(|secret| ClusterSecret::new(secret.expose())),
            is_ephemeral: settings.ephemeral,
            role: part_options::join_role(settings),
        };
        let bootstrapped = tokio::select! {
            found = bootstrap::load_or_create_identity(&dir, &join_options, peer, process.raft.handle()) => found?,
            () = process.shutdown.draining() => return Ok(None),
        };
        Ok(Some(Identity {
            dir,
            join_options,
            bootstrapped,
        }))
    }

    /// The cluster id plus the node id. Stable, and different for each node.
    pub fn node_uuid(&self) -> Uuid {
        let identity = &self.bootstrapped.identity;
        let cluster = identity.cluster_id().as_u128();
        Uuid::from_u128(cluster.wrapping_add(u128::from(identity.node_id())))
    }
}
