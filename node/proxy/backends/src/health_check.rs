//! Active health checks. They run on the control runtime, never on a worker.
//!
//! The checks of one generation of an upstream end with it. The number of concurrent checks is limited, and
//! the upstreams are spread over the interval. Every node checks every backend itself, because a backend may be
//! reachable from one node and not from another.

mod request;
mod starts;

use crate::{
    health_checks::{ActiveCheck, HealthChecks},
    shortage,
    upstream::Upstream,
    verification::DefaultTls,
};
use futures_util::{StreamExt, future::join_all, stream};
use request::Network;
use starts::Starts;
use std::{
    io,
    net::SocketAddr,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};
use tokio::{
    sync::Semaphore,
    time::{MissedTickBehavior, interval_at},
};
use troop_api_types::signals::{Signal, Signals};
use troop_balancer::{BackendEntry, Fault, health::Report};
use troop_client::{ServerStream, connect_address};
use troop_entities::ChecksRecord;

pub struct HealthChecker {
    network: Network,
    /// Limits concurrent checks over all upstreams.
    permits: Semaphore,
    starts: Starts,
    count_failure: OnceLock<CountFailure>,
}

/// A callback that adds a failed health check to the traffic counts of the backend with this address.
type CountFailure = Box<dyn Fn(&Upstream, SocketAddr, Signals) + Send + Sync>;

/// Selects whether the healthy or the unhealthy backends are checked. The two groups have separate intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetState {
    Up,
    Down,
}

impl HealthChecker {
    /// At most `checks_max` checks run at once.
    pub fn new(tls: Arc<DefaultTls>, checks_max: usize) -> Arc<Self> {
        HealthChecker::with_dial(tls, checks_max, connect_address)
    }

    /// Creates a checker that opens its connections with `dial`.
    pub fn with_dial<S, F>(
        tls: Arc<DefaultTls>,
        checks_max: usize,
        dial: impl Fn(SocketAddr) -> F + Send + Sync + 'static,
    ) -> Arc<Self>
    where
        S: ServerStream + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        Arc::new(HealthChecker {
            network: Network::new(tls, dial),
            permits: Semaphore::new(checks_max),
            starts: Starts::default(),
            count_failure: OnceLock::new(),
        })
    }

    /// Sets a callback that counts each failed check of a healthy backend. Checks of a backend that is already
    /// unhealthy are not counted. Only the first call has an effect.
    pub fn count_failures_with(
        &self,
        count: impl Fn(&Upstream, SocketAddr, Signals) + Send + Sync + 'static,
    ) {
        _ = self.count_failure.set(Box::new(count));
    }

    /// Checks the backends in `state` periodically, until this version of the upstream has been replaced.
    pub async fn run(self: Arc<Self>, upstream: Weak<Upstream>, state: TargetState) {
        let Some(interval) = upstream
            .upgrade()
            .and_then(|upstream| upstream.check_interval(state))
        else {
            return;
        };
        // A target whose name is not resolved yet will have a backend soon.
        let backends = upstream
            .upgrade()
            .map_or(0, |upstream| upstream.backends_in(state).len())
            .max(1);
        let now = tokio::time::Instant::now();
        let first = now + self.starts.delay(backends, interval, now);
        let mut ticks = interval_at(first, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let Some(upstream) = upstream.upgrade().filter(|upstream| upstream.is_current()) else {
                return;
            };
            self.check_all(&upstream, state).await;
        }
    }

    /// Sends the active check of `checks` to each of the backends once, and changes no backend's health. Each result is the
    /// reason of a failure, or `None` if the check has passed. The whole result is `None` if `checks` has no such check.
    pub async fn try_out(
        &self,
        upstream: &Upstream,
        checks: &ChecksRecord,
        entries: &[BackendEntry],
    ) -> Option<Vec<Option<String>>> {
        let active = HealthChecks::of(checks).active?;
        let failures = entries.iter().map(|entry| async {
            let _permit = self.permits.acquire().await;
            let failed = request::run_check(&active, &entry.backend, upstream, &self.network)
                .await
                .err()?;
            let limits = active.rules.limits;
            let limit = match failed.report() {
                Report::HttpFailure => limits.http_failures,
                Report::Timeout => limits.timeouts,
                _ => limits.tcp_failures,
            };
            (limit > 0).then(|| failed.to_string())
        });
        Some(join_all(failures).await)
    }

    async fn check_all(&self, upstream: &Arc<Upstream>, state: TargetState) {
        let Some(active) = &upstream.checks.active else {
            return;
        };
        let entries = upstream.backends_in(state);
        stream::iter(&entries)
            .for_each_concurrent(active.concurrency, |entry| self.check(upstream, active, entry))
            .await;
    }

    async fn check(&self, upstream: &Upstream, active: &ActiveCheck, entry: &BackendEntry) {
        let Ok(_permit) = self.permits.acquire().await else {
            return;
        };
        let checked = request::run_check(active, &entry.backend, upstream, &self.network).await;
        let (report, fault, reason) = match checked {
            Ok(None) => return entry.stats.faults.record_check(None),
            Ok(Some(report)) => (report, None, String::new()),
            Err(request::CheckFailed::Io(error) | request::CheckFailed::Tls(error))
                if shortage::detect(&error, Some(entry.backend.address)) =>
            {
                return;
            }
            Err(failed) => (failed.report(), Some(failed.fault()), failed.to_string()),
        };
        if !upstream.is_current() {
            return;
        }
        let (peer, was_up) = (entry.backend.address, entry.stats.health.load().is_up());
        upstream.report(peer, &entry.stats, report, &active.rules.limits, fault, &reason);
        if let Some((fault, count)) = fault.zip(self.count_failure.get()).filter(|_| was_up) {
            let mut signals = Signals::default();
            signals.count(Signal::FailedProbe(if let Fault::Status(status) = fault {
                status
            } else {
                0
            }));
            if !entry.stats.health.load().is_up() {
                signals.count(Signal::MarkedUnhealthy);
            }
            count(upstream, peer, signals);
        }
    }
}

impl Upstream {
    /// Returns the interval between checks of backends in `state`, or `None` if they are not checked.
    pub fn check_interval(&self, state: TargetState) -> Option<Duration> {
        let active = self.checks.active.as_ref()?;
        match state {
            TargetState::Up => active.healthy_interval,
            TargetState::Down => active.unhealthy_interval,
        }
    }

    /// Returns the backends to check in `state`. Kong: backends with weight 0 are not checked.
    fn backends_in(&self, state: TargetState) -> Vec<BackendEntry> {
        let wanted = |entry: &&BackendEntry| {
            let is_up = entry.stats.health.load().is_up();
            entry.backend.weight > 0 && is_up == (state == TargetState::Up)
        };
        self.backends().entries().iter().filter(wanted).cloned().collect()
    }
}
