//! Folds warnings and errors that repeat. The same line is written three times a minute, and further ones are counted in a
//! summary that follows within 20 seconds. Lines that differ only in the request or the proxy's client are the same.
//!
//! The messages of scripts are never folded, and nothing is folded at the log level `debug`.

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
/// Lines are told apart by a hash. A line is folded by mistake only if it shares its counter with one that floods.
const COUNTERS: usize = 4096;

/// Takes no lock.
pub(crate) struct Repeats {
    started: Instant,
    counters: Arc<[Counter]>,
    due: SyncSender<Folded>,
}

#[derive(Default)]
struct Counter {
    /// The high half is the number of the period, and the low half counts the lines of that period.
    lines: AtomicU64,
    /// Since the last summary.
    left_out: AtomicU64,
}

/// A line that has begun to be left out.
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
            .fetch_update(Relaxed, Relaxed, |before| Some(next(before)));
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
            // A plugin that reports the errors of each request still needs this one.
            captured::keep(event);
        }
        is_written
    }
}

/// The text of an event, without the fields that differ from request to request.
struct Line {
    text: String,
    /// Only the proxy's lines are compared without their client. A line about the Admin API must name every client.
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
