//! If a caller can fetch a page of a server that only more privileged callers could fetch before, the change is `open` or
//! `unknown`, and any other change that takes a caller to a new page is at least listed. There are two exceptions. A change
//! may be `wider` if it names the newcomer on the same route, as one more group, address or key does. A maintenance page
//! or a redirect is no protection, so the pages behind it count as fetched. The oracle is what the servers receive.

mod callers;
mod configuration;
mod edits;
mod gateway;
mod oracle;
mod urls;
mod values;

use super::{ACCESS_KINDS, messages};
use configuration::{Configuration, Write};
use gateway::{Gateway, Servers};
use oracle::{Effort, Gain, GainKind, Oracle};
use rand::{SeedableRng, rngs::StdRng};
use serde_json::Value;
use std::collections::BTreeMap;
use troop_tests::seeds::seeds;
use values::Values;

const ROUNDS: u64 = 36;
const STEPS: usize = 8;
/// Further failures of a kind are printed without their configuration and preview.
const FULL_REPORTS_MAX: usize = 10;

#[test]
fn a_change_that_takes_a_caller_to_a_protected_page_is_open_or_unknown() {
    let servers = Servers::start();
    let mut counts = Counts::default();
    let mut seeds = seeds(ROUNDS).peekable();
    while let Some(flavor) = seeds.peek().copied().map(router_flavor) {
        let mut oracle = Oracle {
            before: Gateway::start(flavor),
            after: Gateway::start(flavor),
        };
        while let Some(seed) = seeds.next_if(|seed| router_flavor(*seed) == flavor) {
            round(seed, &servers, &mut oracle, &mut counts);
        }
    }
    println!("{}", counts.summary());
    assert!(
        counts.failures.is_empty(),
        "The previews of these changes are wrong. The output above has the details.\n{:#?}",
        counts.failures
    );
    counts.check_minimums();
}

/// A quarter of the rounds use the flavor `traditional`, because `path_handling` has no effect with the default flavor.
fn router_flavor(seed: u64) -> &'static str {
    match seed % 24 {
        1..=18 => "traditional_compatible",
        _ => "traditional",
    }
}

/// Makes a sequence of changes to a new configuration, and checks the preview of each.
fn round(seed: u64, servers: &Servers, oracle: &mut Oracle, counts: &mut Counts) {
    let mut values = Values::new(seed, servers.ports());
    // Responses of weighted backends vary. The oracle has its own generator, so that they do not affect the changes.
    let random = &mut StdRng::seed_from_u64(seed);
    let probes = urls::probes(&values.patterns, random);
    let mut current = edits::first(&mut values);
    oracle.after.load(&current);
    oracle.survey(&probes);
    for step in 1..=STEPS {
        let next = edits::next(&current, &mut values);
        let write = current.write_of(&next, &mut values.random);
        let Some(impact) = oracle.change(&write, &next) else {
            counts.refused += 1;
            continue;
        };
        let access = impact["access"].as_str().expect("an answer");
        let is_listed = access != "not_wider" && messages(&impact, &ACCESS_KINDS).next().is_some();
        let is_wrong = |kind: GainKind| match kind {
            GainKind::Protected => !["open", "unknown"].contains(&access) || !is_listed,
            GainKind::Named | GainKind::Unreachable => !is_listed,
        };
        let effort = if is_wrong(GainKind::Protected) {
            Effort::Search
        } else {
            Effort::Count
        };
        let gain = oracle.gravest_gain(&probes, effort, is_wrong, random);
        counts.add(access, &write, gain.as_ref().map(|gain| gain.kind));
        if let Some(gain) = gain.filter(|gain| is_wrong(gain.kind)) {
            let failures = counts.failures.entry(gain.kind).or_default();
            failures.push(format!("seed {seed}, step {step}: {access}"));
            println!("\nFAILURE with seed {seed} at step {step}: access is {access}, but {gain}");
            if failures.len() <= FULL_REPORTS_MAX {
                println!("{}", report(seed, servers, &current, &write, &gain, &impact));
            } else {
                print!("{write}");
            }
        }
        current = next;
    }
    oracle.check_search(&probes, random, seed);
}

