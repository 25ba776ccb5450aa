//! Whether a change harms clients: a pure function of the counts without it ("before") and with it ("after"), for guards
//! and roll-outs alike. A rate has risen if the least that it can be now exceeds the most that it can have been, by a
//! margin. The bounds are wide enough to be looked at every second and for many routes. What looks like harm and is not
//! proven is a doubt: it undoes nothing, and lets nothing pass.

use super::{
    confidence::{count_bounds, divergence, share_bounds},
    measures::{Measure, Side},
};
use troop_api_types::signals::LATE_MS;
use uuid::Uuid;

/// One bound fails with a probability of `exp(-12)`, or 6 in a million. The logarithm of the number of comparisons
/// is added, so that a change of many routes is no more often undone by chance than one of a single route.
const LEVEL: f64 = 12.0;
/// With this many requests before and after, a route that went from no errors to only errors is noticed.
pub(super) const REQUESTS_MIN: u64 = 30;
/// Real errors come in bursts, which the bounds do not allow for. So a rate must also rise by half of what it was,
/// but by at least 2 and at most 10 percentage points.
const MARGIN: (f64, f64, f64) = (0.5, 0.02, 0.10);
/// A new route has nothing to be compared with. It does harm if more than this share of its responses are 5xx.
const NEW_ROUTE_5XX_MAX: f64 = 0.5;
/// Requests without a route are counted per second, and the seconds are known only roughly: nodes restart, and old
/// counts are merged. Only what exceeds this multiple of the earlier rate is put down to the change.
const UNROUTED_FACTOR: f64 = 2.0;
/// So many failures prove harm if they are most of a rare route's requests, and many others had none.
const FAILURES_MIN: u64 = 4;
/// A service that stalls looks like one that hangs, until it goes on. Slowness is harm only after this time.
const PATIENCE_MS: u32 = 8_000;
/// And only if it concerns this share of the requests, or they have waited for all that time.
const SLOW_SHARE: f64 = 0.25;
/// A route has lost requests if it gets less than this share of what it did.
const KEPT_SHARE: f64 = 0.8;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RouteCounts {
    pub(super) id: Uuid,
    pub(super) is_touched: bool,
    /// The change has created it.
    pub(super) is_new: bool,
    /// The change has deleted it, or it matches less than before.
    pub(super) is_narrowed: bool,
    /// It may match what it did not before.
    pub(super) is_widened: bool,
    pub(super) before: Side,
    pub(super) after: Side,
    /// Before and after, with only those failures that the change can cause.
    pub(super) caused: [Side; 2],
    /// In a roll-out: the last seconds without the change.
    pub(super) recent: Side,
}

