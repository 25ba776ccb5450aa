//! Blocked client addresses and consumers, compiled for a lookup on every request.
//!
//! An address is found by binary search, so ten thousand blocks cost fourteen comparisons. A block expires by this
//! node's clock, even while the cluster is unable to delete its record.

use serde::Deserialize;
use std::{cmp::Reverse, net::IpAddr, sync::Arc};
use troop_entities::Reference;
use troop_stdx::Network;
use troop_stdx::clock::now_ms;
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub(crate) struct BlockRecord {
    id: Uuid,
    address: Option<Network>,
    consumer: Option<Reference>,
    expires_at_ms: Option<u64>,
}

#[derive(Clone, Default)]
pub struct Blocks {
    records: imbl::HashMap<Uuid, BlockRecord>,
    /// The lookup index, or `None` if there are no blocks, in which case a request pays for only one comparison.
    index: Option<Arc<Index>>,
    has_changed: bool,
}

#[derive(Default)]
struct Index {
    ipv4: Ranges,
    ipv6: Ranges,
    /// The blocked consumers, sorted by consumer id.
    consumers: Vec<(Uuid, Block)>,
}

#[derive(Clone, Copy)]
struct Block {
    id: Uuid,
    expires_at_ms: Option<u64>,
}

/// The blocked networks of one address family. Any two are either disjoint or nested. They are sorted by first address,
/// and a network precedes those nested in it.
#[derive(Default)]
struct Ranges {
    firsts: Vec<u128>,
    ranges: Vec<Range>,
}

struct Range {
    last: u128,
    /// The index of the smallest other network that contains this one.
    parent: Option<usize>,
    block: Block,
}

impl Blocks {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.index.is_none()
    }

    /// Returns the id of an unexpired block that covers the address, if any.
    #[inline]
    pub fn of_address(&self, address: IpAddr) -> Option<Uuid> {
        let (index, address) = (self.index.as_ref()?, address.to_canonical());
        let ranges = if address.is_ipv4() {
            &index.ipv4
        } else {
            &index.ipv6
        };
        ranges.find(bits(address))
    }

    /// Returns the id of the consumer's unexpired block, if any.
    #[inline]
    pub fn of_consumer(&self, consumer: Uuid) -> Option<Uuid> {
        let consumers = &self.index.as_ref()?.consumers;
        let at = consumers
            .binary_search_by_key(&consumer.as_u128(), |(id, _)| id.as_u128())
            .ok()?;
        consumers[at].1.in_force()
    }

    pub(crate) fn put(&mut self, record: BlockRecord) {
        self.records.insert(record.id, record);
        self.has_changed = true;
    }

    pub(crate) fn remove(&mut self, id: Uuid) {
        self.has_changed |= self.records.remove(&id).is_some();
    }

    /// Rebuilds the index if blocks were added or removed.
    pub(crate) fn finish(&mut self) {
        if std::mem::take(&mut self.has_changed) {
            self.index = (!self.records.is_empty()).then(|| Arc::new(Index::of(self.records.values())));
        }
    }
}

impl Index {
    fn of<'a>(records: impl Iterator<Item = &'a BlockRecord>) -> Self {
        let (mut index, mut networks) = (Index::default(), Vec::new());
        for &BlockRecord {
            id,
            address,
            consumer,
            expires_at_ms,
        } in records
        {
            let block = Block { id, expires_at_ms };
            index
                .consumers
                .extend(consumer.map(|consumer| (consumer.id, block)));
            networks.extend(address.map(|network| (network.bounds(), block)));
        }
        index.consumers.sort_unstable_by_key(|(id, _)| id.as_u128());
        networks.sort_unstable_by_key(|((first, last), _)| (*first, Reverse(*last)));
        for ((first, last), block) in networks {
            let ranges = if first.is_ipv4() {
                &mut index.ipv4
            } else {
                &mut index.ipv6
            };
            let parent = ranges.containing(bits(first)).next();
            ranges.firsts.push(bits(first));
            ranges.ranges.push(Range {
                last: bits(last),
                parent,
                block,
            });
        }
        index
    }
}

impl Ranges {
    fn find(&self, address: u128) -> Option<Uuid> {
        self.containing(address)
            .find_map(|at| self.ranges[at].block.in_force())
    }

    /// Returns the indexes of the networks that contain the address, smallest network first.
    fn containing(&self, address: u128) -> impl Iterator<Item = usize> {
        let nearest = self
            .firsts
            .partition_point(|first| *first <= address)
            .checked_sub(1);
        let outwards = std::iter::successors(nearest, |at| self.ranges[*at].parent);
        outwards.filter(move |at| address <= self.ranges[*at].last)
    }
}

impl Block {
    #[cold]
    fn in_force(self) -> Option<Uuid> {
        self.expires_at_ms
            .is_none_or(|end| now_ms() < end)
            .then_some(self.id)
    }
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    /// Returns a random address and its bit length. The range is small, so that networks are often nested.
    fn address(random: &mut StdRng) -> (String, u32) {
        let (high, low) = (random.random_range(0..4), random.random_range(0..64));
        match random.random_range(0..5) {
            0 => (format!("::a00:{high:x}{low:02x}"), 128),
            1 => (format!("::ffff:10.0.{high}.{low}"), 128),
            _ => (format!("10.0.{high}.{low}"), 32),
        }
    }

    #[test]
    fn an_address_is_refused_exactly_while_some_unexpired_block_contains_it() {
        let (mut random, mut blocks) = (StdRng::seed_from_u64(87), Blocks::default());
        let (mut refused, mut passed) = (0, 0);
        for _ in 0..400 {
            let id = Uuid::from_u128(random.random_range(0..24));
            let (first, width) = address(&mut random);
            let network = format!("{first}/{}", width - random.random_range(0..10));
            let expires_at_ms = [None, Some(1), Some(u64::MAX)][random.random_range(0..3)];
            match random.random_bool(0.6) {
                true => blocks.put(BlockRecord {
                    id,
                    address: network.parse().ok(),
                    consumer: None,
                    expires_at_ms,
                }),
                false => blocks.remove(id),
            }
            blocks.finish();
            for _ in 0..20 {
                let client: IpAddr = address(&mut random).0.parse().unwrap();
                let covers = |record: &BlockRecord| {
                    record.address.unwrap().contains(client) && record.expires_at_ms != Some(1)
                };
                match blocks.of_address(client) {
                    Some(id) => assert!(covers(&blocks.records[&id]), "{client}"),
                    None => assert!(!blocks.records.values().any(covers), "{client}"),
                }
                *(if blocks.of_address(client).is_some() {
                    &mut refused
                } else {
                    &mut passed
                }) += 1;
            }
        }
        assert!(refused > 1_000 && passed > 1_000, "{refused} {passed}");
    }
}
