//! Adds up the effects on individual requests, and writes the message of each finding.

use crate::{
    effect::{Check, Effect, Outcome, Severity, What},
    load::{Callers, Hit},
    sample::SampledRequest,
    side::Side,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};
use troop_access::{Report, Subjects};
use troop_api_types::impact::{Finding, FindingKind};
use troop_traffic::Caller;
use uuid::Uuid;

/// The maximum number of findings that are listed. Further findings are only counted. A change to every service
/// produces one finding per service, which nobody would read.
const FINDINGS_MAX: usize = 50;
/// The maximum number of example requests in a finding, and of routes or nodes named in one sentence.
const NAMED_MAX: usize = 3;
const EXAMPLE_PATH_MAX_BYTES: usize = 120;

#[derive(Default)]
pub(crate) struct Findings {
    of_requests: HashMap<Effect, Affected>,
    /// The findings about entities other than routes, each with the subject of its sentence.
    of_entities: BTreeSet<(Effect, String)>,
    /// The questions that are left for the counted load.
    pub(crate) checks: BTreeMap<Check, Asked>,
    pub(crate) moves: Moves,
    /// The routes that the change affects, and of which the sample has no request.
    pub(crate) unsampled: Vec<Uuid>,
    /// The number of counted requests on the routes that the nodes were asked about.
    pub(crate) counted: u64,
}

/// The requests that have one particular effect.
#[derive(Default)]
pub(crate) struct Affected {
    pub(crate) total: u64,
    pub(crate) by_route: HashMap<Uuid, u64>,
    sampled: Vec<(Arc<SampledRequest>, u64)>,
    callers: Callers,
}

/// The requests that a check is about.
#[derive(Default)]
pub(crate) struct Asked {
    pub(crate) requests: Affected,
    /// The part of each route's requests that the check is about, where that is not all of them.
    parts: HashMap<Uuid, f64>,
    /// Whether some requests may have a body whose size is not counted.
    pub(crate) has_unsized_bodies: bool,
    /// Whether some requests are not in the sample, so that their headers are not known.
    has_unsampled: bool,
}

/// The weight of the sampled requests that go from each route to each route.
#[derive(Default)]
pub(crate) struct Moves(HashMap<Uuid, HashMap<Option<Uuid>, u64>>);

/// Gives entities the names by which the reader knows them.
pub(crate) struct Names<'a> {
    pub(crate) sides: [&'a Side<'a>; 2],
    /// Returns the name of a caller, unless the reader may not see it.
    pub(crate) caller: &'a dyn Fn(Caller) -> Option<String>,
}

impl Findings {
    /// Records an effect on a route, even if no sampled request matches that route.
    pub(crate) fn add_route(&mut self, effect: Effect, route: Uuid) {
        self.of_requests
            .entry(effect)
            .or_default()
            .by_route
            .entry(route)
            .or_default();
    }

    pub(crate) fn add_entity(&mut self, subject: String, effect: Effect) {
        self.of_entities.insert((effect, subject));
    }

    /// Adds what the change lets in. Call it after the sampled requests were added, because they make some findings harmful.
    pub(crate) fn add_access(&mut self, report: &Report) {
        for ((from, to), found) in &report.of_requests {
            for widening in found {
                let used = self
                    .of_requests
                    .get(&Effect::of_access(widening.used(), from == to));
                if !used.is_some_and(|affected| affected.by_route.contains_key(from)) {
                    self.add_route(Effect::of_access(widening.clone(), from == to), *from);
                }
            }
        }
        for ((widening, noun), subjects) in &report.of_entities {
            self.add_entity(
                subject(noun, subjects),
                Effect::of_access(widening.clone(), false),
            );
        }
    }

    /// Adds a sampled request that goes from one route to another.
    pub(crate) fn add(
        &mut self,
        outcome: Outcome,
        (from, to): (Option<Uuid>, Option<Uuid>),
        request: &Arc<SampledRequest>,
        weight: u64,
    ) {
        if let Some(from) = from {
            *self.moves.0.entry(from).or_default().entry(to).or_default() += weight;
        }
        let add = |affected: &mut Affected| {
            affected.add(from, weight);
            affected.sampled.push((Arc::clone(request), weight));
        };
        outcome
            .effects
            .into_iter()
            .for_each(|effect| add(self.of_requests.entry(effect).or_default()));
        for (check, is_partial) in outcome.checks {
            let asked = self.checks.entry(check).or_default();
            add(&mut asked.requests);
            asked.has_unsized_bodies |= request.is_grpc || request.may_have_header("transfer-encoding");
            // The weights of a route's backends are not followed, so this only says that the part is not the whole.
            asked
                .parts
                .extend(from.filter(|_| is_partial).map(|route| (route, 0.5)));
        }
    }

    /// Works out which part of each route's requests each check is about. Call it after all sampled requests were added.
    pub(crate) fn end_sample(&mut self) {
        for asked in self.checks.values_mut() {
            for (route, weight) in &asked.requests.by_route {
                let all: u64 = self
                    .moves
                    .0
                    .get(route)
                    .into_iter()
                    .flat_map(HashMap::values)
                    .sum();
                if *weight < all {
                    asked.parts.insert(*route, *weight as f64 / all as f64);
                }
            }
        }
    }

