//! Suppresses repeated warnings and errors. The same line is written at most three times per minute, and further
//! occurrences are counted in a summary that follows within 20 seconds. Lines that differ only in the request id or the
//! proxy's client address count as the same line.
//!
//! Messages from scripts are never suppressed, and nothing is suppressed at the log level `debug`.

use crate::{
    captured,
    field::{CLIENT, PLACE, REQUEST},
};
use std::{
    fmt::{Debug, Write as _},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
    level_filters::LevelFilter,
};
use tracing_subscriber::layer::{Context, Layer};

const LINES_MAX: u64 = 3;
const PERIOD_S: u64 = 60;
const SUMMARY_DELAY: Duration = Duration::from_secs(20);
/// The number of counters, to which lines are mapped by hash. A line is suppressed by mistake only if it shares its
/// counter with a line that floods the log.
const COUNTERS: usize = 4096;

/// A lock-free `tracing` layer that suppresses repeated warnings and errors.
pub(crate) struct Repeats {
    started: Instant,
    counters: Arc<[Counter]>,
    due: SyncSender<Folded>,
}

#[derive(Default)]
struct Counter {
    /// The high 32 bits hold the period's number, and the low 32 bits count the lines in that period.
    lines: AtomicU64,
    /// The number of lines that have been suppressed since the last summary.
    left_out: AtomicU64,
}

/// A log line whose repetitions are being suppressed, and for which a summary is due.
struct Folded {
    counter: usize,
    since: Instant,
    level: Level,
    text: String,
}

impl Repeats {
    /// Starts the thread that writes the summaries.
    pub fn start() -> io::Result<Self> {
        let (repeats, due) = Repeats::new();
        let counters = Arc::clone(&repeats.counters);
        thread::Builder::new()
            .name("log-repeats".to_owned())
            .spawn(move || {
                for folded in due {
                    thread::sleep(SUMMARY_DELAY.saturating_sub(folded.since.elapsed()));
                    let (count, line) = (
                        counters[folded.counter].left_out.swap(0, Relaxed),
                        folded.text.trim_end(),
                    );
                    match folded.level {
                        Level::ERROR => {
                            tracing::error!(count, line, "a line was repeated in the last 20 seconds")
                        }
                        _ => tracing::warn!(count, line, "a line was repeated in the last 20 seconds"),
                    }
                }
            })?;
        Ok(repeats)
    }

    fn new() -> (Self, Receiver<Folded>) {
        // Each counter has at most one entry in the queue.
        let (due, receiver) = sync_channel(COUNTERS);
        let counters = (0..COUNTERS).map(|_| Counter::default()).collect();
        (
            Repeats {
                started: Instant::now(),
                counters,
                due,
            },
            receiver,
        )
    }

    fn is_written(&self, level: Level, text: String, now: Instant) -> bool {
        let at = BuildHasherDefault::<DefaultHasher>::default().hash_one(&text) as usize % COUNTERS;
        let (counter, period) = (&self.counters[at], (now - self.started).as_secs() / PERIOD_S);
        let next = |before: u64| {
            if before >> 32 == period {
                before + 1
            } else {
                (period << 32) + 1
            }
        };
        let before = counter
            .lines
            .try_update(Relaxed, Relaxed, |before| Some(next(before)));
        let is_written = next(before.unwrap_or_default()) & u64::from(u32::MAX) <= LINES_MAX;
        if !is_written && counter.left_out.fetch_add(1, Relaxed) == 0 {
            _ = self.due.try_send(Folded {
                counter: at,
                since: now,
                level,
                text,
            });
        }
        is_written
    }
}

impl<S: Subscriber> Layer<S> for Repeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        let is_of_script =
            target.starts_with("troop_lua") || event.fields().any(|field| field.name() == PLACE);
        if level > Level::WARN
            || LevelFilter::current() >= LevelFilter::DEBUG
            || is_of_script
            || target == module_path!()
        {
            return true;
        }
        let mut line = Line {
            text: String::new(),
            is_of_proxy: target.starts_with("troop_gateway"),
        };
        event.record(&mut line);
        let is_written = self.is_written(level, line.text, Instant::now());
        if !is_written {
            // Still capture the suppressed event, because a plugin that reports each request's errors needs it.
            captured::keep(event);
        }
        is_written
    }
}

/// The text of an event, without the fields that differ from request to request.
struct Line {
    text: String,
    /// Whether the line comes from the proxy. Only those lines are compared without the client address; lines about the
    /// Admin API must name every client.
    is_of_proxy: bool,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a string cannot fail.
        _ = match field.name() {
            REQUEST => Ok(()),
            CLIENT if self.is_of_proxy => Ok(()),
            "message" => write!(self.text, "{value:?} "),
            name => write!(self.text, "{name}={value:?} "),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_either_written_or_counted_and_another_line_is_not_affected() {
        let (repeats, due) = Repeats::new();
        let write = |text: &str, second| {
            repeats.is_written(
                Level::ERROR,
                text.to_owned(),
                repeats.started + Duration::from_secs(second),
            )
        };
        assert_eq!((0..340).filter(|at| write("timed out", at / 6)).count(), 3);
        assert!(write("refused", 59) && write("timed out", 60));
        let folded = Vec::from_iter(due.try_iter());
        assert_eq!(Vec::from_iter(folded.iter().map(|own| &own.text)), ["timed out"]);
        assert_eq!(repeats.counters[folded[0].counter].left_out.load(Relaxed), 337);
    }
}