#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) routes: Vec<RouteCounts>,
    /// Of the whole cluster.
    pub(super) unrouted: RouteCounts,
    /// Among all requests, if the change affects what runs before a request has a route.
    pub(super) before_routing: Option<RouteCounts>,
    /// For each group of server names, if the change can affect them.
    pub(super) handshakes: Vec<RouteCounts>,
    pub(super) needs_handshakes: bool,
    /// `None` in a roll-out, whose sides are of the same time.
    pub(super) before_s: Option<u64>,
    pub(super) age_s: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Finding {
    Rise(Rise),
    /// Nil if no route is to blame.
    BusyWorkers(Uuid),
    Unrouted,
    Steady,
    /// Or a doubt.
    TooLittleTraffic,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Rise {
    pub(super) subject: Subject,
    pub(super) measure: Measure,
    /// `None` without requests.
    pub(super) before: Option<f64>,
    pub(super) after: f64,
    pub(super) requests: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Subject {
    Route(Uuid),
    Together,
    /// This route together with those whose requests it has taken.
    MovedTo(Uuid),
    ServerName,
    BeforeRouting,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Doubt {
    /// With why it is not put down to the change.
    Rise(Rise, &'static str),
    /// No route that the change has written took them.
    LostRequests(Uuid),
    AllFail,
    FewHandshakes,
}

/// With the first doubt, if that is why nothing was found.
pub(super) fn compare(evidence: &Evidence) -> (Finding, Option<Doubt>) {
    let touched = || evidence.routes.iter().filter(|route| route.is_touched);
    let is_busy =
        |route: &&RouteCounts| route.caused[1].busy > 0 && route.before.busy + route.recent.busy == 0;
    if let Some(route) = touched().chain(&evidence.before_routing).find(is_busy) {
        return (Finding::BusyWorkers(route.id), None);
    }
    let used: Vec<RouteCounts> = touched()
        .filter(|route| route.after.requests > 0)
        .copied()
        .collect();
    let comparable: Vec<RouteCounts> = used
        .iter()
        .filter(|route| route.before.requests > 0)
        .copied()
        .collect();
    let (moved, lost) = evidence.moves();
    // Each route alone, so that a small one is not hidden by a large one; then all, for those with few requests.
    let mut groups: Vec<_> = used
        .chunks(1)
        .map(|one| (Subject::Route(one[0].id), one))
        .collect();
    groups.extend((comparable.len() > 1).then_some((Subject::Together, &comparable[..])));
    groups.extend(moved.chunks(1).map(|one| (Subject::MovedTo(one[0].id), one)));
    groups.extend(
        evidence
            .handshakes
            .chunks(1)
            .map(|one| (Subject::ServerName, one)),
    );
    groups.push((Subject::BeforeRouting, evidence.before_routing.as_slice()));
    let level = LEVEL + ((2 * groups.len()) as f64).ln();
    let mut doubt: Option<Doubt> = None;
    for (subject, group) in groups {
        let all = sum(group.iter());
        for measure in Measure::compared().filter(|measure| all.after[*measure] > 0) {
            match evidence.rise((subject, group, &all), measure, level) {
                Some((rise, None)) => return (Finding::Rise(rise), None),
                Some((rise, Some(why))) => doubt = doubt.or(Some(Doubt::Rise(rise, why))),
                None => {}
            }
        }
    }
    if evidence.has_more_unrouted() {
        return (Finding::Unrouted, None);
    }
    let all = sum(used.iter()).after;
    let do_all_fail = all.requests > 0 && all[Measure::ServerErrors] >= all.requests;
    let handshakes = sum(evidence.handshakes.iter()).after.requests;
    let doubt = doubt
        .or(lost.map(Doubt::LostRequests))
        .or(do_all_fail.then_some(Doubt::AllFail))
        .or((evidence.needs_handshakes && handshakes < REQUESTS_MIN).then_some(Doubt::FewHandshakes));
    match doubt.is_none() && is_enough(&used, &sum(comparable.iter())) {
        true => (Finding::Steady, None),
        false => (Finding::TooLittleTraffic, doubt),
    }
}

impl Evidence {
    /// With the reason if it is only a doubt. `all` is the sum of the group.
    fn rise(
        &self,
        (subject, group, all): (Subject, &[RouteCounts], &RouteCounts),
        measure: Measure,
        level: f64,
    ) -> Option<(Rise, Option<&'static str>)> {
        let rates = Rates::of(group.iter().map(|route| [&route.before, &route.after]), measure);
        let is_new = all.before.requests == 0 && group.iter().all(|route| route.is_new);
        let fails_alone = is_new
            && matches!(measure, Measure::ServerErrors | Measure::BrokenBodies)
            && share_bounds(rates.after, rates.requests, level).0 > NEW_ROUTE_5XX_MAX;
        let caused = || Rates::of(group.iter().map(|route| route.caused.each_ref()), measure);
        let doubt = if fails_alone {
            None
        } else if !rates.has_risen(level) {
            Some(
                rates
                    .is_suspect(all.after.open)
                    .then_some("there are too few requests to compare")?,
            )
        } else if !caused().has_risen(level) {
            Some("nothing in the change explains it")
        } else if self.before_s.is_none() && rates.is_shared(&all.recent) {
            Some("this also happens without the change")
        } else {
            let lasts = self.age_s * 1_000 >= u64::from(PATIENCE_MS)
                && rates.after >= rates.before + SLOW_SHARE
                && (all.after.open > 0 || measure == Measure::Abandoned);
            (may_be_stall(measure) && !lasts).then_some("this may be a passing stall")
        };
        let rise = Rise {
            subject,
            measure,
            before: (all.before.requests > 0).then_some(rates.before),
            after: rates.after,
            requests: all.after.requests,
        };
        Some((rise, doubt))
    }

    /// Each route that has gained requests, added to those from which the change can have moved them. And a narrowed
    /// route whose requests no widened one has taken.
    fn moves(&self) -> (Vec<RouteCounts>, Option<Uuid>) {
        let all = || self.routes.iter().chain([&self.unrouted]);
        let RouteCounts { before, after, .. } = sum(all());
        let shares = |route: &RouteCounts| {
            (
                before.share(route.before.requests),
                after.share(route.after.requests),
            )
        };
        let is_clear = |(old, new): (f64, f64)| {
            divergence((old, before.requests as f64), (new, after.requests as f64)) > LEVEL
        };
        let has_lost = |route: &&RouteCounts| {
            let (old, new) = shares(route);
            // Its share also falls when others get more. The counts of the last seconds are still under way.
            let usual = |before_s: u64| {
                (route.before.requests * self.age_s.saturating_sub(3)) as f64 / before_s.max(1) as f64
            };
            new < KEPT_SHARE * old
                && is_clear((old, new))
                && self
                    .before_s
                    .is_none_or(|seconds| (route.after.requests as f64) < KEPT_SHARE * usual(seconds))
        };
        let losers: Vec<&RouteCounts> = all().filter(has_lost).collect();
        let narrowed = || losers.iter().copied().filter(|route| route.is_narrowed);
        let (of_any, of_narrowed) = (sum(losers.iter().copied()), sum(narrowed()));
        let (mut moved, mut lost) = (Vec::new(), narrowed().next().map(|route| route.id));
        for route in &self.routes {
            let ((old, new), from) = (
                shares(route),
                if route.is_widened { &of_any } else { &of_narrowed },
            );
            if from.before.requests > 0 && new > old && is_clear((old, new)) {
                let both = sum([route, from].into_iter());
                // What fails on the routes that have lost is not for this one to answer for.
                let own = route.after.plus(Side::with(from.after.requests, &[]));
                moved.push(RouteCounts {
                    id: route.id,
                    caused: [both.before, own],
                    ..both
                });
                lost = lost.filter(|_| !route.is_widened);
            }
        }
        (moved, lost)
    }

    /// Whether requests of narrowed routes now match no route.
    fn has_more_unrouted(&self) -> bool {
        let narrowed = sum(self.routes.iter().filter(|route| route.is_narrowed));
        if narrowed.before.requests < REQUESTS_MIN {
            return false;
        }
        let all = sum(self.routes.iter().chain([&self.unrouted]));
        let (before, after) = self
            .before_s
            .map_or((all.before.requests, all.after.requests), |seconds| {
                (seconds, self.age_s)
            });
        let usual =
            count_bounds(self.unrouted.before.requests as f64, LEVEL).1 * after as f64 / before.max(1) as f64;
        let lost = count_bounds(self.unrouted.after.requests as f64, LEVEL).0 - UNROUTED_FACTOR * usual;
        lost >= 1.0 && lost > MARGIN.1 * (lost + narrowed.after.requests as f64)
    }
}

struct Rates {
    measure: Measure,
    before: f64,
    /// As many requests of one route would make `before` as certain.
    requests_before: f64,
    after: f64,
    requests: f64,
    failures: u64,
}

impl Rates {
    /// The earlier rates are weighted by today's requests. Otherwise the rate of all routes would rise whenever one with
    /// many errors gets more traffic.
    fn of<'s>(sides: impl Iterator<Item = [&'s Side; 2]>, measure: Measure) -> Rates {
        let (mut requests, mut usual, mut variance, mut failures) = (0.0_f64, 0.0_f64, 0.0_f64, 0_u64);
        for [before, after] in sides {
            let weight = after.requests.max(1) as f64;
            requests += weight;
            usual += weight * before.baseline(measure);
            variance += weight * weight / before.requests as f64;
            failures += after[measure];
        }
        Rates {
            measure,
            before: f64::min(usual / requests, 1.0),
            requests_before: requests * requests / variance,
            after: f64::min(failures as f64 / requests, 1.0),
            requests,
            failures,
        }
    }

    fn margin(&self) -> f64 {
        (self.before * MARGIN.0).clamp(MARGIN.1, MARGIN.2)
    }

    /// So large that few failures count. Clients that hang send no more, so theirs stay few.
    fn is_stark(&self) -> bool {
        let least = match self.measure {
            _ if may_be_stall(self.measure) => SLOW_SHARE,
            Measure::Late(_) => self.margin(),
            _ => 0.5,
        };
        self.after >= self.before + least
    }

    fn has_risen(&self, level: f64) -> bool {
        let by_bounds = self.after > self.before + self.margin()
            && share_bounds(self.after, self.requests, level).0
                > share_bounds(self.before, self.requests_before, level).1 + self.margin();
        let evidence = divergence((self.before, self.requests_before), (self.after, self.requests));
        by_bounds || (self.is_stark() && self.failures >= FAILURES_MIN && evidence > level)
    }

    fn is_suspect(&self, open: u64) -> bool {
        match self.measure {
            Measure::Late(_) => {
                self.is_stark() || (open >= FAILURES_MIN && self.after > self.before + self.margin())
            }
            Measure::ServerErrors | Measure::BrokenBodies => self.is_stark(),
            // Any client can cause the others.
            _ => self.is_stark() && self.failures >= FAILURES_MIN,
        }
    }

    /// The unchanged side was counted also while the other loaded the change, so an incident is a smaller part of it.
    fn is_shared(&self, recent: &Side) -> bool {
        let do_all_wait =
            recent.requests == 0 && self.before > 0.0 && matches!(self.measure, Measure::Late(_));
        do_all_wait || 2.0 * recent.baseline(self.measure).max(self.before) > self.after
    }
}

fn may_be_stall(measure: Measure) -> bool {
    measure == Measure::Abandoned || matches!(measure, Measure::Late(step) if LATE_MS[step] < PATIENCE_MS)
}

pub(super) fn sum<'r>(routes: impl Iterator<Item = &'r RouteCounts>) -> RouteCounts {
    routes.fold(RouteCounts::default(), |sum, route| RouteCounts {
        before: sum.before.plus(route.before),
        after: sum.after.plus(route.after),
        recent: sum.recent.plus(route.recent),
        ..sum
    })
}

/// Whether a failure would have been noticed, and no route has many errors that nothing can be said about.
fn is_enough(used: &[RouteCounts], comparable: &RouteCounts) -> bool {
    let is_unexplained = |route: &RouteCounts| {
        !route.is_new
            && route.before.requests < REQUESTS_MIN
            && route.after[Measure::AllErrors] >= REQUESTS_MIN
    };
    used.iter().chain([comparable]).any(RouteCounts::has_enough) && !used.iter().any(is_unexplained)
}

impl RouteCounts {
    pub(super) fn has_enough(&self) -> bool {
        self.after.requests >= REQUESTS_MIN && (self.is_new || self.before.requests >= REQUESTS_MIN)
    }
}

#[cfg(test)]
mod tests;