    /// Adds requests that are known only from the counts of a route, which has had `all` requests.
    pub(crate) fn add_counted(
        &mut self,
        outcome: Outcome,
        (route, all): (Uuid, u64),
        caller: Option<Caller>,
        requests: u64,
    ) {
        for effect in outcome.effects {
            let affected = self.of_requests.entry(effect).or_default();
            affected.add(Some(route), requests);
            if let Some(caller) = caller {
                *affected.callers.requests.entry(caller).or_default() += requests;
            }
        }
        for (check, _) in outcome.checks {
            let asked = self.checks.entry(check).or_default();
            asked.requests.add(Some(route), requests);
            (asked.has_unsampled, asked.has_unsized_bodies) = (true, true);
            let part = asked.requests.by_route[&route] as f64 / all.max(1) as f64;
            asked.parts.insert(route, part.min(1.0));
        }
    }

    /// Adds what the load shows of a check.
    pub(crate) fn add_hit(&mut self, hit: Hit, asked: &Asked) {
        let affected = self.of_requests.entry(hit.effect).or_default();
        let is_hit = |(request, _): &&(Arc<SampledRequest>, u64)| {
            request
                .route
                .is_some_and(|route| hit.by_route.contains_key(&route))
        };
        affected
            .sampled
            .extend(asked.requests.sampled.iter().filter(is_hit).cloned());
        hit.by_route
            .into_iter()
            .for_each(|(route, requests)| affected.add(Some(route), requests));
        affected.callers.is_superset |= hit.callers.is_superset;
        for (caller, requests) in hit.callers.requests {
            *affected.callers.requests.entry(caller).or_default() += requests;
        }
    }

    /// Returns each effect with the number of requests that have it.
    pub(crate) fn effects(&self) -> impl Iterator<Item = (&Effect, u64)> + Clone {
        let of_requests = self
            .of_requests
            .iter()
            .map(|(effect, affected)| (effect, affected.total));
        of_requests.chain(self.of_entities.iter().map(|(effect, _)| (effect, 0)))
    }

    /// Returns the most important findings, and the number of findings omitted. `total` is the number of all recent requests.
    pub(crate) fn into_list(self, names: &Names<'_>, total: u64) -> (Vec<Finding>, u64) {
        let of_requests = self
            .of_requests
            .into_iter()
            .map(|(effect, affected)| (effect, None, affected));
        let of_entities = self
            .of_entities
            .into_iter()
            .map(|(effect, subject)| (effect, Some(subject), Affected::default()));
        let mut all = Vec::from_iter(of_requests.chain(of_entities));
        all.sort_by_cached_key(|(effect, subject, affected)| {
            let gravity = (
                Reverse(effect.severity()),
                effect.kind() != FindingKind::UnknownAccess,
            );
            (
                gravity,
                Reverse(affected.total),
                effect.kind(),
                subject.clone(),
                effect.to_string(),
            )
        });
        let omitted = all.len().saturating_sub(FINDINGS_MAX) as u64;
        let listed = all.into_iter().take(FINDINGS_MAX);
        (
            listed
                .map(|(effect, subject, affected)| {
                    // An excess is taken from the counts, which include the last moments that the sample may still lack.
                    let counted = if matches!(effect.what, What::Exceeds(_)) {
                        self.counted
                    } else {
                        0
                    };
                    finding(effect, subject, affected, names, total.max(counted))
                })
                .collect(),
            omitted,
        )
    }
}

impl Affected {
    fn add(&mut self, route: Option<Uuid>, requests: u64) {
        self.total += requests;
        if let Some(route) = route {
            *self.by_route.entry(route).or_default() += requests;
        }
    }
}

impl Asked {
    pub(crate) fn part_of(&self, route: Uuid) -> f64 {
        self.parts.get(&route).copied().unwrap_or(1.0)
    }

    pub(crate) fn may_have_header(&self, name: &str) -> bool {
        self.has_unsampled
            || self
                .requests
                .sampled
                .iter()
                .any(|(request, _)| request.may_have_header(name))
    }
}

impl Moves {
    /// Returns the routes that get the requests of a route, each with its part of them. A route without sampled requests is
    /// taken to keep its requests.
    pub(crate) fn of(&self, from: Uuid) -> Vec<(Uuid, f64)> {
        let Some(weights) = self.0.get(&from) else {
            return vec![(from, 1.0)];
        };
        let all: u64 = weights.values().sum();
        let part = |(to, weight): (&Option<Uuid>, &u64)| (to.unwrap_or(from), *weight as f64 / all as f64);
        weights.iter().map(part).collect()
    }
}

/// Returns the subject of a sentence about entities, such as "consumers a and b".
fn subject(noun: &str, subjects: &Subjects) -> String {
    let (names, more) = (&subjects.names, subjects.count() - subjects.names.len());
    match subjects.count() {
        1 => format!("{noun} {}", listed(names)).trim_end().to_owned(),
        _ if more > 0 => format!("{noun}s {} and {more} more", names.join(", ")),
        _ => format!("{noun}s {}", listed(names)),
    }
}