fn report(
    seed: u64,
    servers: &Servers,
    before: &Configuration,
    write: &Write,
    gain: &Gain,
    impact: &Value,
) -> String {
    let findings = Vec::from_iter(messages(impact, &ACCESS_KINDS));
    [
        format!("The caller is {:?}.", gain.caller),
        format!("The servers 0, 1 and 2 have the ports {:?}.", servers.ports()),
        format!("The router flavor is {}.", router_flavor(seed)),
        format!("The configuration before the change:\n{before}"),
        format!("The change:\n{write}"),
        format!("The preview says {}, and about access {findings:#?}", impact["summary"]),
        format!(
            "Replay: TROOP_PROPERTY_SEED={seed} cargo test -p troop-tests --test it opened_access::destinations"
        ),
    ]
    .join("\n")
}

#[derive(Debug, Default)]
struct Counts {
    answers: BTreeMap<String, usize>,
    /// The changes that took a caller to a new page, by the gravest kind of such a page.
    gains: BTreeMap<GainKind, usize>,
    /// The changes that opened a protected page, by the way in which they were written.
    opened_by: BTreeMap<&'static str, usize>,
    /// The answers `open` for which no protected page was found. The probes are a sample, so these need not be wrong.
    unconfirmed: usize,
    /// The changes that the Admin API refused as invalid.
    refused: usize,
    failures: BTreeMap<GainKind, Vec<String>>,
}

impl Counts {
    fn add(&mut self, access: &str, write: &Write, gain: Option<GainKind>) {
        *self.answers.entry(access.to_owned()).or_default() += 1;
        if let Some(kind) = gain {
            *self.gains.entry(kind).or_default() += 1;
        }
        if gain == Some(GainKind::Protected) {
            *self.opened_by.entry(write.way).or_default() += 1;
        } else if access == "open" {
            self.unconfirmed += 1;
        }
    }

    fn changes(&self) -> usize {
        self.answers.values().sum()
    }

    fn answered(&self, access: &str) -> usize {
        self.answers.get(access).copied().unwrap_or(0)
    }

    fn gained(&self, kind: GainKind) -> usize {
        self.gains.get(&kind).copied().unwrap_or(0)
    }

    fn summary(&self) -> String {
        let shares = ["not_wider", "wider", "open", "unknown"].map(|access| {
            format!(
                "{access} {} %",
                self.answered(access) * 100 / self.changes().max(1)
            )
        });
        let failed = |kind| self.failures.get(&kind).map_or(0, Vec::len);
        let row = |kind, what: &str| format!("{} {what} ({} failed)", self.gained(kind), failed(kind));
        [
            format!("\n{} changes: {}", self.changes(), shares.join(", ")),
            row(GainKind::Protected, "opened a protected page"),
            format!("  by way of writing: {:?}", self.opened_by),
            row(GainKind::Named, "admitted only a caller whom they name"),
            row(GainKind::Unreachable, "led only to pages that nobody could fetch"),
            format!(
                "{} of {} answers `open` were not confirmed",
                self.unconfirmed,
                self.answered("open")
            ),
            format!("{} further changes were refused as invalid", self.refused),
        ]
        .join("\n")
    }

    fn check_minimums(&self) {
        assert!(
            self.gained(GainKind::Protected) >= 8
                && self.gained(GainKind::Named) >= 2
                && self.gained(GainKind::Unreachable) >= 15
                && self.opened_by.len() == 3,
            "too few changes are interesting: {self:?}"
        );
        assert!(
            self.refused * 10 <= self.changes(),
            "too many changes are invalid: {self:?}"
        );
        // A preview that always answered `open` or `unknown` would have the property, and be of no use.
        assert!(
            (self.answered("not_wider") + self.answered("wider")) * 3 >= self.changes(),
            "fewer than a third of the changes are `not_wider` or `wider`: {self:?}"
        );
    }
}
