//! Aggregates the effects on individual requests into findings, and writes the message of each finding.

use crate::{effects::Effect, sample::SampledRequest, side::Side};
use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
};
use troop_access::{Report, Subjects};
use troop_api_types::impact::{Finding, FindingKind};
use uuid::Uuid;

/// The maximum number of findings that are listed. Further findings are only counted. A change to every service
/// produces one finding per service, which nobody would read.
const FINDINGS_MAX: usize = 50;
/// The maximum number of example requests in a finding, and of routes or nodes named in one sentence.
const NAMED_MAX: usize = 3;
const EXAMPLE_PATH_MAX_BYTES: usize = 120;

#[derive(Default)]
pub(crate) struct Findings<'s> {
    of_requests: HashMap<Effect, Affected<'s>>,
    /// The findings about entities other than routes. The predicate of each is a whole sentence.
    of_entities: BTreeSet<Effect>,
}

/// The weighted counts of the sampled requests that have one particular effect.
#[derive(Default)]
struct Affected<'s> {
    total: u64,
    by_route: HashMap<Uuid, u64>,
    /// The weighted counts, keyed by the request's method, host and path.
    by_request: HashMap<[&'s str; 3], u64>,
}

impl<'s> Findings<'s> {
    /// Records an effect on a route, even if no sampled request matches that route.
    pub(crate) fn add_route(&mut self, effect: Effect, route: Uuid) {
        self.of_requests
            .entry(effect)
            .or_default()
            .by_route
            .entry(route)
            .or_default();
    }

    pub(crate) fn add_sentence(&mut self, effect: Effect) {
        self.of_entities.insert(effect);
    }

    /// Adds what the change lets in. Call it after the sampled requests were added, because they make some findings harmful.
    pub(crate) fn add_access(&mut self, report: &Report) {
        for ((from, to), found) in &report.of_requests {
            for widening in found {
                let used = self
                    .of_requests
                    .get(&Effect::of_used_access(widening, from == to));
                if !used.is_some_and(|affected| affected.by_route.contains_key(from)) {
                    self.add_route(Effect::of_access(widening, from == to), *from);
                }
            }
        }
        for ((widening, noun), subjects) in &report.of_entities {
            let predicate = format!("{} {widening}", subject(noun, subjects));
            self.add_sentence(Effect {
                predicate,
                ..Effect::of_access(widening, false)
            });
        }
    }

    pub(crate) fn add(
        &mut self,
        effect: Effect,
        route: Option<Uuid>,
        request: &'s SampledRequest,
        weight: u64,
    ) {
        let affected = self.of_requests.entry(effect).or_default();
        affected.total += weight;
        if let Some(route) = route {
            *affected.by_route.entry(route).or_default() += weight;
        }
        let line = [&request.method, &request.host, &request.path].map(String::as_str);
        *affected.by_request.entry(line).or_default() += weight;
    }

    pub(crate) fn any(&self, test: impl Fn(&Effect) -> bool) -> bool {
        self.of_requests.keys().any(test)
    }

    /// Returns the most important findings, and the number of findings omitted. `total` is the summed weight of all
    /// sampled requests.
    pub(crate) fn into_list(self, sides: [&Side<'_>; 2], total: u64) -> (Vec<Finding>, u64) {
        let of_requests = self
            .of_requests
            .into_iter()
            .map(|(effect, affected)| (effect, Some(affected)));
        let mut all =
            Vec::from_iter(of_requests.chain(self.of_entities.into_iter().map(|effect| (effect, None))));
        all.sort_by_cached_key(|(effect, affected)| {
            let (total, is_unknown) = (
                affected.as_ref().map_or(0, |one| one.total),
                effect.kind == FindingKind::UnknownAccess,
            );
            (!effect.harmful, !is_unknown, Reverse(total), effect.clone())
        });
        let omitted = all.len().saturating_sub(FINDINGS_MAX) as u64;
        all.truncate(FINDINGS_MAX);
        let finding = |(effect, affected): (Effect, _)| match affected {
            Some(affected) => finding(effect, affected, sides, total),
            None => Finding {
                kind: effect.kind,
                harmful: effect.harmful,
                message: effect.predicate,
                share: 0.0,
                requests: 0,
                route: None,
                plugin: effect.plugin,
                examples: Vec::new(),
            },
        };
        (all.into_iter().map(finding).collect(), omitted)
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

fn finding(effect: Effect, affected: Affected<'_>, [before, after]: [&Side<'_>; 2], total: u64) -> Finding {
    let side = |route: Uuid| {
        if before.model.route(route).is_some() {
            before
        } else {
            after
        }
    };
    let named = |(route, weight): (&Uuid, &u64)| (side(*route).named(*route).name_or_id(), *weight);
    let names = sorted_by_weight(affected.by_route.iter().map(named));
    let routes = format!(
        "{} {}",
        if names.len() == 1 { "route" } else { "routes" },
        listed(&names)
    );
    let (share, predicate) = (share_of_requests(affected.total, total), &effect.predicate);
    let is_computed = matches!(effect.kind, FindingKind::WiderAccess | FindingKind::UnknownAccess);
    let message = if effect.is_about_route && is_computed {
        format!("{routes} {predicate}")
    } else if effect.is_about_route {
        format!("{routes} {predicate} ({share})")
    } else if affected.total == 0 {
        format!("some requests of {routes} {predicate}")
    } else if names.is_empty() {
        format!("{share} {predicate}")
    } else {
        format!("{share} {predicate} (now {routes})")
    };
    let example = |[method, host, path]: [&str; 3]| {
        let shown = &path[..path.floor_char_boundary(EXAMPLE_PATH_MAX_BYTES)];
        format!("{method} {host}{shown}{}", if shown == path { "" } else { "…" })
    };
    let examples = sorted_by_weight(affected.by_request.into_iter()).into_iter();
    let only_route = affected.by_route.keys().next().filter(|_| names.len() == 1);
    Finding {
        kind: effect.kind,
        harmful: effect.harmful,
        message,
        share: affected.total as f64 / total.max(1) as f64,
        requests: affected.total,
        route: only_route.map(|route| side(*route).named(*route)),
        plugin: effect.plugin,
        examples: examples.take(NAMED_MAX).map(example).collect(),
    }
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
