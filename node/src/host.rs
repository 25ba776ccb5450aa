//! What a node takes from its machine: addresses, memory, files and disk space.

pub mod address;
pub mod freed_memory;
pub mod full_disk;
pub mod memory_limit;
pub mod open_files;
