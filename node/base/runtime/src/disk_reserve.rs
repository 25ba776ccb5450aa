//! Disk space that a node holds in files, so that it can still start and revoke a key when something else has filled
//! the disk. RocksDB cannot even open its files without writing.
//!
//! The reserve is released in slices, and only just before the space is needed, because whatever has filled the disk may
//! take the rest too. Writes use only the slices with even numbers, so that the others remain for the next start.

use crate::free_disk_bytes;
use rustix::fs::{FallocateFlags, fallocate, statfs};
use std::{
    fmt::Display,
    fs::{self, DirBuilder, DirEntry, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};

/// The directory of the slices. Their blocks are allocated but their length is 0, so copies of the data directory do not
/// include them.
const DIRECTORY: &str = "reserve";
/// The file in which release 0.6.0 holds its reserve.
const FORMER_FILE: &str = "start-reserve";
const SLICE_BYTES: u64 = 2 << 20;
/// The number of slices. Together they are larger than the write-ahead logs, which a start flushes to tables.
const SLICES: u64 = 64;
/// The number of slices that are held even on a disk that is short of space. A tmpfs gets no more, because it uses memory.
const SLICES_MIN: u64 = 16;
/// What a start writes besides tables: RocksDB's manifests, options and info logs, and a few small files.
const START_BYTES: u64 = 4 << 20;
/// What a write may need besides its own bytes: partly used blocks, metadata and lines of RocksDB's info logs.
const WRITE_BYTES: u64 = 1 << 20;
/// How often a database is opened while another program keeps taking the space that was released for it.
const OPEN_ATTEMPTS: usize = 4;
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The file system type of tmpfs, from `linux/magic.h`.
const TMPFS: i128 = 0x0102_1994;

/// Whether the disk has so little space that the reserve may be needed.
pub fn is_low(path: &Path) -> bool {
    free_disk_bytes(path).is_some_and(|free| free < SLICES * SLICE_BYTES)
}

/// Releases the space that the disk lacks for a start.
pub fn release_for_start(data_dir: &Path) {
    if is_low(data_dir) {
        remove_former_file(data_dir);
        let slices = (1..SLICES).step_by(2).chain(slices_for_writes());
        release(data_dir, missing_bytes(data_dir, START_BYTES), slices);
    }
}

/// Opens the database in `subdirectory`, whose parent is the data directory. If the disk has filled up again since
/// [`release_for_start`], it releases more and tries again.
///
/// # Errors
/// Returns the error of the last attempt.
pub fn open_database<T, E: Display>(
    subdirectory: &Path,
    mut open: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    for _ in 1..OPEN_ATTEMPTS {
        match (open(), subdirectory.parent()) {
            (Err(error), Some(data_dir)) if tells_of_full_disk(&error.to_string()) => {
                release_for_start(data_dir)
            }
            (result, _) => return result,
        }
    }
    open()
}

/// Whether the text of an error says that the disk is full. RocksDB's errors are plain strings.
pub fn tells_of_full_disk(error: &str) -> bool {
    error.contains("No space left on device") || error.contains("Disk quota exceeded")
}

/// Releases the space that the disk lacks for a write of `bytes` in `subdirectory`, whose parent is the data directory. The
/// write must be attempted in any case, because its file may have allocated space of its own.
pub fn release_for_write(subdirectory: &Path, bytes: usize) {
    if let Some(data_dir) = subdirectory.parent().filter(|data_dir| is_low(data_dir)) {
        let missing_bytes = missing_bytes(data_dir, WRITE_BYTES + bytes as u64);
        release(data_dir, missing_bytes, slices_for_writes());
    }
}

/// Allocates the slices, and those that were released once there is space again. Beyond the first 32 MiB, it leaves
/// `left_bytes` free.
pub async fn keep(data_dir: PathBuf, left_bytes: u64) {
    loop {
        let data_dir = data_dir.clone();
        match spawn_blocking(move || fill(&data_dir, left_bytes)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) if error.kind() == io::ErrorKind::Unsupported => {
                return tracing::info!(%error, "this file system cannot reserve space for the case of a full disk");
            }
            Ok(Err(error)) => tracing::debug!(%error, "cannot reserve disk space; retrying"),
            Err(_) => return,
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn slices_for_writes() -> impl Iterator<Item = u64> {
    (0..SLICES).step_by(2)
}

/// Returns how much space the disk lacks for `bytes`, and for the flush that any write or start can cause.
fn missing_bytes(data_dir: &Path, bytes: u64) -> u64 {
    let free_bytes = free_disk_bytes(data_dir).unwrap_or(u64::MAX);
    bytes
        .saturating_add(unflushed_bytes(data_dir))
        .saturating_sub(free_bytes)
}

/// Returns the size of the write-ahead logs of all databases in the data directory.
fn unflushed_bytes(data_dir: &Path) -> u64 {
    entries(data_dir)
        .map(|entry| entry.path())
        .filter(|directory| directory.join("CURRENT").exists())
        .flat_map(|database| entries(&database))
        .filter(|file| {
            file.path()
                .extension()
                .is_some_and(|extension| extension == "log")
        })
        .filter_map(|file| file.metadata().ok())
        .map(|metadata| metadata.len())
        .sum()
}

fn entries(directory: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

fn release(data_dir: &Path, bytes: u64, slices: impl Iterator<Item = u64>) {
    let released = slices
        .map(|number| slice_path(data_dir, number))
        .filter(|path| is_allocated(path) && fs::remove_file(path).is_ok())
        .take(bytes.div_ceil(SLICE_BYTES) as usize)
        .count();
    if released > 0 {
        tracing::warn!(
            path = %data_dir.display(),
            released_mib = (released as u64 * SLICE_BYTES) >> 20,
            "the disk is full: using space that was kept for this. Free some space"
        );
    }
}

fn fill(data_dir: &Path, left_bytes: u64) -> io::Result<()> {
    remove_former_file(data_dir);
    let is_in_memory = i128::from(statfs(data_dir)?.f_type) == TMPFS;
    let wanted = if is_in_memory { SLICES_MIN } else { SLICES };
    let missing = Vec::from_iter((0..wanted).filter(|number| !is_allocated(&slice_path(data_dir, *number))));
    for (held, number) in (wanted - missing.len() as u64..).zip(missing) {
        // The reserve takes at most half of the free space, and never what was just released for a write.
        let mut needed_bytes = START_BYTES + held * SLICE_BYTES;
        if held >= SLICES_MIN {
            needed_bytes = needed_bytes.max(left_bytes);
        }
        if missing_bytes(data_dir, needed_bytes.saturating_add(SLICE_BYTES)) > 0 {
            break;
        }
        allocate(data_dir, number)?;
    }
    Ok(())
}

fn remove_former_file(data_dir: &Path) {
    // The file is usually absent.
    let _ = fs::remove_file(data_dir.join(FORMER_FILE));
}

fn slice_path(data_dir: &Path, number: u64) -> PathBuf {
    data_dir.join(DIRECTORY).join(number.to_string())
}

fn is_allocated(path: &Path) -> bool {
    // The unit of `blocks` is 512 bytes on every file system.
    fs::metadata(path).is_ok_and(|file| file.blocks() >= SLICE_BYTES / 512)
}

fn allocate(data_dir: &Path, number: u64) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(data_dir.join(DIRECTORY)) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let path = slice_path(data_dir, number);
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    let allocated = fallocate(options.open(&path)?, FallocateFlags::KEEP_SIZE, 0, SLICE_BYTES);
    if allocated.is_err() {
        // A partly allocated slice would never be released.
        let _ = fs::remove_file(path);
    }
    Ok(allocated?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(data_dir: &Path) -> Vec<u64> {
        Vec::from_iter((0..SLICES).filter(|number| is_allocated(&slice_path(data_dir, *number))))
    }

    #[test]
    fn writes_release_what_they_lack_and_leave_half_of_the_reserve_for_a_start() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = directory.path();
        fs::write(data_dir.join(FORMER_FILE), "").unwrap();
        fill(data_dir, u64::MAX).unwrap();
        assert_eq!(held(data_dir), Vec::from_iter(0..SLICES_MIN));
        assert!(!data_dir.join(FORMER_FILE).exists());
        assert_eq!(fs::metadata(slice_path(data_dir, 0)).unwrap().len(), 0);
        for (bytes, left) in [(0, 16), (1, 15), (SLICE_BYTES + 1, 13), (1 << 40, 8)] {
            release(data_dir, bytes, slices_for_writes());
            assert_eq!(held(data_dir).len(), left, "{bytes}");
        }
        fill(data_dir, u64::MAX).unwrap();
        assert_eq!(held(data_dir), Vec::from_iter(0..SLICES_MIN));
    }

    #[test]
    fn only_a_full_disk_makes_a_database_open_again() {
        let directory = tempfile::tempdir().unwrap();
        let full = "000014.sst: No space left on device";
        for (errors, expected) in [
            (vec![full, full], Ok(())),
            (vec![full; OPEN_ATTEMPTS], Err(full)),
            (vec!["Corruption"], Err("Corruption")),
        ] {
            let mut errors = errors.into_iter();
            let open = || errors.next().map_or(Ok(()), Err);
            assert_eq!(open_database(&directory.path().join("raft"), open), expected);
        }
    }

    #[test]
    fn only_the_logs_of_databases_count_as_unflushed() {
        let directory = tempfile::tempdir().unwrap();
        for (name, bytes) in [
            ("raft/CURRENT", 1),
            ("raft/4.log", 20),
            ("raft/5.sst", 300),
            ("audit/1.log", 4_000),
        ] {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, vec![0; bytes]).unwrap();
        }
        assert_eq!(unflushed_bytes(directory.path()), 20);
    }
}
