//! Starts the Kubernetes controller and the watch of endpoints on a member, and reports on the controller.

use crate::cluster::kubernetes_members::{
    Access, CHECK_INTERVAL, follow_access, release_entities, without_setting,
};
use anyhow::{Context, Result};
use futures_util::future::BoxFuture;
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{sync::watch, time::sleep};
use troop_catalog::CurrentCatalog;
use troop_cluster::{cluster::Cluster, members::WaitScope, writer::WRITE_DEADLINE};
use troop_gateway::GatewayStatus;
use troop_health::KubernetesState;
use troop_kubernetes::{
    api::Api,
    controller::{ClosedListener, Controller, Host, Parts, Served},
    model::{Key, Options},
    webhook::{self, Certificate},
};
use troop_runtime::{BoundListener, Shutdown, TaskSet};
use troop_settings::Settings;
use troop_store::{Revision, Store, read};
use troop_telemetry::{Exposition, metric};
use troop_writer::managed;

/// Tools apply a few dozen objects at a time.
const WEBHOOK_BACKLOG: u32 = 128;

pub struct Kubernetes {
    webhook_certificate: Arc<Certificate>,
    controller: Arc<Controller>,
    cluster: Arc<Cluster>,
    store: Arc<dyn Store>,
    served: watch::Receiver<Revision>,
    /// Once a node was ready, the controller is no reason for it not to be.
    was_ready: AtomicBool,
    leader_has_none: AtomicBool,
}

impl Kubernetes {
    /// `None` on an edge, and if the setting is off.
    pub fn start(
        settings: &Settings,
        (cluster, store): (&Arc<Cluster>, &Arc<dyn Store>),
        catalog: &CurrentCatalog,
        (gateway, served): (GatewayStatus, watch::Receiver<Revision>),
        (tasks, shutdown): (&TaskSet, &Shutdown),
    ) -> Result<Option<Arc<Self>>> {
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
        let (api, namespaces) = (
            Api::new(&options).context("kubernetes")?,
            options.namespaces.clone(),
        );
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
            host: Arc::new(ClusterHost(Arc::clone(cluster), gateway)),
            read_timeout: WRITE_DEADLINE,
        });
        spawn("Kubernetes controller", Box::pin(Arc::clone(&controller).run()));
        let member = Arc::clone(cluster);
        let watching =
            async move { troop_kubernetes::endpoints::watch(&api, &namespaces, member.endpoints()).await };
        spawn("endpoints", Box::pin(watching));
        let kubernetes = Arc::new(Kubernetes {
            webhook_certificate,
            controller,
            cluster: Arc::clone(cluster),
            store: Arc::clone(store),
            served,
            was_ready: AtomicBool::new(false),
            leader_has_none: AtomicBool::new(false),
        });
        let checking = Arc::clone(&kubernetes).check_members();
        spawn("Kubernetes on other members", Box::pin(checking));
        spawn(
            "leader for Kubernetes",
            Box::pin(follow_access(Arc::clone(cluster))),
        );
        Ok(Some(kubernetes))
    }

    pub fn access(&self) -> Access {
        Access::of(&self.cluster)
    }

    pub fn state(&self) -> KubernetesState {
        let (report, leader_has_none) = (self.controller.report(), self.leader_has_none.load(Relaxed));
        let is_ready = self.was_ready.load(Relaxed) || self.serves_first_sync();
        self.was_ready.fetch_or(is_ready, Relaxed);
        let obstacle = if is_ready {
            report.lasting_obstacle()
        } else {
            report.obstacle()
        };
        KubernetesState {
            awaits_first_sync: !is_ready,
            obstacle: obstacle.map(str::to_owned),
            leader_has_none,
            request_failure: report
                .request_failure
                .clone()
                .or_else(|| self.webhook_certificate.failure()),
        }
    }

    pub fn write_metrics(&self, text: &mut Exposition) {
        let report = self.controller.report();
        text.number(metric::KUBERNETES_CONTROLLER, u8::from(report.is_running));
        text.number(metric::KUBERNETES_CHANGES_TOTAL, report.changes_total);
        text.number(
            metric::KUBERNETES_WATCH_FAILURES_TOTAL,
            report.watch_failures_total,
        );
        text.number(
            metric::KUBERNETES_REQUEST_FAILURES_TOTAL,
            report.request_failures_total,
        );
        if !report.is_running {
            return;
        }
        text.number(metric::KUBERNETES_SYNCED, u8::from(report.is_synced()));
        text.number(metric::KUBERNETES_REFUSED_RESOURCES, report.refused);
        text.metric(metric::KUBERNETES_RESOURCES);
        for &(kind, count) in &report.resources {
            text.sample(&[("kind", kind)], count);
        }
    }

    fn serves_first_sync(&self) -> bool {
        let state = read(&*self.store, |view| view.get(&managed::state_key()));
        state.is_ok_and(|row| row.is_some_and(|row| row.created <= *self.served.borrow()))
    }

    async fn check_members(self: Arc<Self>) {
        loop {
            let without = without_setting(&self.cluster).await;
            let leader = self.cluster.raft_status().leader;
            let leader_has_none = leader.is_some_and(|leader| without.contains(&leader));
            self.leader_has_none.store(leader_has_none, Relaxed);
            // While the setting is turned on node by node, each has to become ready before the next one restarts.
            self.was_ready.fetch_or(!without.is_empty(), Relaxed);
            sleep(CHECK_INTERVAL).await;
        }
    }
}

struct ClusterHost(Arc<Cluster>, GatewayStatus);

impl Host for ClusterHost {
    fn term_as_leader(&self) -> Option<u64> {
        let raft = self.0.raft_status();
        (raft.leader == Some(self.0.node_id()) && raft.stopped.is_none()).then_some(raft.term)
    }

    fn model(&self) -> Option<troop_model::Model> {
        Some(self.1.snapshot()?.model)
    }

    fn members_without_setting(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async {
            let (without, names) = (without_setting(&self.0).await, self.0.node_names());
            let name = |node: u64| names.get(&node).cloned().unwrap_or_else(|| node.to_string());
            without.into_iter().map(name).collect()
        })
    }

    fn served(&self, revision: Revision, within: Duration) -> BoxFuture<'_, Served> {
        Box::pin(async move {
            let found = self.0.served_by(revision, WaitScope::All, within).await;
            let names = self.0.node_names();
            let closed = found.closed_listeners.into_iter().map(|(node, listener)| {
                let node = names.get(&node).cloned().unwrap_or_else(|| node.to_string());
                ClosedListener {
                    id: listener.id,
                    name: listener.name,
                    reason: format!("node {node}: {}", listener.reason),
                }
            });
            Served {
                is_complete: found.complete,
                closed_listeners: closed.collect(),
            }
        })
    }
}

/// `[::]` accepts IPv4 too, and only that on a machine without IPv6.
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
