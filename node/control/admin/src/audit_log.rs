//! This node's audit log: rotating files with one line per change and per rejected request. Lines are hash-chained
//! ([`AuditChain`]) across files, and the oldest file is removed at the size limit. A line that cannot be written is
//! printed to the node's log and retried later. Until then, and while a write hangs, changes are rejected and reads
//! continue. A dedicated thread writes the files, and requests do not wait for that thread when it is blocked.

use std::{
    collections::VecDeque,
    fmt,
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, Weak, mpsc},
    thread,
    time::{Duration, Instant},
};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::{block_in_place, spawn_blocking, yield_now},
    time::sleep,
};
use troop_runtime::disk_reserve;
use troop_telemetry::{AuditChain, AuditEntry, WriteWatch};

/// The number of files that share the size limit. Rotation therefore discards only a tenth of the log at a time.
const FILES: u64 = 10;
/// The minimum size at which a file is rotated. A smaller file would hold only a few hundred lines.
const FILE_MIN_BYTES: u64 = 64 << 10;
/// An upper bound on the length of a line. It holds because names, paths and messages have length limits.
const LINE_MAX_BYTES: u64 = 64 << 10;
/// How often the log is synced to disk. A power failure can lose the lines written since the last sync. Syncing every
/// line would double the latency of a change.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of entries queued for retry after a write error. Changes are rejected after the first error, so
/// only requests that were in flight and rejected requests add entries. Entries beyond the limit are only printed to
/// the node's log.
const UNWRITTEN_MAX: usize = 10_000;
/// The maximum number of lines per minute for requests without a valid token. Further requests are only counted. Anyone
/// can send such requests, so they must not be able to rotate older lines out of the log.
const UNAUTHENTICATED_LINES_PER_MINUTE: u64 = 60;
/// A write that takes this long is considered hung, and new requests stop waiting for it. Each waiting request occupies
/// a thread.
const HANGS_AFTER: Duration = Duration::from_secs(1);
/// The normal duration of a write. A change may start without waiting for the log write in progress if that write has
/// run for less than this time and the previous write succeeded.
const WRITE_USUAL: Duration = Duration::from_millis(10);
const MINUTE_MS: u64 = 60_000;

type Job = Box<dyn FnOnce() + Send>;

pub struct AuditLog {
    this: Weak<AuditLog>,
    /// The queue of the writer thread. It holds one job per waiting request, and new requests add no jobs while a write
    /// hangs.
    jobs: mpsc::Sender<Job>,
    watch: Arc<WriteWatch>,
    directory: PathBuf,
    file_max_bytes: u64,
    state: Mutex<State>,
    /// The status of the writer. This mutex is never held during disk I/O.
    writing: Mutex<WriterStatus>,
    /// Held by the one request that writes the lines of all waiting requests, so that the other requests do not each
    /// block a thread.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct WriterStatus {
    /// The start time of the write in progress, if there is one.
    since: Option<Instant>,
    /// Timestamped entries that arrived while a write was hanging.
    late: Vec<(u64, AuditEntry)>,
    /// Whether the last write succeeded and left no line unwritten.
    is_complete: bool,
    /// Timestamped entries whose responses are waiting for the next write. There is at most one entry per request.
    waiting: Vec<(u64, AuditEntry)>,
    /// The total number of entries ever added to `waiting`. `done` counts how many of them a write has processed.
    queued: u64,
    done: u64,
    /// Whether [`State::unwritten`] had entries after the last write.
    has_unwritten: bool,
    unknown: UnauthenticatedCounter,
}

/// A guard for an entry in [`WriterStatus::waiting`], identified by its sequence number. Dropping the guard writes the
/// entry, even if the client has disconnected. If the write fails, the entry is printed to the node's log.
struct WaitingLine<'a>(&'a AuditLog, u64, AuditEntry);

impl Drop for WaitingLine<'_> {
    fn drop(&mut self) {
        let is_done = self.0.writing().done >= self.1;
        if !is_done && let Err(error) = self.0.on_thread(AuditLog::add_waiting) {
            print_unwritten(&error, &self.2);
        }
    }
}

impl WriterStatus {
    fn hangs(&self) -> bool {
        self.since.is_some_and(|since| since.elapsed() >= HANGS_AFTER)
    }
}

#[derive(Default)]
struct State {
    /// The current log file. It is `None` before the first line is written and after an error.
    file: Option<File>,
    length: u64,
    chain: AuditChain,
    /// Whether `chain` has been loaded from the existing log files.
    is_read: bool,
    /// Timestamped entries that could not be written yet.
    unwritten: VecDeque<(u64, AuditEntry)>,
    is_synced: bool,
}

