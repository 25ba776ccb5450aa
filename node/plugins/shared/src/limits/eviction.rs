//! Chooses the counter that a full table evicts. It picks the plugin instance with the most counters, and then that
//! instance's counter that has used the least of its limit. The slots that a new counter may take serve as a random
//! sample of the table, so no per-instance bookkeeping is needed.

use troop_telemetry::incident::{self, IncidentKind};
use uuid::Uuid;

/// If no instance has more counters than this in the sample, all instances are considered. Such a small lead can be
/// chance, and those counters could all be exhausted.
const FEW: usize = 8;

/// The plugins that use counters. A tag stores the 1-based index into this list.
const PLUGINS: [&str; 4] = [
    "rate-limiting",
    "response-ratelimiting",
    "rate-limiting-advanced",
    "ai-rate-limiting-advanced",
];

/// The metadata of a counter: the last 32 bits of the plugin instance's id, the plugin (3 bits), the unit of the count
/// (6 bits), and the limit in units (the 23 bits that follow the sign of an `f32`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag(pub u64);

const LIMIT_BITS: u32 = 23;
const UNIT_BITS: u32 = 6;
const PLUGIN_BITS: u32 = 3;
const INSTANCE_AT: u32 = LIMIT_BITS + UNIT_BITS;

const _: () = assert!(PLUGINS.len() + 1 < 1 << PLUGIN_BITS);

impl Tag {
    /// The tag of a counter that only other nodes have used. Their updates carry neither an instance nor a limit, so
    /// all such counters are treated as one instance with a limit that is never reached.
    pub const REMOTE: Tag = Tag((1e10_f32.to_bits() >> 8) as u64);

    pub fn new(plugin: &str, id: Uuid) -> Self {
        let plugin = PLUGINS.iter().position(|name| *name == plugin);
        let plugin = plugin.unwrap_or(PLUGINS.len()) as u64 + 1;
        Tag(((id.as_u128() as u64) << 32) | (plugin << INSTANCE_AT))
    }

    pub fn with_limit(self, limit: f64, unit: u8) -> Self {
        let units = ((limit as u64) >> unit).max(1) as f32;
        Tag((self.instance() << INSTANCE_AT)
            | (u64::from(unit) << LIMIT_BITS)
            | u64::from(units.to_bits() >> 8))
    }

    #[inline]
    pub(super) fn unit(self) -> u8 {
        (self.0 >> LIMIT_BITS) as u8 % (1 << UNIT_BITS)
    }

    /// Reports to the node's health status that this plugin instance has lost a counter because the table is full.
    pub fn report_full(self) {
        incident::report(IncidentKind::CountersFull, self.instance(), || {
            let Some(plugin) = usize::from(self.instance() as u8 % (1 << PLUGIN_BITS)).checked_sub(1) else {
                return "the counters of other nodes fill the table of the policy cluster".to_owned();
            };
            let (name, id) = (PLUGINS.get(plugin).unwrap_or(&"instance"), self.0 >> 32);
            format!("the plugin {name} whose id ends in {id:08x} has more clients than counters")
        });
    }

    fn instance(self) -> u64 {
        self.0 >> INSTANCE_AT
    }
}

/// A snapshot of a counter that is considered for eviction.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    /// The position of the slot.
    pub at: usize,
    pub name: u64,
    pub tag: Tag,
    pub ends_s: u64,
    /// The total count of all nodes, in the counter's units.
    pub count: u32,
}

impl Candidate {
    /// Returns the fraction of its limit that the counter has used. It is 1 or more if the counter is exhausted.
    pub fn used_share(&self) -> f32 {
        self.count as f32 / f32::from_bits((self.tag.0 as u32 % (1 << LIMIT_BITS)) << 8)
    }
}

/// Chooses the counter to evict. Returns `None` if there are no candidates.
pub(super) fn choose(candidates: &mut [Candidate]) -> Option<Candidate> {
    candidates.sort_by_key(|candidate| candidate.tag.instance());
    let instances = || candidates.chunk_by(|a, b| a.tag.instance() == b.tag.instance());
    let most = instances().map(<[Candidate]>::len).max()?;
    let largest = instances().filter(|counters| most <= FEW || counters.len() == most);
    // Non-negative floats sort in the same order as their bit patterns.
    let rank = |candidate: &Candidate| (candidate.used_share().to_bits(), candidate.ends_s);
    largest.flatten().copied().min_by_key(rank)
}
