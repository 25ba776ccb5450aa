//! Checks that the servers which would get more requests have recently served the same service well, and that new health checks
//! would keep the working targets in service.

use crate::{
    effect::{Effect, Unchecked, What},
    load::Load,
    observed::{Observations, Probe, SeenBackend},
    side::Side,
};
use std::{collections::BTreeMap, net::SocketAddr};
use troop_entities::{ChecksRecord, UnhealthyRecord, UpstreamRecord};
use troop_model::Server;
use troop_traffic::{Cause, ErrorKind, Responses};
use uuid::Uuid;

/// By how much a server's share of failures, and its share of client errors, may exceed those of the best server in use. Client
/// errors depend on who calls, but a server with another application has far more of them.
const FAILURES_MARGIN: f64 = 0.01;
const CLIENT_ERRORS_MARGIN: f64 = 0.5;
/// A server is slower if its median time is this many times that of the fastest server in use, plus this many milliseconds.
const SLOWER_FACTOR: f64 = 2.0;
const SLOWER_MS: f64 = 20.0;

/// The backends of one service before the change.
pub(crate) struct Backends<'a> {
    before: &'a Side<'a>,
    /// The backends of the service's upstream, if it has one.
    seen: &'a [SeenBackend],
    responses: BTreeMap<SocketAddr, Responses>,
    /// The servers that get the service's requests.
    in_use: Vec<Server>,
    upstream: Option<&'a UpstreamRecord>,
    is_complete: bool,
}

impl<'a> Backends<'a> {
    pub(crate) fn of(
        service: Uuid,
        before: &'a Side<'a>,
        observed: &'a Observations,
        load: &Load<'_>,
    ) -> Self {
        let record = before.service(Some(service));
        let upstream = record.and_then(|record| before.upstream(&record.host));
        let shares = record
            .map(|record| before.shares_of_servers(record))
            .unwrap_or_default();
        Backends {
            before,
            seen: upstream
                .and_then(|upstream| observed.backends.get(&upstream.id))
                .map_or(&[], Vec::as_slice),
            responses: load.backends(service),
            in_use: shares
                .into_iter()
                .filter(|(_, share)| *share > 0.0)
                .map(|(server, _)| server)
                .collect(),
            upstream,
            is_complete: load.is_complete(),
        }
    }

    /// Returns an effect for each of the servers that has not been shown to serve as well as the best one in use.
    pub(crate) fn untried(&self, servers: &[Server]) -> Vec<Effect> {
        let in_use = Vec::from_iter(
            self.in_use
                .iter()
                .flat_map(|server| self.responses_of(server))
                .flatten(),
        );
        let best = |measure: fn(&Responses) -> f64| {
            in_use
                .iter()
                .map(|one| measure(one))
                .reduce(f64::min)
                .unwrap_or(0.0)
        };
        let (failures, client_errors) = (best(failure_share), best(client_error_share));
        // A server that fails does so quickly, which is no measure for the others.
        let working = in_use
            .iter()
            .filter(|one| failure_share(one) <= failures + FAILURES_MARGIN);
        let fastest_ms = working
            .filter_map(|one| one.median_ms())
            .reduce(f64::min)
            .unwrap_or(0.0);
        let is_good = |one: &Responses| {
            failure_share(one) <= failures + FAILURES_MARGIN
                && client_error_share(one) <= client_errors + CLIENT_ERRORS_MARGIN
                && one
                    .median_ms()
                    .is_some_and(|ms| ms <= fastest_ms * SLOWER_FACTOR + SLOWER_MS)
        };
        let effect = |server: &Server| {
            let all = self.responses_of(server);
            let was_tried = self.is_complete && !all.is_empty() && all.iter().all(Option::is_some);
            let is_shown = was_tried && all.into_iter().flatten().all(is_good);
            (!is_shown).then(|| {
                What::UntriedAddress {
                    server: server.clone(),
                    was_tried,
                }
                .into()
            })
        };
        servers.iter().filter_map(effect).collect()
    }