/// Counts the requests without a valid token in the current minute.
#[derive(Default)]
struct UnauthenticatedCounter {
    minute: u64,
    count: u64,
    /// The most recent request that was only counted and got no line in the log.
    last: Option<AuditEntry>,
}

impl AuditLog {
    /// Creates an audit log whose files in `directory` total at most `size_max_bytes`. No file is read or created yet.
    pub fn new(directory: PathBuf, size_max_bytes: u64) -> Arc<AuditLog> {
        let (jobs, queued) = mpsc::channel::<Job>();
        let work = move || queued.into_iter().for_each(|job| job());
        if let Err(error) = thread::Builder::new().name("audit-log".into()).spawn(work) {
            tracing::warn!(%error, "the audit log has no thread; requests write it themselves");
        }
        Arc::new_cyclic(|this| AuditLog {
            this: Weak::clone(this),
            jobs,
            watch: WriteWatch::new(format!("audit log {}", directory.display())),
            directory,
            file_max_bytes: (size_max_bytes / FILES).max(FILE_MIN_BYTES),
            state: Mutex::default(),
            writing: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        })
    }

    /// Checks that the audit log is writable, which is required before a change may be made.
    ///
    /// # Errors
    /// Returns the reason why the log cannot be written.
    pub(crate) fn check(&self) -> Result<(), io::Error> {
        let writing = self.writing();
        if writing.hangs() {
            return Err(disk_hangs());
        }
        if writing.is_complete && writing.since.is_none_or(|since| since.elapsed() < WRITE_USUAL) {
            return Ok(());
        }
        drop(writing);
        self.on_thread(|log| log.flush(&mut log.lock()))?
    }

    /// Appends a line for `entry` to the log.
    pub(crate) fn add(&self, now_ms: u64, entry: &AuditEntry) {
        let mut writing = self.writing();
        if !writing.hangs() {
            drop(writing);
            let entries = [(now_ms, entry.clone())];
            if let Err(error) = self.on_thread(move |log| log.add_now(&mut log.lock(), &entries)) {
                print_unwritten(&error, entry);
            }
            return;
        }
        if writing.late.len() < UNWRITTEN_MAX {
            writing.late.push((now_ms, entry.clone()));
        }
        drop(writing);
        print_unwritten(&disk_hangs(), entry);
    }

    /// Appends a line like [`AuditLog::add`], but batches concurrent callers. Changes that were committed together
    /// share one write and one handoff to the writer thread.
    pub(crate) async fn add_batched(&self, now_ms: u64, entry: AuditEntry) {
        let hangs = self.writing().hangs();
        if hangs {
            return self.add(now_ms, &entry);
        }
        let line = {
            let mut writing = self.writing();
            writing.waiting.push((now_ms, entry.clone()));
            writing.queued += 1;
            WaitingLine(self, writing.queued, entry)
        };
        yield_now().await;
        let _turn = self.turn.lock().await;
        drop(line);
    }

