//! If clients or backends clearly fare worse with a change, a roll-out does not commit it without asking. Harm that lies only
//! in the content of a body, and makes no later request fail, is excepted. The oracle is the record of the test's own clients
//! and backends while the change is in effect for all of them. A new target that refuses connections is never harmless,
//! although retries may hide it from the clients.

mod application;
mod clients;
mod effect;
mod examples;
mod lost_headers;
mod scene;

use crate::harmless_verdicts::{
    changes::{Change, Generator},
    gateway::Gateway,
    schemas::Schemas,
    servers::Servers,
};
use application::Application;
use effect::{Effect, effect};
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use scene::{BASELINE_RUNS, Decision, Disturbance, Scene};
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    thread,
};
use troop_tests::{node::Node, seeds::seeds};

/// A roll-out mostly waits for its stages, so this many seeds run at once. A run without variables has as many seeds.
const THREADS: u64 = 4;

#[derive(Debug, Default)]
struct Tally {
    harmful: BTreeMap<Decision, usize>,
    harmless: BTreeMap<Decision, usize>,
    /// The harmful changes that were committed.
    misses: Vec<String>,
    /// The harmless changes that were asked about or aborted.
    false_alarms: Vec<String>,
}

#[test]
fn a_change_with_which_clients_clearly_fare_worse_is_not_committed() {
    let schemas = Schemas::read(&Node::single(&[]));
    let (seeds, tally) = (Mutex::new(seeds(THREADS)), Mutex::new(Tally::default()));
    let next_seed = || seeds.lock().expect("no thread has failed").next();
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let (application, servers) = Application::start();
                    check_seed(seed, &schemas, (&servers, &application), &tally);
                }
            });
        }
    });
    let tally = lock(&tally);
    println!("{tally:#?}");
    assert!(tally.misses.is_empty(), "{}", tally.misses.join("\n\n"));
    let [harmful, harmless] = [&tally.harmful, &tally.harmless].map(|all| all.values().sum::<usize>());
    assert!(harmful >= 2 && harmless >= 2, "too few changes were rolled out");
    let count = |decision| tally.harmless.get(&decision).copied().unwrap_or(0);
    let is_smooth = count(Decision::Aborted) * 100 < harmless && count(Decision::Asked) * 20 < harmless;
    assert!(is_smooth, "{}", tally.false_alarms.join("\n\n"));
}

/// Rolls out one harmful and one harmless change. A surprising decision counts only if a longer record confirms the effect.
#[allow(clippy::print_stdout, reason = "a long run shows each failure as it is found")]
fn check_seed(
    seed: u64,
    schemas: &Schemas,
    (servers, application): (&Servers, &Application),
    tally: &Mutex<Tally>,
) {
    let random = &mut StdRng::seed_from_u64(seed);
    let mut generator = Generator::new(seed, schemas, servers);
    let configuration = generator.configuration.clone();
    let (scene, mut gateway, before) = Scene::start(&configuration, servers, application);
    let mut changes = generator.changes(&configuration.stored(&gateway.node));
    changes.shuffle(random);
    // A roll-out asks about whatever the preview calls harmful, so the other changes are the interesting ones.
    let mut is_interesting = |gateway: &Gateway<'_>, change: &Change| {
        let preview = gateway.preview(change).ok();
        let preview = preview.filter(|preview| preview.may_be_applied && !preview.is_empty);
        preview.is_some_and(|preview| preview.impact["verdict"] == "unknown" || random.random_bool(0.1))
    };
    let (mut harmful, mut harmless) = (None, None);
    for change in &changes {
        if !is_interesting(&gateway, change) {
            continue;
        }
        let entity = gateway.apply(change);
        let seen = effect(&before, &scene.clients(&gateway).record(2));
        if seen == Effect::None {
            let is_dead_target = change.body["target"] == servers.closed.to_string();
            harmless = harmless.or((!is_dead_target).then_some(change));
            gateway.undo(change, &entity);
        } else {
            harmful = harmful.or(matches!(seen, Effect::Clear(_)).then_some(change));
            // An undo would leave ejected targets and exhausted limits behind.
            gateway = scene.gateway();
            scene.clients(&gateway).record(1);
        }
        if harmful.and(harmless).is_some() {
            break;
        }
    }
    drop(gateway);
    let report = |change: &Change, text: String| {
        let report = format!("TROOP_PROPERTY_SEED={seed} {change}: {text}");
        println!("{report}");
        report
    };
    if let Some(change) = harmful
        && let Some((decision, guard, _)) = scene.roll_out(change, Disturbance::None)
    {
        let confirmed = (decision == Decision::Committed).then(|| scene.effect_of(change, BASELINE_RUNS));
        if let Some(Effect::Clear(harm)) = &confirmed {
            lock(tally)
                .misses
                .push(report(change, format!("{harm}, but: {guard}")));
        }
        if matches!(confirmed, None | Some(Effect::Clear(_))) {
            *lock(tally).harmful.entry(decision).or_default() += 1;
        }
    }
    let disturbances = [Disturbance::None, Disturbance::Incident, Disturbance::Scanner];
    let disturbance = *disturbances.choose(random).expect("a disturbance");
    if let Some(change) = harmless
        && let Some((decision, guard, runs)) = scene.roll_out(change, disturbance)
    {
        if decision >= Decision::Asked {
            let has_harmed_scanner = disturbance == Disturbance::Scanner && scene.fails_the_scanner(change);
            // More requests then meet the dead target. Retries hide that from the clients, but the roll-out is right to ask.
            let meets_dead_target = configuration.has_dead_target
                && change.owner == "targets"
                && guard["reason"].to_string().contains("after a failed connection");
            if has_harmed_scanner
                || meets_dead_target
                || scene.effect_of(change, runs.min(10 * BASELINE_RUNS)) != Effect::None
            {
                return;
            }
            let text = format!("harmless with the disturbance {disturbance:?}, but: {guard}");
            lock(tally).false_alarms.push(report(change, text));
        }
        *lock(tally).harmless.entry(decision).or_default() += 1;
    }
}

fn lock(tally: &Mutex<Tally>) -> MutexGuard<'_, Tally> {
    tally.lock().expect("no thread has failed")
}
