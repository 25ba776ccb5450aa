//! An LRU dictionary with a size limit in bytes. An expired entry stays available to `get_stale` until it is evicted.
//! All workers share one lock per dictionary, so an operation only visits the entries that it changes, unless it asks
//! for all entries. `quick_cache` is not used, because scripts rely on nginx's LRU eviction order.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Item {
    Text(Arc<[u8]>),
    Number(f64),
    Boolean(bool),
    List(VecDeque<Item>),
}

impl Item {
    fn bytes(&self) -> usize {
        match self {
            Item::Text(text) => text.len(),
            Item::Number(_) | Item::Boolean(_) => 0,
            Item::List(items) => items.iter().map(|item| item.bytes() + ITEM_BYTES).sum(),
        }
    }
}

/// The memory that a list item takes, not counting its string.
const ITEM_BYTES: usize = size_of::<Item>();

/// The memory overhead of an entry, not counting its key and value: the node, plus its slots in the index and the
/// expiry set.
const ENTRY_BYTES: usize = size_of::<Node>() + 64;

const NONE: usize = usize::MAX;

/// The error for an entry that does not fit, either because eviction is not allowed or because the entry is larger than
/// the whole dictionary.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Full;

#[derive(Clone, Debug)]
pub(super) struct Found {
    pub item: Item,
    pub flags: u32,
}

struct Node {
    key: Arc<[u8]>,
    item: Item,
    flags: u32,
    expires: Option<Instant>,
    newer: usize,
    older: usize,
}

impl Node {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.key.len() + self.item.bytes()
    }

    fn is_expired(&self) -> bool {
        self.expires.is_some_and(|expires| expires <= Instant::now())
    }
}

pub(super) struct Dictionary {
    index: HashMap<Arc<[u8]>, usize>,
    nodes: Vec<Option<Node>>,
    /// The indexes of the empty slots in `nodes`.
    free: Vec<usize>,
    /// The expiry time and index of each node that has a TTL, earliest first.
    expiring: BTreeSet<(Instant, usize)>,
    newest: usize,
    oldest: usize,
    bytes: usize,
    max_bytes: usize,
}

impl Dictionary {
    pub fn new(max_bytes: usize) -> Self {
        Dictionary {
            index: HashMap::new(),
            nodes: Vec::new(),
            free: Vec::new(),
            expiring: BTreeSet::new(),
            newest: NONE,
            oldest: NONE,
            bytes: 0,
            max_bytes,
        }
    }

    pub fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    pub fn free_bytes(&self) -> usize {
        self.max_bytes - self.bytes
    }

    /// Sets the size limit, and evicts the least recently used entries that exceed it.
    pub fn resize(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
        while self.bytes > max_bytes {
            self.take(self.oldest);
        }
    }

    pub fn get(&mut self, key: &[u8]) -> Option<Found> {
        let (found, stale) = self.get_stale(key)?;
        (!stale).then_some(found)
    }

    /// Returns an entry even if it has expired, together with whether it has expired.
    pub fn get_stale(&mut self, key: &[u8]) -> Option<(Found, bool)> {
        let at = *self.index.get(key)?;
        self.unlink(at);
        self.link(at);
        let node = self.node(at);
        let found = Found {
            item: node.item.clone(),
            flags: node.flags,
        };
        Some((found, node.is_expired()))
    }

