//! If the verdict of a preview is `harmless`, the recent traffic would fare no worse after the change. The oracle is the
//! gateway itself, which serves the same generated callers without and with the change.
//!
//! The public modules generate configurations and changes and run them on a node. They do not depend on the oracle.

pub mod callers;
pub mod changes;
mod comparison;
pub mod configuration;
pub mod destinations;
mod editor;
mod everyday;
mod examples;
pub mod gateway;
mod plugin_configs;
pub mod schemas;
pub mod servers;
mod tally;
mod values;

use callers::{Call, Outcome};
use changes::{Change, Generator};
use comparison::{success, worse};
use configuration::{Configuration, active_check};
use gateway::Gateway;
use schemas::{Schemas, items};
use serde_json::{Value, json};
use servers::Servers;
use std::{
    env,
    sync::{Mutex, MutexGuard},
    thread,
};
use tally::Tally;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    seeds::seeds,
};

/// A round mostly waits for slow backends, so this many seeds run at once. A run without variables has as many seeds.
const THREADS: u64 = 3;
/// Harm counts once it has been repeated this often on fresh nodes.
const CONFIRMATIONS: usize = 2;
/// These findings say what would happen, and so they do not explain an `unknown`.
const CERTAIN_KINDS: [&str; 3] = ["wider_access", "other_route", "newly_routed"];

#[test]
fn the_recent_traffic_fares_no_worse_after_a_harmless_change() {
    let schemas = Schemas::read(&Node::single(&[]));
    let (seeds, tally) = (Mutex::new(seeds(THREADS)), Mutex::new(Tally::default()));
    let next_seed = || seeds.lock().expect("no thread has failed").next();
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                let servers = Servers::start();
                while let Some(seed) = next_seed() {
                    check_seed(seed, &schemas, &servers, &tally);
                }
            });
        }
    });
    let tally = lock(&tally);
    println!("{}", tally.summary(&schemas));
    let subjects = Vec::from_iter(tally.failures.keys());
    let reports = Vec::from_iter(tally.failures.values().cloned());
    assert!(
        subjects.is_empty(),
        "{}\n\nfailures: {subjects:#?}",
        reports.join("\n\n")
    );
    assert!(tally.applied >= 10 * tally.seeds, "too few changes were applied");
    assert!(
        tally.verdicts("harmful") >= 5 * tally.seeds,
        "too few changes were harmful"
    );
    assert!(
        tally.verdicts("unknown") >= tally.seeds,
        "too few changes were unknown"
    );
    assert!(
        tally.successful_calls * 4 >= tally.calls * 3,
        "too little traffic was served"
    );
}

#[test]
fn the_oracle_sees_known_harm_and_none_in_a_change_of_tags() {
    let (schemas, servers) = (Schemas::read(&Node::single(&[])), Servers::start());
    let configuration = Generator::new(1, &schemas, &servers).configuration;
    let calls = callers::generate(1, &servers);
    let gateway = Gateway::start(&configuration, &servers);
    let before = gateway.send_recent_traffic(&calls);
    let patch = |path, body, owner| Change::new("PATCH", path, body, owner);
    let removal = json!({"filters": {"response_headers": {"remove": ["set-cookie"]}}});
    let trial = Trial {
        configuration: &configuration,
        servers: &servers,
        calls: &calls,
    };
    let tags = patch("/services/shop", json!({"tags": ["a"]}), "services");
    assert_eq!(trial.confirmed_harm(&tags), None);
    for (change, harm) in [
        (
            patch("/services/site", json!({"read_timeout": 40}), "services"),
            "/public/stream",
        ),
        (
            patch(
                "/services/site",
                json!({"port": servers.shop.address().port()}),
                "services",
            ),
            "application: site",
        ),
        (
            patch("/services/site", json!({"path": "/v2"}), "services"),
            "x-page",
        ),
        (patch("/routes/public", removal, "routes"), "set-cookie"),
        (
            Change::new("DELETE", "/snis/shop.test", json!({}), "snis"),
            "/secure/page",
        ),
        (
            patch(
                "/upstreams/pool",
                json!({"healthchecks": active_check("/broken")}),
                "upstreams",
            ),
            "gets 503",
        ),
    ] {
        let entity = gateway.apply(&change);
        // On a busy machine, a timer may fire too late for one round.
        eventually(DEADLINE, &format!("{change} is seen to do harm"), || {
            let seen = worse(&calls, &before, &gateway.send_rounds(&calls, 1));
            seen.iter()
                .any(|text| text.contains(harm))
                .then_some(())
                .ok_or(format!("{seen:?}"))
        });
        gateway.undo(&change, &entity);
    }
}

