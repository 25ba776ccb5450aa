//! Checks whether each changed entity has served enough requests to be evaluated, and how much longer it is worth
//! waiting for more.

use crate::{
    callers::successes,
    change::{Change, ChangedEntity, Ids, Scope},
    counts::{Counts, PAST_S, Report, Sides},
    groups::{Group, Routes, Subject},
    outcomes::Outcomes,
    risk::{Delay, Risk},
};
use troop_api_types::{
    signals::{LATE_MS, Signal},
    traffic::TrafficRow,
};

/// The desired number of requests per changed entity. With this many, a failure that affects 5 % of requests goes
/// unnoticed less than 2 % of the time.
const SAMPLE: u64 = 80;
/// The desired number of requests for a new target. It is lower than `SAMPLE` because a target gets only a fraction of
/// the requests.
const TARGET_SAMPLE: u64 = 20;
/// The minimum number of successful requests that can justify passing a change. A stage is not extended if it would not
/// reach this number anyway.
const SUCCESSES_MIN: f64 = 12.0;
/// The minimum number of requests in the past minutes for an entity to count as having regular traffic. Fewer may be
/// stray requests, which a rollout would wait for in vain.
const REGULAR_MIN: u64 = 4;
/// A route or server name that had at least 20 successes before the change should have at least 5 successes with the change.
const ROUTE_SAMPLE: (u64, u64) = (20, 5);
/// How many seconds a stage may be extended to collect enough requests.
pub(crate) const SAMPLE_EXTENSION_S: u64 = 120;
/// The maximum number of seconds by which a stage is extended to reach a result, before an operator is asked to decide.
pub const EXTENSION_MAX_S: u64 = 300;

#[derive(Default)]
pub(crate) struct Coverage {
    /// The number of successful requests with the change, across all traffic that the change puts at risk.
    pub successes: u64,
    /// Whether any changed entity has had traffic without the change.
    pub has_traffic: bool,
    /// The reason why the change has not been tested enough to pass, if there is one.
    pub lack: Option<String>,
    /// Whether the traffic, at its recent rate, would hit a changed rate limit or timeout, but the stage has been too
    /// short for that to happen.
    pub foresees_harm: bool,
    /// The names of the routes and changed entities that have served too few requests.
    pub unjudged: Vec<String>,
    /// How many more seconds it is worth collecting requests, even if the change could already pass.
    pub extension_s: u64,
    /// Whether even the longest possible stage could not test the change.
    pub is_untestable: bool,
}

impl Coverage {
    pub fn of(change: &Change, counts: &Counts, groups: &[Group], routes: &Routes) -> Coverage {
        let (mut coverage, mut pace) = (Coverage::default(), 0.0);
        let has_certificates = change.all_risks.contains(&Risk::Certificates);
        for Group {
            subject,
            sides,
            risks,
            ..
        } in groups
        {
            let name = match subject {
                Subject::Route(id) if change.models[1].route(*id).is_some() => Some(change.route_name(*id)),
                Subject::ServerName if has_certificates => Some("a server name".to_owned()),
                Subject::NewRoute(_) => None,
                _ => continue,
            };
            coverage.successes += sides.changed.successes;
            if name.is_some()
                && !risks.is_empty()
                && sides.past.successes >= ROUTE_SAMPLE.0
                && sides.changed.successes < ROUTE_SAMPLE.1
            {
                coverage.unjudged.extend(name);
                coverage.extension_s = (3 * counts.period_s).min(EXTENSION_MAX_S);
            }
        }
        for (scope, entity) in &change.entities {
            let sides = traffic_of(change, counts, scope, (groups, routes));
            pace += requests_per_second(counts, &sides, PAST_S as f64);
            coverage.add(counts, entity, &sides);
        }
        let is_quiet = pace * (EXTENSION_MAX_S as f64) < SUCCESSES_MIN;
        coverage.is_untestable |= is_quiet && coverage.has_traffic;
        coverage
    }

    fn add(&mut self, counts: &Counts, entity: &ChangedEntity, sides: &Sides<Outcomes>) {
        let [_, past, latest, _] = sides
            .all()
            .map(|outcomes| outcomes.requests(|status| status >= 500));
        let (name, successes) = (&entity.name, sides.changed.successes);
        self.successes = self.successes.max(successes);
        self.has_traffic |= past + latest > 0;
        if past + latest < REGULAR_MIN {
            return self.unjudged.extend((successes == 0).then(|| name.clone()));
        }
        let delays = entity
            .delays
            .iter()
            .filter_map(|limit| delay(counts, *limit, sides));
        let (delay_s, setting) = delays.max().unwrap_or_default();
        // A timeout or rate limit takes `delay_s` to act, so the requests of the last `delay_s` do not count towards the sample.
        let met = successes * counts.age_s.saturating_sub(delay_s) / counts.age_s.max(1);
        if met < SAMPLE.max(TARGET_SAMPLE * entity.one_in) {
            self.extension_s = self
                .extension_s
                .max(SAMPLE_EXTENSION_S + delay_s)
                .min(EXTENSION_MAX_S);
        }
        self.is_untestable |= delay_s >= counts.period_s + EXTENSION_MAX_S;
        if delay_s >= counts.age_s {
            self.foresees_harm = true;
            self.lack = Some(format!(
                "the traffic may reach {setting} of {name}, but only within {delay_s} s"
            ));
        } else if met < entity.one_in.max(1) {
            self.lack = Some(format!(
                "too little traffic: {name} gets requests, but none with the change"
            ));
        }
    }
}

