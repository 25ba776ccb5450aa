//! The audit log: files of this node with one line per change, and per refused request. Lines are chained by
//! hashes ([`AuditChain`]), also from file to file; the oldest file is removed at the size limit. A line that
//! cannot be written is printed to the node's log and written later. Until then changes are refused, and reads
//! go on. The same holds while a write hangs. The log has its own thread, and nobody waits for one that is blocked.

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
use troop_telemetry::{AuditChain, AuditEntry, WriteWatch};

/// The size limit is divided among them, so that its tenth part is lost at once, not all.
const FILES: u64 = 10;
/// Below that a file holds some hundred lines only.
const FILE_MIN_BYTES: u64 = 64 << 10;
/// Longer than any line: names, paths and messages have limits.
const LINE_MAX_BYTES: u64 = 64 << 10;
/// A power failure may lose the lines of this time. Waiting for the disk would double the time of a change.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Changes are refused after the first error, so that only requests that were running then, and refused ones,
/// get here. What does not fit is only printed.
const UNWRITTEN_MAX: usize = 10_000;
/// Lines per minute about requests without a valid token. Anybody can send those, and they must not push out
/// older lines. The others are counted.
const UNKNOWN_PER_MINUTE: u64 = 60;
/// After this time no more requests wait for a write. Each that does takes a thread.
const HANGS_AFTER: Duration = Duration::from_secs(1);
/// A change begins during a write that is younger than this, if the one before it succeeded. Otherwise it waits.
const WRITE_USUAL: Duration = Duration::from_millis(10);
const MINUTE_MS: u64 = 60_000;

type Job = Box<dyn FnOnce() + Send>;

pub struct AuditLog {
    this: Weak<AuditLog>,
    /// One for each request that waits, which no new one does while a write hangs.
    jobs: mpsc::Sender<Job>,
    watch: Arc<WriteWatch>,
    directory: PathBuf,
    file_max_bytes: u64,
    state: Mutex<State>,
    /// Never locked during a write.
    writing: Mutex<Writing>,
    /// Held by the request that writes the lines of all that wait, so that the others take no thread.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Writing {
    /// When the write began that is in progress.
    since: Option<Instant>,
    /// Entries with their times that came while it hung.
    late: Vec<(u64, AuditEntry)>,
    /// The last write has left no line unwritten.
    is_complete: bool,
    /// Entries with their times whose responses wait for the next write: one for each request at most.
    waiting: Vec<(u64, AuditEntry)>,
    /// How many entries have waited so far, and how many of them have had their write.
    queued: u64,
    done: u64,
    /// Whether [`State::unwritten`] had entries after the last write.
    has_unwritten: bool,
    unknown: Unknown,
}

/// An entry in [`Writing::waiting`], by its count. It has had its write when this is dropped, also if its client left,
/// or it is printed.
struct WaitingLine<'a>(&'a AuditLog, u64, AuditEntry);

impl Drop for WaitingLine<'_> {
    fn drop(&mut self) {
        let is_done = self.0.writing().done >= self.1;
        if !is_done && let Err(error) = self.0.on_thread(AuditLog::add_waiting) {
            print_unwritten(&error, &self.2);
        }
    }
}

impl Writing {
    fn hangs(&self) -> bool {
        self.since.is_some_and(|since| since.elapsed() >= HANGS_AFTER)
    }
}

#[derive(Default)]
struct State {
    /// `None` after an error, and before the first line.
    file: Option<File>,
    length: u64,
    chain: AuditChain,
    /// Whether the chain is that of the files.
    is_read: bool,
    /// Entries with their times that could not be written yet.
    unwritten: VecDeque<(u64, AuditEntry)>,
    is_synced: bool,
}

/// Requests without a valid token in the current minute.
#[derive(Default)]
struct Unknown {
    minute: u64,
    count: u64,
    /// The last one without a line.
    last: Option<AuditEntry>,
}

