//! What a node takes from its machine: addresses, memory, files and disk space.

pub mod address;
pub mod allocator;
pub mod full_disk;
pub mod memory_limit;
pub mod open_files;
