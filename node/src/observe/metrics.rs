//! All metrics of this node, for `/metrics`. Metrics that Kong has use Kong's names ([`kong_metrics`] and
//! the plugins), so that dashboards made for Kong keep working; the others start with `troop_`.
//!
//! Label values never come from clients, so the number of series is bounded.

use std::sync::Arc;
use tokio::runtime::Handle;
use troop_api_types::cluster::{Check, MemberStatus, ReasonCode, Verdict};
use troop_backup::Backups;
use troop_cluster::{cluster::Cluster, observe::ClusterHealth};
use troop_export::Exporter;
use troop_gateway::{CertificateExpiry, CounterSnapshot, GatewayStatus, ResponseTimes, kong_metrics};
use troop_kubernetes::supervision::Kubernetes;
use troop_plugin_api::Node;
use troop_replica::StoreHandle;
use troop_runtime::TaskSet;
use troop_stdx::{clock::now_ms, memory};
use troop_telemetry::{Exposition, metric};
use troop_traffic::latency;

const ROLES: [&str; 5] = ["leader", "follower", "candidate", "learner", "edge"];

/// The sources of the metrics.
pub struct Metrics {
    pub node: Node,
    pub gateway: GatewayStatus,
    pub cluster: Arc<Cluster>,
    pub store: StoreHandle,
    pub tasks: TaskSet,
    /// The control runtime and that of Raft. Tokio does not count the tasks of workers, which are local to a thread.
    pub runtimes: [Handle; 2],
    pub exporter: Option<Arc<Exporter>>,
    pub ledger: Option<Arc<troop_ledger::Ledger>>,
    pub backups: Arc<Backups>,
    pub certificates: Arc<CertificateExpiry>,
    pub kubernetes: Option<Arc<Kubernetes>>,
}

impl Metrics {
    pub fn read(&self) -> Exposition {
        let mut text = Exposition::default();
        let counters = self.gateway.counters();
        let (verdict, members) = ClusterHealth(&self.cluster).overview();
        kong_metrics::write(&self.node, &counters, verdict.writable, &mut text);
        write_verdict(&verdict, &mut text);
        self.write_services(&verdict, &mut text);
        write_members(&members, &mut text);
        self.write_raft(&mut text);
        self.write_disk(&mut text);
        self.write_history(&mut text);
        self.backups.report(&mut text);
        if let Some(ledger) = &self.ledger {
            ledger.report(&mut text);
        }
        self.certificates.report(&mut text);
        self.write_config_metrics(&mut text);
        write_endpoints(&self.cluster, &mut text);
        if let Some(kubernetes) = &self.kubernetes {
            kubernetes.write_metrics(&mut text);
        }
        crate::options::vaults::write_metrics(self.gateway.secret_counts(), &mut text);
        write_proxy(&counters, &mut text);
        write_memory(&mut text);
        let bodies = &self.gateway.body_budget;
        text.number(metric::BODY_MEMORY_BYTES, bodies.used_bytes() as u64);
        text.number(metric::BODY_MEMORY_MAX_BYTES, bodies.max_bytes() as u64);
        text.number(metric::BODIES_WAITING, bodies.waiters() as u64);
        write_response_times(&self.gateway.response_times(), &mut text);
        let runtimes = self.runtimes.iter();
        let tasks = runtimes.map(|runtime| runtime.metrics().num_alive_tasks() as u64);
        text.number(metric::TASKS, tasks.sum::<u64>());
        text.number(metric::TASK_PANICS_TOTAL, self.tasks.panics());
        if let Some(exporter) = &self.exporter {
            exporter.report(&mut text);
        }
        let plugins = self.gateway.plugins().available();
        if plugins.iter().any(|plugin| plugin.reports_target_health()) {
            kong_metrics::write_target_health(&self.gateway.upstreams(), &mut text);
        }
        for plugin in plugins {
            plugin.report(&self.node, &mut text);
        }
        troop_lua::report_metrics(&mut text);
        text
    }

