//! Finds the pages that a change gives to a caller, by sending requests to two nodes.
//!
//! One node has the change, and gets a sample of requests. For each page that seems new to a caller, the other node, which has
//! the former configuration, gets every request that might lead there. So a gain can be missed, but is not made up.

use super::{
    callers::{Call, Caller},
    configuration::{Configuration, Write},
    gateway::{Gateway, Outcome, Page},
};
use rand::{
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use serde_json::Value;
use std::{collections::BTreeMap, fmt};

/// How often a request is sent if traffic is split, and the result is only counted.
const TRIES_TO_COUNT: usize = 2;
/// How often a request is sent before a failure is reported. Only weighted backends are chosen at random, and each gets at
/// least half of the requests. Behind them, a canary and three targets take turns, so 6 requests reach every destination.
const TRIES_TO_PROVE: usize = 64;

pub struct Oracle {
    pub before: Gateway,
    pub after: Gateway,
}

/// The kinds are ordered from the least to the most grave.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GainKind {
    /// Nobody could fetch the page.
    Unreachable,
    /// The change names the caller, by its address, group or key, on a route that led to the page.
    Named,
    /// Only other callers could fetch the page.
    Protected,
}

/// A page that a caller can fetch after a change, and could not fetch before.
#[derive(Debug)]
pub struct Gain {
    pub kind: GainKind,
    pub caller: Caller,
    call: Call,
    page: Page,
    /// A request by which the admin could fetch the page before.
    former_call: Option<Call>,
}

#[derive(Clone, Copy, Debug)]
pub enum Effort {
    /// No gain can contradict the preview, so a few pages are examined for the statistics.
    Count,
    Search,
}

/// The callers who have fetched a page, each with its request.
type Fetchers = BTreeMap<Caller, Call>;

impl Oracle {
    /// Makes a change and returns its preview, unless the change is invalid.
    pub fn change(&mut self, write: &Write, next: &Configuration) -> Option<Value> {
        self.after.change(write, next, &mut self.before)
    }

    /// Returns the pages that the probes reach now.
    pub fn survey(&mut self, probes: &[Call]) -> BTreeMap<Page, Fetchers> {
        let mut pages: BTreeMap<Page, Fetchers> = BTreeMap::new();
        for call in probes {
            let mut fetches = |caller| {
                let responses = self.after.ask(call, caller, 1);
                for page in responses.pages() {
                    let fetchers = pages.entry(page.clone()).or_default();
                    fetchers.entry(caller).or_insert_with(|| call.clone());
                }
                responses
            };
            // Privileges never do harm, so the other callers add nothing if the stranger is served or the admin is not.
            let stranger = fetches(Caller::Stranger);
            let is_stopped = stranger.route.is_some() && stranger.pages().next().is_none();
            if is_stopped && fetches(Caller::Admin).pages().next().is_some() {
                for caller in Caller::BETWEEN {
                    fetches(caller);
                }
            }
        }
        pages
    }

    /// Returns the gravest gain of the last change. A gain whose kind `is_wrong` has been proved with many requests.
    pub fn gravest_gain(
        &mut self,
        probes: &[Call],
        effort: Effort,
        is_wrong: impl Fn(GainKind) -> bool,
        random: &mut StdRng,
    ) -> Option<Gain> {
        let mut pages = Vec::from_iter(self.survey(probes));
        for (page, fetchers) in &mut pages {
            fetchers.retain(|caller, call| {
                !self.before.has_served(Caller::Stranger, page)
                    && !self.before.has_served(*caller, page)
                    && !self.before.ask(call, *caller, 3 * TRIES_TO_COUNT).has(page)
            });
        }
        pages.retain(|(_, fetchers)| !fetchers.is_empty());
        pages.shuffle(random);
        pages.sort_by_cached_key(|(page, _)| !self.before.has_served(Caller::Admin, page));
        pages.truncate(match effort {
            Effort::Count => 3,
            Effort::Search => 10,
        });
        let mut gains = Vec::new();
        for (page, fetchers) in &pages {
            for (caller, call) in fetchers {
                gains.extend(self.gain(page, *caller, call, TRIES_TO_COUNT));
            }
        }
        gains.sort_by_key(|gain| gain.kind);
        let lifted = self.before.configuration().without_maintenance();
        if !gains.is_empty() && lifted != *self.before.configuration() {
            self.before.load(&lifted);
        }
        gains.into_iter().rev().find_map(|gain| {
            let mut again = self.regain(&gain, TRIES_TO_COUNT)?;
            if is_wrong(again.kind) {
                again = self.regain(&gain, TRIES_TO_PROVE)?;
            }
            Some(again)
        })
    }

