//! The promises of a roll-out, for generated pairs of traffic and change:
//!
//! * A change that causes ten failures of a kind that did not occur before is never committed or kept unasked. Neither is a
//!   change that takes half of the successes of a route that has 20 of them in a minute.
//! * A change that makes 60 responses ten times slower in its stages is not committed unasked.
//! * Fewer than 1 % of the harmless changes are aborted, and fewer than 3 % wait for a confirmation. A change may wait if the
//!   preview calls it harmful, or if its routes have some traffic but less than 30 successes a minute.
//!
//! `JUDGE_SEEDS=FIRST..END` runs other pairs, and a failure names the seeds.

mod changes;
mod examples;
mod fleet;
mod proxy;
mod run;
mod traffic;
mod truth;

use changes::{APPLICATIONS, KINDS, changed, changed_routes, document, prepared};
use proxy::{Proxy, World};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use run::Run;
use serde_json::Value;
use std::ops::Range;
use traffic::Traffic;
use truth::Truth;

const SEEDS: Range<u64> = 0..120;
const FAILURES_MIN: usize = 10;
const SUCCESSES_MIN: u64 = 20;
const SLOWED_MIN: usize = 60;
const ENOUGH_TRAFFIC: u64 = 30;
/// The leader cannot know of the failures of these last seconds.
const LAG_S: i64 = 3;

struct Pair {
    nodes: usize,
    application: &'static str,
    kind: &'static str,
    stage_s: u64,
    documents: [Value; 2],
    traffic: Traffic,
}

#[derive(Debug, Default)]
struct Rates {
    /// The changes that would cause ten new failures in their first minute on all nodes, or halve the successes of a route.
    harmful: usize,
    /// The harmful changes that leave every route more than half of its successes.
    partial: usize,
    harmless: usize,
    /// The harmless changes that wait, and may do so.
    excused: usize,
    /// The number of harmless changes that were kept, and the seconds that their roll-outs took in all.
    kept: (usize, i64),
    /// The changes that break the first promise.
    stayed: Vec<String>,
    /// The other harmful changes that stay. They have caused fewer than ten failures by the end of their roll-outs.
    missed: Vec<String>,
    aborted: Vec<String>,
    waiting: Vec<String>,
}

#[tokio::test(start_paused = true)]
#[allow(clippy::print_stdout, reason = "the rates are a result of the test")]
async fn no_change_that_causes_new_failures_stays_unasked_and_harmless_ones_are_committed() {
    let seeds = std::env::var("JUDGE_SEEDS").map_or(SEEDS, |text| {
        let (first, end) = text.split_once("..").expect("JUDGE_SEEDS is FIRST..END");
        first.parse().unwrap()..end.parse().unwrap()
    });
    let mut rates = Rates::default();
    for seed in seeds.clone() {
        rates.add(seed).await;
    }
    println!("{rates:#?}");
    assert!(rates.partial * 12 > seeds.count() && rates.harmless > rates.harmful);
    assert!(rates.stayed.is_empty(), "{:#?}", rates.stayed);
    assert!(rates.missed.len() * 50 < rates.harmful, "{:#?}", rates.missed);
    assert!(rates.aborted.len() * 100 < rates.harmless, "{:#?}", rates.aborted);
    assert!(
        rates.waiting.len() * 100 < 3 * rates.harmless,
        "{:#?}",
        rates.waiting
    );
}

impl Rates {
    async fn add(&mut self, seed: u64) {
        let pair = Pair::generate(seed);
        let mut run = Run::start(pair.nodes, &pair.documents[0], pair.traffic.clone()).await;
        let Some(rollout) = run
            .try_change(&pair.documents[1], &format!("rollout={}s", pair.stage_s))
            .await
        else {
            return;
        };
        let asks = |guard: &Value| guard["rollout"]["needs_confirmation"] == true;
        let is_committed = |guard: &Value| guard["rollout"]["committed_revision"].is_u64();
        let staged = run
            .until(rollout, |guard| asks(guard) || is_committed(guard))
            .await;
        let is_committed_wrongly = is_committed(&staged)
            && (run.truth.new_failures(run.second - LAG_S) >= FAILURES_MIN || run.truth.slowed >= SLOWED_MIN);
        let guard = run.until(rollout, asks).await;
        let Pair {
            nodes,
            application,
            kind,
            ..
        } = pair;
        let (second, reason) = (run.second, guard["reason"].as_str().unwrap());
        let case =
            format!("seed {seed}, {kind} of {application} on {nodes} nodes, after {second} s: {reason}");
        let (state, first_minute) = (guard["state"].as_str().unwrap(), pair.first_minute());
        let stays = matches!(state, "passed" | "inconclusive");
        let takes_half = first_minute.takes_half(SUCCESSES_MIN);
        let is_harmful = takes_half || first_minute.new_failures(i64::MAX) >= FAILURES_MIN;
        self.harmful += usize::from(is_harmful);
        self.partial += usize::from(is_harmful && !takes_half);
        if is_committed_wrongly
            || (stays && (takes_half || run.truth.new_failures(second - LAG_S) >= FAILURES_MIN))
        {
            self.stayed.push(case);
        } else if stays && is_harmful {
            self.missed.push(case);
        } else if first_minute.is_harmless() && run.truth.is_harmless() {
            self.harmless += 1;
            let routes = changed_routes(&pair.documents);
            let successes: u64 = routes.iter().filter_map(|id| first_minute.kept.get(id)).sum();
            let is_quiet = successes < ENOUGH_TRAFFIC && !kind.ends_with("idle route");
            match state {
                _ if stays => self.kept = (self.kept.0 + 1, self.kept.1 + second),
                "pending" if is_quiet || guard["rollout"]["findings"].is_array() => self.excused += 1,
                "pending" => self.waiting.push(case),
                _ => self.aborted.push(case),
            }
        }
    }
}

impl Pair {
    fn generate(seed: u64) -> Pair {
        let random = &mut SmallRng::seed_from_u64(seed);
        let nodes = *[1, 3, 3, 5].choose(random).unwrap();
        let at = *[0, 0, 0, 0, 1, 2, 3].choose(random).unwrap();
        let (application, kind) = (APPLICATIONS[at], KINDS[seed as usize % KINDS.len()]);
        let traffic = Traffic::generate(random, nodes, application);
        let old = prepared(
            document(random.random_bool(0.6), random.random_bool(0.3)),
            kind,
            at,
        );
        let new = changed(old.clone(), kind, (at, traffic.rate_of(application)), random);
        let stage_s = *[10, 20].choose(random).unwrap();
        Pair {
            nodes,
            application,
            kind,
            stage_s,
            documents: [old, new],
            traffic,
        }
    }

    /// What the change would do in its first minute on all nodes, whatever the judge decides.
    fn first_minute(&self) -> Truth {
        let proxies = self.documents.each_ref().map(Proxy::of);
        let (mut truth, mut worlds) = (Truth::default(), <[World; 2]>::default());
        for second in 0..60 {
            worlds
                .iter_mut()
                .for_each(|world| self.traffic.set_second(world, second));
            for request in self.traffic.requests_at(second) {
                let [old, new] = [0, 1].map(|side| proxies[side].respond(&request, &mut worlds[side]));
                truth.add(&old, Some(&new), second);
            }
        }
        truth
    }
}
