//! Temporary files for bodies that do not fit into memory. The files are unlinked, so a crash leaves nothing behind.
//!
//! All workers share the limits. Reads and writes run on blocking threads.

use crate::limits::Limits;
use bytes::Bytes;
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::runtime::Handle;
use troop_runtime::{DiskReadError, DiskReads, free_disk_bytes};

/// The timeout for one disk operation. An operation takes milliseconds, or a few seconds when queued behind many
/// others, so a longer time means that the disk hangs.
const DISK_TIMEOUT: Duration = Duration::from_secs(20);

/// The minimum time between two log lines about failed writes, because a full disk affects many requests.
const LOG_INTERVAL_S: u64 = 60;

/// The settings for buffering bodies that do not fit into memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BodyFileOptions {
    pub directory: PathBuf,
    /// The amount of disk space that body files must leave free.
    pub disk_reserve_bytes: u64,
}

/// Why a body is written to a file.
#[derive(Clone, Copy, Default)]
pub enum Purpose {
    /// The service or a plugin needs the whole body, or its length.
    #[default]
    Needed,
    /// The body is buffered only because its client is slow, and could also be streamed. Such bodies may use only half
    /// of the total space.
    SlowClient,
}

pub struct BodyFiles {
    options: BodyFileOptions,
    disk: DiskReads,
    runtime: Handle,
    /// The maximum size of one file.
    pub file_max_bytes: usize,
    total_max_bytes: u64,
    total_bytes: AtomicU64,
    started: Instant,
    /// The time of the last log line, in seconds; 0 if there was none.
    logged_at_s: AtomicU64,
}

impl BodyFiles {
    /// Creates the shared state for body files. This must be called on the control runtime, whose blocking threads do
    /// the disk I/O.
    pub fn new(options: &BodyFileOptions, limits: &Limits) -> Arc<Self> {
        let runtime = Handle::current();
        Arc::new(BodyFiles {
            options: options.clone(),
            disk: DiskReads::new(runtime.clone(), limits.body_file_tasks_max, DISK_TIMEOUT),
            runtime,
            file_max_bytes: limits.body_file_max_bytes,
            total_max_bytes: limits.body_files_max_bytes,
            total_bytes: AtomicU64::new(0),
            started: Instant::now(),
            logged_at_s: AtomicU64::new(0),
        })
    }

    /// Writes `chunks` at `offset`, first creating a file if `file` is `None`. Returns the file.
    pub async fn write(
        self: &Arc<Self>,
        file: Option<Arc<BodyFile>>,
        offset: usize,
        chunks: Vec<Bytes>,
        purpose: Purpose,
    ) -> io::Result<Arc<BodyFile>> {
        let files = Arc::clone(self);
        self.run(move || {
            let file = match file {
                Some(file) => file,
                None => Arc::new(BodyFile::create(files)?),
            };
            file.write(offset, &chunks, purpose)?;
            Ok(file)
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let result = self.disk.run(work).await;
        result.unwrap_or_else(|error| {
            Err(match error {
                DiskReadError::Timeout(_) => io::ErrorKind::TimedOut.into(),
                DiskReadError::Failed(reason) => io::Error::other(reason),
            })
        })
    }

    /// Logs why a body could not be written to a file, at most once per `LOG_INTERVAL_S`.
    pub fn log_failure(&self, error: &io::Error) {
        // The clock is offset by one interval, so that the first failure is logged immediately.
        let now_s = self.started.elapsed().as_secs() + LOG_INTERVAL_S;
        let last_s = self.logged_at_s.load(Relaxed);
        if now_s < last_s + LOG_INTERVAL_S {
            return;
        }
        let logged = self.logged_at_s.compare_exchange(last_s, now_s, Relaxed, Relaxed);
        if logged.is_ok() {
            let directory = self.options.directory.display();
            tracing::warn!(%directory, %error, "no room in a temporary file for a large body; such bodies are streamed");
        }
    }
}

/// A temporary file that holds a part of one body. It must be closed with [`BodyFile::close`].
pub struct BodyFile {
    file: File,
    /// The size of this file, which is included in `BodyFiles::total_bytes`.
    bytes: AtomicU64,
    files: Arc<BodyFiles>,
}

impl BodyFile {
    fn create(files: Arc<BodyFiles>) -> io::Result<Self> {
        Ok(BodyFile {
            file: troop_stdx::descriptors::checked(tempfile::tempfile_in(&files.options.directory)?)?,
            bytes: AtomicU64::new(0),
            files,
        })
    }

    fn write(&self, offset: usize, chunks: &[Bytes], purpose: Purpose) -> io::Result<()> {
        // A client can send arbitrarily small chunks, so join them and write them with one system call.
        let content = match chunks {
            [only] => only.clone(),
            _ => Bytes::from(chunks.concat()),
        };
        let end = (offset + content.len()) as u64;
        if let Some(growth @ 1..) = end.checked_sub(self.bytes.load(Relaxed)) {
            self.take_space(growth, purpose)?;
        }
        self.file.write_all_at(&content, offset as u64)
    }

    /// Reserves `bytes` within the disk limits. The space is released when the file is dropped.
    fn take_space(&self, bytes: u64, purpose: Purpose) -> io::Result<()> {
        let files = &self.files;
        let needed_bytes = files.options.disk_reserve_bytes.saturating_add(bytes);
        if free_disk_bytes(&files.options.directory).is_some_and(|free| free < needed_bytes) {
            return Err(io::Error::other("the disk is nearly full"));
        }
        let max_bytes = match purpose {
            Purpose::Needed => files.total_max_bytes,
            Purpose::SlowClient => files.total_max_bytes / 2,
        };
        let raised = |total: u64| Some(total + bytes).filter(|sum| *sum <= max_bytes);
        let taken = files.total_bytes.try_update(Relaxed, Relaxed, raised);
        taken.map_err(|_| io::Error::other("the limit for all such files is reached"))?;
        self.bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// Reads `length` bytes at `offset`.
    pub async fn read(self: Arc<Self>, offset: usize, length: usize) -> io::Result<Bytes> {
        let files = Arc::clone(&self.files);
        files
            .run(move || {
                let mut part = vec![0; length];
                self.file.read_exact_at(&mut part, offset as u64)?;
                Ok(Bytes::from(part))
            })
            .await
    }

    /// Closes the file on a blocking thread, because freeing a large file takes milliseconds and must not block a
    /// worker.
    pub fn close(self: Arc<Self>) {
        let runtime = self.files.runtime.clone();
        runtime.spawn_blocking(move || drop(self));
    }
}

impl Drop for BodyFile {
    fn drop(&mut self) {
        self.files
            .total_bytes
            .fetch_sub(self.bytes.load(Relaxed), Relaxed);
    }
}