fn finding(
    effect: Effect,
    subject: Option<String>,
    affected: Affected,
    names: &Names<'_>,
    total: u64,
) -> Finding {
    let [before, after] = names.sides;
    let side = |route: Uuid| {
        if before.model.route(route).is_some() {
            before
        } else {
            after
        }
    };
    let named = |(route, weight): (&Uuid, &u64)| (side(*route).named(*route).name_or_id(), *weight);
    let route_names = sorted_by_weight(affected.by_route.iter().map(named));
    let routes = format!(
        "{} {}",
        if route_names.len() == 1 { "route" } else { "routes" },
        listed(&route_names)
    );
    let total = total.max(affected.total);
    let mut share = share_of_requests(affected.total, total);
    if matches!(effect.what, What::Exceeds(_))
        && share.starts_with(|sign: char| sign.is_ascii_digit())
        && affected.total < total
    {
        share.insert_str(0, "about ");
    }
    let callers = sorted_by_weight(
        affected
            .callers
            .requests
            .iter()
            .map(|(caller, requests)| (*caller, *requests)),
    );
    let caller_names = Vec::from_iter(
        callers
            .iter()
            .filter_map(|caller| (names.caller)(*caller))
            .take(NAMED_MAX),
    );
    let from = from_callers(&caller_names, callers.len(), affected.callers.is_superset);
    let is_computed = matches!(
        effect.kind(),
        FindingKind::WiderAccess | FindingKind::UnknownAccess
    );
    let message = match subject {
        Some(subject) => format!("{subject} {effect}"),
        None if effect.is_about_route && is_computed => format!("{routes} {effect}"),
        None if effect.is_about_route => format!("{routes} {effect} ({share})"),
        None if affected.total == 0 => format!("some requests of {routes} {effect}"),
        None if route_names.is_empty() => format!("{share} {effect}"),
        None => format!("{share}{from} {effect} (now {routes})"),
    };
    let only_route = affected.by_route.keys().next().filter(|_| route_names.len() == 1);
    Finding {
        kind: effect.kind(),
        harmful: effect.severity() == Severity::Harmful,
        message,
        share: affected.total as f64 / total.max(1) as f64,
        requests: affected.total,
        route: only_route.map(|route| side(*route).named(*route)),
        plugin: effect.plugin,
        examples: examples(&affected.sampled),
        callers: caller_names,
    }
}

/// Returns a clause such as ", from anna and 2 others,". `names` are those of the busiest callers that the reader may see.
fn from_callers(names: &[String], count: usize, is_superset: bool) -> String {
    let callers = match (names, count) {
        ([], _) => return String::new(),
        ([only], 1) => return format!(", from {only},"),
        ([first, second], 2) => format!("{first} and {second}"),
        ([first, ..], 2) => format!("{first} and 1 other"),
        ([first, ..], _) => format!("{first} and {} others", count - 1),
    };
    format!(", from {}{callers},", if is_superset { "among " } else { "" })
}

/// Returns the most frequent of the requests, such as `GET api.shop.test/v2/orders`.
fn examples(sampled: &[(Arc<SampledRequest>, u64)]) -> Vec<String> {
    let mut weights = HashMap::<[&str; 3], u64>::new();
    for (request, weight) in sampled {
        *weights
            .entry([&request.method, &request.host, &request.path].map(String::as_str))
            .or_default() += weight;
    }
    let example = |[method, host, path]: [&str; 3]| {
        let shown = &path[..path.floor_char_boundary(EXAMPLE_PATH_MAX_BYTES)];
        format!("{method} {host}{shown}{}", if shown == path { "" } else { "…" })
    };
    sorted_by_weight(weights.into_iter())
        .into_iter()
        .take(NAMED_MAX)
        .map(example)
        .collect()
}

fn sorted_by_weight<T: Ord>(weights: impl Iterator<Item = (T, u64)>) -> Vec<T> {
    let mut all: Vec<_> = weights.map(|(item, weight)| (Reverse(weight), item)).collect();
    all.sort_unstable();
    all.into_iter().map(|(_, item)| item).collect()
}

/// Formats `part` as a percentage of `total` requests. A small nonzero share is never rounded to "0 %", nor a nearly
/// complete share to "100 %".
pub(crate) fn share_of_requests(part: u64, total: u64) -> String {
    let percent = part as f64 * 100.0 / total.max(1) as f64;
    match percent {
        _ if part == 0 => "no requests in the sample".to_owned(),
        ..1.0 => "less than 1 % of the requests".to_owned(),
        _ if percent > 99.0 && part < total => "more than 99 % of the requests".to_owned(),
        _ => format!("{:.0} % of the requests", percent.round()),
    }
}

/// Joins names for a sentence, as in `a`, `a and b`, or `a, b, c and 4 more`.
pub(crate) fn listed(names: &[String]) -> String {
    match names {
        _ if names.len() > NAMED_MAX => {
            format!(
                "{} and {} more",
                names[..NAMED_MAX].join(", "),
                names.len() - NAMED_MAX
            )
        }
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}
