//! Standard error and standard output. Once logging runs, each has a [`LogWriter`]; before, they are written directly.
//! Whatever ends the process calls [`flush_logs`] first, and a panic does so itself.

use crate::{log_writer::LogWriter, write_watch::WriteWatch};
use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::{self, Write},
    panic::{self, PanicHookInfo},
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

/// Some ten thousand lines: a burst at the level `debug` while the writer waits for a core.
const QUEUE_MAX_BYTES: usize = 4 * 1024 * 1024;
/// A panic may turn into an abort, so it waits for its message. A worker survives it, and has requests to serve.
const PANIC_TIMEOUT: Duration = Duration::from_millis(250);

static STDERR: OnceLock<LogWriter> = OnceLock::new();
static STDOUT: OnceLock<LogWriter> = OnceLock::new();

/// Never waits once logging runs.
pub fn write_stderr(bytes: &[u8]) {
    match STDERR.get() {
        Some(writer) => _ = writer.push(bytes.to_vec()),
        None => _ = write_now(io::stderr(), bytes),
    }
}

/// Never waits once logging runs.
pub fn write_stdout(bytes: &[u8]) {
    match STDOUT.get() {
        Some(writer) => _ = writer.push(bytes.to_vec()),
        None => _ = write_now(io::stdout(), bytes),
    }
}

/// Waits until both streams have written what is queued: for each up to `timeout`, and not for one that is blocked.
pub fn flush_logs(timeout: Duration) {
    for writer in [&STDOUT, &STDERR].into_iter().filter_map(OnceLock::get) {
        writer.flush(timeout);
    }
}

/// Flushes the logs when it is dropped, so also if `main` panics.
#[derive(Debug)]
pub struct FlushLogsOnDrop;

impl Drop for FlushLogsOnDrop {
    fn drop(&mut self) {
        flush_logs(LogWriter::EXIT_TIMEOUT);
    }
}

pub(crate) fn start() -> io::Result<()> {
    let watch = WriteWatch::new("standard error".into());
    let errors = LogWriter::start("log-stderr", watch, QUEUE_MAX_BYTES, |bytes| {
        write_now(io::stderr(), bytes)
    })?;
    let watch = WriteWatch::new("standard output".into());
    let output = LogWriter::start("log-stdout", watch, QUEUE_MAX_BYTES, |bytes| {
        write_now(io::stdout(), bytes)
    })?;
    STDERR.get_or_init(|| errors);
    STDOUT.get_or_init(|| output);
    panic::set_hook(Box::new(print_panic));
    Ok(())
}

fn write_now(mut stream: impl Write, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes)?;
    stream.flush()
}

fn print_panic(panic: &PanicHookInfo<'_>) {
    // After one wait in vain, panics do not wait until the log has caught up.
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