impl AuditLog {
    /// A log with files in this directory, which take up to `size_max_bytes` together. Reads and creates
    /// nothing yet.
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

    /// Whether a change may be made now: its line can be written.
    ///
    /// # Errors
    /// Why not.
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

    /// Adds a line.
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

    /// Like [`AuditLog::add`]. Changes that were committed together share one write, and one change of threads for it.
    pub(crate) async fn add_with_others(&self, now_ms: u64, entry: AuditEntry) {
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

    /// Waits for a call on the thread of the log. Fails if that is blocked; the call is then made later.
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

    /// Adds a line about a request without a valid token, or counts it. While a write hangs it does neither.
    pub(crate) fn add_unknown(&self, now_ms: u64, entry: AuditEntry) {
        let mut writing = self.writing();
        if writing.hangs() {
            return;
        }
        let summary = writing.unknown.next_minute(now_ms);
        writing.unknown.count += 1;
        let is_counted = writing.unknown.count > UNKNOWN_PER_MINUTE || writing.has_unwritten;
        if is_counted {
            writing.unknown.last = Some(entry.clone());
        }
        drop(writing);
        summary.iter().for_each(|summary| self.add(now_ms, summary));
        if !is_counted {
            self.add(now_ms, &entry);
        }
    }

    /// Syncs the files and writes what is left, as long as the future runs.
    pub async fn keep(self: Arc<Self>, now_ms: impl Fn() -> u64 + Send) {
        loop {
            sleep(SYNC_INTERVAL).await;
            let (log, now_ms) = (Arc::clone(&self), now_ms());
            let tended = spawn_blocking(move || log.tend(now_ms)).await;
            if let Ok(Err(error)) = tended {
                troop_telemetry::background::retrying("the audit log cannot be written", &error);
                tracing::warn!(%error, "the audit log cannot be written; changes through the Admin API are refused");
            }
        }
    }

    fn tend(&self, now_ms: u64) -> io::Result<()> {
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
        // Without the lock: changes go on while the disk works.
        file.map_or(Ok(()), |file| file.sync_data())
    }

    /// The files, oldest first.
    pub fn files(&self) -> io::Result<Vec<PathBuf>> {
        may_block(|| files(&self.directory))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn writing(&self) -> std::sync::MutexGuard<'_, Writing> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn flush(&self, state: &mut State) -> io::Result<()> {
        self.writing().since = Some(Instant::now());
        let written = self.watch.during(|| self.write_lines(state));
        // They are written with the next line, or within a second.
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
                // A part of the line would break the chain.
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

    /// Looks first: on a broken disk, creating it fails with "File exists", which would hide the cause.
    fn create_directory(&self) -> io::Result<()> {
        match fs::metadata(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut directory = DirBuilder::new();
                directory.recursive(true).mode(0o700).create(&self.directory)
            }
            found => found.map(drop),
        }
    }

    /// Continues the chain of the last file.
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

    /// Starts a file that is named after its first line, and removes the oldest.
    fn next_file(&self, chain: &AuditChain) -> io::Result<File> {
        let existing = self.files()?;
        let last = existing
            .last()
            .and_then(|path| path.file_stem()?.to_str()?.parse::<u64>().ok());
        // After a damaged line the numbers start again, but the files stay in order.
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

impl Unknown {
    /// A line for the requests of a past minute that have none.
    fn next_minute(&mut self, now_ms: u64) -> Option<AuditEntry> {
        let minute = now_ms / MINUTE_MS;
        if minute == self.minute {
            return None;
        }
        let without_line = self.count.saturating_sub(UNKNOWN_PER_MINUTE).max(1);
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

/// How a file ends.
enum End {
    Empty,
    Line {
        /// Of all complete lines. A crash may have cut off the next one.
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

/// Runs a call that may wait for the disk. Another thread takes over the tasks of this one, such as the status port.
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