    fn write_services(&self, verdict: &Verdict, text: &mut Exposition) {
        let traffic = &self.gateway.traffic;
        let services = traffic.responses_by_service();
        text.metric(metric::SERVICE_RESPONSES_TOTAL);
        for (service, counts) in &services {
            for (status, count) in [
                ("ok", counts.successes),
                ("4xx", counts.status_4xx),
                ("5xx", counts.status_5xx),
            ] {
                text.sample(&[("service", service), ("status", status)], count);
            }
        }
        text.metric(metric::SERVICE_LATE_ERRORS_TOTAL);
        for (service, counts) in &services {
            for (cause, count) in &counts.late {
                text.sample(&[("service", service), ("cause", cause.as_str())], *count);
            }
        }
        text.metric(metric::SERVICE_FAILING);
        for reason in verdict
            .reasons
            .iter()
            .filter(|reason| reason.code == ReasonCode::ServiceFailing)
        {
            let service = reason
                .service
                .map(|id| traffic.service_label(id).unwrap_or_else(|| id.to_string()));
            text.sample(&[("service", service.as_deref().unwrap_or("none"))], 1);
        }
    }

    fn write_raft(&self, text: &mut Exposition) {
        let raft = self.cluster.raft_status();
        text.metric(metric::RAFT_ROLE);
        for role in ROLES {
            let is = raft.role == role && raft.stopped.is_none();
            text.sample(&[("role", role)], u64::from(is));
        }
        let lag = raft.last_log_index.saturating_sub(raft.applied_index);
        text.number(metric::RAFT_LEADER_KNOWN, u64::from(raft.leader.is_some()));
        text.number(metric::RAFT_QUORUM, u64::from(raft.quorum));
        text.number(metric::RAFT_TERM, raft.term);
        text.number(metric::RAFT_LAST_LOG_INDEX, raft.last_log_index);
        text.number(metric::RAFT_APPLIED_INDEX, raft.applied_index);
        text.number(metric::RAFT_LAG_ENTRIES, lag);
        let expires_at_ms = self.cluster.certificate_expires_at_ms();
        text.number(metric::CERTIFICATE_EXPIRY_SECONDS, expires_at_ms / 1_000);
    }

    fn write_disk(&self, text: &mut Exposition) {
        if let Some(disk) = self.store.disk_space() {
            text.number(metric::DISK_FREE_BYTES, disk.free_bytes);
            text.number(metric::DISK_SHORT, u64::from(disk.is_short()));
        }
    }

    fn write_history(&self, text: &mut Exposition) {
        // If the store cannot be read, `/status` reports it; the metric is omitted.
        if let Ok(summary) = self.store.readable().summary() {
            text.number(metric::HISTORY_EVENTS, summary.events_kept);
        }
    }

    fn write_config_metrics(&self, text: &mut Exposition) {
        let config_metrics = self.gateway.config_metrics();
        config_metrics
            .propagation
            .write(metric::PROPAGATION_SECONDS, text);
        config_metrics.build.write(metric::CONFIG_BUILD_SECONDS, text);
    }
}

fn write_verdict(verdict: &Verdict, text: &mut Exposition) {
    if let Some(failures) = verdict.tolerates {
        text.number(metric::CLUSTER_FAILURES_TOLERATED, failures);
    }
    text.metric(metric::HEALTH_CHECK);
    for check in Check::ALL {
        text.sample(
            &[("check", check.as_str())],
            u8::from(verdict.failure(check).is_none()),
        );
    }
    text.metric(metric::HEALTH_REASONS);
    for code in ReasonCode::ALL {
        let count = verdict
            .reasons
            .iter()
            .filter(|reason| reason.code == *code)
            .count();
        text.sample(
            &[("code", code.as_str()), ("severity", code.severity().as_str())],
            count,
        );
    }
}

fn write_members(members: &[MemberStatus], text: &mut Exposition) {
    for member in members {
        let id = member.id.to_string();
        let times = [
            (metric::MEMBER_ROUND_TRIP_SECONDS, member.round_trip_ms),
            (metric::MEMBER_SYNC_SECONDS, member.sync_ms),
        ];
        for (metric, time_ms) in times {
            if let Some(time_ms) = time_ms {
                text.metric(metric);
                text.sample(&[("member", &id)], format_args!("{:.4}", time_ms / 1e3));
            }
        }
    }
}

