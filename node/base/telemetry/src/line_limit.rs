//! Rate-limits log lines per call site: 100 lines in ten seconds, followed by one line which says that further lines
//! are suppressed.
//!
//! Clients can trigger log events, in troop and in libraries, as often as they like. Other call sites are not affected.
//! Events at `debug` and below are not limited.

use crate::field::{PLACE, PLUGIN};
use std::{
    fmt::Debug,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Instant,
};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::layer::{Context, Layer};

/// The maximum number of lines per call site and period. A startup with many listeners or many unreadable entities
/// stays below this limit.
const LINES_MAX: u32 = 100;

/// The length of a period. With [`LINES_MAX`], a call site can write ten lines per second, or about 100 MB per day at
/// worst.
const PERIOD_SECONDS: u64 = 10;

/// The number of counters, to which call sites are mapped by hash. There are a few hundred call sites, so collisions
/// are rare, and they matter only during a flood of log lines.
const COUNTERS: usize = 4096;

/// A lock-free `tracing` layer that limits the number of log lines per call site.
pub(crate) struct LineLimit {
    started: Instant,
    /// Each counter holds the period's number in its high 32 bits, and the number of lines in that period in its low 32
    /// bits.
    counters: Box<[AtomicU64]>,
}

/// The plugin and the script line that an event is about. They are part of the rate limit key, because all plugins log
/// through the same few call sites, and one plugin must not suppress the messages of others.
#[derive(Default)]
struct Origin(String);

impl Visit for Origin {
    fn record_str(&mut self, field: &Field, value: &str) {
        if [PLUGIN, PLACE].contains(&field.name()) {
            let space = if self.0.is_empty() { "" } else { " " };
            self.0.extend([space, value]);
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

#[derive(Debug, PartialEq, Eq)]
enum LineAction {
    Written,
    /// The line is the first to be suppressed, and a warning is written in its place.
    Announced,
    LeftOut,
}

impl LineLimit {
    pub fn new() -> Self {
        LineLimit {
            started: Instant::now(),
            counters: (0..COUNTERS).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    fn count(&self, place: u64, seconds: u64) -> LineAction {
        let counter = &self.counters[(place % COUNTERS as u64) as usize];
        let period = (seconds / PERIOD_SECONDS) << 32;
        let next = |before: u64| {
            let is_same_period = before & !u64::from(u32::MAX) == period;
            // The low half cannot overflow: 2^32 lines are not written in ten seconds.
            if is_same_period { before + 1 } else { period + 1 }
        };
        let before = counter.try_update(Relaxed, Relaxed, |before| Some(next(before)));
        let lines = next(before.unwrap_or_default()) & u64::from(u32::MAX);
        match lines.saturating_sub(LINES_MAX.into()) {
            0 => LineAction::Written,
            1 => LineAction::Announced,
            _ => LineAction::LeftOut,
        }
    }
}

impl<S: Subscriber> Layer<S> for LineLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::INFO {
            return true;
        }
        let mut origin = Origin::default();
        event.record(&mut origin);
        // The event's name contains its file and line. Unlike the address of its metadata, it is the same in every
        // process.
        let place = (metadata.name(), &origin.0);
        let place = BuildHasherDefault::<DefaultHasher>::default().hash_one(place);
        let action = self.count(place, self.started.elapsed().as_secs());
        if action == LineAction::Announced {
            tracing::warn!(
                source = metadata.target(),
                line = metadata.line(),
                origin = (!origin.0.is_empty()).then_some(&*origin.0),
                "too many log lines from one place in the code: more are left out for up to 10 seconds"
            );
        }
        action == LineAction::Written
    }
}

/// Lets only one test log at a time. While any thread has a thread-local subscriber, `tracing` drops the events that a
/// subscriber itself emits, such as the warning of [`LineLimit`].
#[cfg(test)]
pub(crate) fn lock_logging() -> std::sync::MutexGuard<'static, ()> {
    static LOGGING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    LOGGING.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io::Write,
        sync::{Arc, Mutex, OnceLock},
    };
    use tracing_subscriber::layer::SubscriberExt;

    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl Write for Log {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    /// Returns the log that all tests write to. The subscriber is global, because a thread-local subscriber does not
    /// receive the events that it emits itself.
    fn log() -> Log {
        static LOG: OnceLock<Log> = OnceLock::new();
        let install = || {
            let log = Log::default();
            let writer = log.clone();
            let lines = tracing_subscriber::fmt::layer()
                .with_ansi(false)
                .with_writer(move || writer.clone());
            let subscriber = tracing_subscriber::registry().with(lines).with(LineLimit::new());
            tracing::subscriber::set_global_default(subscriber).unwrap();
            log
        };
        LOG.get_or_init(install).clone()
    }

    impl Log {
        fn count(&self, texts: &[&str]) -> usize {
            let log = self.0.lock().unwrap();
            let log = str::from_utf8(&log).unwrap();
            let has_all = |line: &&str| texts.iter().all(|text| line.contains(text));
            log.lines().filter(has_all).count()
        }
    }

    const ANNOUNCED: &str = "more are left out";

    #[test]
    fn a_flood_from_one_place_is_limited_and_other_places_are_not() {
        let _logging = lock_logging();
        let log = log();
        let line = line!() + 2;
        for _ in 0..1_000 {
            tracing::warn!("flood");
            tracing::debug!("detail");
        }
        tracing::error!("other");
        // A rate limit period may end during the test, so up to twice the limit may be written.
        let written = log.count(&["flood"]);
        assert!((100..=200).contains(&written), "{written}");
        let announced = log.count(&[ANNOUNCED, &format!("line={line}")]);
        assert!((1..=2).contains(&announced), "{announced}");
        assert_eq!((log.count(&["detail"]), log.count(&["other"])), (1_000, 1));
    }

    #[test]
    fn a_flood_from_one_script_does_not_hide_others() {
        let _logging = lock_logging();
        let log = log();
        let message = |plugin: &str, place: &str| tracing::error!(plugin, place, "by a script");
        (0..1_000).for_each(|_| message("noisy", "a.lua:1"));
        for n in 1..10 {
            message("noisy", &format!("b.lua:{n}"));
            message(&format!("quiet-{n}"), "a.lua:1");
        }
        let written = log.count(&["by a script", "noisy", "a.lua:1"]);
        assert!((100..=200).contains(&written), "{written}");
        let announced = log.count(&[ANNOUNCED, "noisy a.lua:1"]);
        assert!((1..=2).contains(&announced), "{announced}");
        assert_eq!((log.count(&["b.lua"]), log.count(&["quiet"])), (9, 9));
    }

    #[test]
    fn the_limit_holds_per_place_and_period() {
        let limit = LineLimit::new();
        let written = |place, seconds| {
            (0..1_000)
                .filter(|_| limit.count(place, seconds) == LineAction::Written)
                .count()
        };
        assert_eq!(written(1, 0), 100);
        assert_eq!(written(1, 9), 0);
        assert_eq!(written(2, 9), 100);
        assert_eq!(written(1, 10), 100);
    }
}