    /// Stores an entry, and returns whether unexpired entries were evicted to make room for it.
    pub fn set(
        &mut self,
        key: &[u8],
        item: Item,
        ttl: Option<Duration>,
        flags: u32,
        evicts: bool,
    ) -> Result<bool, Full> {
        let needed = ENTRY_BYTES + key.len() + item.bytes();
        if needed > self.max_bytes {
            return Err(Full);
        }
        let replaced = self.index.get(key).map_or(0, |at| self.node(*at).bytes());
        if !evicts && self.bytes - replaced + needed > self.max_bytes {
            self.make_room(key, needed)?;
        }
        self.remove(key);
        let mut evicted = false;
        while self.bytes + needed > self.max_bytes {
            evicted |= !self.node(self.oldest).is_expired();
            self.take(self.oldest);
        }
        let key: Arc<[u8]> = key.into();
        // A TTL that overflows the clock means that the entry never expires.
        let expires = ttl.and_then(|ttl| Instant::now().checked_add(ttl));
        let node = Node {
            key: Arc::clone(&key),
            item,
            flags,
            expires,
            newer: NONE,
            older: NONE,
        };
        let at = match self.free.pop() {
            Some(at) => {
                self.nodes[at] = Some(node);
                at
            }
            None => {
                self.nodes.push(Some(node));
                self.nodes.len() - 1
            }
        };
        self.index.insert(key, at);
        self.expiring.extend(expires.map(|expires| (expires, at)));
        self.bytes += needed;
        self.link(at);
        Ok(evicted)
    }

    /// Removes expired entries until an entry of `needed` bytes fits under `key`.
    fn make_room(&mut self, key: &[u8], needed: usize) -> Result<(), Full> {
        loop {
            let replaced = self.index.get(key).map_or(0, |at| self.node(*at).bytes());
            if self.bytes - replaced + needed <= self.max_bytes {
                return Ok(());
            }
            if self.remove_expired(1) == 0 {
                return Err(Full);
            }
        }
    }

