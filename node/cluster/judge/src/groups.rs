//! Divides the traffic counts into groups, such as one route or one new target. Each group is compared with its own
//! control samples.

use crate::{
    change::{Change, Ids},
    counts::{Counts, LATEST_S, Phase, Report, Sides},
    measure::{Kind, Measure},
    outcomes::Outcomes,
    risk::{Risk, Risks},
    statistics::Share,
};
use std::{collections::BTreeMap, net::SocketAddr};
use troop_api_types::{
    signals::{NAME_GROUPS, Signal},
    traffic::{BASELINE_WINDOW_S, TrafficRow},
};
use troop_traffic::Cause;
use uuid::Uuid;

/// A route counts as having lost or gained traffic if its request count differs from the usual count by more than this
/// many standard deviations.
pub(crate) const SHIFT_MIN: f64 = 3.0;

/// The test statistic above which a fall in the rate of refusals counts as more load.
const LOAD_LEVEL: f64 = 5.0;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Subject {
    Route(Uuid),
    /// A route that the change creates. It has no earlier traffic, so the other routes of its service serve as its control.
    NewRoute(Uuid),
    /// The routes that have lost requests, combined with the routes that may have received those requests.
    MovedRequests,
    BeforeRouting,
    ServerName,
    Target(SocketAddr),
    /// A route that depends on no changed entity. It can still suffer, for example from a plugin that keeps the node busy.
    OtherRoute(Uuid),
    /// The server errors of a route whose service gets more requests because of the change. An overloaded backend fails on both
    /// sides of a stage, so both count, and are compared with the past.
    SharedBackend(Uuid),
    /// The client errors and redirects of any other route, compared only with the past. The nil id stands for requests that matched no route.
    ClientErrors(Uuid),
    /// The client errors and redirects of an affected route during a stage, compared only with the past. A client follows a wrong
    /// link on either side of a stage, so this and the previous group count both sides.
    FollowUps(Uuid),
}

pub(crate) struct Group {
    pub subject: Subject,
    /// The routes whose per-caller counts apply to this group. The nil id stands for requests that matched no route.
    pub routes: Ids,
    pub risks: Risks,
    pub sides: Sides<Outcomes>,
}

pub(crate) type Routes = BTreeMap<Uuid, Sides<Outcomes>>;

impl Group {
    fn new(subject: Subject, routes: Ids, risks: Risks, sides: Sides<Outcomes>) -> Group {
        Group {
            subject,
            routes,
            risks,
            sides,
        }
    }

    pub fn is_affected_route(&self) -> bool {
        matches!(self.subject, Subject::Route(_) | Subject::NewRoute(_))
    }

    pub fn is_compared_with_past(&self) -> bool {
        matches!(self.subject, Subject::ClientErrors(_) | Subject::FollowUps(_))
    }

    /// Returns whether the group is compared although nothing points to it, so that only clear evidence counts.
    pub fn is_remote(&self) -> bool {
        matches!(
            self.subject,
            Subject::OtherRoute(_) | Subject::ClientErrors(_) | Subject::FollowUps(_)
        )
    }
}

/// Returns the groups that are compared, and the outcomes of the routes in [`Counts::routes`].
pub(crate) fn groups(change: &Change, counts: &Counts) -> (Vec<Group>, Routes) {
    let routes = routes_of(&counts.routes);
    let mut groups = Vec::new();
    for (&id, sides) in routes.iter().filter(|(id, _)| change.affects(**id)) {
        let (mut subject, mut ids, mut sides) = (Subject::Route(id), Ids::from([id]), sides.clone());
        if change.is_new(id) {
            (subject, ids) = (Subject::NewRoute(id), change.with_siblings(&ids));
            let siblings = ids.iter().filter(|sibling| **sibling != id);
            let controls = Sides::sum(siblings.filter_map(|sibling| routes.get(sibling)));
            (sides.past, sides.latest, sides.node_baseline) =
                (controls.past, controls.latest, controls.node_baseline);
        }
        groups.push(Group::new(subject, ids, change.risks_of(id), sides));
    }
    let others = [
        moved_requests(change, counts, &routes),
        before_routing(change, counts),
    ];
    let others = others
        .into_iter()
        .chain(handshakes(change, counts))
        .chain(new_targets(change, counts, &routes));
    groups.extend(others.filter(|group| !group.risks.is_empty()));
    if change.affects_requests() {
        groups.extend(remote_groups(change, counts));
        groups.extend(shared_backends(change, counts, &routes));
    }
    (groups, routes)
}

pub(crate) fn routes_of(reports: &Sides<Report>) -> Routes {
    rows_by(reports, |row| Some(row.route.as_ref()?.id))
}

