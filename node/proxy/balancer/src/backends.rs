//! The backends of one upstream, and the algorithms that pick the next one.
//!
//! A list is immutable except for its [`BackendStats`], which carry over to the next version of the list. A pick takes
//! no lock. A backend that went down may still be picked until the next version is stored.

use crate::{
    backend::{Backend, BackendId},
    capacity::Capacity,
    consistent_hash::ConsistentHash,
    hash_ring::hash_key,
    health::{BackendHealth, FirstCheck},
    round_robin::{Cursor, RoundRobin},
    stats::{BackendStats, LatencyAverage},
    target::Target,
    zones::Zones,
};
use std::{
    collections::{HashMap, HashSet},
    net::SocketAddr,
    sync::Arc,
};
use troop_stdx::clock::MonotonicTime;

/// How many round-robin positions one pick may skip because their backends are in slow start. If that many backends are
/// new, the old ones could not take over their load anyway.
const SKIPPED_TURNS_MAX: usize = 16;

/// The minimum cost of an active request, as a fraction of its backend's latency. A single timeout makes the mean
/// latency huge, and the active requests of the other backends must still count.
const REQUEST_COST_MIN: f32 = 0.1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Algorithm {
    #[default]
    RoundRobin,
    /// Picks by a hash of the request's key, on a ring with this many slots.
    ConsistentHashing { slots: u32 },
    /// Picks the backend with the fewest active requests relative to its weight.
    LeastConnections,
    /// Picks the backend with the lowest average latency relative to its weight, adding a cost for its active requests.
    Latency,
}

#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct BalancingPolicy {
    pub algorithm: Algorithm,
    /// The upstream serves requests only while more than this percentage of its weight is healthy.
    pub threshold: f64,
    /// Whether health checks are on. If not, all backends are up.
    pub checks: bool,
    /// Whether active health checks are on, so that a new backend has to pass one before it gets requests.
    pub active_checks: bool,
    /// Number of targets, including those without addresses.
    pub targets: usize,
    /// The interval at which an ejected backend gets a client request as a probe, or 0 if it never does.
    pub ejection_ms: u64,
    /// Whether passive checks may leave the upstream without enough backends to serve.
    pub may_eject_all: bool,
    /// The time over which a new backend ramps up to its full weight, or 0 for no slow start.
    pub slow_start_ms: u64,
}

/// A backend with its stats.
#[derive(Debug, Clone)]
pub struct BackendEntry {
    pub backend: Backend,
    pub stats: Arc<BackendStats>,
}

/// One immutable version of an upstream's list of backends.
#[derive(Debug)]
pub struct Backends {
    policy: BalancingPolicy,
    entries: Arc<[BackendEntry]>,
    states: Box<[Availability]>,
    /// Whether the failover backends are serving instead of the regular ones.
    has_failed_over: bool,
    /// Whether a lookup or a first active check is about to decide which backends serve.
    is_provisional: bool,
    capacity: Capacity,
    choice: Choice,
    /// The backends split into the node's zone and all other zones. It is `None` unless both groups have serving
    /// backends.
    zones: Option<Box<Zones<Backends>>>,
}

/// The state of a backend in one version of the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Availability {
    Up,
    /// The backend has not passed its first active check, and the upstream can serve without it. Its weight does not count
    /// towards the capacity, so that new targets cannot push an upstream below its threshold.
    Withheld,
    Down,
}

#[derive(Debug)]
enum Choice {
    RoundRobin(RoundRobin),
    HashRing(Arc<ConsistentHash>),
    /// The schedule is for the time in which all backends are idle. It exists only if their weights differ, because the
    /// heaviest backend would then win every time.
    LeastConnections(Option<RoundRobin>),
    Latency,
}

impl Default for Backends {
    fn default() -> Self {
        Backends::new(Vec::new(), BalancingPolicy::default(), None)
    }
}

#[derive(Debug, Clone, Copy)]
pub struct PickInput<'a> {
    /// The hash of the request's key. Kong: a request without a key uses the hash of the empty string.
    pub hash: u32,
    /// Backends that failed in this request.
    pub tried: &'a [BackendId],
    /// Milliseconds on the clock of [`BackendStats::record_latency`].
    pub now: MonotonicTime,
}

