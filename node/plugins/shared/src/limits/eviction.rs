//! Which counter a full table gives up: one of the plugin instance that has the most, and of those the one that has
//! used the least of its limit. The slots that a new counter may take are a random sample of the table, so nothing
//! has to be counted per instance while there is room.

use troop_telemetry::incident::{self, IncidentKind};
use uuid::Uuid;

/// An instance may have this many counters in a sample by chance, and all of them exhausted.
const FEW: usize = 8;

/// A tag has the position here, from 1.
const PLUGINS: [&str; 4] = [
    "rate-limiting",
    "response-ratelimiting",
    "rate-limiting-advanced",
    "ai-rate-limiting-advanced",
];

/// What a slot knows of its counter: the end of the instance's id (32 bits), the plugin (8 bits), and the limit in
/// units (the upper 24 bits of an `f32`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag(pub u64);

const LIMIT_BITS: u32 = 24;

impl Tag {
    /// Of a counter that only other nodes have used. Their messages name neither instance nor limit, so these count as
    /// one instance with a limit that is never reached.
    pub const REMOTE: Tag = Tag((1e10_f32.to_bits() >> 8) as u64);

    pub fn new(plugin: &str, id: Uuid) -> Self {
        let plugin = PLUGINS.iter().position(|name| *name == plugin);
        let plugin = plugin.unwrap_or(PLUGINS.len()) as u64 + 1;
        Tag(((id.as_u128() as u64) << 32) | (plugin << LIMIT_BITS))
    }

    pub fn with_limit(self, limit: f64, unit: u8) -> Self {
        let units = ((limit as u64) >> unit).max(1) as f32;
        Tag((self.instance() << LIMIT_BITS) | u64::from(units.to_bits() >> 8))
    }

    /// Tells the verdict that a counter of this instance was lost.
    pub fn report_full(self) {
        incident::report(IncidentKind::CountersFull, self.instance(), || {
            let Some(plugin) = usize::from(self.instance() as u8).checked_sub(1) else {
                return "the counters of other nodes fill the table of the policy cluster".to_owned();
            };
            let (name, id) = (PLUGINS.get(plugin).unwrap_or(&"instance"), self.0 >> 32);
            format!("the plugin {name} whose id ends in {id:08x} has more clients than counters")
        });
    }

    fn instance(self) -> u64 {
        self.0 >> LIMIT_BITS
    }
}

/// A counter as it was read from its slot.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    /// The position of the slot.
    pub at: usize,
    pub name: u64,
    pub tag: Tag,
    pub ends_s: u64,
    /// Of all nodes, in units.
    pub count: u32,
}

impl Candidate {
    /// 1 or more if the counter is exhausted.
    pub fn used_share(&self) -> f32 {
        self.count as f32 / f32::from_bits((self.tag.0 as u32) << 8)
    }
}

/// `None` if there are no candidates.
pub(super) fn choose(candidates: &mut [Candidate]) -> Option<Candidate> {
    candidates.sort_by_key(|candidate| candidate.tag.instance());
    let instances = || candidates.chunk_by(|a, b| a.tag.instance() == b.tag.instance());
    let most = instances().map(<[Candidate]>::len).max()?;
    let largest = instances().filter(|counters| most <= FEW || counters.len() == most);
    // Floats that are not negative have the order of their bits.
    let rank = |candidate: &Candidate| (candidate.used_share().to_bits(), candidate.ends_s);
    largest.flatten().copied().min_by_key(rank)
}
