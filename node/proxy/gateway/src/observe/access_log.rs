//! Writes access logs to files, one thread per file.
//!
//! Workers buffer lines and send full buffers to the thread. Its queue is bounded: while a disk hangs, lines
//! are dropped and counted, and requests go on. A rotated file is noticed within a second, or at once with
//! [`Reopen`].

pub(crate) mod loggers;

use crate::observe::metrics::WorkerMetrics;
use std::{
    cell::RefCell,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    time::{Duration, Instant},
};
use troop_runtime::{OpenLog, open_log_file};
use troop_telemetry::{Attempts, LogWriter, WriteWatch};

/// A line buffer is sent to the writer thread when it reaches this size, and at every timer tick. Each send wakes the
/// thread, which costs as much as about ten lines. A full buffer holds about 300 lines.
const BUFFER_BYTES: usize = 64 * 1024;

/// Extra capacity for the line that crosses `BUFFER_BYTES`. Nearly all lines are shorter than this.
const LAST_LINE_BYTES: usize = 1024;

/// How often the log's path is checked to see whether the file has been rotated.
const ROTATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// One worker's buffer of lines for one log file.
struct LineBuffer {
    lines: RefCell<Vec<u8>>,
    writer: LogWriter,
    metrics: Arc<WorkerMetrics>,
}

/// A handle for asking the writer threads to reopen the log files after a rotation. It holds a counter of these
/// requests.
#[derive(Clone, Debug, Default)]
pub struct Reopen(Arc<AtomicU64>);

impl Reopen {
    /// Requests a reopen, which takes effect before the next line is written or within a second.
    pub fn request(&self) {
        self.0.fetch_add(1, Relaxed);
    }
}

/// Starts the writer thread, which opens the file. If opening blocks, as for a FIFO without a reader, the node keeps
/// running and up to `queue_bytes` of lines are queued.
fn start_writer(path: &Path, queue_bytes: usize, reopen: &Reopen) -> io::Result<LogWriter> {
    let watch = WriteWatch::new(format!("access log {}", path.display()));
    let (path, reopen) = (path.to_owned(), reopen.clone());
    let (first_result, opened) = mpsc::channel();
    let (mut first_result, mut log_file, mut failing) = (Some(first_result), None::<LogFile>, false);
    let write = move |lines: &[u8]| {
        let file = log_file
            .take()
            .map_or_else(|| LogFile::open(&path, reopen.clone()), Ok);
        let written = file.and_then(|file| log_file.insert(file).write(lines));
        if let Some(first_result) = first_result.take() {
            return first_result.send(written).map_err(io::Error::other);
        }
        if let Err(error) = &written
            && !failing
        {
            tracing::error!(path = %path.display(), %error, "access log cannot be written");
        }
        failing = written.is_err() || (failing && lines.is_empty());
        written
    };
    let writer = LogWriter::start("access-log", Arc::clone(&watch), queue_bytes, write)?;
    watch.wait_for(&opened).transpose()?;
    Ok(writer)
}

impl LineBuffer {
    fn new(writer: &LogWriter, metrics: Arc<WorkerMetrics>) -> Self {
        LineBuffer {
            lines: RefCell::default(),
            writer: writer.clone(),
            metrics,
        }
    }

    /// Lets `write` append a line to the buffer, and sends the buffer to the writer thread if it is full.
    fn add(&self, write: impl FnOnce(&mut Vec<u8>)) {
        let mut lines = self.lines.borrow_mut();
        if lines.capacity() == 0 {
            lines.reserve_exact(BUFFER_BYTES + LAST_LINE_BYTES);
        }
        write(&mut lines);
        if lines.len() >= BUFFER_BYTES {
            self.send(&mut lines);
        }
    }

    fn flush(&self) {
        let mut lines = self.lines.borrow_mut();
        if !lines.is_empty() {
            self.send(&mut lines);
        }
    }

    fn send(&self, lines: &mut Vec<u8>) {
        let dropped = self.writer.push(std::mem::take(lines));
        self.metrics.access_lines_dropped.add(dropped);
    }
}

impl Drop for LineBuffer {
    fn drop(&mut self) {
        self.flush();
    }
}

/// Only the node's user may read a new log file, because its lines have the URLs and addresses of clients.
const FILE_MODE: u32 = 0o600;

struct LogFile {
    path: PathBuf,
    file: OpenLog,
    checked_at: Instant,
    reopen: Reopen,
    /// Value of the reopen counter when the file was opened.
    reopens_seen: u64,
    /// This is set while the file cannot be reopened. The lines then go to a file that may have been deleted.
    reopening: Option<Attempts>,
}