impl Backends {
    /// Creates a list of backends. Those that were also in `before` keep their statistics.
    pub fn new(backends: Vec<Backend>, policy: BalancingPolicy, before: Option<&Backends>) -> Self {
        let before = before.map_or(&[][..], |backends| &backends.entries);
        let mean_latency = LatencyAverage::mean(before.iter().filter_map(|entry| entry.stats.latency()));
        let known: HashMap<_, _> = before
            .iter()
            .map(|entry| (identity(&entry.backend), entry))
            .collect();
        let entries: Arc<[BackendEntry]> = backends
            .into_iter()
            .map(|backend| {
                let earlier = known.get(&identity(&backend));
                let stats = earlier.map_or_else(
                    || Arc::new(BackendStats::starting_at(mean_latency)),
                    |entry| Arc::clone(&entry.stats),
                );
                if !policy.checks {
                    // Health is reset, so that a backend starts healthy when checks are turned on again.
                    stats.health.set(true);
                }
                // A drained backend is not checked, and its server has often been restarted when it gets a weight again.
                let is_new = earlier.is_none_or(|entry| entry.backend.weight == 0 && backend.weight > 0);
                if !policy.active_checks {
                    stats.health.note_check(true);
                } else if is_new {
                    stats.health.require_check();
                }
                BackendEntry { backend, stats }
            })
            .collect();
        let hash_ring = match policy.algorithm {
            Algorithm::ConsistentHashing { slots } => {
                let backends: Vec<Backend> = entries.iter().map(|entry| entry.backend.clone()).collect();
                Some(Arc::new(ConsistentHash::new(&backends, slots, policy.targets)))
            }
            _ => None,
        };
        Backends::assemble(policy, entries, hash_ring)
    }

    /// Returns a new version of the list that reflects the backends' current health.
    pub fn refreshed(&self) -> Self {
        let hash_ring = match &self.choice {
            Choice::HashRing(hash_ring) => Some(Arc::clone(hash_ring)),
            _ => None,
        };
        Backends::assemble(self.policy, Arc::clone(&self.entries), hash_ring)
    }

    fn assemble(
        policy: BalancingPolicy,
        entries: Arc<[BackendEntry]>,
        hash_ring: Option<Arc<ConsistentHash>>,
    ) -> Self {
        let states: Box<[Availability]> = entries
            .iter()
            .map(|entry| Availability::from_health(entry.stats.health.load(), &policy))
            .collect();
        let mut all = Backends::with_health(policy, entries, states, hash_ring.clone());
        if !all.has_capacity() && all.states.contains(&Availability::Withheld) {
            let states = all.states.iter().map(|state| match state {
                Availability::Up | Availability::Withheld => Availability::Up,
                Availability::Down => Availability::Down,
            });
            all = Backends::with_health(
                policy,
                Arc::clone(&all.entries),
                states.collect(),
                hash_ring.clone(),
            );
            let has_choice = all.serving().nth(1).is_some();
            all.is_provisional = has_choice && all.awaits_first_checks();
        }
        all.zones = all.split_by_zone(hash_ring);
        all
    }

    fn split_by_zone(&self, hash_ring: Option<Arc<ConsistentHash>>) -> Option<Box<Zones<Backends>>> {
        let has_side = |is_local| self.serving().any(|entry| entry.backend.is_local == is_local);
        if !has_side(true) || !has_side(false) {
            return None;
        }
        // The health threshold and the probing of ejected backends apply to the whole upstream, so they are turned off
        // for each group.
        let policy = BalancingPolicy {
            threshold: 0.0,
            ejection_ms: 0,
            ..self.policy
        };
        let side = |is_local| {
            let entries = self.entries.iter().enumerate();
            let states = entries.map(|(at, entry)| {
                if entry.backend.is_local == is_local && self.serves(BackendId(at)) {
                    Availability::Up
                } else {
                    Availability::Down
                }
            });
            Backends::with_health(
                policy,
                Arc::clone(&self.entries),
                states.collect(),
                hash_ring.clone(),
            )
        };
        let backends = self.entries.iter().map(|entry| &entry.backend).zip(&self.states);
        let local =
            backends.filter(|(backend, _)| backend.is_local && backend.is_failover == self.has_failed_over);
        Some(Box::new(Zones {
            local: side(true),
            remote: side(false),
            local_capacity: Capacity::of(local.map(|(backend, state)| state.weigh(backend.weight))),
        }))
    }

