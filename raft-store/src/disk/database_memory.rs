//! The block cache and the write buffers of one RocksDB instance, as parts of the node's memory budget.

use rocksdb::{Cache, LruCacheOptions, WriteBufferManager};
use std::sync::Arc;
use troop_stdx::memory::{self, Part};

/// The smallest shard of a block cache while memory is not short. A block that is larger than its shard is never cached,
/// and a block can hold a 1 MiB row, such as a staged chunk. With smaller shards, every scan that ends next to such a
/// block would decompress it again.
const SHARD_MIN_BYTES: usize = 4 << 20;

/// Both parts count in the budget until the last clone of this value is dropped.
#[derive(Clone)]
pub(super) struct DatabaseMemory {
    pub cache: Arc<Cache>,
    buffers: Option<Arc<WriteBufferManager>>,
}

impl DatabaseMemory {
    /// Creates the block cache. A read-only database needs nothing else.
    pub fn with_cache(part: Part) -> Self {
        let mut options = LruCacheOptions::default();
        options.set_capacity(memory::max_bytes(part));
        options.set_num_shard_bits((memory::usual_bytes(part) / SHARD_MIN_BYTES).max(1).ilog2() as i32);
        let cache = Arc::new(Cache::new_lru_cache_opts(&options));
        let resize = |cache: &Cache, max_bytes| cache.clone().set_capacity(max_bytes);
        memory::track_resizable(part, &cache, Cache::get_usage, resize);
        DatabaseMemory { cache, buffers: None }
    }

    /// Measures the write buffers of the database that is opened with `options`. The sizes of the buffers are what
    /// limits them. The manager's own limit is out of reach, because it would flush buffers before they are full.
    pub fn track_buffers(&mut self, part: Part, options: &mut rocksdb::Options) {
        let manager = WriteBufferManager::new_write_buffer_manager(usize::MAX / 8, false);
        options.set_write_buffer_manager(&manager);
        memory::track(
            part,
            self.buffers.insert(Arc::new(manager)),
            WriteBufferManager::get_usage,
        );
    }
}