fn traffic_of(change: &Change, counts: &Counts, scope: &Scope, all: (&[Group], &Routes)) -> Sides<Outcomes> {
    let of_groups =
        |is_wanted: fn(&&Group) -> bool| Sides::sum(all.0.iter().filter(is_wanted).map(|group| &group.sides));
    let of_counts = |changed, past| Sides::new([changed, past, 0, 0].map(Outcomes::with));
    // A report that omits some callers may be missing a consumer with few requests.
    let is_exact = |report: &Report| report.missing.is_empty() && report.undercount_max == Some(0);
    match (scope, &counts.callers) {
        (Scope::Routes(ids), _) => Sides::sum(ids.iter().filter_map(|id| all.1.get(id))),
        (Scope::Handshakes, _) => of_groups(|group| group.subject == Subject::ServerName),
        (Scope::NewRoutes, _) => {
            let new = all.1.iter().filter(|(id, _)| change.is_new(**id));
            // Without a preview, a rollout stage has to assume that the new routes will get requests.
            let moved = counts
                .moved_requests
                .unwrap_or(REGULAR_MIN * u64::from(counts.is_stage()));
            let expected = if moved < REGULAR_MIN { 0 } else { moved };
            of_counts(new.map(|(_, sides)| sides.changed.successes).sum(), expected)
        }
        (Scope::DeletedRoute(id), _) => {
            let successors = &change.with_siblings(&Ids::from([*id])) | &change.widened;
            let now = Sides::sum(successors.iter().filter_map(|id| all.1.get(id))).changed;
            let before = all.1.get(id).map_or(0, |sides| sides.past.successes);
            of_counts(if before > 0 { now.successes } else { 0 }, before)
        }
        (Scope::Consumer(id), Some([_, consumers])) if consumers.iter().all(is_exact) => {
            let is_this_consumer =
                |row: &&TrafficRow| row.consumer.as_ref().is_some_and(|consumer| consumer.id == *id);
            let [past, changed] = consumers
                .each_ref()
                .map(|report| report.rows.iter().find(is_this_consumer));
            let count = |row: Option<&TrafficRow>| row.map_or(0, |row| successes(&row.stats));
            of_counts(count(changed), count(past))
        }
        (Scope::AllRoutes | Scope::Consumer(_), _) => {
            of_groups(|group| matches!(group.subject, Subject::Route(_)))
        }
    }
}

/// Returns the cluster-wide rate of successful requests. It uses the higher of the rates before and since the change,
/// because the traffic may have started only just before the change.
fn requests_per_second(counts: &Counts, sides: &Sides<Outcomes>, past_s: f64) -> f64 {
    let meanwhile = sides.changed.successes + sides.latest.successes * u64::from(counts.is_stage());
    (sides.past.successes as f64 / past_s).max(meanwhile as f64 / counts.age_s as f64)
}

/// Returns how many seconds it can take until a changed timeout or rate limit makes a request fail, and a description
/// of that setting. Returns `None` if the current traffic would not hit the setting.
fn delay(counts: &Counts, delay: Delay, sides: &Sides<Outcomes>) -> Option<(u64, String)> {
    match delay {
        Delay::Timeout(ms) => {
            let step = LATE_MS.iter().rposition(|late_ms| u64::from(*late_ms) <= ms)?;
            // Any WebSocket or TCP session may be silent for that long.
            let signs = [Signal::Late(step as u8), Signal::Upgraded, Signal::Session];
            let is_reached = sides
                .all()
                .iter()
                .any(|outcomes| signs.iter().any(|sign| outcomes.signals.get(*sign) > 0));
            is_reached.then(|| (ms.div_ceil(1_000), format!("the timeout of {ms} ms")))
        }
        // The new limit may take effect in the middle of a window, so it can take two windows until a full window has
        // been counted.
        Delay::RateLimit(requests, window_s) => {
            let pace = requests_per_second(counts, sides, counts.past_s());
            let is_reached = pace * window_s as f64 > requests as f64;
            let setting = format!("the limit of {requests} requests in {window_s} s");
            is_reached.then_some((2 * window_s, setting))
        }
    }
}
