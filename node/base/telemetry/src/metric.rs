//! The metrics of troop: name, kind, labels and description, one row each.
//!
//! The Prometheus output, the reference page and this crate's constants derive from the rows. Names start
//! with `troop_` and end with the unit. Label values are bounded by construction (a role, a reason) and never
//! sent by a client.

use std::fmt::Write;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

impl Kind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    pub name: &'static str,
    pub kind: Kind,
    /// Labels, each with a description of its values.
    pub labels: &'static [(&'static str, &'static str)],
    text: &'static str,
}

impl Metric {
    /// The description, one or two sentences.
    pub fn help(&self) -> &'static str {
        self.text.trim()
    }
}

macro_rules! metrics {
    ($(
        $(#[doc = $text:literal])+
        $constant:ident: $kind:ident = $name:literal $([ $($label:literal: $values:literal),+ ])?;
    )+) => {
        $(
            $(#[doc = $text])+
            pub const $constant: Metric = Metric {
                name: $name,
                kind: Kind::$kind,
                labels: &[$($(($label, $values)),+)?],
                text: concat!($($text),+),
            };
        )+

        /// All metrics, in the order of the reference page.
        pub const ALL: &[Metric] = &[$($constant),+];
    };
}

metrics! {
    /// Latest configuration revision that this node has stored. Workers may still serve an older revision.
    APPLIED_REVISION: Gauge = "troop_applied_revision";
    /// Configuration revision that all workers of this node serve.
    SERVED_REVISION: Gauge = "troop_served_revision";
    /// Time that a configuration change takes to reach all of this node's workers after the node has stored the
    /// change.
    PROPAGATION_SECONDS: Histogram = "troop_propagation_seconds";
    /// Time to compile one batch of configuration changes, or the whole configuration at startup.
    CONFIG_BUILD_SECONDS: Histogram = "troop_config_build_seconds";
    /// Stored entities, such as routes or plugins, that this node could not load into its running configuration.
    /// `troop status` lists them.
    RECORDS_SKIPPED_TOTAL: Counter = "troop_records_skipped_total";
    /// Number of Kubernetes Service endpoints known to this node. Each pair of address and port counts as one
    /// endpoint.
    ENDPOINTS: Gauge = "troop_endpoints";
    /// Time since the Kubernetes API server last confirmed that this node's list of endpoints is current.
    ENDPOINTS_AGE_SECONDS: Gauge = "troop_endpoints_age_seconds";
    /// 1 if this node runs the Kubernetes controller. Only Raft members with `kubernetes = on` report this metric.
    KUBERNETES_CONTROLLER: Gauge = "troop_kubernetes_controller";
    /// 1 while the controller keeps the configuration in sync with the Kubernetes resources. Only the node that
    /// runs the controller reports this metric.
    KUBERNETES_SYNCED: Gauge = "troop_kubernetes_synced";
    /// Number of Kubernetes objects that the controller watches.
    KUBERNETES_RESOURCES: Gauge = "troop_kubernetes_resources" ["kind": "kind of Kubernetes object"];
    /// Number of Kubernetes resources whose configuration troop has rejected.
    KUBERNETES_REFUSED_RESOURCES: Gauge = "troop_kubernetes_refused_resources";
    /// Configuration changes that the Kubernetes controller has made while it ran on this node.
    KUBERNETES_CHANGES_TOTAL: Counter = "troop_kubernetes_changes_total";
    /// List and watch requests to the Kubernetes API that failed or were interrupted.
    KUBERNETES_WATCH_FAILURES_TOTAL: Counter = "troop_kubernetes_watch_failures_total";
    /// Failed requests from troop's Kubernetes controller to the Kubernetes API. The count excludes list requests,
    /// watch requests and conflict errors.
    KUBERNETES_REQUEST_FAILURES_TOTAL: Counter = "troop_kubernetes_request_failures_total";
    /// Number of secrets from external vaults that this node uses.
    VAULT_SECRETS: Gauge = "troop_vault_secrets"
        ["state": "`current`, `stale` (the last read failed, and an earlier value is used) or `missing`"];
    /// Failed attempts to read a secret from an external vault.
    VAULT_FAILED_READS_TOTAL: Counter = "troop_vault_failed_reads_total";
    /// Number of change events that this node keeps for clients that watch for configuration changes.
    HISTORY_EVENTS: Gauge = "troop_history_events";

    /// Number of additional voters that can fail before the cluster loses its quorum, as seen by this node. The
    /// value is negative if the quorum is already lost.
    CLUSTER_FAILURES_TOLERATED: Gauge = "troop_cluster_failures_tolerated";
    /// 1 if this node passes a health check, else 0.
    HEALTH_CHECK: Gauge = "troop_health_check" ["check": "`live`, `ready`, `writable`"];
    /// Number of health problems that this node reports, by code. `troop status` prints them.
    HEALTH_REASONS: Gauge = "troop_health_reasons" ["code": "see [health codes](health-codes.md)", "severity": "`error`, `warning`"];
    /// Round-trip time to each reachable Raft member. An edge node, which does not take part in Raft, reports only
    /// the time to the node from which it receives the configuration.
    MEMBER_ROUND_TRIP_SECONDS: Gauge = "troop_member_round_trip_seconds" ["member": "the id of a node"];
    /// Time to sync the Raft log to disk, for this node and for each reachable member. The value is the median of
    /// the last three syncs.
    MEMBER_SYNC_SECONDS: Gauge = "troop_member_sync_seconds" ["member": "the id of a node"];

    /// Raft role of this node: 1 for the current role, 0 for the others. An `edge` node receives the configuration
    /// without taking part in Raft. All values are 0 if Raft has stopped.
    RAFT_ROLE: Gauge = "troop_raft_role" ["role": "`leader`, `follower`, `candidate`, `learner`, `edge`"];
    /// 1 if this node knows the current leader, else 0.
    RAFT_LEADER_KNOWN: Gauge = "troop_raft_leader_known";
    /// 1 if the configuration can be changed, else 0. A follower reports 1 while it is in contact with the leader.
    /// The leader reports 1 while it can reach a quorum.
    RAFT_QUORUM: Gauge = "troop_raft_quorum";
    /// Current Raft term.
    RAFT_TERM: Gauge = "troop_raft_term";
    /// Index of the last entry in this node's Raft log.
    RAFT_LAST_LOG_INDEX: Gauge = "troop_raft_last_log_index";
    /// Index of the last Raft log entry that this node has applied.
    RAFT_APPLIED_INDEX: Gauge = "troop_raft_applied_index";
    /// Number of entries in this node's Raft log that are not applied yet.
    RAFT_LAG_ENTRIES: Gauge = "troop_raft_lag_entries";
    /// Expiry time of this node's certificate for connections to other nodes, in seconds since 1970. The
    /// certificate is renewed automatically four months before it expires.
    CERTIFICATE_EXPIRY_SECONDS: Gauge = "troop_certificate_expiry_timestamp_seconds";
    /// Expiry time of each certificate that this node presents to clients or services, in seconds since 1970. Only
    /// the 1,000 certificates that expire first are reported.
    SERVED_CERTIFICATE_EXPIRY_SECONDS: Gauge = "troop_served_certificate_expiry_timestamp_seconds"
        ["certificate": "an SNI, or the paths of the certificate files"];
    /// Time at which `troop status` starts to warn that a served certificate will expire, in seconds since 1970.
    /// This is two weeks before the expiry, or one week for `acme` certificates. The warning period is never longer
    /// than a sixth of the certificate's lifetime.
    SERVED_CERTIFICATE_WARNING_SECONDS: Gauge = "troop_served_certificate_warning_timestamp_seconds"
        ["certificate": "an SNI, or the paths of the certificate files"];
    /// Free space in bytes on the file system of the data directory.
    DISK_FREE_BYTES: Gauge = "troop_disk_free_bytes";
    /// 1 if the free disk space is less than twice `disk_reserve`, else 0. This is an early warning: if the free
    /// space on the leader falls further, below `disk_reserve`, the leader refuses all changes except deletions
    /// and blocks.
    DISK_SHORT: Gauge = "troop_disk_short";
    /// Time of the last verified backup of the cluster, in seconds since 1970. The metric is absent before the
    /// first backup, and on nodes without `backup_target`.
    BACKUP_LAST_SECONDS: Gauge = "troop_backup_last_timestamp_seconds";
    /// Backups that this node could not make or verify.
    BACKUP_FAILURES_TOTAL: Counter = "troop_backup_failures_total";

    /// Requests received from clients.
    REQUESTS_TOTAL: Counter = "troop_requests_total";
    /// Responses with a status of 500 or more.
    SERVER_ERRORS_TOTAL: Counter = "troop_server_errors_total";
    /// Responses for each of the first 1,000 services that get a request.
    SERVICE_RESPONSES_TOTAL: Counter = "troop_service_responses_total" ["service": "the name or id of a service", "status": "`ok`, `4xx`, `5xx`"];
    /// [Late errors](causes.md#late-errors) of the same services, which `troop_service_responses_total` counts by their status.
    SERVICE_LATE_ERRORS_TOTAL: Counter = "troop_service_late_errors_total" ["service": "the name or id of a service", "cause": "a [cause](causes.md)"];
    /// 1 for each service for which this node reports `service_failing`.
    SERVICE_FAILING: Gauge = "troop_service_failing" ["service": "the name or id of a service, or `none` for requests without one"];
    /// Time from receiving the request headers until the response headers are ready.
    RESPONSE_SECONDS: Histogram = "troop_response_seconds";
    /// Open client connections.
    CLIENT_CONNECTIONS: Gauge = "troop_client_connections";
    /// The memory that this node may use: `memory_limit`, or the limit of its cgroup or machine if that is lower.
    MEMORY_LIMIT_BYTES: Gauge = "troop_memory_limit_bytes";
    /// The resident memory of the process, without the pages of files. Only Linux reports it.
    MEMORY_USED_BYTES: Gauge = "troop_memory_used_bytes";
    /// The estimated memory that a cache, history or buffer holds.
    MEMORY_PART_BYTES: Gauge = "troop_memory_part_bytes" ["part": "a [part](limits.md#memory)"];
    /// The memory that a cache, history or buffer may hold now. For caches and histories, it falls while memory is short.
    MEMORY_PART_MAX_BYTES: Gauge = "troop_memory_part_max_bytes" ["part": "a [part](limits.md#memory)"];
    /// The memory in use that no part holds, such as that of connections, of Lua and of the allocator.
    MEMORY_UNACCOUNTED_BYTES: Gauge = "troop_memory_unaccounted_bytes";
    /// Memory currently reserved for buffering request and response bodies, including any copies made to process
    /// them.
    BODY_MEMORY_BYTES: Gauge = "troop_body_memory_bytes";
    /// The part of `memory_limit` that buffered bodies may use.
    BODY_MEMORY_MAX_BYTES: Gauge = "troop_body_memory_max_bytes";
    /// Request and response bodies that are waiting for buffer memory.
    BODIES_WAITING: Gauge = "troop_bodies_waiting";
    /// Idle upstream connections that can be reused.
    UPSTREAM_CONNECTIONS_IDLE: Gauge = "troop_upstream_connections_idle";
    /// Upstream connections opened because no idle connection was available.
    UPSTREAM_CONNECTS_TOTAL: Counter = "troop_upstream_connects_total";
    /// Retries of upstream requests. The first attempt is not counted.
    RETRIES_TOTAL: Counter = "troop_retries_total";
    /// Retries that were not sent because the service's retry budget was exhausted.
    RETRIES_REFUSED_TOTAL: Counter = "troop_retries_refused_total";
    /// Requests answered with 503 because a worker thread was overloaded.
    REQUESTS_SHED_TOTAL: Counter = "troop_requests_shed_total";
    /// Requests and TCP or UDP sessions that were refused to protect the node or a service.
    REQUESTS_REFUSED_TOTAL: Counter = "troop_requests_refused_total"
        ["cause": "`overloaded`, `connections_short`, `memory_short`, `route_shed`, `service_limit`"];
    /// Client connections closed because the client's address had reached the limit `connections_per_ip`.
    CONNECTIONS_REJECTED_TOTAL: Counter = "troop_connections_rejected_total";
    /// Idle client connections that were closed because a worker had reached its connection limit.
    CONNECTIONS_EVICTED_TOTAL: Counter = "troop_connections_evicted_total";

    /// Lines of the node's log and of access logs that were dropped because a write failed or too many lines were
    /// waiting to be written.
    LOG_LINES_DROPPED_TOTAL: Counter = "troop_log_lines_dropped_total";
    /// Lookups of host names. A lookup counts as `failed` if a query got no usable answer, even if the last known
    /// addresses stay in use.
    DNS_LOOKUPS_TOTAL: Counter = "troop_dns_lookups_total" ["result": "`found`, `not_found`, `failed`"];
    /// Access log lines dropped because too many lines were waiting to be written.
    ACCESS_LINES_DROPPED_TOTAL: Counter = "troop_access_lines_dropped_total";
    /// Entries that a log plugin dropped because its queue was full or the log server did not accept them.
    LOG_ENTRIES_LOST_TOTAL: Counter = "troop_log_entries_lost_total"
        ["plugin": "a log plugin", "reason": "`queue_full`, `undelivered`"];
    /// Trace spans delivered to the collector.
    SPANS_EXPORTED_TOTAL: Counter = "troop_spans_exported_total";
    /// Trace spans that were dropped because the export queue was full or the collector did not accept them.
    SPANS_LOST_TOTAL: Counter = "troop_spans_lost_total" ["reason": "`queue_full`, `undelivered`"];
    /// Asynchronous tasks outside the workers, such as those for Raft, the Admin API and DNS lookups.
    TASKS: Gauge = "troop_tasks";
    /// Background tasks that panicked.
    TASK_PANICS_TOTAL: Counter = "troop_task_panics_total";

    /// Tokens that calls to language models have used. They are not counted if `usage_retention` is 0.
    MODEL_TOKENS_TOTAL: Counter = "troop_model_tokens_total" ["kind": "`prompt`, `completion`"];
    /// The cost of calls to language models, in the currency of their prices.
    MODEL_COST_TOTAL: Counter = "troop_model_cost_total";
    /// The share of its limit that the fullest account of an AI budget has spent in the current period, in the whole cluster.
    BUDGET_SPENT_RATIO: Gauge = "troop_budget_spent_ratio" ["budget": "name of the budget"];
    /// The number of an AI budget's accounts that have reached their limit in the current period.
    BUDGET_ACCOUNTS_EXHAUSTED: Gauge = "troop_budget_accounts_exhausted" ["budget": "name of the budget"];
    /// The size of the files with quotas, budgets and usage, which `ledger_max_size` limits.
    LEDGER_BYTES: Gauge = "troop_ledger_bytes";
    /// Number of rate limit counters whose time windows have not ended. Counters of the policy `cluster` are
    /// reported together, under the plugin label `all`.
    RATE_LIMIT_COUNTERS: Gauge = "troop_rate_limit_counters"
        ["plugin": "plugin name or `all`", "policy": "`local`, `cluster`, `redis`"];
    /// Rate limit counters that were lost before the end of their windows because the node's table of counters was
    /// full.
    RATE_LIMIT_COUNTERS_EVICTED_TOTAL: Counter = "troop_rate_limit_counters_evicted_total"
        ["plugin": "plugin name or `all`", "policy": "`local`, `cluster`, `redis`"];
    /// Updates of rate limit counters that this node has sent to other nodes.
    RATE_LIMIT_COUNTS_SENT_TOTAL: Counter = "troop_rate_limit_counts_sent_total";
    /// Messages with rate limit counters that another node did not acknowledge. The counters are sent again.
    RATE_LIMIT_SYNC_FAILURES_TOTAL: Counter = "troop_rate_limit_sync_failures_total";
    /// Rate limit counters that this node received from other nodes but ignored because its table of counters was
    /// full.
    RATE_LIMIT_COUNTS_IGNORED_TOTAL: Counter = "troop_rate_limit_counts_ignored_total";
    /// 1 if this node is cut off from the majority of the nodes and cannot exchange rate limit counters with them,
    /// else 0. While the value is 1, the policy `cluster` applies its limits per node, or refuses requests if the
    /// plugin has `fault_tolerant` off.
    RATE_LIMIT_ISOLATED: Gauge = "troop_rate_limit_isolated";
    /// Memory used by the responses that `proxy-cache` has stored on this node.
    PROXY_CACHE_BYTES: Gauge = "troop_proxy_cache_bytes";
}

const HEAD: &str = "# Metrics

`GET /metrics` on the status listener returns all metrics in Prometheus's text format. As in Kong, the Admin API has the same endpoint. For scraping and alerts see
[Metrics and alerts](../operate/metrics.md).

The number of time series is bounded. The only label value that a client can choose is the name of an AI model. After 1,000 different
models, further models are counted together under an empty name. The plugin `prometheus` keeps at most 50,000 combinations of labels per
metric, each of which is up to 20 time series in a histogram. It counts what it drops in `kong_nginx_metric_errors_total`. At this limit, and at
that of 1,000 services in troop's own metrics, `troop status` warns with `metrics_full`.

## Metrics of troop

The `troop_rate_limit_*` metrics appear once a rate-limiting plugin is configured. Those that describe the exchange of counters between
nodes, such as `troop_rate_limit_isolated`, appear only if such a plugin uses the policy `cluster`. The `troop_spans_*` metrics
appear if tracing is on.

| metric | type | labels | meaning |
|---|---|---|---|
";

const KONG: &str = "
## Metrics with Kong's names

These metrics are always reported, except those that need a field of the `prometheus` plugin to be on.

| metric | type | labels | meaning |
|---|---|---|---|
| `kong_node_info` | gauge | `node_id`, `version` | Always 1. The labels identify the node. |
| `kong_nginx_connections_total` | gauge | `node_id`, `subsystem`, `state` | Number of client connections, by state. |
| `kong_nginx_requests_total` | gauge | `node_id`, `subsystem` | Requests received from clients. |
| `kong_datastore_reachable` | gauge | | 1 if the configuration can be changed, else 0. The value is 0, for example, when the cluster has no quorum. |
| `kong_memory_workers_lua_vms_bytes` | gauge | `node_id`, `pid`, `kong_subsystem` | Resident memory of the whole troop process. Despite its name, the metric does not measure Lua VMs. |
| `kong_memory_lua_shared_dict_bytes`, `kong_memory_lua_shared_dict_total_bytes` | gauge | `node_id`, `shared_dict`, `kong_subsystem` | The first metric is the memory that the counters of `rate-limiting` use. The second is the memory reserved for them. |
| `kong_nginx_metric_errors_total` | counter | | Time series that the `prometheus` plugin has dropped. |
| `kong_http_requests_total` | counter | `service`, `route`, `code`, `source`, `workspace`, `consumer` | HTTP requests. Needs `status_code_metrics` in the `prometheus` plugin. |
| `kong_stream_sessions_total` | counter | `service`, `route`, `code`, `source`, `workspace` | TCP, TLS and UDP sessions. Needs `status_code_metrics` in the `prometheus` plugin. |
| `kong_bandwidth_bytes` | counter | `service`, `route`, `direction`, `workspace`, `consumer` | Bytes received and sent. TCP and UDP traffic has no label `consumer`. Needs `bandwidth_metrics` in the `prometheus` plugin. |
| `kong_kong_latency_ms`, `kong_upstream_latency_ms`, `kong_request_latency_ms`, `kong_session_duration_ms` | histogram | `service`, `route`, `workspace` | Latencies and session durations, in milliseconds. Needs `latency_metrics` in the `prometheus` plugin. |
| `kong_upstream_target_health` | gauge | `upstream`, `target`, `address`, `state`, `subsystem` | Health of each target, as this node sees it. Needs `upstream_health_metrics` in the `prometheus` plugin. |
| `kong_ai_llm_requests_total`, `kong_ai_llm_cost_total` | counter | `ai_provider`, `ai_model`, `workspace` | Number and cost of the requests to language models. Needs `ai_metrics` in the `prometheus` plugin. |
| `kong_ai_llm_tokens_total` | counter | `ai_provider`, `ai_model`, `token_type`, `workspace` | Tokens that language models have read and generated. Needs `ai_metrics` in the `prometheus` plugin. |
| `kong_ai_llm_provider_latency_ms` | histogram | `ai_provider`, `ai_model`, `workspace` | Time until a language model has responded. Needs `ai_metrics` in the `prometheus` plugin. |

The label `consumer` is empty unless the `prometheus` plugin has `per_consumer` on. `kong_upstream_target_health` has a time series for each
address of a target and each `state`: `healthchecks_off`, `healthy`, `unhealthy` and `dns_error`. A series has the value 1 if it represents the address's
current state, else 0.

There is no `kong_nginx_timers`. In place of `kong_data_plane_*`, each [edge node](../operate/edges.md) (troop's equivalent of a data plane) reports its own
`troop_raft_quorum`, `troop_served_revision` and `troop_certificate_expiry_timestamp_seconds`.
";

/// The reference page as Markdown.
pub fn reference() -> String {
    let mut page = HEAD.to_owned();
    for metric in ALL {
        let labels: Vec<_> = metric
            .labels
            .iter()
            .map(|(label, values)| format!("`{label}`: {values}"))
            .collect();
        writeln!(
            page,
            "| `{}` | {} | {} | {} |",
            metric.name,
            metric.kind.as_str(),
            labels.join("; "),
            metric.help()
        )
        .expect("invariant: writing to a String cannot fail");
    }
    page + KONG
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_the_prefix_and_are_unique() {
        for (index, Metric { name, kind, .. }) in ALL.iter().enumerate() {
            assert!(name.starts_with("troop_"), "{name}");
            assert!(
                name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'),
                "{name}"
            );
            assert_eq!(name.ends_with("_total"), *kind == Kind::Counter, "{name}");
            assert!(
                ALL[..index].iter().all(|other| other.name != *name),
                "{name} twice"
            );
        }
    }

    #[test]
    fn the_alert_rules_name_metrics_that_exist() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/src/alerts.yaml");
        let rules = std::fs::read_to_string(path).unwrap();
        let expressions = rules
            .lines()
            .filter_map(|line| line.trim().strip_prefix("expr: "));
        let words = expressions.flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
        let names: Vec<_> = words.filter(|word| word.starts_with("troop_")).collect();
        assert!(!names.is_empty());
        for name in names {
            let family = name.strip_suffix("_bucket").unwrap_or(name);
            assert!(ALL.iter().any(|metric| metric.name == family), "{name}");
        }
    }

    #[test]
    fn the_reference_page_matches_the_table() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/src/reference/metrics.md"
        );
        if std::env::var_os("WRITE_REFERENCE").is_some() {
            std::fs::write(path, reference()).unwrap();
        }
        let page = std::fs::read_to_string(path).unwrap_or_default();
        assert!(page == reference(), "{path} is out of date; run ./ci fix");
    }
}