    /// Removes an entry, and returns whether it existed and had not expired.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        match self.index.get(key) {
            Some(at) => !self.take(*at).is_expired(),
            None => false,
        }
    }

    /// Increments a numeric entry and returns the new value, or `None` if there is no such entry.
    pub fn add(&mut self, key: &[u8], by: f64) -> Option<Result<f64, &'static str>> {
        let node = self.current(key)?;
        Some(match &mut node.item {
            Item::Number(number) => {
                *number += by;
                Ok(*number)
            }
            _ => Err("not a number"),
        })
    }

    /// Returns the remaining TTL of an entry in seconds. It is 0 if the entry never expires, and negative if it has
    /// already expired.
    pub fn ttl(&self, key: &[u8]) -> Option<f64> {
        let Some(expires) = self.node(*self.index.get(key)?).expires else {
            return Some(0.0);
        };
        let now = Instant::now();
        let (left, over) = (
            expires.checked_duration_since(now),
            now.checked_duration_since(expires),
        );
        Some(left.unwrap_or_default().as_secs_f64() - over.unwrap_or_default().as_secs_f64())
    }

    pub fn expire(&mut self, key: &[u8], ttl: Option<Duration>) -> bool {
        if self.current(key).is_none() {
            return false;
        }
        let at = self.index[key];
        let expires = ttl.and_then(|ttl| Instant::now().checked_add(ttl));
        if let Some(before) = std::mem::replace(&mut self.node_mut(at).expires, expires) {
            self.expiring.remove(&(before, at));
        }
        self.expiring.extend(expires.map(|expires| (expires, at)));
        true
    }

    /// Returns up to `max` unexpired keys, starting with the least recently used.
    pub fn keys(&self, max: usize) -> Vec<Arc<[u8]>> {
        let mut keys = Vec::new();
        let mut at = self.oldest;
        while at != NONE && keys.len() < max {
            let node = self.node(at);
            if !node.is_expired() {
                keys.push(Arc::clone(&node.key));
            }
            at = node.newer;
        }
        keys
    }

    /// Empties the dictionary and returns its old contents, so that the caller can free them after releasing the lock.
    pub fn clear(&mut self) -> Dictionary {
        let empty = Dictionary::new(self.max_bytes);
        std::mem::replace(self, empty)
    }

    pub fn remove_expired(&mut self, max: usize) -> usize {
        let (now, mut removed) = (Instant::now(), 0);
        while removed < max
            && let Some((_, at)) = self.expiring.first().filter(|(expires, _)| *expires <= now)
        {
            self.take(*at);
            removed += 1;
        }
        removed
    }

    pub fn push(&mut self, key: &[u8], item: Item, at_front: bool) -> Result<usize, &'static str> {
        let added = item.bytes() + ITEM_BYTES;
        while self.free_bytes() < added && self.remove_expired(1) > 0 {}
        let free = self.free_bytes();
        let Some(node) = self.current(key) else {
            let items = Item::List(VecDeque::from([item]));
            let set = self.set(key, items, None, 0, false);
            return set.map(|_| 1).map_err(|Full| "no memory");
        };
        let Item::List(items) = &mut node.item else {
            return Err("value not a list");
        };
        if added > free {
            return Err("no memory");
        }
        if at_front {
            items.push_front(item);
        } else {
            items.push_back(item);
        }
        let length = items.len();
        self.bytes += added;
        Ok(length)
    }

    pub fn pop(&mut self, key: &[u8], at_front: bool) -> Result<Option<Item>, &'static str> {
        let Some(node) = self.current(key) else {
            return Ok(None);
        };
        let Item::List(items) = &mut node.item else {
            return Err("value not a list");
        };
        let item = if at_front {
            items.pop_front()
        } else {
            items.pop_back()
        };
        let is_empty = items.is_empty();
        self.bytes -= item.as_ref().map_or(0, |item| item.bytes() + ITEM_BYTES);
        if is_empty {
            self.remove(key);
        }
        Ok(item)
    }

    pub fn length(&mut self, key: &[u8]) -> Result<usize, &'static str> {
        match self.current(key).map(|node| &node.item) {
            None => Ok(0),
            Some(Item::List(items)) => Ok(items.len()),
            Some(_) => Err("value not a list"),
        }
    }

    /// Returns an entry unless it has expired, and marks it as recently used. Otherwise counters, which are incremented
    /// but never read, would be evicted.
    fn current(&mut self, key: &[u8]) -> Option<&mut Node> {
        let at = *self.index.get(key)?;
        self.unlink(at);
        self.link(at);
        self.nodes[at].as_mut().filter(|node| !node.is_expired())
    }

    fn node(&self, at: usize) -> &Node {
        self.nodes[at]
            .as_ref()
            .expect("invariant: linked places have a node")
    }

    fn node_mut(&mut self, at: usize) -> &mut Node {
        self.nodes[at]
            .as_mut()
            .expect("invariant: linked places have a node")
    }

    fn take(&mut self, at: usize) -> Node {
        self.unlink(at);
        let node = self.nodes[at]
            .take()
            .expect("invariant: linked places have a node");
        self.index.remove(&node.key);
        if let Some(expires) = node.expires {
            self.expiring.remove(&(expires, at));
        }
        self.free.push(at);
        self.bytes -= node.bytes();
        node
    }

    /// Inserts an entry at the most recently used end of the LRU list.
    fn link(&mut self, at: usize) {
        let newest = std::mem::replace(&mut self.newest, at);
        let node = self.node_mut(at);
        (node.newer, node.older) = (NONE, newest);
        if newest == NONE {
            self.oldest = at;
        } else {
            self.node_mut(newest).newer = at;
        }
    }

    fn unlink(&mut self, at: usize) {
        let (newer, older) = (self.node(at).newer, self.node(at).older);
        if newer == NONE {
            self.newest = older;
        } else {
            self.node_mut(newer).older = older;
        }
        if older == NONE {
            self.oldest = newer;
        } else {
            self.node_mut(older).newer = newer;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Item {
        Item::Text(text.as_bytes().into())
    }

    fn names(dictionary: &Dictionary) -> Vec<String> {
        let keys = dictionary.keys(usize::MAX);
        keys.iter()
            .map(|key| String::from_utf8_lossy(key).into_owned())
            .collect()
    }

    #[test]
    fn the_entry_that_was_not_used_for_the_longest_time_goes_first() {
        let mut dictionary = Dictionary::new(3 * (ENTRY_BYTES + 2));
        for key in ["a", "b", "c"] {
            assert_eq!(
                dictionary.set(key.as_bytes(), text("1"), None, 0, true),
                Ok(false)
            );
        }
        assert_eq!(dictionary.free_bytes(), 0);
        dictionary.get(b"a").unwrap();
        assert_eq!(dictionary.set(b"d", text("1"), None, 0, false), Err(Full));
        assert_eq!(dictionary.set(b"d", text("1"), None, 0, true), Ok(true));
        assert_eq!(names(&dictionary), ["c", "a", "d"]);
        assert_eq!(dictionary.free_bytes(), 0);
    }

    #[test]
    fn an_entry_larger_than_the_dictionary_changes_nothing() {
        let mut dictionary = Dictionary::new(ENTRY_BYTES + 10);
        dictionary.set(b"a", text("1"), None, 0, true).unwrap();
        assert_eq!(
            dictionary.set(b"a", text(&"x".repeat(10)), None, 0, true),
            Err(Full)
        );
        assert_eq!(dictionary.get(b"a").unwrap().item, text("1"));
    }

    #[test]
    fn an_expired_entry_is_stale_and_makes_room() {
        let mut dictionary = Dictionary::new(ENTRY_BYTES + 2);
        let ttl = Some(Duration::ZERO);
        dictionary.set(b"a", text("1"), ttl, 0, true).unwrap();
        assert!(dictionary.get(b"a").is_none());
        assert!(dictionary.get_stale(b"a").unwrap().1);
        assert_eq!(dictionary.set(b"b", text("1"), None, 0, false), Ok(false));
        assert_eq!(names(&dictionary), ["b"]);
    }

    #[test]
    fn no_more_expired_entries_are_removed_than_room_is_needed() {
        let mut dictionary = Dictionary::new(5 * (ENTRY_BYTES + 2));
        for (key, ttl) in [("a", 0), ("b", 0), ("c", 0), ("d", 60), ("e", 60)] {
            let ttl = Some(Duration::from_secs(ttl));
            dictionary.set(key.as_bytes(), text("1"), ttl, 0, true).unwrap();
        }
        assert_eq!(dictionary.set(b"f", text("1"), None, 0, false), Ok(false));
        assert!(dictionary.get_stale(b"a").is_none() && dictionary.get_stale(b"b").is_some());
        assert!(dictionary.expire(b"d", Some(Duration::ZERO)) && dictionary.expire(b"e", None));
        assert_eq!(dictionary.remove_expired(usize::MAX), 3);
        assert_eq!(names(&dictionary), ["f", "e"]);
    }

    #[test]
    fn a_list_grows_into_the_room_of_expired_entries() {
        let mut dictionary = Dictionary::new(2 * (ENTRY_BYTES + 2) + ITEM_BYTES);
        let ttl = Some(Duration::ZERO);
        dictionary.set(b"a", text("1"), ttl, 0, true).unwrap();
        assert_eq!(dictionary.push(b"l", text("1"), false), Ok(1));
        assert_eq!(dictionary.push(b"l", text("2"), false), Ok(2));
        assert!(dictionary.get_stale(b"a").is_none());
    }

    #[test]
    fn bytes_are_counted_exactly_through_all_changes() {
        let mut dictionary = Dictionary::new(100_000);
        for round in 0..50_u32 {
            let key = (round % 7).to_string();
            dictionary
                .set(key.as_bytes(), text(&"x".repeat(round as usize)), None, 0, true)
                .unwrap();
            dictionary.push(b"list", text("abc"), round % 2 == 0).unwrap();
        }
        while dictionary.pop(b"list", true).unwrap().is_some() {}
        for key in 0..7 {
            assert!(dictionary.remove(key.to_string().as_bytes()));
        }
        assert_eq!(dictionary.free_bytes(), 100_000);
    }
}