/// Builds the groups in which harm shows that the change does somewhere else, or to a client's later requests.
fn remote_groups(change: &Change, counts: &Counts) -> Vec<Group> {
    let mut groups = Vec::new();
    let mut add = |subject: Subject, id: Uuid, mut sides: Sides<Outcomes>| {
        let is_of_clients = matches!(subject, Subject::ClientErrors(_) | Subject::FollowUps(_));
        // A block is no part of any change, and is the known cause of its refusals.
        let is_wanted = |measure: &Measure| {
            let may_follow = measure.is_client_error() || *measure == Measure::Signal(Signal::Redirect);
            may_follow == is_of_clients && !measure.has_cause(Cause::Blocked)
        };
        sides.changed.measures.retain(|measure, _| is_wanted(measure));
        if is_of_clients && counts.is_stage() {
            // What follows from a change reaches both sides. An error that only the other side has comes from that side's clients.
            let mut other_side = sides.latest.clone();
            other_side
                .measures
                .retain(|measure, _| sides.changed.measures.contains_key(measure));
            sides.changed.add(&other_side);
        }
        // The stages of a roll-out leave their follow-up errors in the last seconds before its commit, too.
        if is_of_clients && counts.phase != Phase::Guard {
            sides.latest = Outcomes::default();
        }
        if !sides.changed.measures.is_empty() {
            groups.push(Group::new(subject, Ids::from([id]), Risks::new(), sides));
        }
    };
    for (id, sides) in routes_of(&counts.all_routes) {
        if !change.may_name(id) || change.is_new(id) {
            continue;
        }
        // Some route of a large cluster always has an incident, which only traffic of the same moment can tell from harm.
        if counts.is_stage() && !change.affects(id) {
            add(Subject::OtherRoute(id), id, sides.clone());
        }
        if !change.affects(id) {
            add(Subject::ClientErrors(id), id, sides);
        } else if counts.is_stage() {
            add(Subject::FollowUps(id), id, sides);
        }
    }
    let routed = counts
        .all_routes
        .map(|report| Outcomes::with(report.total.requests));
    let unrouted = unrouted(counts, Measure::is_client_error);
    add(
        Subject::ClientErrors(Uuid::nil()),
        Uuid::nil(),
        Sides::sum([&routed, &unrouted]),
    );
    groups
}

/// Builds a group for each route that shares its service with a route on which troop now refuses clearly fewer requests.
fn shared_backends(change: &Change, counts: &Counts, routes: &Routes) -> Vec<Group> {
    let refused = |outcomes: &Outcomes| {
        let is_refusal =
            |measure: &Measure| measure.is_client_error() && !measure.has_cause(Cause::UpstreamStatus);
        let refusals = outcomes
            .measures
            .iter()
            .filter(|(measure, _)| is_refusal(measure));
        Share::of(
            refusals.map(|(_, count)| count).sum(),
            outcomes.requests(|status| status > 0),
        )
    };
    let adds_load = |id: &Uuid| {
        let [changed, past, latest, node_baseline] = routes[id].all().map(refused);
        // Refusals also fall if a rejected client stops or uses other nodes, so the rate must be below every control.
        let is_lower =
            |control: Share| control.value() > changed.value() && control.difference(changed) > LOAD_LEVEL;
        let mut others = [latest, node_baseline]
            .into_iter()
            .filter(|control| control.trials > 0.0);
        change.affects(*id) && is_lower(past) && (!counts.is_stage() || others.all(is_lower))
    };
    let neighbours = change.with_siblings(&routes.keys().copied().filter(adds_load).collect());
    let mut groups = Vec::new();
    // Few changes add load, so most judgements can skip the pass over all routes.
    if neighbours.is_empty() {
        return groups;
    }
    for (id, mut sides) in routes_of(&counts.all_routes) {
        if !neighbours.contains(&id) || change.affects(id) || !change.may_name(id) {
            continue;
        }
        let latest = std::mem::take(&mut sides.latest);
        if counts.is_stage() {
            sides.changed.add(&latest);
        }
        sides
            .changed
            .measures
            .retain(|measure, _| measure.status() >= 500);
        groups.push(Group::new(
            Subject::SharedBackend(id),
            Ids::from([id]),
            Risks::new(),
            sides,
        ));
    }
    groups
}

fn rows_by<K: Ord>(
    reports: &Sides<Report>,
    key: fn(&TrafficRow) -> Option<K>,
) -> BTreeMap<K, Sides<Outcomes>> {
    let mut rows = BTreeMap::<K, [Outcomes; 4]>::new();
    for (side, report) in reports.all().into_iter().enumerate() {
        for (key, row) in report.rows.iter().filter_map(|row| Some((key(row)?, row))) {
            rows.entry(key).or_default()[side] = Outcomes::of(&row.stats);
        }
    }
    rows.into_iter()
        .map(|(key, outcomes)| (key, Sides::new(outcomes)))
        .collect()
}