/// The smallest bucket bound of the response time histogram, in microseconds. The buckets are the gateway's internal
/// latency classes from this bound upwards. Adjacent bounds differ by at most 25 %, so an estimated quantile is within
/// 25 % of the true value.
const FIRST_RESPONSE_BOUND_US: u64 = 128;

fn write_response_times(times: &ResponseTimes, text: &mut Exposition) {
    let classes = &times.classes;
    text.metric(metric::RESPONSE_SECONDS);
    let bounds = (0..latency::CLASSES).map(latency::upper_bound);
    for bound in bounds.filter(|bound| *bound >= FIRST_RESPONSE_BOUND_US) {
        let below = classes.iter().filter(|(class, _)| *class <= bound);
        let count: u64 = below.map(|(_, count)| count).sum();
        text.sample_of("_bucket", &[("le", &(bound as f64 / 1e6).to_string())], count);
    }
    let count: u64 = classes.iter().map(|(_, count)| count).sum();
    text.sample_of("_bucket", &[("le", "+Inf")], count);
    text.sample_of("_sum", &[], times.sum.as_secs_f64());
    text.sample_of("_count", &[], count);
}

fn write_proxy(counters: &CounterSnapshot, text: &mut Exposition) {
    text.number(metric::SERVER_ERRORS_TOTAL, counters.server_errors_total);
    text.number(
        metric::UPSTREAM_CONNECTIONS_IDLE,
        counters.upstream_connections_idle,
    );
    text.number(metric::UPSTREAM_CONNECTS_TOTAL, counters.upstream_connects_total);
    text.number(metric::RETRIES_TOTAL, counters.retries_total);
    text.number(metric::RETRIES_REFUSED_TOTAL, counters.retries_refused_total);
    text.number(
        metric::ACCESS_LINES_DROPPED_TOTAL,
        counters.access_lines_dropped_total,
    );
    text.number(metric::REQUESTS_SHED_TOTAL, counters.requests_shed_total);
    text.metric(metric::REQUESTS_REFUSED_TOTAL);
    for (cause, count) in counters.requests_refused_total {
        text.sample(&[("cause", cause)], count);
    }
    text.number(
        metric::CONNECTIONS_REJECTED_TOTAL,
        counters.connections_rejected_total,
    );
    let lookups = troop_client::lookup_counts();
    text.metric(metric::DNS_LOOKUPS_TOTAL);
    text.sample(&[("result", "found")], lookups.found);
    text.sample(&[("result", "not_found")], lookups.not_found);
    text.sample(&[("result", "failed")], lookups.failed);
    let dropped_lines = troop_telemetry::dropped_log_lines();
    text.number(metric::LOG_LINES_DROPPED_TOTAL, dropped_lines);
    text.number(
        metric::CONNECTIONS_EVICTED_TOTAL,
        counters.connections_evicted_total,
    );
    text.number(metric::RECORDS_SKIPPED_TOTAL, counters.records_skipped_total);
}

fn write_memory(text: &mut Exposition) {
    let parts = memory::report();
    text.number(metric::MEMORY_LIMIT_BYTES, memory::sizes().limit_bytes);
    for report in &parts {
        let labels = [("part", report.part.label())];
        text.metric(metric::MEMORY_PART_BYTES);
        text.sample(&labels, report.held_bytes);
        text.metric(metric::MEMORY_PART_MAX_BYTES);
        text.sample(&labels, report.max_bytes);
    }
    if let Some(used) = troop_runtime::used_memory_bytes() {
        let held: u64 = parts.iter().map(|report| report.held_bytes as u64).sum();
        text.number(metric::MEMORY_USED_BYTES, used);
        text.number(metric::MEMORY_UNACCOUNTED_BYTES, used.saturating_sub(held));
    }
}

fn write_endpoints(cluster: &Cluster, text: &mut Exposition) {
    let state = cluster.endpoints().state();
    if let Some(confirmed_at_ms) = state.confirmed_at_ms {
        let addresses = state.sets.iter().flat_map(|(_, set)| set.addresses());
        text.number(metric::ENDPOINTS, addresses.count() as u64);
        text.number(
            metric::ENDPOINTS_AGE_SECONDS,
            now_ms().saturating_sub(confirmed_at_ms) / 1_000,
        );
    }
}
