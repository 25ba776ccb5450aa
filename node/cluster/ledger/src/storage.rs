//! What the ledger needs from a disk, and the buffer that holds writes while the disk refuses them.

use crate::key::Key;
use std::{
    collections::BTreeMap,
    io, iter,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// New values by key. `None` deletes the key.
pub type Batch = BTreeMap<Key, Option<Vec<u8>>>;
pub type Pairs<'a> = Box<dyn Iterator<Item = io::Result<(Key, Vec<u8>)>> + 'a>;

/// A sorted map on disk. Every method may block.
pub trait Storage: Send + Sync {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    fn scan(&self, range: Range<Key>) -> Pairs<'_>;

    /// Writes all of a batch or nothing. A batch survives the end of the process at once, and a power failure after `sync`.
    fn write(&self, batch: &Batch) -> io::Result<()>;

    fn sync(&self) -> io::Result<()>;

    /// Deletes a range, and frees its space.
    fn delete(&self, range: Range<Key>) -> io::Result<()>;

    /// Returns about how much space a range takes.
    fn bytes(&self, range: Range<Key>) -> u64;

    /// Returns the marker, which is one small value that is kept beside the map, and is in no snapshot.
    fn marker(&self) -> io::Result<Option<Vec<u8>>>;

    /// Replaces or removes the marker, also while the disk is nearly full. The change survives a power failure.
    fn set_marker(&self, bytes: Option<&[u8]>) -> io::Result<()>;

    /// Lets later writes take the space that is otherwise left to the configuration.
    fn use_reserve(&self) {}
}

/// A storage in memory, for tests.
#[derive(Default)]
pub struct MemoryStorage(pub Mutex<BTreeMap<Key, Vec<u8>>>, Mutex<Option<Vec<u8>>>);

impl Storage for MemoryStorage {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(locked(&self.0).get(key).cloned())
    }

    fn scan(&self, range: Range<Key>) -> Pairs<'_> {
        Box::new(copy_of(&locked(&self.0), range).into_iter().map(Ok))
    }

    fn write(&self, batch: &Batch) -> io::Result<()> {
        let mut pairs = locked(&self.0);
        for (key, value) in batch {
            match value {
                Some(value) => pairs.insert(key.clone(), value.clone()),
                None => pairs.remove(key),
            };
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn delete(&self, range: Range<Key>) -> io::Result<()> {
        locked(&self.0).retain(|key, _| !range.contains(key));
        Ok(())
    }

    fn bytes(&self, range: Range<Key>) -> u64 {
        self.scan(range)
            .flatten()
            .map(|(key, value)| (key.len() + value.len()) as u64)
            .sum()
    }

    fn marker(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(locked(&self.1).clone())
    }

    fn set_marker(&self, bytes: Option<&[u8]>) -> io::Result<()> {
        *locked(&self.1) = bytes.map(Vec::from);
        Ok(())
    }
}

/// A storage with the writes that it has refused laid over it. A node with a full disk thus goes on counting and handing
/// its counts to the others. Only one thread at a time may write.
pub(crate) struct Buffered {
    pub disk: Arc<dyn Storage>,
    refused: Mutex<Arc<Batch>>,
    refused_max: usize,
}

impl Buffered {
    pub fn new(disk: Arc<dyn Storage>, refused_max: usize) -> Self {
        Buffered {
            disk,
            refused: Mutex::default(),
            refused_max,
        }
    }

    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let refused = locked(&self.refused).get(key).cloned();
        refused.map_or_else(|| self.disk.get(key), Ok)
    }

    pub fn scan(&self, range: Range<Key>) -> Pairs<'_> {
        if range.is_empty() {
            return Box::new(iter::empty());
        }
        let refused = copy_of(&locked(&self.refused), range.clone());
        if refused.is_empty() {
            return self.disk.scan(range);
        }
        let (mut refused, mut stored) = (refused.into_iter().peekable(), self.disk.scan(range).peekable());
        Box::new(iter::from_fn(move || {
            loop {
                let is_next = |(key, _): &(Key, _)| {
                    stored
                        .peek()
                        .is_none_or(|pair| pair.as_ref().is_ok_and(|(next, _)| key <= next))
                };
                let Some((key, value)) = refused.next_if(is_next) else {
                    return stored.next();
                };
                stored.next_if(|pair| pair.as_ref().is_ok_and(|(next, _)| *next == key));
                if let Some(value) = value {
                    return Some(Ok((key, value)));
                }
            }
        }))
    }

    /// After an error, the batch has certainly had no effect.
    pub fn write(&self, batch: Batch) -> io::Result<()> {
        let waiting = locked(&self.refused).len();
        if waiting >= self.refused_max {
            self.retry()?;
        }
        if waiting == 0 && self.disk.write(&batch).is_ok() {
            return Ok(());
        }
        // The deletion of a key that the disk never had needs no room. Without this, each change of a row would take more.
        let is_moot =
            |(key, value): &(Key, Option<_>)| value.is_none() && matches!(self.disk.get(key), Ok(None));
        let (moot, changes): (Batch, Batch) = batch.into_iter().partition(is_moot);
        let mut refused = locked(&self.refused);
        let refused = Arc::make_mut(&mut refused);
        moot.keys().for_each(|key| _ = refused.remove(key));
        refused.extend(changes);
        Ok(())
    }

    /// Writes what the disk has refused before.
    pub fn retry(&self) -> io::Result<()> {
        let refused = Arc::clone(&locked(&self.refused));
        if !refused.is_empty() {
            self.disk.write(&refused)?;
            *locked(&self.refused) = Arc::default();
        }
        Ok(())
    }

    pub fn is_written(&self) -> bool {
        locked(&self.refused).is_empty()
    }
}

fn copy_of<V: Clone>(map: &BTreeMap<Key, V>, range: Range<Key>) -> Vec<(Key, V)> {
    map.range(range)
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