    /// Runs `call` on the writer thread and waits for the result. Fails if that thread is blocked, in which case `call`
    /// still runs later.
    fn on_thread<T: Send + 'static>(
        &self,
        call: impl FnOnce(&AuditLog) -> T + Send + 'static,
    ) -> io::Result<T> {
        let log = self
            .this
            .upgrade()
            .expect("invariant: a log is only used through its Arc");
        let (done, result) = mpsc::sync_channel(1);
        let job: Job = Box::new(move || drop(done.send(call(&log))));
        may_block(|| {
            if let Err(mpsc::SendError(job)) = self.jobs.send(job) {
                job();
            }
            self.watch.wait_for(&result).ok_or_else(disk_hangs)
        })
    }

    fn add_waiting(&self) {
        let mut state = self.lock();
        let (entries, queued) = {
            let mut writing = self.writing();
            (std::mem::take(&mut writing.waiting), writing.queued)
        };
        self.add_now(&mut state, &entries);
        self.writing().done = queued;
    }

    fn add_now(&self, state: &mut State, entries: &[(u64, AuditEntry)]) {
        let is_full = state.unwritten.len() >= UNWRITTEN_MAX;
        let flushed = if is_full { self.flush(state) } else { Ok(()) };
        let flushed = flushed.and_then(|()| {
            state.unwritten.extend(entries.iter().cloned());
            self.flush(state)
        });
        if let Err(error) = flushed {
            for (_, entry) in entries {
                print_unwritten(&error, entry);
            }
        }
    }

    /// Logs a request without a valid token, or only counts the request once the per-minute limit is reached. Does
    /// nothing while a write hangs.
    pub(crate) fn add_unauthenticated(&self, now_ms: u64, entry: AuditEntry) {
        let mut writing = self.writing();
        if writing.hangs() {
            return;
        }
        let summary = writing.unknown.next_minute(now_ms);
        writing.unknown.count += 1;
        let is_counted = writing.unknown.count > UNAUTHENTICATED_LINES_PER_MINUTE || writing.has_unwritten;
        if is_counted {
            writing.unknown.last = Some(entry.clone());
        }
        drop(writing);
        summary.iter().for_each(|summary| self.add(now_ms, summary));
        if !is_counted {
            self.add(now_ms, &entry);
        }
    }

    /// Periodically writes pending entries and syncs the log to disk, until the future is dropped.
    pub async fn keep(self: Arc<Self>, now_ms: impl Fn() -> u64 + Send) {
        loop {
            sleep(SYNC_INTERVAL).await;
            let (log, now_ms) = (Arc::clone(&self), now_ms());
            let tended = spawn_blocking(move || log.flush_and_sync(now_ms)).await;
            if let Ok(Err(error)) = tended {
                troop_telemetry::background::retrying("the audit log cannot be written", &error);
                tracing::warn!(%error, "the audit log cannot be written; changes through the Admin API are refused");
            }
        }
    }

    fn flush_and_sync(&self, now_ms: u64) -> io::Result<()> {
        if self.writing().hangs() {
            return Ok(());
        }
        let summary = self.writing().unknown.next_minute(now_ms);
        summary.iter().for_each(|summary| self.add(now_ms, summary));
        let file = self.on_thread(|log| {
            let mut state = log.lock();
            log.flush(&mut state)?;
            let is_synced = std::mem::replace(&mut state.is_synced, true);
            state
                .file
                .as_ref()
                .filter(|_| !is_synced)
                .map(File::try_clone)
                .transpose()
        })??;
        // Sync without holding the lock, so that changes can continue during the sync.
        file.map_or(Ok(()), |file| file.sync_data())
    }

    /// Returns the paths of the log files, oldest first.
    pub fn files(&self) -> io::Result<Vec<PathBuf>> {
        may_block(|| files(&self.directory))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn writing(&self) -> std::sync::MutexGuard<'_, WriterStatus> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn flush(&self, state: &mut State) -> io::Result<()> {
        self.writing().since = Some(Instant::now());
        let written = self.watch.during(|| self.write_lines(state));
        // Entries that arrived while this write hung are written with the next line, or within a second.
        let mut writing = self.writing();
        let late = std::mem::take(&mut writing.late);
        let room = UNWRITTEN_MAX.saturating_sub(state.unwritten.len());
        state.unwritten.extend(late.into_iter().take(room));
        writing.since = None;
        writing.has_unwritten = !state.unwritten.is_empty();
        writing.is_complete = written.is_ok() && state.unwritten.is_empty();
        written
    }

    fn write_lines(&self, state: &mut State) -> io::Result<()> {
        // A change is refused while the log cannot be written, and a full disk must not prevent a revocation.
        if !state.is_read || !state.unwritten.is_empty() {
            disk_reserve::release_for_write(&self.directory, 0);
        }
        self.read_chain(state)?;
        while let Some((time_ms, entry)) = state.unwritten.front() {
            let mut chain = state.chain.clone();
            let mut lines = chain.append(*time_ms, entry);
            if state.length > 0 && state.length + lines.len() as u64 > self.file_max_bytes {
                state.file = None;
            }
            let file = match &mut state.file {
                Some(file) => file,
                None => {
                    state.length = 0;
                    state.file.insert(self.next_file(&state.chain)?)
                }
            };
            let mut count = 1_usize;
            for (time_ms, entry) in state.unwritten.iter().skip(1) {
                let mut longer = chain.clone();
                let line = longer.append(*time_ms, entry);
                if state.length + (lines.len() + line.len()) as u64 > self.file_max_bytes {
                    break;
                }
                lines.push_str(&line);
                (chain, count) = (longer, count + 1);
            }
            if let Err(error) = file.write_all(lines.as_bytes()) {
                // Truncate the file, because a partial line would break the hash chain.
                if file.set_len(state.length).is_err() {
                    (state.file, state.is_read) = (None, false);
                }
                return Err(named(&self.directory, &error));
            }
            state.length += lines.len() as u64;
            state.chain = chain;
            state.is_synced = false;
            state.unwritten.drain(..count);
        }
        Ok(())
    }

    /// Creates the log directory if it is missing. Existence is checked first, because on a broken disk the creation
    /// fails with "File exists", which would hide the real cause.
    fn create_directory(&self) -> io::Result<()> {
        match fs::metadata(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut directory = DirBuilder::new();
                directory.recursive(true).mode(0o700).create(&self.directory)
            }
            found => found.map(drop),
        }
    }

    /// Loads the end of the hash chain from the newest log file, so that new lines continue the chain.
    fn read_chain(&self, state: &mut State) -> io::Result<()> {
        if state.is_read {
            return Ok(());
        }
        self.create_directory()
            .map_err(|error| named(&self.directory, &error))?;
        for path in self.files()?.iter().rev() {
            let mut file = open(path)?;
            let end = End::read(&mut file).map_err(|error| named(path, &error))?;
            match end {
                // The process ended before it wrote a whole line.
                End::Empty => fs::remove_file(path).map_err(|error| named(path, &error))?,
                End::Line { length, chain } => {
                    file.set_len(length).map_err(|error| named(path, &error))?;
                    (state.file, state.length, state.chain) = (Some(file), length, chain);
                    break;
                }
                End::Damaged => {
                    // The next line starts a new chain in a new file, and `troop audit verify` shows the break.
                    tracing::error!(path = %path.display(), "the last line of the audit log is damaged");
                    break;
                }
            }
        }
        state.is_read = true;
        Ok(())
    }

    /// Creates the next log file, named after the number of its first line, and removes the oldest files beyond the
    /// limit.
    fn next_file(&self, chain: &AuditChain) -> io::Result<File> {
        let existing = self.files()?;
        let last = existing
            .last()
            .and_then(|path| path.file_stem()?.to_str()?.parse::<u64>().ok());
        // Line numbers restart after a damaged line, but file numbers must keep increasing so that the files stay in
        // order.
        let number = chain.next_number().max(last.unwrap_or_default() + 1);
        let file = open(&self.path(number))?;
        let surplus = (existing.len() + 1).saturating_sub(FILES as usize);
        for oldest in existing.iter().take(surplus) {
            let path = oldest.display();
            match fs::remove_file(oldest) {
                Ok(()) => tracing::info!(%path, "oldest file of the audit log removed"),
                Err(error) => tracing::warn!(%error, %path, "oldest file of the audit log not removed"),
            }
        }
        Ok(file)
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:012}.log"))
    }
}

