//! A queue of log lines and the thread that writes them in order. Adding lines never blocks: lines that do not fit or
//! cannot be written are dropped and counted. When the last clone is dropped, the thread writes the remaining lines and
//! ends.

use crate::attempts::Attempts;
use crate::write_watch::WriteWatch;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    thread,
    time::Duration,
};
use troop_stdx::memory::{self, Part};

/// How soon an idle log notices that its file was rotated.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The approximate memory overhead of the channel and the allocator for each queue entry.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Returns the number of log lines that all writers of this process have dropped.
pub fn dropped_log_lines() -> u64 {
    DROPPED.load(SeqCst)
}

#[derive(Clone, Debug)]
pub struct LogWriter {
    queue: Sender<Vec<u8>>,
    state: Arc<State>,
}

#[derive(Debug)]
struct State {
    watch: Arc<WriteWatch>,
    writes: Attempts,
    max_bytes: u64,
    /// The total bytes queued since the writer started. `done_bytes` is the total that has been written or has failed.
    queued_bytes: AtomicU64,
    done_bytes: AtomicU64,
    /// The number of dropped lines that have not been reported in the node's log yet.
    unreported: AtomicU64,
}

impl LogWriter {
    /// How long a log that is slow, but not blocked, may delay the end of the process.
    pub const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

    /// Starts the writer thread. `write` is also called with no data, once at the start and then every second while the
    /// queue is idle.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub fn start(
        thread_name: &str,
        watch: Arc<WriteWatch>,
        max_bytes: usize,
        mut write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, entries) = mpsc::channel();
        let state = Arc::new(State {
            writes: Attempts::of(format!("{} cannot be written", watch.name)),
            watch,
            max_bytes: max_bytes as u64,
            queued_bytes: AtomicU64::new(0),
            done_bytes: AtomicU64::new(0),
            unreported: AtomicU64::new(0),
        });
        memory::track(Part::LogLines, &state, |state| state.waiting_bytes() as usize);
        let (thread, thread_state) = (
            thread::Builder::new().name(thread_name.into()),
            Arc::clone(&state),
        );
        thread.spawn(move || thread_state.write_all(&entries, &mut write))?;
        Ok(LogWriter { queue, state })
    }

    /// Queues lines to be written in one piece. Returns the number of lines that were dropped, which is either all or
    /// none.
    pub fn push(&self, mut lines: Vec<u8>) -> u64 {
        if lines.is_empty() {
            return 0;
        }
        if self.state.waiting_bytes() >= self.state.max_bytes {
            return self.state.count_dropped(&lines);
        }
        lines.shrink_to_fit();
        self.state.queued_bytes.fetch_add(size_bytes(&lines), SeqCst);
        match self.queue.send(lines) {
            Ok(()) => 0,
            Err(unsent) => self.state.count_dropped(&unsent.0),
        }
    }

    /// Waits until the lines queued so far are written. Returns `false` if the log is blocked or `timeout` passes
    /// first.
    pub fn flush(&self, timeout: Duration) -> bool {
        let queued_bytes = self.state.queued_bytes.load(SeqCst);
        let is_done = || self.state.done_bytes.load(SeqCst) >= queued_bytes;
        // Count sleeps instead of reading a clock, so that time during which the process is suspended does not count.
        for _ in 0..timeout.as_millis() {
            if is_done() || self.state.watch.is_blocked() {
                break;
            }
            thread::sleep(Duration::from_millis(1));
        }
        is_done()
    }
}

impl State {
    fn write_all(&self, entries: &Receiver<Vec<u8>>, write: &mut dyn FnMut(&[u8]) -> io::Result<()>) {
        let mut lines = Vec::<u8>::new();
        loop {
            let written = self.watch.during(|| write(&lines));
            if !lines.is_empty() {
                self.writes.record(&written);
                self.settle(&lines, written.is_ok());
            }
            lines = match entries.recv_timeout(IDLE_INTERVAL) {
                Ok(next) => next,
                Err(RecvTimeoutError::Timeout) => Vec::new(),
                Err(RecvTimeoutError::Disconnected) => return,
            };
        }
    }

    fn settle(&self, lines: &[u8], is_written: bool) {
        self.done_bytes.fetch_add(size_bytes(lines), SeqCst);
        if !is_written {
            self.count_dropped(lines);
        } else if self.waiting_bytes() <= self.max_bytes / 2 {
            // Report dropped lines only when the queue is at most half full, because the report itself may need room in
            // this queue.
            let lines = self.unreported.swap(0, SeqCst);
            if lines > 0 {
                tracing::error!(log = self.watch.name.as_str(), lines, "log lines were dropped");
            }
        }
    }

    fn waiting_bytes(&self) -> u64 {
        self.queued_bytes
            .load(SeqCst)
            .saturating_sub(self.done_bytes.load(SeqCst))
    }

    fn count_dropped(&self, lines: &[u8]) -> u64 {
        let count = lines.split_inclusive(|byte| *byte == b'\n').count() as u64;
        self.unreported.fetch_add(count, SeqCst);
        DROPPED.fetch_add(count, SeqCst);
        count
    }
}

fn size_bytes(lines: &[u8]) -> u64 {
    lines.len() as u64 + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line_limit::lock_logging;

    #[test]
    fn a_full_queue_drops_and_counts_new_lines_and_the_others_are_written_in_order() {
        let _logging = lock_logging();
        let (pipe, reader) = mpsc::sync_channel(0);
        let write = move |lines: &[u8]| pipe.send(lines.to_vec()).map_err(io::Error::other);
        let max_bytes = 3 * size_bytes(b"a\n") as usize;
        let writer = LogWriter::start("log", WriteWatch::new("pipe".into()), max_bytes, write).unwrap();
        let dropped = ["a\n", "b\n", "c\n", "d\ne\n"].map(|lines| writer.push(lines.into()));
        assert_eq!(dropped, [0, 0, 0, 2]);
        assert!(dropped_log_lines() >= 2);
        assert!(!writer.flush(Duration::from_millis(1)));
        drop(writer);
        assert_eq!(reader.iter().flatten().collect::<Vec<u8>>(), b"a\nb\nc\n");
    }
}
