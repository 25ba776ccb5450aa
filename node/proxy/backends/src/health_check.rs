//! Active health checks. They run on the control runtime, never on a worker.
//!
//! One task checks an upstream through all its generations, and checks a new backend at once. The number of concurrent
//! checks is limited, and the upstreams are spread over the interval. Every node checks every backend itself, because a
//! backend may be reachable from one node and not from another.

mod request;
mod schedule;
mod starts;

use crate::{
    health_checks::{ActiveCheck, HealthChecks},
    shortage,
    upstream::Upstream,
    verification::DefaultTls,
};
use futures_util::{
    FutureExt, StreamExt,
    future::{Abortable, join_all},
    stream::FuturesUnordered,
};
use request::{CheckFailed, CheckSettings, Network};
use schedule::{BackendNumber, DueCheck, Schedule};
use starts::Starts;
use std::{
    io,
    net::SocketAddr,
    sync::{Arc, OnceLock, Weak},
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, sleep_until},
};
use troop_api_types::signals::{Signal, Signals};
use troop_balancer::{Backend, BackendEntry, Fault, health::Report};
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

/// The result of a check, as [`request::run_check`] returns it.
type Checked = Result<Option<Report>, CheckFailed>;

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

    /// Makes the checks of an upstream go on with this generation. Returns a task that the caller must spawn, if the upstream
    /// needs one and has none yet. The task ends when all generations of the upstream have been dropped.
    pub fn follow(
        self: &Arc<Self>,
        upstream: &Arc<Upstream>,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let changes = upstream.hand_over_to_checks()?;
        let interval = upstream.checks.active.as_ref()?.shortest_interval()?;
        // A target whose name is not resolved yet will have a backend soon.
        let backends = upstream.backends().entries().len().max(1);
        let delay = self.starts.delay(backends, interval, Instant::now());
        let checker = Arc::clone(self);
        Some(async move {
            sleep(delay).await;
            checker.run(changes).await;
        })
    }

    /// Sends the active check of `checks` to each of the backends once, and changes no backend's health. Each result is the
    /// reason of a failure, or `None` if the check has passed. The whole result is `None` if `checks` has no such check.
    pub async fn try_out(
        &self,
        upstream: &Upstream,
        checks: &ChecksRecord,
        entries: &[BackendEntry],
    ) -> Option<Vec<Option<String>>> {
        let settings = CheckSettings::new(upstream, HealthChecks::of(checks).active?);
        let failures = entries.iter().map(|entry| async {
            let failed = self.check(&settings, &entry.backend).await.err()?;
            let limits = settings.active.rules.limits;
            let limit = match failed.report() {
                Report::HttpFailure => limits.http_failures,
                Report::Timeout => limits.timeouts,
                _ => limits.tcp_failures,
            };
            (limit > 0).then(|| failed.to_string())
        });
        Some(join_all(failures).await)
    }

    async fn run(&self, mut changes: watch::Receiver<Weak<Upstream>>) {
        let mut schedule = Schedule::default();
        let mut in_flight = FuturesUnordered::new();
        let mut ended: Vec<(BackendNumber, Checked)> = Vec::new();
        let mut has_changed = true;
        loop {
            let mut next_due = None;
            // Between the compilation of a generation and its handover, results wait and no check begins.
            if let Some(upstream) = current_generation(&mut changes, &mut has_changed) {
                let now = Instant::now();
                if std::mem::take(&mut has_changed) {
                    schedule.follow(&upstream, now);
                }
                self.record_all(&upstream, &mut schedule, std::mem::take(&mut ended));
                let concurrency = upstream
                    .checks
                    .active
                    .as_ref()
                    .map_or(0, |active| active.concurrency);
                while in_flight.len() < concurrency
                    && let Some(due) = schedule.begin(now)
                {
                    in_flight.push(self.check_due(due));
                }
                next_due = schedule.next_due().filter(|_| in_flight.len() < concurrency);
            }
            tokio::select! {
                biased;
                Some(first) = in_flight.next() => {
                    ended.extend(first);
                    // Results that are ready together are recorded together, because each new list of backends costs work.
                    while let Some(Some(more)) = in_flight.next().now_or_never() {
                        ended.extend(more);
                    }
                }
                changed = changes.changed() => match changed {
                    Ok(()) => has_changed = true,
                    Err(_) => return,
                },
                () = sleep_until(next_due.unwrap_or_else(Instant::now)), if next_due.is_some() => {}
            }
        }
    }

    /// Returns `None` if the check was aborted.
    async fn check_due(&self, due: DueCheck) -> Option<(BackendNumber, Checked)> {
        let checking = Abortable::new(self.check(&due.settings, &due.backend), due.abort);
        Some((due.number, checking.await.ok()?))
    }

    async fn check(&self, settings: &CheckSettings, backend: &Backend) -> Checked {
        let _permit = self.permits.acquire().await;
        request::run_check(settings, backend, &self.network).await
    }

    fn record_all(&self, upstream: &Upstream, schedule: &mut Schedule, ended: Vec<(BackendNumber, Checked)>) {
        let Some(active) = &upstream.checks.active else {
            return;
        };
        let mut has_first_results = false;
        for (number, checked) in ended {
            schedule.end(number, |entry| {
                if !is_own_shortage(&checked, entry.backend.address) {
                    has_first_results |= entry.stats.health.note_check(checked.is_ok());
                    self.record(upstream, active, entry, checked);
                }
            });
        }
        if has_first_results {
            upstream.apply_first_checks();
        }
    }

    fn record(&self, upstream: &Upstream, active: &ActiveCheck, entry: &BackendEntry, checked: Checked) {
        let (report, fault, reason) = match checked {
            Ok(None) => return entry.stats.faults.record_check(None),
            Ok(Some(report)) => (report, None, String::new()),
            Err(failed) => (failed.report(), Some(failed.fault()), failed.to_string()),
        };
        let (peer, health) = (entry.backend.address, entry.stats.health.load());
        let (was_up, limits) = (health.is_up(), health.with_kinds_added(&active.rules.limits));
        upstream.report(peer, &entry.stats, report, &limits, fault, &reason);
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

/// Returns the generation that was handed over last, unless it has been replaced. Sets `has_changed` if there is news.
fn current_generation(
    changes: &mut watch::Receiver<Weak<Upstream>>,
    has_changed: &mut bool,
) -> Option<Arc<Upstream>> {
    let seen = changes.borrow_and_update();
    *has_changed |= seen.has_changed();
    let upstream = Weak::upgrade(&seen);
    drop(seen);
    upstream.filter(|upstream| upstream.is_current())
}

fn is_own_shortage(checked: &Checked, address: SocketAddr) -> bool {
    matches!(checked, Err(CheckFailed::Io(error) | CheckFailed::Tls(error)) if shortage::detect(error, Some(address)))
}