/// All changes are previewed before any is applied, so that each preview judges by the same complete sample.
fn check_seed(seed: u64, schemas: &Schemas, servers: &Servers, tally: &Mutex<Tally>) {
    let mut generator = Generator::new(seed, schemas, servers);
    let configuration = generator.configuration.clone();
    let calls = callers::generate(seed, servers);
    let trial = Trial {
        configuration: &configuration,
        servers,
        calls: &calls,
    };
    let (mut gateway, mut before) = trial.start();
    count_calls(&calls, &before, &mut lock(tally));
    let changes = generator.changes(&configuration.stored(&gateway.node));
    gateway.wait_until_counted(&before);
    let fail = |change: &Change, problem: &str, impact: &Value| {
        let report = format!(
            "{}: {problem}\n  change: {change}\n  preview: {impact}\n  replay: TROOP_PROPERTY_SEED={seed} \
             cargo test -p troop-tests --test it the_recent_traffic_fares_no_worse",
            change.subject()
        );
        lock(tally).failures.entry(change.subject()).or_insert(report);
    };
    let mut harmless = Vec::new();
    for change in &changes {
        let Some(preview) = gateway.preview(change).ok().filter(|preview| !preview.is_empty) else {
            lock(tally).invalid += 1;
            continue;
        };
        let verdict = preview.impact["verdict"].as_str().expect("a verdict");
        lock(tally).count(change, verdict);
        match verdict {
            "harmless" if preview.may_be_applied => harmless.push(change),
            "harmless" => lock(tally).only_previewed += 1,
            "unknown" if !names_what_was_not_checked(&preview.impact) => {
                fail(change, "the verdict is unknown without a reason", &preview.impact);
            }
            _ => {}
        }
    }
    for change in harmless {
        if lock(tally).failures.contains_key(&change.subject()) {
            continue;
        }
        lock(tally).applied += 1;
        let entity = gateway.apply(change);
        // A passive health check ejects a target in one round, and requests fail in the next.
        let rounds = if change.owner == "upstreams" { 2 } else { 1 };
        let harms = worse(&calls, &before, &gateway.send_rounds(&calls, rounds));
        if harms.is_empty() {
            gateway.undo(change, &entity);
            continue;
        }
        // The node is replaced, because an undo leaves ejected targets and exhausted limits behind.
        drop(gateway);
        match trial.confirmed_harm(change) {
            Some((harm, impact)) => {
                fail(change, &harm, &impact);
                if env::var_os("TROOP_PROPERTY_SECONDS").is_none() {
                    return;
                }
            }
            None => {
                let report =
                    format!("TROOP_PROPERTY_SEED={seed} {change} looked harmful only once: {harms:?}");
                lock(tally).unconfirmed.push(report);
            }
        }
        (gateway, before) = trial.start();
    }
}

/// A configuration with its traffic.
struct Trial<'a> {
    configuration: &'a Configuration,
    servers: &'a Servers,
    calls: &'a [Call],
}

impl<'a> Trial<'a> {
    fn start(&self) -> (Gateway<'a>, Vec<Outcome>) {
        let gateway = Gateway::start(self.configuration, self.servers);
        let outcomes = gateway.send_recent_traffic(self.calls);
        (gateway, outcomes)
    }

    /// Returns the harm and the preview if a change is called harmless and does harm every time.
    ///
    /// One fresh node serves the recent traffic and previews the change, and another serves the same traffic with the
    /// change. So neither a busy moment of the machine nor a limit that earlier rounds have used up passes for harm.
    fn confirmed_harm(&self, change: &Change) -> Option<(String, Value)> {
        let mut confirmed = None;
        for _ in 0..CONFIRMATIONS {
            let (unchanged, before) = self.start();
            unchanged.wait_until_counted(&before);
            let impact = unchanged.preview(change).ok()?.impact;
            drop(unchanged);
            let changed = Gateway::start(self.configuration, self.servers);
            changed.apply(change);
            let harms = worse(self.calls, &before, &changed.send_recent_traffic(self.calls));
            let harm = harms.first().filter(|_| impact["verdict"] == "harmless")?;
            confirmed = Some((
                format!("{harm} ({} kinds of requests fare worse)", harms.len()),
                impact,
            ));
        }
        confirmed
    }
}

/// The summary must give a reason after its colon, or a finding must give it.
fn names_what_was_not_checked(impact: &Value) -> bool {
    let reason = impact["summary"]
        .as_str()
        .and_then(|summary| summary.split_once(": "));
    reason.is_some_and(|(_, reason)| reason.split_whitespace().count() >= 3)
        || items(&impact["findings"]).any(|finding| CERTAIN_KINDS.iter().all(|kind| finding["kind"] != *kind))
}

fn count_calls(calls: &[Call], outcomes: &[Outcome], tally: &mut Tally) {
    let has_failed = |call| {
        outcomes
            .iter()
            .any(|outcome| outcome.call == call && success(outcome).is_none())
    };
    tally.seeds += 1;
    tally.calls += calls.len();
    tally.successful_calls += (0..calls.len()).filter(|call| !has_failed(*call)).count();
}

fn lock(tally: &Mutex<Tally>) -> MutexGuard<'_, Tally> {
    tally.lock().expect("no thread has failed")
}
