//! Free space on a disk.

use std::path::Path;

/// Bytes that this process can still write below `path`; `None` if the system does not say.
pub fn free_disk_bytes(path: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(path).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}