impl LogFile {
    fn open(path: &Path, reopen: Reopen) -> io::Result<LogFile> {
        Ok(LogFile {
            path: path.to_owned(),
            file: open_log_file(path, FILE_MODE)?,
            checked_at: Instant::now(),
            reopens_seen: reopen.0.load(Relaxed),
            reopen,
            reopening: None,
        })
    }

    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        self.follow_rotation();
        self.file.write(lines)
    }

    fn follow_rotation(&mut self) {
        let reopens = self.reopen.0.load(Relaxed);
        let requested = std::mem::replace(&mut self.reopens_seen, reopens) != reopens;
        if !requested && self.checked_at.elapsed() < ROTATION_CHECK_INTERVAL {
            return;
        }
        self.checked_at = Instant::now();
        if !requested && !self.file.is_rotated(&self.path) {
            return;
        }
        match LogFile::open(&self.path, self.reopen.clone()) {
            Ok(log_file) => *self = log_file,
            Err(error) => {
                if self.reopening.is_none() {
                    tracing::error!(path = %self.path.display(), %error, "access log cannot be reopened; lines still go to the former file");
                }
                let clause = || format!("access log {} cannot be reopened", self.path.display());
                self.reopening
                    .get_or_insert_with(|| Attempts::of(clause()))
                    .failed(&error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::OpenOptions;

    fn writer(path: &Path) -> (LogWriter, Reopen) {
        let reopen = Reopen::default();
        let writer = start_writer(path, 1 << 20, &reopen).expect("a writer");
        (writer, reopen)
    }

    fn add(buffer: &LineBuffer) {
        buffer.add(|lines| lines.extend_from_slice(b"a line of some length, as lines are\n"));
    }

    fn lines(path: &Path) -> usize {
        std::fs::read_to_string(path).unwrap_or_default().lines().count()
    }

    #[test]
    fn every_line_is_written_before_shutdown() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("access.log");
        let (writer, _) = writer(&path);
        let buffer = LineBuffer::new(&writer, Arc::default());
        (0..1_000).for_each(|_| add(&buffer));
        drop(buffer);
        assert!(writer.flush(Duration::MAX));
        assert_eq!(lines(&path), 1_000);
    }

    #[test]
    fn a_rotated_file_is_reopened_on_request() {
        let folder = tempfile::tempdir().expect("a folder");
        let (path, rotated) = (
            folder.path().join("access.log"),
            folder.path().join("access.log.1"),
        );
        let (writer, reopen) = writer(&path);
        let buffer = LineBuffer::new(&writer, Arc::default());
        add(&buffer);
        std::fs::rename(&path, &rotated).expect("a rotation");
        reopen.request();
        buffer.flush();
        drop(buffer);
        assert!(writer.flush(Duration::MAX));
        assert_eq!((lines(&rotated), lines(&path)), (0, 1));
    }

    #[test]
    fn a_renamed_file_is_written_until_a_new_one_can_be_opened() {
        let folder = tempfile::tempdir().expect("a folder");
        let (path, renamed) = (folder.path().join("access.log"), folder.path().join("old.log"));
        let reopen = Reopen::default();
        let mut log_file = LogFile::open(&path, reopen.clone()).expect("a log");
        std::fs::rename(&path, &renamed).expect("a rotation");
        std::fs::create_dir(&path).expect("something that is no file");
        let mut write = |cannot_reopen| {
            reopen.request();
            log_file.follow_rotation();
            assert_eq!(log_file.reopening.is_some(), cannot_reopen);
            log_file.file.write(b"line\n").expect("written");
        };
        write(true);
        assert_eq!(lines(&renamed), 1);
        std::fs::remove_dir(&path).expect("an empty directory");
        write(false);
        assert_eq!((lines(&renamed), lines(&path)), (1, 1));
    }

    #[test]
    fn log_lines_are_dropped_and_counted_when_the_queue_is_full() {
        let folder = tempfile::tempdir().expect("a folder");
        let pipe = folder.path().join("pipe");
        let status = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(status.expect("mkfifo").success());
        // The other end of the pipe is open but does not read, like a disk that hangs.
        let held = OpenOptions::new()
            .read(true)
            .write(true)
            .open(&pipe)
            .expect("the other end");
        let writer = start_writer(&pipe, BUFFER_BYTES, &Reopen::default()).expect("a writer");
        let metrics = Arc::new(WorkerMetrics::default());
        let buffer = LineBuffer::new(&writer, Arc::clone(&metrics));
        (0..40_000).for_each(|_| add(&buffer));
        assert!(metrics.access_lines_dropped.get() > 0);
        drop(buffer);
        // Closing the other end of the pipe ends the blocked write.
        drop(held);
    }
}
