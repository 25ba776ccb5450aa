//! A one-line progress indicator for long operations. It appears after half a second, is redrawn at most five times per
//! second, and is erased at the end. Nothing is written if standard error is not a terminal.

use std::io::{self, IsTerminal, Stderr, Write};
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::columns::{shortened, terminal_width};

/// The delay before the progress line appears, so that short operations show none.
const APPEARS_AFTER: Duration = Duration::from_millis(500);
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// The fraction of the work that must be done before the remaining time is shown. An earlier estimate would be
/// unreliable.
const ESTIMATED_FROM: f64 = 0.02;
/// The terminal sequence that returns to the start of the line and erases it.
const ERASE: &str = "\r\x1b[K";

pub(crate) struct Progress<W: Write> {
    errors: W,
    is_terminal: bool,
    started: Instant,
    drawn: Option<Instant>,
}

impl Progress<Stderr> {
    /// Starts a progress line. It writes directly to standard error, because the command's writer would escape
    /// [`ERASE`].
    pub(crate) fn start() -> Self {
        Progress {
            errors: io::stderr(),
            is_terminal: io::stderr().is_terminal(),
            started: Instant::now(),
            drawn: None,
        }
    }
}

impl<W: Write> Progress<W> {
    pub(crate) fn show(&mut self, text: &str) {
        let is_due = match self.drawn {
            None => self.started.elapsed() >= APPEARS_AFTER,
            Some(drawn) => drawn.elapsed() >= REDRAW_INTERVAL,
        };
        if self.is_terminal && is_due {
            self.drawn = Some(Instant::now());
            // Leave the last column empty, because some terminals wrap as soon as it is filled.
            let width = terminal_width().saturating_sub(1);
            self.write(&format!(
                "{ERASE}{}",
                shortened(&troop_stdx::escaped(text), width)
            ));
        }
    }

    /// Shows progress with a count and an estimate, as in `what: 450 of 1000 (45 %), 12 s left`.
    pub(crate) fn count(&mut self, what: &str, done: usize, total: usize) {
        self.show(&counted(what, done, total, self.started.elapsed()));
    }

    fn write(&mut self, text: &str) {
        // A failure to print the progress must not stop the work.
        let _ = self
            .errors
            .write_all(text.as_bytes())
            .and_then(|()| self.errors.flush());
    }
}

impl<W: Write> Drop for Progress<W> {
    fn drop(&mut self) {
        if self.drawn.is_some() {
            self.write(ERASE);
        }
    }
}

/// Shows the elapsed time of work that cannot count its steps, until it is dropped.
pub(crate) struct Ticker(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl Ticker {
    pub(crate) fn start(what: &'static str) -> Self {
        Ticker(io::stderr().is_terminal().then(|| {
            let (running, ended) = mpsc::channel();
            let drawing = thread::spawn(move || {
                let mut progress = Progress::start();
                while ended.recv_timeout(REDRAW_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                    progress.show(&format!("{what}: {} s", progress.started.elapsed().as_secs()));
                }
            });
            (running, drawing)
        }))
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        if let Some((running, drawing)) = self.0.take() {
            drop(running);
            // The line must be erased before the command prints anything else.
            let _ = drawing.join();
        }
    }
}

fn counted(what: &str, done: usize, total: usize, elapsed: Duration) -> String {
    let share = done as f64 / total.max(1) as f64;
    let mut text = format!("{what}: {done} of {total} ({:.0} %)", share * 100.0);
    if share >= ESTIMATED_FROM && done < total {
        let left = elapsed.as_secs_f64() * (1.0 - share) / share;
        text.push_str(&format!(", {left:.0} s left"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_estimated_from_the_share() {
        let text = |done| counted("sending", done, 1_000, Duration::from_secs(10));
        assert_eq!(text(10), "sending: 10 of 1000 (1 %)");
        assert_eq!(text(250), "sending: 250 of 1000 (25 %), 30 s left");
        assert_eq!(text(1_000), "sending: 1000 of 1000 (100 %)");
    }

    fn progress(errors: &mut Vec<u8>, is_terminal: bool, running: Duration) -> Progress<&mut Vec<u8>> {
        Progress {
            errors,
            is_terminal,
            started: Instant::now() - running,
            drawn: None,
        }
    }

    #[test]
    fn a_line_is_drawn_seldom_and_erased_at_the_end() {
        let mut errors = Vec::new();
        let mut line = progress(&mut errors, true, Duration::from_secs(1));
        line.show("a");
        // Move the time of the last redraw into the future, so that the test passes even if this thread is delayed.
        line.drawn = line.drawn.map(|drawn| drawn + Duration::from_secs(60));
        line.show("b");
        drop(line);
        assert_eq!(String::from_utf8(errors).unwrap(), "\r\x1b[Ka\r\x1b[K");
    }

    #[test]
    fn short_work_and_work_without_a_terminal_write_nothing() {
        let mut errors = Vec::new();
        let mut short = progress(&mut errors, true, Duration::ZERO);
        // Move the start time into the future, so that the test passes even if this thread is delayed.
        short.started += Duration::from_secs(60);
        short.show("a");
        drop(short);
        progress(&mut errors, false, Duration::from_secs(1)).show("a");
        assert!(errors.is_empty());
    }
}
