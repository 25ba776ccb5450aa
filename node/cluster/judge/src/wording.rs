//! Describes a comparison of failure rates for the user. The text names only entities that the change's author is allowed to see.

use crate::{
    blame::Blame,
    callers::Callers,
    change::{Change, Scope, Suspect},
    comparison::{Comparison, SLOW_STEPS},
    counts::{Counts, Failure},
    groups::Subject,
};
use troop_api_types::{
    signals::{LATE_MS, SLOW_MS, Signal::*},
    traffic::{TrafficRow, message_without_details},
};
use troop_reason::Reason;
use troop_traffic::Cause;

/// Describes a comparison in one sentence, for example "8 of 100 requests of route orders got 504, against 0 % without
/// the change (…)".
pub(crate) fn describe(change: &Change, counts: &Counts, comparison: &Comparison<'_>) -> String {
    let (group, changed, baseline) = (comparison.groups[0], comparison.changed, comparison.baseline);
    let others = if comparison.groups.len() > 1 {
        " and others"
    } else {
        ""
    };
    let subject = match group.subject {
        Subject::Route(id) | Subject::NewRoute(id) => {
            format!("requests of {}{others}", change.route_name(id))
        }
        Subject::MovedRequests => "requests of the routes whose traffic has moved".to_owned(),
        Subject::BeforeRouting => "requests that had no route yet".to_owned(),
        Subject::ServerName => "TLS handshakes for a server name".to_owned(),
        Subject::Target(address) => format!("attempts at the new target {address}"),
    };
    let outcome = match comparison.failure {
        // A session's failure is counted under a status that its client never sees.
        Failure::Error(..)
            if matches!(group.subject, Subject::Target(_)) && has_only_sessions(change, counts) =>
        {
            "were TCP sessions that failed"
        }
        Failure::Error(status, ..) => &format!("got {status}"),
        Failure::Signal(BusyWorker) => return format!("the {subject} keep workers busy"),
        Failure::Signal(Late(step)) => &format!("waited over {} ms", LATE_MS[usize::from(*step)]),
        Failure::Signal(Slow(step)) => {
            let [slow_ms, usual_ms] =
                [*step, step.saturating_sub(SLOW_STEPS)].map(|step| SLOW_MS[usize::from(step)]);
            let (slow, all, usual) = (changed.failures, changed.trials, percent(baseline.value()));
            return format!(
                "{slow} of {all} {subject} took over {slow_ms} ms, and without the change {usual} took over {usual_ms} ms"
            );
        }
        Failure::Signal(BrokenTunnel) => "were WebSockets or TCP sessions that the service broke off",
        Failure::Signal(IdleTunnel) => "were WebSockets or TCP sessions that read_timeout cut",
        Failure::Signal(BrokenBody) => "got a broken body",
        Failure::Signal(GrpcError) => "got a gRPC error",
        Failure::Signal(Redirect) => "were redirected",
        Failure::Signal(UpgradeRefused) => "were refused a WebSocket",
        Failure::Signal(CorsRefused) => "lacked the CORS headers that their browsers need",
        Failure::Signal(HandshakeFailed(_)) => "failed",
        Failure::Signal(_) => "were TCP sessions that failed",
    };
    let mut text = format!("{} of {} {subject} {outcome}", changed.failures, changed.trials);
    if baseline.trials > 0.0 {
        text += &format!(", against {} without the change", percent(baseline.value()));
    }
    text.extend(message(change, counts, comparison).map(|message| format!(" ({message})")));
    let mut routes = comparison.groups.iter().flat_map(|group| &group.routes);
    if comparison.is_about_callers() && routes.all(|id| change.may_name(*id)) {
        text.extend(refused_callers(counts, comparison.failure));
    }
    text
}