    fn with_health(
        policy: BalancingPolicy,
        entries: Arc<[BackendEntry]>,
        states: Box<[Availability]>,
        hash_ring: Option<Arc<ConsistentHash>>,
    ) -> Self {
        let weights_of = |failover: bool| {
            let weight = move |backend: &Backend| {
                if backend.is_failover == failover {
                    backend.weight
                } else {
                    0
                }
            };
            entries
                .iter()
                .zip(&states)
                .map(move |(entry, state)| state.weigh(weight(&entry.backend)))
        };
        let serve = |failover| Capacity::of(weights_of(failover)).exceeds(policy.threshold);
        let has_failed_over = !serve(false) && serve(true);
        let weights = weights_of(has_failed_over);
        let capacity = Capacity::of(weights.clone());
        let effective_weights = Vec::from_iter(weights.map(|(weight, up)| if up { weight } else { 0 }));
        let choice = match (policy.algorithm, hash_ring) {
            (_, Some(hash_ring)) => Choice::HashRing(hash_ring),
            (Algorithm::LeastConnections, _) => {
                let serving = effective_weights.iter().filter(|weight| **weight > 0);
                let do_differ = serving.clone().min() != serving.max();
                Choice::LeastConnections(do_differ.then(|| RoundRobin::new(&effective_weights)))
            }
            (Algorithm::Latency, _) => Choice::Latency,
            _ => Choice::RoundRobin(RoundRobin::new(&effective_weights)),
        };
        Backends {
            policy,
            is_provisional: entries.is_empty(),
            entries,
            states,
            has_failed_over,
            capacity,
            choice,
            zones: None,
        }
    }

    /// Returns the backends in the order in which they were passed to `new`.
    pub fn entries(&self) -> &[BackendEntry] {
        &self.entries
    }

    pub fn entry(&self, id: BackendId) -> Option<&BackendEntry> {
        self.entries.get(id.0)
    }

    /// Whether the backend at this index of [`Backends::entries`] is not marked as unhealthy.
    pub fn is_up(&self, at: usize) -> bool {
        self.states
            .get(at)
            .is_some_and(|state| *state != Availability::Down)
    }

    /// Whether the backend at this index gets no requests, because it has not passed its first active check.
    pub fn is_withheld(&self, at: usize) -> bool {
        self.states.get(at) == Some(&Availability::Withheld)
    }

    /// Whether a backend with a weight is waiting for the result of its first active check.
    pub fn awaits_first_checks(&self) -> bool {
        self.entries.iter().any(|entry| {
            entry.backend.weight > 0 && entry.stats.health.load().first_check() == FirstCheck::Pending
        })
    }

    /// Whether the list is empty, or a pick would choose among backends whose first active checks are still running.
    pub fn is_provisional(&self) -> bool {
        self.is_provisional
    }

    pub fn capacity(&self) -> Capacity {
        self.capacity
    }

    /// Whether the healthy share of the total weight exceeds the threshold, so that the upstream serves requests.
    pub fn has_capacity(&self) -> bool {
        self.capacity.exceeds(self.policy.threshold)
    }

    /// Picks the next backend, preferring one that has not been tried. Returns `None` if no backend may be used.
    ///
    /// Kong: an upstream with too little healthy weight ([`Capacity`]) serves no requests, and a backend that failed in
    /// this request is tried again once all others have failed too. Unlike in Kong's consistent hashing, a retry goes
    /// to another backend even before the failing one is marked unhealthy.
    pub fn pick(&self, cursor: &Cursor, input: PickInput<'_>) -> Option<BackendId> {
        if self.policy.ejection_ms > 0
            && let Some(id) = self.pick_recovery_probe(input)
        {
            return Some(id);
        }
        if !self.has_capacity() {
            return self.pick_ejected(cursor, input);
        }
        if let Some(zones) = &self.zones
            && let Some(id) = self.pick_by_zone(zones, cursor, input)
        {
            return Some(id);
        }
        if self.policy.slow_start_ms > 0
            && let Some(id) = self.pick_slowly(cursor, input)
        {
            return Some(id);
        }
        if let Choice::RoundRobin(round_robin) = &self.choice {
            return round_robin.pick(cursor, input.tried);
        }
        self.choose(cursor, input, input.tried)
            .or_else(|| self.choose(cursor, input, &[]))
    }

