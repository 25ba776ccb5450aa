//! The compiled health check settings of an upstream.
//!
//! Kong: health checks are enabled if any interval or failure limit is non-zero. A limit on passive successes alone
//! does not enable them, because no backend could ever become unhealthy and need to recover.

use std::{sync::Arc, time::Duration};
use troop_balancer::{
    Algorithm, BalancingPolicy,
    health::{BackendHealth, FirstCheck, Limits, StatusRule},
};
use troop_entities::{ActiveRecord, ChecksRecord, HealthyRecord, UnhealthyRecord, UpstreamRecord};

/// The shortest interval between two checks of a backend. More frequent checks reveal nothing new and only add load.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The time after which an ejected backend gets a client request again, if `ejection_time` is null. nginx's
/// `fail_timeout` has the same default.
const EJECTION_DEFAULT_MS: u64 = 10_000;

/// The rules by which the results of checks change a backend's health.
#[derive(Debug, Default)]
pub struct HealthRules {
    pub statuses: StatusRule,
    pub limits: Limits,
}

#[derive(Debug, Default)]
pub struct HealthChecks {
    /// Rules for passive checks, which read the responses to client requests.
    pub passive: HealthRules,
    /// Whether passive checks are on.
    pub reads_traffic: bool,
    /// Active checks, if any interval is set.
    pub active: Option<Arc<ActiveCheck>>,
    /// Whether any check can mark a backend as unhealthy.
    pub enabled: bool,
}

