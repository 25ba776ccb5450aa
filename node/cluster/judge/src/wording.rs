//! Describes a comparison of rates for the user. The text names only entities that the change's author is allowed to see.

use crate::{
    blame::Blame,
    callers::Callers,
    change::{Change, Scope, Suspect},
    comparison::Comparison,
    counts::Counts,
    groups::Subject,
    measure::Measure,
};
use troop_api_types::{
    guards::percent,
    signals::{CorsFault, LATE_MS, SLOW_MS, Signal, Signal::*},
    traffic::{TrafficRow, TrafficStats, message_without_details},
};
use troop_reason::Reason;
use troop_traffic::Cause;

/// Describes a comparison in one sentence, for example "8 of 100 requests of route orders got 504, against 0 % without
/// the change (…)".
pub(crate) fn describe(change: &Change, counts: &Counts, comparison: &Comparison<'_>) -> String {
    let (changed, baseline) = (comparison.changed, comparison.baseline);
    let (subject, outcome) = (subject(change, comparison), outcome(change, counts, comparison));
    if *comparison.measure == Measure::Signal(BusyWorker) {
        return format!("the {subject} keep workers busy");
    }
    let mut text = format!("{} of {} {subject} {outcome}", changed.failures, changed.trials);
    let usual = percent(baseline.value());
    match shorter_ms(comparison.measure) {
        _ if baseline.trials == 0.0 => {}
        Some(ms) => text += &format!(", against {usual} over {ms} ms without the change"),
        None if comparison.groups[0].is_compared_with_past() => {
            text += &format!(", against {usual} before the change")
        }
        None => text += &format!(", against {usual} without the change"),
    }
    text.extend(message(change, counts, comparison).map(|message| format!(" ({message})")));
    let mut routes = comparison.groups.iter().flat_map(|group| &group.routes);
    if comparison.measure.is_client_error() && routes.all(|id| change.may_name(*id)) {
        text.extend(refused_callers(counts, comparison.measure));
    }
    text
}

/// Names the measure of a comparison in a row of a table. `is_tested` says that the row has the baseline of the statistical
/// test, which for a time is that of a shorter time.
pub(crate) fn label(
    change: &Change,
    counts: &Counts,
    comparison: &Comparison<'_>,
    is_tested: bool,
) -> String {
    let shorter = shorter_ms(comparison.measure).filter(|_| is_tested);
    let detail = shorter.map(|ms| format!("over {ms} ms without the change"));
    let outcome = outcome(change, counts, comparison);
    let is_of_past = is_tested && comparison.groups[0].is_compared_with_past();
    let details = detail.or_else(|| message(change, counts, comparison)).into_iter();
    let details =
        Vec::from_iter(details.chain(is_of_past.then(|| "compared with the time before".to_owned())));
    match details.is_empty() {
        true => outcome,
        false => format!("{outcome} ({})", details.join("; ")),
    }
}

/// Names the traffic of a comparison, as in "requests of route orders".
pub(crate) fn subject(change: &Change, comparison: &Comparison<'_>) -> String {
    let others = if comparison.groups.len() > 1 {
        " and others"
    } else {
        ""
    };
    match comparison.groups[0].subject {
        Subject::ClientErrors(id) if id.is_nil() => "requests".to_owned(),
        Subject::Route(id)
        | Subject::NewRoute(id)
        | Subject::OtherRoute(id)
        | Subject::SharedBackend(id)
        | Subject::ClientErrors(id)
        | Subject::FollowUps(id) => {
            format!("requests of {}{others}", change.route_name(id))
        }
        Subject::MovedRequests => "requests of the routes whose traffic has moved".to_owned(),
        Subject::BeforeRouting => "requests that had no route yet".to_owned(),
        Subject::ServerName => "TLS handshakes for a server name".to_owned(),
        Subject::Target(address) => format!("attempts at the new target {address}"),
    }
}