    /// Chooses between the local zone and the other zones, and picks a backend there. Returns `None` if all backends of
    /// the chosen group have been tried.
    #[inline(never)]
    fn pick_by_zone(
        &self,
        zones: &Zones<Backends>,
        cursor: &Cursor,
        input: PickInput<'_>,
    ) -> Option<BackendId> {
        let lot = || match self.choice {
            Choice::HashRing(_) => u64::from(input.hash),
            _ => cursor.next_lot(),
        };
        let side = zones.side(!input.tried.is_empty(), lot);
        side.pick(cursor, input).filter(|id| !input.tried.contains(id))
    }

    /// Begins the slow start of each backend that was not serving in the previous version of the list.
    pub fn start_slowly(&self, before: &Backends, now: MonotonicTime) {
        if self.policy.slow_start_ms == 0 {
            return;
        }
        let old: HashSet<_> = before.serving().map(|entry| entry.backend.address).collect();
        for entry in self
            .serving()
            .filter(|entry| !old.contains(&entry.backend.address))
        {
            entry.stats.start_slowly(now);
        }
    }

    /// Picks with slow start for round robin and consistent hashing. A backend in slow start takes only a fraction of
    /// its usual picks or keys.
    fn pick_slowly(&self, cursor: &Cursor, input: PickInput<'_>) -> Option<BackendId> {
        let takes = |id: BackendId, lot: u64| {
            let factor = self.entries[id.0]
                .stats
                .weight_factor(input.now, self.policy.slow_start_ms);
            f64::from(hash_key(&lot.to_le_bytes())) <= factor * f64::from(u32::MAX)
        };
        match &self.choice {
            Choice::RoundRobin(round_robin) => (0..SKIPPED_TURNS_MAX)
                .filter_map(|_| round_robin.pick(cursor, input.tried))
                .find(|id| takes(*id, cursor.position())),
            Choice::HashRing(ring) => {
                let lot = |id: BackendId| (u64::from(input.hash) << 32) | id.0 as u64;
                let may = |id: BackendId| {
                    self.entries[id.0].backend.weight > 0
                        && self.serves(id)
                        && !input.tried.contains(&id)
                        && takes(id, lot(id))
                };
                // Check first that some backend qualifies, because a search without a result would visit every point of
                // the ring.
                (0..self.entries.len()).map(BackendId).find(|id| may(*id))?;
                ring.find(input.hash, may)
            }
            Choice::LeastConnections(_) | Choice::Latency => None,
        }
    }

    /// Picks an ejected backend that is due for a probe request. Unless the whole upstream is down, a retry is never
    /// used as a probe, and a hashed request probes only the backend that its key belongs to.
    fn pick_recovery_probe(&self, input: PickInput<'_>) -> Option<BackendId> {
        let is_outage = !self.has_capacity();
        let is_due = |id: &BackendId| {
            let BackendEntry { backend, stats } = &self.entries[id.0];
            let owns_key = || match &self.choice {
                Choice::HashRing(ring) => {
                    let is_peer =
                        |other: BackendId| self.entries[other.0].backend.is_failover == backend.is_failover;
                    ring.find(input.hash, |other| {
                        other == *id || (self.states[other.0] == Availability::Up && is_peer(other))
                    }) == Some(*id)
                }
                _ => true,
            };
            let is_wanted = input.tried.is_empty() && (self.has_failed_over || !backend.is_failover);
            backend.weight > 0
                && !input.tried.contains(id)
                && (is_outage || (is_wanted && owns_key()))
                && stats.begin_recovery_probe(input.now, self.policy.ejection_ms)
        };
        (0..self.entries.len())
            .map(BackendId)
            .filter(|id| self.is_recovery_probe(*id))
            .find(is_due)
    }