impl UnauthenticatedCounter {
    /// Resets the counter when a new minute has started. Returns a summary entry if some requests of the earlier minute
    /// were only counted.
    fn next_minute(&mut self, now_ms: u64) -> Option<AuditEntry> {
        let minute = now_ms / MINUTE_MS;
        if minute == self.minute {
            return None;
        }
        let without_line = self.count.saturating_sub(UNAUTHENTICATED_LINES_PER_MINUTE).max(1);
        (self.minute, self.count) = (minute, 0);
        let last = self.last.take()?;
        Some(AuditEntry {
            more: Some(without_line),
            ..last
        })
    }
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AuditLog({})", self.directory.display())
    }
}

/// Log files in a directory, oldest first.
fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let entries = fs::read_dir(directory).map_err(|error| named(directory, &error))?;
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            files.push(path);
        }
    }
    files.sort_unstable();
    Ok(files)
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let file = options
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path);
    file.map_err(|error| named(path, &error))
}

fn disk_hangs() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the disk hangs")
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// The state of the last line of a log file.
enum End {
    Empty,
    Line {
        /// The total length of the complete lines, in bytes. A crash may have left a partial line after them.
        length: u64,
        chain: AuditChain,
    },
    Damaged,
}

impl End {
    fn read(file: &mut File) -> io::Result<End> {
        let length = file.seek(SeekFrom::End(0))?;
        let start = length.saturating_sub(2 * LINE_MAX_BYTES);
        file.seek(SeekFrom::Start(start))?;
        let mut tail = Vec::new();
        file.read_to_end(&mut tail)?;
        let Some(end) = tail.iter().rposition(|byte| *byte == b'\n') else {
            return Ok(if start == 0 { End::Empty } else { End::Damaged });
        };
        let before = tail[..end].iter().rposition(|byte| *byte == b'\n');
        let line = String::from_utf8_lossy(&tail[before.map_or(0, |at| at + 1)..end]);
        Ok(match AuditChain::after(&line) {
            Ok(chain) => End::Line {
                length: start + end as u64 + 1,
                chain,
            },
            Err(_) => End::Damaged,
        })
    }
}

/// Runs a call that may block on disk I/O. Another worker thread takes over this thread's tasks, such as serving the
/// status port.
fn may_block<T>(call: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(call),
        _ => call(),
    }
}

fn print_unwritten(error: &dyn fmt::Display, entry: &AuditEntry) {
    let entry = serde_json::to_string(entry).unwrap_or_default();
    tracing::error!(
        %error,
        %entry,
        "the audit log cannot be written; changes through the Admin API are refused until it can"
    );
}

#[cfg(test)]
mod tests;
