//! Gathers what this node needs before it can create or join a cluster: its advertised address, its data directory and
//! the cluster secret.

use crate::{
    host::{address, full_disk},
    options::request_logs::make_log_directories,
};
use anyhow::{Context, Result};
use std::net::TcpListener;
use troop_cluster::{cluster_secret::ClusterSecret, token::JoinToken};
use troop_kubernetes::{
    api::Api,
    cluster_secret::read_or_generate,
    model::{Key, Options},
};
use troop_replica::{Joining, Process};
use troop_settings::Settings;

/// Collects the information needed to create or join a cluster. Returns `None` if the node is told to stop while it
/// waits for the cluster secret.
pub async fn prepare(
    process: &Process<'_>,
    peer: TcpListener,
    token: Option<JoinToken>,
) -> Result<Option<Joining<TcpListener>>> {
    let settings = process.settings;
    let advertise = address::advertise(settings, &peer, &settings.join)?;
    let dir = full_disk::open_data_dir(&settings.data_dir)?;
    dir.check_hard_links()?;
    make_log_directories(settings)?;
    let cluster_secret = tokio::select! {
        secret = cluster_secret(settings) => secret?,
        () = process.shutdown.draining() => return Ok(None),
    };
    Ok(Some(Joining {
        dir,
        peer_address: peer.local_addr().context("peer_listen")?,
        peer,
        advertise,
        token,
        cluster_secret,
    }))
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