    /// Picks an ejected backend for an upstream that cannot serve without it. That happens if the backends that passive
    /// checks have spared are removed, or go down for another reason.
    #[cold]
    fn pick_ejected(&self, cursor: &Cursor, input: PickInput<'_>) -> Option<BackendId> {
        let is_available =
            |entry: &BackendEntry| entry.stats.is_ejected() || entry.stats.health.load().is_up();
        if self.policy.may_eject_all || self.policy.ejection_ms == 0 || !self.would_serve(is_available) {
            return None;
        }
        let ejected = (0..self.entries.len()).map(BackendId).filter(|id| {
            let BackendEntry { backend, stats } = &self.entries[id.0];
            backend.weight > 0 && stats.is_ejected() && !input.tried.contains(id)
        });
        let turn = cursor.next_lot().checked_rem(ejected.clone().count() as u64)?;
        ejected.clone().nth(turn as usize)
    }

    /// Whether passive checks must spare the backend with these stats, because the upstream cannot serve without it.
    pub fn needs(&self, stats: &BackendStats) -> bool {
        let remains =
            |entry: &BackendEntry| !std::ptr::eq(&*entry.stats, stats) && entry.stats.health.load().is_up();
        !self.policy.may_eject_all && !self.would_serve(remains)
    }

    /// Whether the regular or the failover backends would exceed the threshold if `is_up` decided their health.
    fn would_serve(&self, is_up: impl Fn(&BackendEntry) -> bool) -> bool {
        [false, true].into_iter().any(|is_failover| {
            let group = self
                .entries
                .iter()
                .enumerate()
                .filter(|(at, entry)| entry.backend.is_failover == is_failover && !self.is_withheld(*at));
            Capacity::of(group.map(|(_, entry)| (entry.backend.weight, is_up(entry))))
                .exceeds(self.policy.threshold)
        })
    }

    /// Whether a request to this backend is a probe, which is the case if the backend is marked as down.
    pub fn is_recovery_probe(&self, id: BackendId) -> bool {
        !self.is_up(id.0)
    }

    /// Whether more than `percent` of the backends with a non-zero weight would be down if `more` additional ones went
    /// down.
    pub fn exceeds_share_down(&self, percent: u8, more: usize) -> bool {
        let weighted = || self.entries.iter().filter(|entry| entry.backend.weight > 0);
        let down = weighted().filter(|entry| !entry.stats.health.load().is_up());
        (down.count() + more) * 100 > weighted().count() * usize::from(percent)
    }

    /// Returns the backends with this address, including those that are not serving.
    pub fn at(&self, address: SocketAddr) -> impl Iterator<Item = BackendId> {
        let ids = (0..self.entries.len()).map(BackendId);
        ids.filter(move |id| self.entries[id.0].backend.address == address)
    }

    /// Returns the first serving backend that `is_meant` selects and that is not in `tried`, even if its weight is 0.
    /// A backend whose first check is pending counts as serving, so that sticky clients stay on it when the node restarts.
    pub fn find(&self, tried: &[BackendId], is_meant: impl Fn(&Backend) -> bool) -> Option<BackendId> {
        let mut ids = (0..self.entries.len()).map(BackendId);
        ids.find(|id| {
            is_meant(&self.entries[id.0].backend)
                && (self.serves(*id) || self.may_soon_serve(*id))
                && !tried.contains(id)
        })
    }

    fn may_soon_serve(&self, id: BackendId) -> bool {
        let BackendEntry { backend, stats } = &self.entries[id.0];
        self.is_withheld(id.0)
            && stats.health.load().first_check() == FirstCheck::Pending
            && (self.has_failed_over || !backend.is_failover)
    }

    fn serves(&self, id: BackendId) -> bool {
        self.states[id.0] == Availability::Up
            && self.entries[id.0].backend.is_failover == self.has_failed_over
    }

    fn choose(&self, cursor: &Cursor, input: PickInput<'_>, excluded: &[BackendId]) -> Option<BackendId> {
        let may = |id: BackendId| self.serves(id) && !excluded.contains(&id);
        match &self.choice {
            Choice::RoundRobin(round_robin) => round_robin.pick(cursor, excluded),
            Choice::HashRing(hash_ring) => hash_ring.find(input.hash, may),
            Choice::LeastConnections(Some(round_robin)) if self.is_idle(input.now) => {
                round_robin.pick(cursor, excluded)
            }
            Choice::LeastConnections(_) => self.least(cursor, input.now, may, |entry| {
                f64::from(entry.stats.open()) + 1.0
            }),
            Choice::Latency => self.fastest(cursor, input.now, may),
        }
    }