    /// Returns what the health checks of the upstream's new version would do.
    pub(crate) fn checked_by(&self, new: &UpstreamRecord) -> Vec<Effect> {
        let name = || new.name.to_string();
        let Some(old) = self.upstream.filter(|old| old.id == new.id && self.is_complete) else {
            return vec![Unchecked::HealthChecks(name()).into()];
        };
        // An upstream serves only while its healthy share exceeds the threshold.
        let threshold = new.healthchecks.threshold;
        if threshold >= 100.0 {
            return vec![What::UnreachableThreshold(name()).into()];
        }
        let mut effects = Vec::new();
        // Other checks may bring back a target that is out of service, and a higher threshold may no longer spare it.
        if probes(&old.healthchecks)
            || can_fail(&old.healthchecks.passive.unhealthy)
            || threshold > old.healthchecks.threshold
        {
            effects.extend(self.untried(&self.in_use));
        }
        if probes(&new.healthchecks) {
            effects.extend(self.probed(new));
        }
        let rules = &new.healthchecks.passive.unhealthy;
        let is_kept =
            |one: &Responses| !would_eject(rules, one) || (is_dead(one) && self.can_spare_dead(new));
        let has_uncounted = rules.http_failures > 0 && rules.http_statuses.iter().any(|status| *status < 400);
        if has_uncounted || !self.responses.values().all(is_kept) {
            effects.push(Unchecked::PassiveFailures(name()).into());
        }
        effects
    }

    fn probed(&self, new: &UpstreamRecord) -> Option<Effect> {
        let upstream = new.name.to_string();
        if self.seen.is_empty() || self.seen.iter().any(|backend| backend.probe == Probe::NotSent) {
            return Some(Unchecked::HealthChecks(upstream).into());
        }
        let failed = Vec::from_iter(self.seen.iter().filter_map(|backend| match &backend.probe {
            Probe::Failed(reason) => Some((backend.address, reason)),
            Probe::NotSent | Probe::Passed => None,
        }));
        let is_for_all = failed.len() == self.seen.len();
        let is_missed = |address| {
            is_for_all || !self.can_spare_dead(new) || !self.responses.get(address).is_some_and(is_dead)
        };
        let (_, reason) = failed.iter().find(|(address, _)| is_missed(address))?;
        Some(
            What::FailsHealthCheck {
                upstream,
                reason: (*reason).clone(),
                is_for_all,
            }
            .into(),
        )
    }

    /// Returns whether the upstream goes on serving when the targets that fail all requests are taken out of service.
    fn can_spare_dead(&self, upstream: &UpstreamRecord) -> bool {
        upstream.healthchecks.threshold == 0.0 && self.responses.values().any(|one| !is_dead(one))
    }

    /// Returns the responses of each address of a server, or `None` for an address that has had no request.
    fn responses_of(&self, server: &Server) -> Vec<Option<&Responses>> {
        let is_of_server = |backend: &&SeenBackend| {
            self.before
                .model
                .target(backend.target)
                .is_some_and(|target| Server::of_target(&target.target) == *server)
        };
        let mut addresses = Vec::from_iter(
            self.seen
                .iter()
                .filter(is_of_server)
                .map(|backend| backend.address),
        );
        addresses.extend(server.address().filter(|_| addresses.is_empty()));
        let tried = |address| {
            self.responses
                .get(&address)
                .filter(|responses| responses.requests() > 0)
        };
        addresses.into_iter().map(tried).collect()
    }
}

/// Returns whether active checks can take a target out of service.
pub(crate) fn probes(checks: &ChecksRecord) -> bool {
    let active = &checks.active;
    (active.healthy.interval > 0.0 || active.unhealthy.interval > 0.0) && can_fail(&active.unhealthy)
}

fn can_fail(rules: &UnhealthyRecord) -> bool {
    rules.tcp_failures > 0 || rules.timeouts > 0 || rules.http_failures > 0
}

/// Returns whether a backend has had enough failures to be taken out of service by passive checks.
fn would_eject(rules: &UnhealthyRecord, responses: &Responses) -> bool {
    let is_timeout = |kind: &ErrorKind| {
        matches!(
            kind.cause,
            Cause::ConnectTimeout | Cause::ResponseTimeout | Cause::BodyTimeout | Cause::ClientGaveUp
        )
    };
    let reaches =
        |limit: u8, test: &dyn Fn(&ErrorKind) -> bool| limit > 0 && responses.errors(test) >= limit.into();
    reaches(rules.http_failures, &|kind| {
        rules.http_statuses.contains(&kind.status) && kind.cause == Cause::UpstreamStatus
    }) || reaches(rules.timeouts, &is_timeout)
        || reaches(rules.tcp_failures, &|kind| {
            kind.is_server_error() && kind.cause != Cause::UpstreamStatus && !is_timeout(kind)
        })
}

fn is_dead(responses: &Responses) -> bool {
    responses.requests() > 0 && failure_share(responses) >= 1.0
}

fn failure_share(responses: &Responses) -> f64 {
    responses.errors(ErrorKind::is_server_error) as f64 / responses.requests().max(1) as f64
}

fn client_error_share(responses: &Responses) -> f64 {
    responses.errors(|kind| !kind.is_server_error()) as f64 / responses.requests().max(1) as f64
}