/// Builds the group of requests that the change has moved between routes. The counts do not say which route a request
/// would have matched without the change. So a move is inferred from unrouted requests, or from some routes getting
/// fewer requests than usual while others get more. If no route has lost requests, only unrouted requests count.
fn moved_requests(change: &Change, counts: &Counts, routes: &Routes) -> Group {
    let shift = |id: &Uuid| {
        let requests = routes[id].map(|outcomes| outcomes.requests(|status| status > 0));
        let usual = usual_count(counts, &requests);
        (requests.changed as f64 - usual) / usual.sqrt().max(1.0)
    };
    let may_gain = |id: &Uuid| change.widened.contains(id) || !change.narrowed.is_empty();
    let gaining_routes = routes.keys().filter(|id| may_gain(id) && shift(id) > SHIFT_MIN);
    let gaining_routes: Ids = gaining_routes.copied().collect();
    let is_taken = !gaining_routes.is_disjoint(&change.widened);
    let has_lost = |id: &Uuid| (is_taken || change.narrowed.contains(id)) && shift(id) < -SHIFT_MIN;
    let has_moved = routes.keys().any(has_lost);
    let is_member = |id: &&Uuid| {
        change.narrowed.contains(id) || has_lost(id) || (has_moved && gaining_routes.contains(id))
    };
    let mut members: Ids = routes.keys().filter(is_member).copied().collect();
    let mut unrouted = unrouted(counts, |failure| failure.has_cause(Cause::NoRoute));
    // The gateway records no failure for a TCP session that matches no route, so count each such session as failed here.
    let sessions = counts
        .routes
        .map(|report| report.unrouted.signals.get(Signal::Session));
    for (outcomes, count) in [
        (&mut unrouted.changed, sessions.changed),
        (&mut unrouted.past, sessions.past),
    ] {
        outcomes.count(Measure::Signal(Signal::SessionFailed), count);
    }
    let unrouted = (!change.narrowed.is_empty()).then_some(&unrouted);
    let mut sides = Sides::sum(members.iter().map(|id| &routes[id]).chain(unrouted));
    // A request that has moved can fail only on a route that gained requests, or by matching no route.
    let at_gaining_routes = Sides::sum(gaining_routes.iter().map(|id| &routes[id]).chain(unrouted)).changed;
    let is_wanted = |measure: &Measure| {
        measure.has_cause(Cause::NoRoute) || (has_moved && at_gaining_routes.get(measure) > 0)
    };
    sides.changed.measures.retain(|measure, _| is_wanted(measure));
    members.insert(Uuid::nil());
    Group::new(
        Subject::MovedRequests,
        members,
        [Risk::Rules, Risk::Backend].into(),
        sides,
    )
}

/// Builds the group of failures that occur before a request is routed. A global plugin can end a request at that point,
/// and a slow route expression can keep workers busy.
fn before_routing(change: &Change, counts: &Counts) -> Group {
    let mut risks = change.global_risks.clone();
    risks.extend((!change.widened.is_empty()).then_some(Risk::Rules));
    let busy = Measure::Signal(Signal::BusyWorker);
    let early = unrouted(counts, |failure| {
        *failure == busy || matches!(failure, Measure::Error(_, _, Some(_), _))
    });
    let routed = counts.routes.map(|report| Outcomes::with(report.total.requests));
    let rows = counts
        .routes
        .past
        .rows
        .iter()
        .filter_map(|row| row.route.as_ref());
    let routes = rows.map(|route| route.id).chain([Uuid::nil()]).collect();
    Group::new(
        Subject::BeforeRouting,
        routes,
        risks,
        Sides::sum([&early, &routed]),
    )
}

fn unrouted(counts: &Counts, is_wanted: impl Fn(&Measure) -> bool) -> Sides<Outcomes> {
    counts.routes.map(|report| {
        let mut outcomes = Outcomes::of(&report.unrouted);
        outcomes.measures.retain(|measure, _| is_wanted(measure));
        Outcomes {
            measures: outcomes.measures,
            ..Outcomes::default()
        }
    })
}

/// A handshake has no route yet, so a script on a route or service takes no part in it.
fn handshake_risks(change: &Change) -> Risks {
    let mut unknown = change
        .suspects
        .iter()
        .filter(|suspect| suspect.risks.contains(&Risk::Unknown));
    let is_on_routes = !change.global_risks.contains(&Risk::Unknown)
        && unknown.all(|suspect| suspect.risks.iter().any(|risk| matches!(risk, Risk::Plugin(_))));
    let mut risks = &change.all_risks & &Risks::from([Risk::Certificates, Risk::Unknown]);
    if is_on_routes {
        risks.remove(&Risk::Unknown);
    }
    risks
}

