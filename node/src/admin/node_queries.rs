//! Answers queries of other nodes.

use crate::{
    admin::admin_node::AdminNode,
    cluster::{
        kubernetes::Kubernetes,
        kubernetes_members::{Access, KUBERNETES_ACCESS},
    },
    sharing::{
        request_samples::{EDGE_REQUEST_SAMPLE, REQUEST_SAMPLE, RequestSamples},
        subjects::{COUNTS, EDGE_COUNTS, EDGE_TRAFFIC, SPENDING, TRAFFIC_COUNTS},
    },
};
use std::sync::Arc;
use troop_admin::NodeInfo;
use troop_api_types::cluster::ClosedListener;
use troop_backup::Backups;
use troop_cluster::{backup_duty::SCHEDULES_BACKUPS, cluster::QueryHandler, flavor_check::FLAVOR};
use troop_encryption::rewriter::Rewriter;
use troop_expression::Flavor;
use troop_gateway::{CertificateExpiry, TrafficCollector};
use troop_health::ProgramState;
use troop_plugins::{ClusterCounters, Ledger, LedgerSync};
use troop_runtime::Shutdown;
use troop_stdx::clock::now_s;
use uuid::Uuid;

/// Subject: the health of an upstream on this node, by its id.
pub const HEALTH: &str = "upstream_health";

/// Subject: what the proxy of this node has done.
pub const TRAFFIC: &str = "traffic";

pub struct NodeQueries {
    pub node_info: Arc<AdminNode>,
    pub cluster_counters: Arc<ClusterCounters>,
    pub ledger: Arc<Ledger>,
    pub traffic: Arc<TrafficCollector>,
    pub flavor: Flavor,
    pub memory_limit_bytes: u64,
    pub request_samples: Arc<RequestSamples>,
    pub backups: Arc<Backups>,
    pub encryption: Arc<Rewriter>,
    pub certificates: Arc<CertificateExpiry>,
    pub kubernetes: Option<Arc<Kubernetes>>,
    pub plugin_servers: troop_plugin_server::Supervisor,
    pub shutdown: Shutdown,
}

impl QueryHandler for NodeQueries {
    fn handle(&self, subject: &str, payload: &[u8]) -> Option<Vec<u8>> {
        match subject {
            HEALTH => {
                let upstream = Uuid::from_slice(payload).ok()?;
                serde_json::to_vec(&self.node_info.upstream_health(upstream)).ok()
            }
            TRAFFIC => serde_json::to_vec(&self.node_info.traffic()).ok(),
            TRAFFIC_COUNTS => {
                let question = serde_json::from_slice(payload).ok()?;
                let answer = self.traffic.counts().answer(&question);
                serde_json::to_vec(&answer).ok()
            }
            EDGE_TRAFFIC => self.traffic.accept_delivery(payload).then(Vec::new),
            FLAVOR => Some(self.flavor.as_str().into()),
            KUBERNETES_ACCESS => {
                let access = self.kubernetes.as_deref().map_or(Access::Off, Kubernetes::access);
                Some(vec![access as u8])
            }
            SCHEDULES_BACKUPS => Some(vec![self.backups.has_schedule().into()]),
            REQUEST_SAMPLE => Some(self.request_samples.reply()),
            EDGE_REQUEST_SAMPLE => self.request_samples.receive_from_edge(payload),
            COUNTS => self.cluster_counters.receive(payload, now_s()),
            EDGE_COUNTS => self.cluster_counters.receive_from_edge(payload, now_s()),
            SPENDING => LedgerSync::respond(&self.ledger, payload),
            _ => None,
        }
    }

    fn is_slow(&self, subject: &str) -> bool {
        subject == TRAFFIC_COUNTS
    }

    fn state(&self) -> ProgramState {
        let errors = self.node_info.plugin_errors().into_iter();
        let warnings = errors
            .map(|(plugin, error)| {
                format!("the latest version of the uploaded plugin '{plugin}' cannot be used here: {error}")
            })
            .chain(self.node_info.config_warnings())
            .chain(self.encryption.warning());
        ProgramState {
            incidents: crate::observe::incidents::current(),
            memory_limit_bytes: Some(self.memory_limit_bytes),
            is_draining: self.shutdown.is_draining(),
            router_flavor: Some(self.flavor.as_str().to_owned()),
            backup_failure: self.backups.last_failure(),
            expiring_files: self.certificates.expiring_in_files(),
            failing_services: self.traffic.failing_services(),
            kubernetes: self.kubernetes.as_deref().map(Kubernetes::state),
            plugin_servers_down: crate::plugins::plugin_servers::down(&self.plugin_servers),
            warnings: warnings.collect(),
        }
    }

    fn closed_listeners(&self) -> Vec<ClosedListener> {
        self.node_info.closed_listeners()
    }

    fn expiring_certificates(&self) -> Option<String> {
        self.certificates.expiring_in_configuration()
    }
}