#[derive(Debug)]
pub struct ActiveCheck {
    pub rules: HealthRules,
    pub request: CheckRequest,
    /// Interval for healthy backends; `None` if they are not checked.
    pub healthy_interval: Option<Duration>,
    /// Interval for unhealthy backends.
    pub unhealthy_interval: Option<Duration>,
    pub timeout: Duration,
    pub concurrency: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub enum CheckRequest {
    /// A TCP connect.
    Connect,
    /// A `GET` request.
    Http {
        path: String,
        headers: Vec<(String, String)>,
        tls: Option<CheckTls>,
    },
    /// A call of the gRPC health checking protocol.
    Grpc { tls: Option<CheckTls> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckTls {
    /// Server name, if it differs from the `Host` header.
    pub sni: Option<String>,
    pub verify: bool,
}

impl HealthChecks {
    pub fn of(record: &ChecksRecord) -> HealthChecks {
        let passive = health_rules(&record.passive.healthy, &record.passive.unhealthy);
        let active = ActiveCheck::of(&record.active).map(Arc::new);
        let limits = passive.limits;
        let fails = limits.tcp_failures > 0 || limits.timeouts > 0 || limits.http_failures > 0;
        let probes = record.active.healthy.interval > 0.0 || record.active.unhealthy.interval > 0.0;
        HealthChecks {
            reads_traffic: fails || limits.successes > 0,
            passive,
            active,
            enabled: fails || probes,
        }
    }

    /// Whether passive checks can eject a backend that no active check would bring back.
    fn needs_recovery_probes(&self) -> bool {
        let limits = self.passive.limits;
        let brings_back =
            |active: &ActiveCheck| active.unhealthy_interval.is_some() && active.rules.limits.successes > 0;
        [limits.tcp_failures, limits.timeouts, limits.http_failures] != [0; 3]
            && !self.active.as_deref().is_some_and(brings_back)
    }
}

fn health_rules(healthy: &HealthyRecord, unhealthy: &UnhealthyRecord) -> HealthRules {
    HealthRules {
        statuses: StatusRule::new(&healthy.http_statuses, &unhealthy.http_statuses),
        limits: Limits {
            successes: healthy.successes,
            http_failures: unhealthy.http_failures,
            tcp_failures: unhealthy.tcp_failures,
            timeouts: unhealthy.timeouts,
        },
    }
}

impl ActiveCheck {
    /// Returns the interval between the checks of a backend with this health, or `None` if it is not checked. A backend
    /// that has yet to pass its first check is checked even if healthy backends are not, because it gets no requests until then.
    pub(crate) fn interval_for(&self, health: BackendHealth) -> Option<Duration> {
        if !health.is_up() {
            self.unhealthy_interval
        } else if health.first_check() == FirstCheck::Passed {
            self.healthy_interval
        } else {
            self.shortest_interval()
        }
    }

    pub(crate) fn shortest_interval(&self) -> Option<Duration> {
        self.healthy_interval
            .into_iter()
            .chain(self.unhealthy_interval)
            .min()
    }

    /// Compiles the active check settings. Returns `None` if neither interval is set.
    fn of(record: &ActiveRecord) -> Option<ActiveCheck> {
        let while_up = interval(record.healthy.interval);
        let while_down = interval(record.unhealthy.interval);
        if while_up.is_none() && while_down.is_none() {
            return None;
        }
        Some(ActiveCheck {
            rules: health_rules(&record.healthy, &record.unhealthy),
            request: CheckRequest::of(record),
            healthy_interval: while_up,
            unhealthy_interval: while_down,
            timeout: seconds(record.timeout).max(INTERVAL_MIN),
            concurrency: usize::try_from(record.concurrency).unwrap_or(usize::MAX).max(1),
        })
    }
}

impl CheckRequest {
    fn of(record: &ActiveRecord) -> CheckRequest {
        let tls = matches!(record.r#type.as_str(), "https" | "grpcs").then(|| CheckTls {
            sni: record.https_sni.clone(),
            verify: record.https_verify_certificate,
        });
        match record.r#type.as_str() {
            "tcp" => CheckRequest::Connect,
            "grpc" | "grpcs" => CheckRequest::Grpc { tls },
            _ => CheckRequest::Http {
                path: record.http_path.clone(),
                headers: header_lines(record),
                tls,
            },
        }
    }
}

fn header_lines(record: &ActiveRecord) -> Vec<(String, String)> {
    let all = record.headers.iter().flatten();
    all.flat_map(|(name, values)| values.iter().map(|value| (name.clone(), value.clone())))
        .collect()
}

fn seconds(number: f64) -> Duration {
    Duration::try_from_secs_f64(number).unwrap_or_default()
}

fn millis(seconds: Option<f64>) -> u64 {
    seconds.map_or(0, |seconds| (seconds * 1_000.0).ceil() as u64)
}

fn interval(number: f64) -> Option<Duration> {
    Some(seconds(number))
        .filter(|span| !span.is_zero())
        .map(|span| span.max(INTERVAL_MIN))
}

/// Compiles the load balancing settings of an upstream that has `targets` targets.
pub(crate) fn balancing_rule(record: &UpstreamRecord, targets: usize) -> BalancingPolicy {
    let checks = HealthChecks::of(&record.healthchecks);
    BalancingPolicy {
        algorithm: match record.algorithm.as_str() {
            "consistent-hashing" => Algorithm::ConsistentHashing { slots: record.slots },
            "least-connections" => Algorithm::LeastConnections,
            "latency" => Algorithm::Latency,
            _ => Algorithm::RoundRobin,
        },
        threshold: record.healthchecks.threshold,
        checks: checks.enabled,
        active_checks: checks.active.is_some(),
        targets,
        ejection_ms: match record.ejection_time {
            None if checks.needs_recovery_probes() => EJECTION_DEFAULT_MS,
            configured => millis(configured),
        },
        may_eject_all: record.max_ejection_percent == Some(100),
        slow_start_ms: millis(record.slow_start),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn checks(record: Value) -> HealthChecks {
        HealthChecks::of(&serde_json::from_value(record).expect("a record"))
    }

    fn check(record: Value, on: bool, listens: bool, probes: bool) {
        let found = checks(record.clone());
        let seen = (found.enabled, found.reads_traffic, found.active.is_some());
        assert_eq!(seen, (on, listens, probes), "{record}");
    }

    #[test]
    fn nonzero_intervals_and_failure_limits_turn_checks_on() {
        check(json!({}), false, false, false);
        check(
            json!({"passive": {"unhealthy": {"tcp_failures": 1}}}),
            true,
            true,
            false,
        );
        check(
            json!({"passive": {"healthy": {"successes": 1}}}),
            false,
            true,
            false,
        );
        check(json!({"active": {"healthy": {"interval": 1}}}), true, false, true);
        check(
            json!({"active": {"unhealthy": {"interval": 0.5}}}),
            true,
            false,
            true,
        );
        check(
            json!({"active": {"unhealthy": {"http_failures": 3}}}),
            false,
            false,
            false,
        );
    }

    #[test]
    fn the_type_selects_the_check_request() {
        let request = |kind: &str| {
            let active =
                json!({"type": kind, "healthy": {"interval": 1}, "https_sni": "a.test", "http_path": "/h"});
            let record: ChecksRecord = serde_json::from_value(json!({"active": active})).expect("a record");
            CheckRequest::of(&record.active)
        };
        let tls = || {
            Some(CheckTls {
                sni: Some("a.test".into()),
                verify: false,
            })
        };
        let http = |tls| CheckRequest::Http {
            path: "/h".into(),
            headers: Vec::new(),
            tls,
        };
        assert_eq!(request("tcp"), CheckRequest::Connect);
        assert_eq!(request("http"), http(None));
        assert_eq!(request("https"), http(tls()));
        assert_eq!(request("grpc"), CheckRequest::Grpc { tls: None });
        assert_eq!(request("grpcs"), CheckRequest::Grpc { tls: tls() });
    }

    #[test]
    fn ejected_backends_are_tried_again_unless_active_checks_do_that() {
        let passive = json!({"unhealthy": {"http_failures": 5}});
        let active = json!({"healthy": {"successes": 1}, "unhealthy": {"interval": 1}});
        for (checks, time, expected_ms) in [
            (json!({"passive": passive}), None, 10_000),
            (json!({"passive": passive}), Some(0), 0),
            (json!({"passive": passive, "active": active}), None, 0),
            (json!({"passive": passive, "active": active}), Some(3), 3_000),
            (json!({}), None, 0),
        ] {
            let record =
                json!({"id": uuid::Uuid::nil(), "name": "u", "healthchecks": checks, "ejection_time": time});
            let rule = balancing_rule(&serde_json::from_value(record).expect("an upstream"), 1);
            assert_eq!(rule.ejection_ms, expected_ms, "{checks} {time:?}");
        }
    }

    #[test]
    fn intervals_have_a_minimum() {
        let active = json!({"healthy": {"interval": 0.001}, "unhealthy": {"interval": 2.5}});
        let active = checks(json!({"active": active})).active.expect("probes");
        assert_eq!(active.healthy_interval, Some(INTERVAL_MIN));
        assert_eq!(active.unhealthy_interval, Some(Duration::from_millis(2_500)));
    }
}