/// Whether the routes that the change affects have had TCP sessions, and no HTTP requests.
fn has_only_sessions(change: &Change, counts: &Counts) -> bool {
    let routes = change.routes();
    let is_affected = |row: &&TrafficRow| {
        routes
            .as_ref()
            .zip(row.route.as_ref())
            .is_none_or(|(all, route)| all.contains(&route.id))
    };
    let stats = || {
        counts
            .routes
            .changed
            .rows
            .iter()
            .filter(is_affected)
            .map(|row| &row.stats)
    };
    stats().all(|stats| stats.requests == 0) && stats().any(|stats| stats.signals.get(Session) > 0)
}

/// Returns a text suffix that names the changed record which explains the failure most directly.
pub(crate) fn culprit(change: &Change, comparison: &Comparison<'_>) -> Option<String> {
    let reaches = |suspect: &&Suspect| match (&suspect.scope, comparison.groups[0]) {
        (Scope::Routes(routes), group) if group.is_route() => !routes.is_disjoint(&group.routes),
        _ => true,
    };
    let suspects = change.suspects.iter().filter(reaches);
    let suspects = Vec::from_iter(
        suspects.filter_map(|suspect| Some((Blame::of(comparison.failure, &suspect.risks)?, suspect))),
    );
    let (most_direct, first) = suspects.iter().min_by_key(|(blame, _)| *blame)?;
    Some(
        match suspects.iter().filter(|(blame, _)| blame == most_direct).count() - 1 {
            0 => format!("; the change at fault is {}", first.name),
            more => format!("; the change at fault is {} or one of {more} more", first.name),
        },
    )
}

fn message(change: &Change, counts: &Counts, comparison: &Comparison<'_>) -> Option<String> {
    let (group, routes) = (comparison.groups[0], &counts.routes.changed);
    let belongs_to_group = |row: &&TrafficRow| match &row.route {
        Some(route) => group.routes.contains(&route.id) && change.may_name(route.id),
        None => row.address.map(Subject::Target) == Some(group.subject),
    };
    let rows = routes.rows.iter().chain(&counts.targets.changed.rows);
    let errors = rows.filter(belongs_to_group).flat_map(|row| &row.stats.errors);
    let mut errors = errors.chain(&routes.unrouted.errors);
    let error = errors.find(|error| Failure::of(error) == *comparison.failure)?;
    // The details of an error can quote a global plugin, which a limited role may not read.
    let scope = error
        .entity
        .and_then(|id| Some(change.models[1].plugin(id)?.scope));
    let is_hidden =
        change.visible.is_some() && scope.is_none_or(|scope| scope.route.or(scope.service).is_none());
    let plugin = error.plugin.as_deref().filter(|_| is_hidden);
    let short = plugin.and_then(|plugin| message_without_details(&error.cause, plugin, error.reason));
    Some(short.unwrap_or_else(|| error.message.clone()))
}

/// Returns a text suffix that names a caller who was served before the change and is rejected with it. A consumer is preferred,
/// unless the rejection is based on the client address or no consumer is affected. In those cases a client address is named.
fn refused_callers(counts: &Counts, failure: &Failure) -> Option<String> {
    let [clients, consumers] = counts.callers.as_ref()?;
    let both = match failure {
        Failure::Error(_, Cause::UpstreamStatus, ..) => return None,
        Failure::Error(.., reason) if *reason == Some(Reason::AddressDenied.as_str()) => [clients, consumers],
        _ => [consumers, clients],
    };
    let both = both.into_iter().filter_map(Callers::of);
    let rows = both
        .map(|callers| callers.newly_refused())
        .find(|callers| !callers.is_empty())?;
    let first = match rows[0].consumer.as_ref().map(|consumer| &consumer.name) {
        Some(Some(name)) => format!("consumer {name}"),
        Some(None) => "a consumer".to_owned(),
        None => format!("client {}", rows[0].client_text()?),
    };
    Some(match rows.len() - 1 {
        0 => format!("; {first} was served before, and is now refused"),
        more => format!("; {first} and {more} more were served before, and are now refused"),
    })
}

pub(crate) fn percent(share: f64) -> String {
    let decimals = usize::from(share > 0.0 && share < 0.1);
    format!("{:.decimals$} %", share * 100.0)
}
