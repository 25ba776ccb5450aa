//! Works out what one counter of a rate limit would have refused, from the times at which its requests were counted. Counts
//! older than half a minute are known only by slices of time, so the result is an estimate with a certain upper bound.

use troop_traffic::{Burst, LOAD_WINDOW_S};

/// Requests that have come for this many seconds have a rate. A shorter burst is spread over the whole ten minutes.
const STEADY_S: u64 = 3;
/// A caller counts as still sending if its last request is at most this old. An edge's counts take up to two seconds.
const ACTIVE_S: u64 = 3;

/// The requests that one counter would have seen.
#[derive(Clone, Default)]
pub(crate) struct Counter {
    /// The requests that it counts for certain.
    pub(crate) certain: Vec<Burst>,
    /// Further requests, any number of which it may count.
    pub(crate) possible: Vec<Burst>,
}

/// The number of requests per window if a caller goes on as it has.
#[derive(Clone, Copy)]
pub(crate) struct Projection {
    pub(crate) requests: f64,
    /// Whether the requests have a rate and are still coming.
    pub(crate) is_steady: bool,
}

impl Counter {
    pub(crate) fn requests(&self) -> u64 {
        self.certain.iter().map(|burst| burst.requests).sum()
    }

    /// Estimates how many of the certain requests exceed `limit`, in windows that begin with the first request.
    pub(crate) fn refused(&self, limit: u64, window_s: u64) -> u64 {
        let (mut refused, mut open) = (0, None::<(u64, u64)>);
        for burst in oldest_first(&self.certain) {
            if burst.width_s > window_s {
                let admitted = limit.saturating_mul(burst.width_s.div_ceil(window_s));
                refused += burst
                    .requests
                    .saturating_sub(admitted)
                    .max(burst.peak.saturating_sub(limit));
                continue;
            }
            let (began, counted) = open
                .filter(|(began, _)| began - burst.age_s < window_s)
                .unwrap_or((burst.age_s, 0));
            refused += (counted + burst.requests).saturating_sub(limit.max(counted));
            open = Some((began, counted + burst.requests));
        }
        refused
    }

    /// Returns the most requests that the counter can have had in any window, wherever that window begins.
    pub(crate) fn most(&self, window_s: u64) -> u64 {
        let all = oldest_first(self.certain.iter().chain(&self.possible));
        let end = |burst: &Burst| (burst.age_s + 1).saturating_sub(burst.width_s);
        let (mut most, mut fastest) = (0, 0);
        for (at, last) in all.iter().enumerate() {
            // A window that ends within `last` reaches back into every burst that ended less than a window before it began.
            let near = all[..=at]
                .iter()
                .filter(|burst| end(burst) <= last.age_s.saturating_add(window_s));
            most = most.max(near.clone().map(|burst| burst.requests).sum::<u64>());
            fastest = fastest.max(
                near.filter(|burst| end(burst) <= last.age_s)
                    .map(|burst| burst.peak)
                    .sum::<u64>(),
            );
        }
        most.min(fastest.saturating_mul(window_s.saturating_add(1)))
    }

    /// Projects the certain requests, or with `counts_all` all requests, onto a window that is longer than they have lasted.
    pub(crate) fn projected(&self, window_s: u64, counts_all: bool) -> Option<Projection> {
        let all = oldest_first(
            self.certain
                .iter()
                .chain(self.possible.iter().filter(|_| counts_all)),
        );
        let (first, last) = (all.first()?, all.last()?);
        let ended_s = (last.age_s + 1).saturating_sub(last.width_s);
        let lasted_s = first.age_s + 1 - ended_s.min(first.age_s);
        let mut ages = Vec::from_iter(all.iter().map(|burst| burst.age_s));
        ages.dedup();
        let has_rate = ages.len() as u64 > STEADY_S;
        let is_steady = has_rate && ended_s <= ACTIVE_S;
        let span_s = if is_steady {
            lasted_s
        } else {
            (first.age_s + 1).max(LOAD_WINDOW_S)
        };
        let requests: u64 = all.iter().map(|burst| burst.requests).sum();
        (span_s < window_s).then(|| Projection {
            requests: requests as f64 * window_s as f64 / span_s as f64,
            is_steady,
        })
    }
}

/// Sorts the bursts, and adds up those of the same slice of time.
fn oldest_first<'b>(bursts: impl IntoIterator<Item = &'b Burst>) -> Vec<Burst> {
    let mut all = Vec::from_iter(bursts.into_iter().copied());
    all.sort_unstable_by_key(|burst| std::cmp::Reverse((burst.age_s, burst.width_s)));
    all.dedup_by(|later, first| {
        let is_same = (later.age_s, later.width_s) == (first.age_s, first.width_s);
        if is_same {
            first.requests += later.requests;
            // The peaks of two routes or nodes may have come in the same second.
            first.peak += later.peak;
        }
        is_same
    });
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    /// Counts requests as the nodes do: by the second at first, and by ten seconds after half a minute.
    fn counter(ages_ms: &[u64]) -> Counter {
        let in_second = |second: u64| ages_ms.iter().filter(|age| *age / 1_000 == second).count() as u64;
        let slices = (0..30)
            .map(|age| (age, 1))
            .chain((39..200).step_by(10).map(|age| (age, 10)));
        let bursts = slices.map(|(age_s, width_s): (u64, u64)| {
            let seconds = (age_s + 1 - width_s..=age_s).map(in_second);
            Burst {
                age_s,
                width_s,
                requests: seconds.clone().sum(),
                peak: seconds.max().unwrap(),
            }
        });
        Counter {
            certain: bursts.filter(|burst| burst.requests > 0).collect(),
            possible: Vec::new(),
        }
    }

    #[test]
    fn no_window_has_more_requests_than_the_bound_and_only_a_real_excess_is_refused() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut exceeded = 0;
        for _ in 0..300 {
            let (begin, length) = (rng.random_range(0..100_000), rng.random_range(1..90_000));
            let ages: Vec<u64> = (0..rng.random_range(1..200))
                .map(|_| begin + rng.random_range(0..length))
                .collect();
            let window_s = [1, 5, 60, 3_600][rng.random_range(0..4)];
            let within = |from: &u64, span_s: u64| {
                ages.iter()
                    .filter(|age| (*from..from + span_s * 1_000).contains(age))
                    .count() as u64
            };
            let most = |span_s: u64| ages.iter().map(|from| within(from, span_s)).max().unwrap();
            let counter = counter(&ages);
            assert!(counter.most(window_s) >= most(window_s), "{window_s} {ages:?}");
            let limit = rng.random_range(1..60);
            if counter.refused(limit, window_s) > 0 {
                exceeded += 1;
                // A slice that begins within a window is counted whole.
                assert!(
                    most(window_s + if window_s < 10 { 0 } else { 9 }) > limit,
                    "{limit} {window_s} {ages:?}"
                );
            }
        }
        assert!((50..250).contains(&exceeded), "{exceeded}");
    }

    #[test]
    fn a_steady_rate_is_projected_and_a_burst_is_spread_over_ten_minutes() {
        let steady = counter(&Vec::from_iter((0..100).map(|n| n * 100)))
            .projected(3_600, false)
            .unwrap();
        assert!(steady.is_steady && steady.requests == 36_000.0);
        let burst = counter(&[500; 100]);
        assert_eq!(
            burst
                .projected(3_600, false)
                .map(|one| (one.requests, one.is_steady)),
            Some((600.0, false))
        );
        assert!(burst.projected(60, false).is_none());
    }
}
