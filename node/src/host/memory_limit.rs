//! The memory that this node may use.

use troop_settings::Settings;

/// A setting above what the kernel allows would protect nothing.
pub fn bytes(settings: &Settings) -> u64 {
    let limits = [
        settings.memory_limit.limit(),
        troop_runtime::available_memory_bytes(),
    ];
    limits.into_iter().flatten().min().unwrap_or(u64::MAX)
}
