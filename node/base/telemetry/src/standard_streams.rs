//! Writes to standard error and standard output. After logging has started, each stream has a [`LogWriter`]; before
//! that, they are written directly. Any code that ends the process must call [`flush_logs`] first; the panic hook does
//! so itself.

use crate::{line_output::LineOutput, log_writer::LogWriter, write_watch::WriteWatch};
use std::{
    backtrace::{Backtrace, BacktraceStatus},
    fs::File,
    io::{self, Write},
    os::fd::AsFd,
    panic::{self, PanicHookInfo},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};
use troop_stdx::memory::{self, Part};

/// How long a panic waits for its message to be written, in case it turns into an abort. The wait is short, because a
/// worker survives a panic and has other requests to serve.
const PANIC_TIMEOUT: Duration = Duration::from_millis(250);

static STDERR: OnceLock<LogWriter> = OnceLock::new();
static STDOUT: OnceLock<LogWriter> = OnceLock::new();

/// Writes to standard error. Once logging has started, this never blocks.
pub fn write_stderr(bytes: &[u8]) {
    match STDERR.get() {
        Some(writer) => _ = writer.push(bytes.to_vec()),
        None => _ = write_now(io::stderr(), bytes),
    }
}

/// Writes to standard output. Once logging has started, this never blocks.
pub fn write_stdout(bytes: &[u8]) {
    match STDOUT.get() {
        Some(writer) => _ = writer.push(bytes.to_vec()),
        None => _ = write_now(io::stdout(), bytes),
    }
}

/// Waits up to `timeout` per stream until its queued lines are written. A blocked stream is not waited for.
pub fn flush_logs(timeout: Duration) {
    for writer in [&STDOUT, &STDERR].into_iter().filter_map(OnceLock::get) {
        writer.flush(timeout);
    }
}

/// A guard that flushes the logs when it is dropped, which also happens if `main` panics.
#[derive(Debug)]
pub struct FlushLogsOnDrop;

impl Drop for FlushLogsOnDrop {
    fn drop(&mut self) {
        flush_logs(LogWriter::EXIT_TIMEOUT);
    }
}

pub(crate) fn start() -> io::Result<()> {
    // At its full size, a queue holds tens of thousands of lines, enough for a burst at the level `debug` while the
    // writer thread waits for a CPU.
    let max_bytes = memory::max_bytes(Part::LogLines) / 2;
    let watch = WriteWatch::new("standard error".into());
    let errors = LogWriter::start("log-stderr", watch, max_bytes, writer_of(io::stderr))?;
    let watch = WriteWatch::new("standard output".into());
    let output = LogWriter::start("log-stdout", watch, max_bytes, writer_of(io::stdout))?;
    STDERR.get_or_init(|| errors);
    STDOUT.get_or_init(|| output);
    panic::set_hook(Box::new(print_panic));
    Ok(())
}

/// Returns a function that writes to a standard stream, in turn with the other logs that lead to the same place.
fn writer_of<S: Write + AsFd>(stream: fn() -> S) -> impl FnMut(&[u8]) -> io::Result<()> {
    let descriptor = stream().as_fd().try_clone_to_owned();
    let file = descriptor.and_then(|descriptor| File::from(descriptor).metadata());
    let output = file.map_or_else(|_| Arc::default(), |file| LineOutput::of(&file, || false));
    move |lines| output.write(stream(), lines)
}

fn write_now(mut stream: impl Write, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes)?;
    stream.flush()
}

fn print_panic(panic: &PanicHookInfo<'_>) {
    // After one wait has timed out, later panics skip the wait until the log has caught up.
    static IS_BEHIND: AtomicBool = AtomicBool::new(false);
    let Some(writer) = STDERR.get() else { return };
    let (thread, backtrace) = (thread::current(), Backtrace::capture());
    let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    if backtrace.status() == BacktraceStatus::Captured {
        text = format!("{text}stack backtrace:\n{backtrace}");
    }
    let waits = !IS_BEHIND.load(Relaxed) || writer.flush(Duration::ZERO);
    writer.push(text.into_bytes());
    if waits {
        IS_BEHIND.store(!writer.flush(PANIC_TIMEOUT), Relaxed);
    }
}
