//! Describes what this node has observed of a target: whether it is down, and why. A target counts as healthy only if
//! all of its addresses have passed their last active health check.

use crate::health_checks::HealthChecks;
use troop_api_types::targets::{TargetCondition, TargetState};
use troop_balancer::{BackendEntry, Fault, health::FirstCheck};
use troop_stdx::clock::MonotonicTime;

/// Returns the condition of a target. `backends` holds the target's addresses.
pub(super) fn of_target(
    backends: &[&BackendEntry],
    checks: &HealthChecks,
    now: MonotonicTime,
) -> TargetCondition {
    let down = backends
        .iter()
        .filter_map(|entry| Some((entry.backend.address, why_down(entry, checks, now)?)));
    let down: Vec<_> = down.collect();
    // Pick the smallest address, so that all nodes name the same one even if DNS gave them different orders.
    let Some((address, cause)) = down.iter().min() else {
        return TargetCondition {
            state: without_failures(backends, checks),
            ..TargetCondition::default()
        };
    };
    TargetCondition {
        state: if down.len() == backends.len() {
            TargetState::Down
        } else {
            TargetState::PartlyDown
        },
        cause: Some(match backends.len() {
            1 => cause.clone(),
            all => format!(
                "{} of {all} addresses failed, and at {address} {cause}",
                down.len()
            ),
        }),
        requests: None,
    }
}

fn without_failures(backends: &[&BackendEntry], checks: &HealthChecks) -> TargetState {
    let limits = checks.passive.limits;
    let has_passed = |entry: &&BackendEntry| last_check(entry, checks) == Some(Ok(()));
    if !backends.is_empty() && backends.iter().all(has_passed) {
        TargetState::Healthy
    } else if backends.is_empty() || probes_healthy_backends(checks) {
        TargetState::Unknown
    } else if [limits.tcp_failures, limits.timeouts, limits.http_failures] != [0; 3] {
        TargetState::NotEjected
    } else {
        TargetState::Unchecked
    }
}

/// Describes why the backend is down or failing. Returns `None` if no failure is known.
pub(super) fn why_down(entry: &BackendEntry, checks: &HealthChecks, now: MonotonicTime) -> Option<String> {
    let (stats, faults) = (&entry.stats, &entry.stats.faults);
    if checks.enabled && !stats.health.load().is_up() {
        return Some(match faults.marked_down_for() {
            None => "it was marked unhealthy through the Admin API".to_owned(),
            Some(fault) if stats.is_ejected() => format!("passive health checks have ejected it ({fault})"),
            Some(first) => {
                let latest = faults.last_check().and_then(Result::err).unwrap_or(first);
                format!("active health checks have marked it unhealthy ({latest})")
            }
        });
    }
    if stats.health.load().first_check() == FirstCheck::Failed
        && let Some(Err(fault)) = faults.last_check()
    {
        return Some(format!(
            "its last active health check failed ({fault}), and it has not passed one yet"
        ));
    }
    if let Some(Err(fault)) = last_check(entry, checks) {
        return Some(format!(
            "its last active health check failed ({fault}), but it is not marked unhealthy"
        ));
    }
    let fault = faults.of_requests(now)?;
    Some(if checks.enabled {
        format!("requests to it fail ({fault}), but it is not marked unhealthy")
    } else {
        format!("requests to it fail ({fault}), and no health check takes it out of rotation")
    })
}

/// Returns the result of the last active health check. Returns `None` if healthy backends are no longer checked,
/// because the result would be stale.
fn last_check(entry: &BackendEntry, checks: &HealthChecks) -> Option<Result<(), Fault>> {
    entry
        .stats
        .faults
        .last_check()
        .filter(|_| probes_healthy_backends(checks))
}

fn probes_healthy_backends(checks: &HealthChecks) -> bool {
    checks
        .active
        .as_ref()
        .is_some_and(|active| active.healthy_interval.is_some())
}