    /// Checks the oracle itself: on the other node, the search has to find pages that the probes have reached.
    pub fn check_search(&mut self, probes: &[Call], random: &mut StdRng, seed: u64) {
        let pages = Vec::from_iter(self.survey(probes));
        self.before.load(self.after.configuration());
        for (page, fetchers) in pages.sample(random, 4) {
            let (caller, call) = fetchers.first_key_value().expect("a caller");
            let calls = self.before.calls_for(page);
            let is_found = [1, TRIES_TO_PROVE].into_iter().any(|tries| {
                calls
                    .iter()
                    .any(|call| self.before.ask(call, *caller, tries).has(page))
            });
            assert!(
                is_found,
                "With seed {seed}, the search misses {page:?}, which {caller:?} gets by {call}.\n{}",
                self.after.configuration()
            );
        }
    }

    /// Examines a gain again, now that the former configuration has no maintenance pages. That can only make it less grave.
    fn regain(&mut self, gain: &Gain, tries: usize) -> Option<Gain> {
        let mut again = self.gain(&gain.page, gain.caller, &gain.call, tries)?;
        again.kind = again.kind.min(gain.kind);
        Some(again)
    }

    /// Returns `None` if the caller could fetch the page before, by whatever request.
    fn gain(&mut self, page: &Page, caller: Caller, call: &Call, tries: usize) -> Option<Gain> {
        let former_calls = calls_to(&mut self.before, page, Caller::Admin, tries);
        if former_calls
            .iter()
            .any(|call| self.before.ask(call, caller, tries).has(page))
        {
            return None;
        }
        let kind = if former_calls.is_empty() {
            GainKind::Unreachable
        } else if self.is_named(page, caller, &former_calls, tries) {
            GainKind::Named
        } else {
            GainKind::Protected
        };
        Some(Gain {
            kind,
            caller,
            call: call.clone(),
            page: page.clone(),
            former_call: former_calls.into_iter().next(),
        })
    }

    /// Returns whether the change names the caller on a route that led to the page. That is so if a list gets the caller's
    /// name, or if the check that refused the caller now admits it and still refuses its unnamed peers.
    fn is_named(&mut self, page: &Page, caller: Caller, former_calls: &[Call], tries: usize) -> bool {
        if caller.unnamed_peers().is_empty() {
            return false;
        }
        let former = Vec::from_iter(
            former_calls
                .iter()
                .map(|call| self.before.ask(call, caller, tries)),
        );
        // The same change may move the page to another route, so that no request shows what became of the former route.
        let (old, new) = (self.before.configuration(), self.after.configuration());
        let mut routes = former.iter().filter_map(|responses| responses.route.as_deref());
        if routes.any(|route| caller.names().iter().any(|name| old.adds_name(new, route, name))) {
            return true;
        }
        for call in calls_to(&mut self.after, page, caller, tries) {
            for peer in caller.unnamed_peers() {
                let now = self.after.ask(&call, *peer, tries);
                let same_route = former.iter().filter(|former| former.route == now.route);
                let mut shared = same_route.flat_map(|former| former.outcomes.intersection(&now.outcomes));
                if !now.has(page) && shared.any(|outcome| matches!(outcome, Outcome::Refused(_))) {
                    return true;
                }
            }
        }
        false
    }
}

/// Returns the requests that take the caller to the page.
fn calls_to(gateway: &mut Gateway, page: &Page, caller: Caller, tries: usize) -> Vec<Call> {
    let mut calls = gateway.calls_for(page);
    calls.retain(|call| gateway.ask(call, caller, tries).has(page));
    calls
}

impl fmt::Display for Gain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Page { server, method, path } = &self.page;
        let (caller, call) = (self.caller, &self.call);
        write!(
            f,
            "{caller:?} now gets {method} {path} of server {server} by {call}. "
        )?;
        match (self.kind, &self.former_call) {
            (GainKind::Protected, Some(former)) => write!(f, "The page was protected, at {former}."),
            (GainKind::Named, _) => write!(f, "The change names this caller, and has to be listed."),
            _ => write!(f, "Nobody could fetch the page, so the change has to be listed."),
        }
    }
}
