//! Starts the Kubernetes controller and the watcher of Kubernetes endpoints on a cluster member.

use anyhow::{Context, Result};
use futures_util::future::BoxFuture;
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};
use tokio::sync::watch;
use troop_catalog::CurrentCatalog;
use troop_cluster::{cluster::Cluster, writer::WRITE_DEADLINE};
use troop_gateway::GatewayStatus;
use troop_kubernetes::{
    api::Api,
    controller::{Controller, Parts},
    members::{follow_access, release_entities},
    model::{Key, Options},
    supervision::Kubernetes,
    webhook::{self, Certificate},
};
use troop_runtime::{BoundListener, Shutdown, TaskSet};
use troop_settings::Settings;
use troop_store::Revision;
use troop_writer::ConfigStore;

/// The listen backlog of the admission webhook. Tools apply a few dozen objects at a time.
const WEBHOOK_BACKLOG: u32 = 128;

/// Starts the Kubernetes integration. Returns `None` on an edge node, or if the `kubernetes` setting is off.
pub fn start(
    settings: &Settings,
    (cluster, store): (&Arc<Cluster>, &Arc<ConfigStore>),
    catalog: &CurrentCatalog,
    (gateway, served): (GatewayStatus, watch::Receiver<Revision>),
    (tasks, shutdown): (&TaskSet, &Shutdown),
) -> Result<Option<Arc<Kubernetes>>> {
    let spawn =
        |name, task: BoxFuture<'static, ()>| tasks.spawn(name, shutdown.clone().run_until_stopped(task));
    if cluster.is_edge() {
        return Ok(None);
    }
    if !settings.kubernetes {
        let releasing = release_entities(Arc::clone(cluster), Arc::clone(store));
        spawn("entities of Kubernetes", Box::pin(releasing));
        return Ok(None);
    }
    let options = options(settings);
    let (api, mut namespaces) = (
        Api::new(&options).context("kubernetes")?,
        options.namespaces.clone(),
    );
    if !namespaces.is_empty() {
        namespaces.extend(settings.kubernetes_own_namespace.clone());
    }
    let webhook_certificate = Arc::new(Certificate::default());
    if let Some(name) = &settings.kubernetes_webhook {
        let address = settings.kubernetes_webhook_listen;
        let listener = bind_webhook(address).and_then(BoundListener::open);
        let listener = listener.with_context(|| format!("kubernetes_webhook_listen: {address}"))?;
        let certificate = || Arc::clone(&webhook_certificate);
        let serving = webhook::serve(listener, certificate(), options.clone(), catalog.clone());
        spawn("admission webhook", Box::pin(serving));
        let publishing = certificate().keep_published(api.clone(), name.clone());
        spawn("certificate of the webhook", Box::pin(publishing));
    }
    let controller = Controller::new(Parts {
        options,
        api: api.clone(),
        store: Arc::clone(store),
        catalog: catalog.clone(),
        cluster: Arc::clone(cluster),
        model: Box::new(move || Some(gateway.snapshot()?.model)),
        read_timeout: WRITE_DEADLINE,
    });
    spawn("Kubernetes controller", Box::pin(Arc::clone(&controller).run()));
    let member = Arc::clone(cluster);
    let watching =
        async move { troop_kubernetes::endpoints::watch(&api, &namespaces, member.endpoints()).await };
    spawn("endpoints", Box::pin(watching));
    let kubernetes = Kubernetes::new(controller, webhook_certificate, served);
    let checking = Arc::clone(&kubernetes).check_members();
    spawn("Kubernetes on other members", Box::pin(checking));
    spawn(
        "leader for Kubernetes",
        Box::pin(follow_access(Arc::clone(cluster))),
    );
    Ok(Some(kubernetes))
}

/// Binds the admission webhook's listener. `[::]` accepts IPv4 connections too, and falls back to IPv4 only on a
/// machine without IPv6.
fn bind_webhook(address: SocketAddr) -> io::Result<BoundListener> {
    let bind = |address: SocketAddr| BoundListener::tcp(address, false, WEBHOOK_BACKLOG);
    match bind(address) {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != io::ErrorKind::AddrInUse => {
            bind((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        bound => bound,
    }
}

fn options(settings: &Settings) -> Options {
    let service = settings.kubernetes_service.as_ref();
    Options {
        kubeconfig: settings.kubernetes_kubeconfig.clone(),
        namespaces: settings.kubernetes_namespaces.clone(),
        controller_name: settings.kubernetes_controller_name.clone(),
        ingress_classes: settings.kubernetes_ingress_classes.clone(),
        service: service.map(|service| Key::new(&service.namespace, &service.name)),
        addresses: settings.kubernetes_addresses.clone(),
        gateway_ports: settings.kubernetes_gateway_ports.0.clone(),
        gateway_service_type: settings.kubernetes_gateway_service_type.0.to_owned(),
        gateway_aliases: settings.kubernetes_gateway_aliases,
        cluster_domain: settings.kubernetes_cluster_domain.clone(),
        trusted_namespaces: settings.kubernetes_trusted_namespaces.clone(),
        shared_hosts: settings.kubernetes_shared_hosts,
    }
}
