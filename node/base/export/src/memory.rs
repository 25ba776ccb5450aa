//! The memory that several queues share. A queue must leave free as much as waits in it, so one whose server is stuck
//! leaves room for the others.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// Some entries. A queue with less always takes another one, however many others are stuck.
const RESERVED_BYTES: usize = 16 << 10;

#[derive(Clone, Debug)]
pub struct QueueMemory {
    /// Of all queues, with the batches that they are sending.
    pub used_bytes: Arc<AtomicUsize>,
    pub max_bytes: usize,
}

/// The size of the entries in one queue or batch. They count as used until it is dropped.
pub(crate) struct HeldBytes {
    bytes: AtomicUsize,
    memory: QueueMemory,
}

impl HeldBytes {
    pub fn new(memory: QueueMemory) -> Self {
        let bytes = AtomicUsize::new(0);
        HeldBytes { bytes, memory }
    }

    /// Returns whether they fit. They are added in any case.
    #[inline]
    pub fn add(&self, bytes: usize, own_max_bytes: usize) -> bool {
        let before = self.bytes.fetch_add(bytes, Relaxed);
        let used = self.memory.used_bytes.fetch_add(bytes, Relaxed) + bytes;
        let own = before + bytes;
        own <= own_max_bytes && (before < RESERVED_BYTES || used + own <= self.memory.max_bytes)
    }

    /// Takes a part out.
    pub fn split(&self, bytes: usize) -> Self {
        self.bytes.fetch_sub(bytes, Relaxed);
        HeldBytes {
            bytes: AtomicUsize::new(bytes),
            memory: self.memory.clone(),
        }
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.memory.used_bytes.fetch_sub(*self.bytes.get_mut(), Relaxed);
    }
}
