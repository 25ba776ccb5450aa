//! Chooses among the targets of a plugin instance, based on statistics that this node has collected since the instance
//! was last changed. The balancer is lock-free, so two workers may decide on the same figures; this evens out over
//! time. The caller passes in the current time.

use super::balancer_options::{Algorithm, BalancerOptions};
use siphasher::sip::SipHasher13;
use std::{
    hash::Hasher,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use troop_plugin_api::UpstreamFailure;
use troop_plugins_shared::usage::ModelCall;
use troop_stdx::clock::MonotonicTime;

/// With `lowest-latency`, one in this many calls is assigned by round-robin, to notice a target that has become faster.
const PROBE_INTERVAL: u64 = 20;

/// The longest time for which a target's `Retry-After` is obeyed. Providers' rate limits are per minute, so a longer
/// value may be wrong. If it is right, the cap costs one failed call per period.
const AVOIDED_MAX: Duration = Duration::from_secs(300);

pub(super) struct Balancer {
    pub options: BalancerOptions,
    targets: Vec<TargetState>,
    picks: AtomicU64,
}

#[derive(Default)]
struct TargetState {
    weight: u32,
    identity: String,
    /// The current weight in nginx's smooth weighted round-robin.
    credit: AtomicI64,
    active: Arc<AtomicU64>,
    /// The target's average latency in µs, or its accumulated usage, depending on the algorithm. It is 0 before the
    /// first call.
    score: AtomicU64,
    fails: AtomicU64,
    fails_since_ms: AtomicU64,
    avoided_until_ms: AtomicU64,
}

/// A call in progress. It counts as an active connection of its target until it ends or is dropped.
pub(super) struct ActiveCall {
    active: Arc<AtomicU64>,
    has_ended: AtomicBool,
}

impl ActiveCall {
    pub fn end(&self) {
        if !self.has_ended.swap(true, Relaxed) {
            self.active.fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for ActiveCall {
    fn drop(&mut self) {
        self.end();
    }
}

impl Balancer {
    /// `targets` yields the weight of each target and the string that identifies it for consistent hashing.
    pub fn new(options: BalancerOptions, targets: impl Iterator<Item = (u32, String)>) -> Self {
        let state = |(weight, identity)| TargetState {
            weight,
            identity,
            ..TargetState::default()
        };
        Balancer {
            options,
            targets: targets.map(state).collect(),
            picks: AtomicU64::new(0),
        }
    }

    /// Picks one of the `candidates`. A target that is being avoided after failures is picked only if all candidates
    /// are being avoided.
    pub fn pick(&self, candidates: &[usize], hashed: Option<&[u8]>, now: MonotonicTime) -> Option<usize> {
        let is_avoided =
            |target: &TargetState| f64::from(target.avoided_until_ms.load(Relaxed) > now.as_ms());
        let available = self.lowest(candidates, is_avoided);
        let weight = |target: &TargetState| f64::from(target.weight);
        let score = |target: &TargetState| target.score.load(Relaxed) as f64;
        let is_probe = self.picks.fetch_add(1, Relaxed) % PROBE_INTERVAL == PROBE_INTERVAL - 1;
        let best = match (self.options.algorithm, hashed) {
            (Algorithm::RoundRobin, _) | (Algorithm::ConsistentHashing, None) => available,
            (Algorithm::LowestLatency, _) if is_probe => available,
            (Algorithm::Priority, _) => self.lowest(&available, |target| -weight(target)),
            (Algorithm::ConsistentHashing, Some(value)) => {
                self.lowest(&available, |target| target.distance(value))
            }
            (Algorithm::LeastConnections, _) => self.lowest(&available, |target| {
                target.active.load(Relaxed) as f64 / weight(target)
            }),
            (Algorithm::LowestLatency, _) => self.lowest(&available, score),
            (Algorithm::LowestUsage, _) => self.lowest(&available, |target| score(target) / weight(target)),
        };
        self.round_robin(&best)
    }

    fn lowest(&self, among: &[usize], rank: impl Fn(&TargetState) -> f64) -> Vec<usize> {
        let ranks: Vec<f64> = among.iter().map(|at| rank(&self.targets[*at])).collect();
        let least = ranks.iter().copied().fold(f64::INFINITY, f64::min);
        let ranked = among.iter().zip(ranks);
        ranked
            .filter(|(_, rank)| *rank <= least)
            .map(|(at, _)| *at)
            .collect()
    }

    fn round_robin(&self, among: &[usize]) -> Option<usize> {
        let weight = |at: usize| i64::from(self.targets[at].weight);
        let credited = |at: &usize| {
            (
                -self.targets[*at].credit.fetch_add(weight(*at), Relaxed) - weight(*at),
                *at,
            )
        };
        let (_, chosen) = among.iter().map(credited).min()?;
        let total = among.iter().copied().map(weight).sum();
        self.targets[chosen].credit.fetch_sub(total, Relaxed);
        Some(chosen)
    }

    pub fn begin(&self, target: usize) -> ActiveCall {
        let active = &self.targets[target].active;
        active.fetch_add(1, Relaxed);
        ActiveCall {
            active: Arc::clone(active),
            has_ended: AtomicBool::new(false),
        }
    }

    pub fn served(&self, target: usize, call: &ModelCall) {
        let (options, target) = (&self.options, &self.targets[target]);
        if options.algorithm == Algorithm::LowestLatency {
            let tokens = if options.latency_strategy == "e2e" {
                1
            } else {
                call.completion_tokens
            };
            return target.add_latency(call.latency_ms.saturating_mul(1_000) / tokens.max(1));
        }
        let used = match options.tokens_count_strategy.as_str() {
            "prompt-tokens" => call.prompt_tokens,
            "completion-tokens" => call.completion_tokens,
            "cost" => (call.cost * 1e9) as u64,
            _ => call.prompt_tokens.saturating_add(call.completion_tokens),
        };
        target.score.fetch_add(used.max(1), Relaxed);
    }

    pub fn is_avoided(&self, target: usize, now: MonotonicTime) -> bool {
        self.targets[target].avoided_until_ms.load(Relaxed) > now.as_ms()
    }

    /// Avoids a target for the time that it requested with `Retry-After`, but at most for `AVOIDED_MAX`.
    pub fn avoid(&self, target: usize, wait: Duration, now: MonotonicTime) {
        let until_ms = now.as_ms() + wait.min(AVOIDED_MAX).as_millis() as u64;
        self.targets[target].avoided_until_ms.fetch_max(until_ms, Relaxed);
    }

    pub fn failed(&self, target: usize, failure: UpstreamFailure, now: MonotonicTime) {
        // These statuses are the client's fault, so they do not count against the target.
        if matches!(failure, UpstreamFailure::Status(400 | 413 | 422)) {
            return;
        }
        let (options, target) = (&self.options, &self.targets[target]);
        // Penalize the target, so that a target that always fails does not look like the fastest or the least used.
        if options.algorithm == Algorithm::LowestLatency {
            target.add_latency(options.read_timeout.saturating_mul(1_000));
        } else {
            let share = |other: &TargetState| other.score.load(Relaxed) / u64::from(other.weight);
            let most = self.targets.iter().map(share).max().unwrap_or_default();
            target
                .score
                .store((most + 1).saturating_mul(target.weight.into()), Relaxed);
        }
        if options.max_fails == 0 || !options.counts(failure) {
            return;
        }
        if now.as_ms().abs_diff(target.fails_since_ms.load(Relaxed)) > options.fail_timeout {
            target.fails_since_ms.store(now.as_ms(), Relaxed);
            target.fails.store(0, Relaxed);
        }
        if target.fails.fetch_add(1, Relaxed) + 1 >= options.max_fails {
            target
                .avoided_until_ms
                .fetch_max(now.as_ms() + options.fail_timeout, Relaxed);
        }
    }
}

impl TargetState {
    /// Returns the target's rank for `value` in weighted rendezvous hashing. When a target is removed, only the values
    /// that mapped to it move.
    fn distance(&self, value: &[u8]) -> f64 {
        let mut hasher = SipHasher13::new();
        hasher.write(self.identity.as_bytes());
        hasher.write(&[0xff]);
        hasher.write(value);
        let share = ((hasher.finish() >> 11) + 1) as f64 / (1_u64 << 53) as f64;
        -share.ln() / f64::from(self.weight)
    }

    /// Updates the moving average of the latency. The latest call has a weight of one half, because probes are rare and
    /// a few of them must outweigh a failure.
    fn add_latency(&self, latency_us: u64) {
        let average = match self.score.load(Relaxed) {
            0 => latency_us,
            average => average.midpoint(latency_us),
        };
        self.score.store(average.max(1), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFUSED: UpstreamFailure = UpstreamFailure::Error { was_sent: false };
    const NOW: MonotonicTime = MonotonicTime::from_ms(1_000_000);

    fn balancer(algorithm: Algorithm, weights: &[u32]) -> Balancer {
        let options = BalancerOptions {
            algorithm,
            max_fails: 2,
            fail_timeout: 1_000,
            read_timeout: 60_000,
            ..BalancerOptions::default()
        };
        let targets = weights.iter().enumerate();
        Balancer::new(options, targets.map(|(at, weight)| (*weight, at.to_string())))
    }

    /// Returns how often each of three targets is picked. `then` is called with each picked target.
    fn shares(balancer: &Balancer, picks: usize, mut then: impl FnMut(usize)) -> [usize; 3] {
        let mut shares = [0; 3];
        for _ in 0..picks {
            let picked = balancer.pick(&[0, 1, 2], None, NOW).unwrap_or(usize::MAX);
            shares[picked] += 1;
            then(picked);
        }
        shares
    }

    fn call(latency_ms: u64, completion_tokens: u64) -> ModelCall {
        ModelCall {
            latency_ms,
            completion_tokens,
            ..ModelCall::default()
        }
    }

    #[test]
    fn weights_are_shares_or_ranks() {
        assert_eq!(
            shares(&balancer(Algorithm::RoundRobin, &[70, 25, 5]), 20, drop),
            [14, 5, 1]
        );
        assert_eq!(
            shares(&balancer(Algorithm::Priority, &[70, 25, 70]), 20, drop),
            [10, 0, 10]
        );
    }

    #[test]
    fn a_target_that_fails_too_often_is_avoided_for_a_while_unless_it_is_the_last() {
        let balancer = balancer(Algorithm::Priority, &[2, 1]);
        let pick = |candidates: &[usize], after_ms| balancer.pick(candidates, None, NOW.plus_ms(after_ms));
        balancer.failed(0, REFUSED, MonotonicTime::from_ms(NOW.as_ms() - 1_001));
        balancer.failed(0, REFUSED, NOW);
        balancer.failed(0, UpstreamFailure::Status(500), NOW);
        assert_eq!(pick(&[0, 1], 0), Some(0));
        balancer.failed(0, REFUSED, NOW);
        assert_eq!(
            [pick(&[0, 1], 999), pick(&[0], 999), pick(&[0, 1], 1_000)],
            [1, 0, 0].map(Some)
        );
    }

    #[test]
    fn hashing_follows_the_weights_and_moves_only_the_values_of_a_missing_target() {
        let (balancer, mut shares) = (balancer(Algorithm::ConsistentHashing, &[2, 1, 1]), [0; 3]);
        for value in 0..4_000_u32 {
            let pick = |candidates: &[usize]| {
                balancer
                    .pick(candidates, Some(&value.to_le_bytes()), NOW)
                    .unwrap()
            };
            let picked = pick(&[0, 1, 2]);
            shares[picked] += 1;
            assert!(picked == 2 || pick(&[0, 1]) == picked);
        }
        assert!(
            (1_900..2_100).contains(&shares[0]) && (900..1_100).contains(&shares[1]),
            "{shares:?}"
        );
    }

    #[test]
    fn open_calls_are_spread_by_weight() {
        let (balancer, mut open) = (balancer(Algorithm::LeastConnections, &[2, 1, 1]), Vec::new());
        assert_eq!(
            shares(&balancer, 8, |at| open.push((at, balancer.begin(at)))),
            [4, 2, 2]
        );
        open.retain(|(at, _)| *at != 1);
        assert_eq!(shares(&balancer, 3, drop), [0, 3, 0]);
    }

    #[test]
    fn the_fastest_target_gets_nearly_all_and_a_broken_one_does_not_look_fast() {
        let balancer = balancer(Algorithm::LowestLatency, &[1, 1, 1]);
        let shares = shares(&balancer, 200, |at| match at {
            0 => balancer.failed(0, UpstreamFailure::Status(401), NOW),
            1 => balancer.served(1, &call(100, 1)),
            _ => balancer.served(2, &call(500, 50)),
        });
        assert!(shares[2] >= 185 && shares[0] > 1 && shares[1] > 1, "{shares:?}");
    }

    #[test]
    fn usage_is_evened_out() {
        let balancer = balancer(Algorithm::LowestUsage, &[1, 1, 1]);
        let used = |at: usize| balancer.served(at, &call(1, [10, 20, 40][at]));
        assert_eq!(shares(&balancer, 70, used), [40, 20, 10]);
    }
}