    /// Whether no serving backend has an active request or is in slow start.
    fn is_idle(&self, now: MonotonicTime) -> bool {
        self.serving().all(|entry| {
            entry.stats.open() == 0 && entry.stats.weight_factor(now, self.policy.slow_start_ms) >= 1.0
        })
    }

    /// Picks by latency. Kong: the fastest backend gets a whole burst of requests. Here it gets most of them, because
    /// its active requests cost less the further it is ahead. A backend that has stopped responding keeps its good
    /// latency, so each of its active requests costs at least the mean latency.
    fn fastest(
        &self,
        cursor: &Cursor,
        now: MonotonicTime,
        may: impl Fn(BackendId) -> bool,
    ) -> Option<BackendId> {
        let mean = self.mean_latency(now).max(1.0);
        let id = self.least(cursor, now, may, |entry| {
            let latency = entry.stats.latency_now(now);
            let each = if entry.stats.is_overdue(now, latency) {
                latency.max(mean)
            } else {
                latency * (latency / mean).clamp(REQUEST_COST_MIN, 1.0)
            };
            f64::from(latency) + f64::from(entry.stats.open()) * f64::from(each)
        })?;
        self.entries[id.0].stats.expect_response(now);
        Some(id)
    }

    /// Returns the mean latency of the serving backends, in milliseconds.
    pub fn mean_latency(&self, now: MonotonicTime) -> f32 {
        let sum: f32 = self.serving().map(|entry| entry.stats.latency_now(now)).sum();
        sum / self.serving().count().max(1) as f32
    }

    /// Iterates over the backends that currently get requests.
    pub fn serving(&self) -> impl Iterator<Item = &BackendEntry> {
        let entries = self.entries.iter().enumerate();
        entries
            .filter(|(at, entry)| entry.backend.weight > 0 && self.serves(BackendId(*at)))
            .map(|(_, entry)| entry)
    }

    /// Returns the backend with the smallest `amount` relative to its weight. A tie goes to the next backend after the
    /// one that was picked last, so that equal backends take turns.
    fn least(
        &self,
        cursor: &Cursor,
        now: MonotonicTime,
        may: impl Fn(BackendId) -> bool,
        amount: impl Fn(&BackendEntry) -> f64,
    ) -> Option<BackendId> {
        let last = cursor.last();
        let mut best: Option<(f64, BackendId)> = None;
        for (at, entry) in self.entries.iter().enumerate() {
            let id = BackendId(at);
            if entry.backend.weight == 0 || !may(id) {
                continue;
            }
            let factor = entry.stats.weight_factor(now, self.policy.slow_start_ms);
            let share = amount(entry) / (f64::from(entry.backend.weight) * factor);
            let is_better = |(least, holder): (f64, BackendId)| {
                share < least || (share == least && Some(holder) <= last && Some(id) > last)
            };
            if best.is_none_or(is_better) {
                best = Some((share, id));
            }
        }
        let (_, id) = best?;
        cursor.record(id);
        Some(id)
    }
}

impl Availability {
    fn from_health(health: BackendHealth, policy: &BalancingPolicy) -> Self {
        if policy.checks && !health.is_up() {
            Availability::Down
        } else if policy.active_checks && health.first_check() != FirstCheck::Passed {
            Availability::Withheld
        } else {
            Availability::Up
        }
    }

    /// Returns what a backend with this weight adds to a [`Capacity`].
    fn weigh(self, weight: u32) -> (u32, bool) {
        match self {
            Availability::Up => (weight, true),
            Availability::Withheld => (0, false),
            Availability::Down => (weight, false),
        }
    }
}

/// Returns the key by which a backend is recognized across versions of the list. Kong: one address under two target
/// names counts as two backends.
fn identity(backend: &Backend) -> (SocketAddr, &Target) {
    (backend.address, &backend.target)
}

#[cfg(test)]
mod tests;