fn handshakes(change: &Change, counts: &Counts) -> impl Iterator<Item = Group> {
    let risks = handshake_risks(change);
    let names = if risks.is_empty() { 0 } else { NAME_GROUPS };
    (0..names).map(move |name| {
        let sides = counts.routes.map(|report| {
            let signals = &report.unrouted.signals;
            let failed = signals.get(Signal::HandshakeFailed(name));
            let mut outcomes = Outcomes::with(signals.get(Signal::Handshake(name)).saturating_sub(failed));
            outcomes.count(Measure::Signal(Signal::HandshakeFailed(0)), failed);
            outcomes
        });
        Group::new(Subject::ServerName, Ids::new(), risks.clone(), sides)
    })
}

/// Builds one group for each backend address that gets traffic only with the change. Targets are checked separately
/// because retries hide their failures from the route's counts. The control is all other addresses of the same
/// services, including their traffic with the change.
fn new_targets(change: &Change, counts: &Counts, routes: &Routes) -> impl Iterator<Item = Group> {
    let targets = rows_by(&counts.targets, |row| row.address).into_iter();
    let attempts = |outcomes: &Outcomes| outcomes.requests(|status| status > 0);
    let (new, old): (Vec<_>, Vec<_>) =
        targets.partition(|(_, sides)| attempts(&sides.past) + attempts(&sides.latest) == 0);
    let mut services = BTreeMap::<SocketAddr, Ids>::new();
    for row in counts.targets.all().into_iter().flat_map(|report| &report.rows) {
        if let Some((address, service)) = row.address.zip(row.service.as_ref()) {
            services.entry(address).or_default().insert(service.id);
        }
    }
    // Requests in progress are not counted per target, so assume that any of them may be at a new target.
    let open = Outcomes::of(&counts.routes.changed.total).open;
    // The nodes of a stage may always get slower requests than other nodes. Their baseline is recorded only per route, so
    // the times of the affected routes stand in for those of the targets.
    let affected = routes.iter().filter(|(id, _)| change.affects(**id));
    let own_times = Sides::sum(affected.map(|(_, sides)| sides)).node_baseline.signals;
    new.into_iter().map(move |(address, target)| {
        let is_peer = |other: &SocketAddr| {
            services
                .get(other)
                .zip(services.get(&address))
                .is_some_and(|(theirs, own)| !theirs.is_disjoint(own))
        };
        let has_peers = old.iter().any(|(other, _)| is_peer(other));
        let controls = old.iter().filter(|(other, _)| !has_peers || is_peer(other));
        let mut sides = Sides::sum(controls.map(|(_, sides)| sides));
        sides.latest.add(&sides.changed);
        sides.node_baseline.signals = own_times.clone();
        sides.changed = Outcomes {
            open,
            ..target.changed
        };
        // The route's own group has the other measures. A target may get other callers than its peers, and so other 4xx.
        sides.changed.measures.retain(|measure, _| match measure {
            Measure::Error(status, ..) => *status >= 500,
            Measure::Signal(Signal::BrokenBody | Signal::BrokenTunnel) => true,
            _ => measure.kind() == Kind::Time && has_peers,
        });
        Group::new(
            Subject::Target(address),
            Ids::new(),
            [Risk::Backend].into(),
            sides,
        )
    })
}

/// Returns the count that would be expected for the traffic with the change if the rate before the change had continued.
pub(crate) fn usual_count(counts: &Counts, sides: &Sides<u64>) -> f64 {
    let pace = match counts.phase {
        Phase::Stage(percent) => {
            (sides.node_baseline * u64::from(percent)) as f64 / (100 * BASELINE_WINDOW_S) as f64
        }
        _ => f64::max(
            sides.past as f64 / counts.past_s(),
            sides.latest as f64 / LATEST_S as f64,
        ),
    };
    pace * counts.age_s as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_global_script_is_blamed_for_handshakes() {
        let (registry, id) = (
            troop_schema::Registry::new(Vec::new()).unwrap(),
            uuid::Uuid::max(),
        );
        for (route, is_blamed) in [(json!(null), true), (json!({"id": id}), false)] {
            let plugin = json!({"id": id, "name": "script", "enabled": true, "route": route});
            let record = ("plugins", id, [None, plugin.as_object().cloned()]);
            let change = Change::of(&registry, &troop_model::Model::default(), &[&record], None);
            assert!(change.all_risks.contains(&Risk::Unknown));
            assert_eq!(!handshake_risks(&change).is_empty(), is_blamed);
        }
    }
}
