//! Who this node is: its identity from the data directory, or a new one from the cluster that it creates or joins.

use super::process::Process;
use crate::{
    host::{address, full_disk},
    options::{part_options, request_logs::make_log_directories},
};
use anyhow::{Context, Result};
use std::net::TcpListener;
use troop_cluster::{
    bootstrap::{self, Bootstrapped, JoinOptions},
    cluster_secret::ClusterSecret,
    data_dir::DataDir,
    token::JoinToken,
};
use troop_kubernetes::{
    api::Api,
    cluster_secret::read_or_generate,
    model::{Key, Options},
};
use troop_settings::Settings;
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
        let cluster_secret = tokio::select! {
            secret = cluster_secret(settings) => secret?,
            () = process.shutdown.draining() => return Ok(None),
        };
        let join_options = JoinOptions {
            name: settings.node_name.as_ref().unwrap_or(&process.hostname).clone(),
            advertise,
            join: settings.join.iter().map(ToString::to_string).collect(),
            token,
            cluster_secret,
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

async fn cluster_secret(settings: &Settings) -> Result<Option<ClusterSecret>> {
    if let Some(secret) = &settings.cluster_secret {
        return Ok(Some(ClusterSecret::new(secret.expose())));
    }
    let Some(stored) = &settings.kubernetes_cluster_secret else {
        return Ok(None);
    };
    let options = Options {
        kubeconfig: settings.kubernetes_kubeconfig.clone(),
        ..Options::default()
    };
    let api = Api::new(&options).context("kubernetes_cluster_secret")?;
    let text = read_or_generate(&api, Key::new(&stored.namespace, &stored.name)).await;
    Ok(Some(ClusterSecret::new(&text)))
}