fn outcome(change: &Change, counts: &Counts, comparison: &Comparison<'_>) -> String {
    match (comparison.measure, comparison.groups[0].subject) {
        // A session's failure is counted under a status that its client never sees.
        (Measure::Error(..), Subject::Target(_)) if has_only_sessions(change, counts) => {
            "were TCP sessions that failed".to_owned()
        }
        (measure, _) => measure.row().text.into_owned(),
    }
}

fn shorter_ms(measure: &Measure) -> Option<u32> {
    match measure.shorter()? {
        Late(step) => Some(LATE_MS[usize::from(step)]),
        Slow(step) | Long(step) | Paused(step) => Some(SLOW_MS[usize::from(step)]),
        _ => None,
    }
}

/// Returns the reason for which browsers refuse responses that has grown the most with the change.
fn cors_fault(comparison: &Comparison<'_>) -> Option<CorsFault> {
    let growth = |fault: &CorsFault| {
        let of_groups = comparison.groups.iter().map(|group| {
            let [changed, past, ..] = group.sides.all().map(|side| {
                side.signals.get(Signal::CorsFault(*fault as u8)) as f64 / side.successes.max(1) as f64
            });
            changed - past
        });
        of_groups.sum::<f64>()
    };
    let grown = CorsFault::ALL.into_iter().filter(|fault| growth(fault) > 0.0);
    grown.max_by(|one, other| growth(one).total_cmp(&growth(other)))
}

/// Whether the routes that the change affects are all stream routes, or have had TCP sessions and no HTTP requests.
fn has_only_sessions(change: &Change, counts: &Counts) -> bool {
    let routes = change.routes();
    // A failed attempt can be counted at its target before the session is counted at its route, so the model is asked first.
    let is_stream = |id: &uuid::Uuid| {
        let route = change.models[1].route(*id);
        route.is_some_and(|route| route.traffic() == troop_model::Traffic::Stream)
    };
    if routes
        .as_ref()
        .is_some_and(|ids| !ids.is_empty() && ids.iter().all(is_stream))
    {
        return true;
    }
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
        (Scope::Routes(routes), group) if group.is_affected_route() => !routes.is_disjoint(&group.routes),
        _ => true,
    };
    let suspects = change.suspects.iter().filter(reaches);
    let suspects =
        Vec::from_iter(suspects.map(|suspect| (Blame::of(comparison.measure, &suspect.risks), suspect)));
    let (most_direct, first) = suspects.iter().min_by_key(|(blame, _)| *blame)?;
    Some(
        match suspects.iter().filter(|(blame, _)| blame == most_direct).count() - 1 {
            0 => format!("; the change at fault is {}", first.name),
            more => format!("; the change at fault is {} or one of {more} more", first.name),
        },
    )
}

fn message(change: &Change, counts: &Counts, comparison: &Comparison<'_>) -> Option<String> {
    if *comparison.measure == Measure::Signal(CorsRefused) {
        return cors_fault(comparison).map(|fault| fault.text().to_owned());
    }
    let group = comparison.groups[0];
    let routes = &if group.is_remote() {
        &counts.all_routes
    } else {
        &counts.routes
    }
    .changed;
    let belongs_to_group = |row: &&TrafficRow| match &row.route {
        Some(route) => group.routes.contains(&route.id) && change.may_name(route.id),
        None => row.address.map(Subject::Target) == Some(group.subject),
    };
    let rows = routes.rows.iter().chain(&counts.targets.changed.rows);
    let stats = rows
        .filter(belongs_to_group)
        .map(|row| &row.stats)
        .chain([&routes.unrouted]);
    let (error, _) = stats
        .flat_map(TrafficStats::all_errors)
        .find(|(error, is_late)| {
            let measure = if *is_late {
                Measure::of_late_error(error)
            } else {
                Measure::of_error(error)
            };
            measure == *comparison.measure
        })?;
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
fn refused_callers(counts: &Counts, measure: &Measure) -> Option<String> {
    let [clients, consumers] = counts.callers.as_ref()?;
    let both = match measure {
        Measure::Error(_, Cause::UpstreamStatus, ..) => return None,
        Measure::Error(.., reason) if *reason == Some(Reason::AddressDenied.as_str()) => [clients, consumers],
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
