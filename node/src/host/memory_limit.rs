//! The memory that this node may use.

use std::num::NonZeroUsize;
use troop_settings::Settings;

/// Sizes the caches, histories and buffers of this process. Call it before any of them is created.
pub fn apply(settings: &Settings, workers: NonZeroUsize) {
    troop_stdx::memory::set_limit(bytes(settings), workers.get());
}

/// Returns the lower of the `memory_limit` setting and the memory that the kernel allows. A setting above the kernel's
/// limit would protect nothing.
pub fn bytes(settings: &Settings) -> u64 {
    let limits = [
        settings.memory_limit.limit(),
        troop_runtime::available_memory_bytes(),
    ];
    limits.into_iter().flatten().min().unwrap_or(u64::MAX)
}
