//! The trace of a case: what the nodes log, what the clients see and what the scenario does, in simulated time. Two runs
//! of a case have the same trace. The first violation of a guarantee is kept here, too.

use super::{
    clock,
    machine::{Machine, Power, locked},
};
use std::{
    fmt::{self, Display, Write as _},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Mutex,
};
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::Field,
    level_filters::LevelFilter,
    span::{Attributes, Id, Record},
};

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());
static VIOLATION: Mutex<Option<String>> = Mutex::new(None);

/// Collects the logs of the nodes up to this level, and takes a panic for a violation.
pub fn start(level: Level) {
    tracing::subscriber::set_global_default(Collector { level }).expect("invariant: a process runs one case");
    std::panic::set_hook(Box::new(|panic| violation(panic)));
}

pub fn note(text: impl Display) {
    let who = Machine::current().map_or("scenario".to_owned(), |machine| machine.to_string());
    let line = format!("{:8.3} {who}: {text}", clock::elapsed().as_secs_f64());
    locked(&LINES).push(line);
}

pub fn violation(text: impl Display) {
    if has_effect() {
        note(format_args!("VIOLATION: {text}"));
        locked(&VIOLATION).get_or_insert_with(|| text.to_string());
    }
}

pub fn first_violation() -> Option<String> {
    locked(&VIOLATION).clone()
}

pub fn lines() -> Vec<String> {
    locked(&LINES).clone()
}

pub fn digest() -> u64 {
    let mut hasher = DefaultHasher::new();
    locked(&LINES).hash(&mut hasher);
    hasher.finish()
}

/// False while a machine that has crashed finishes its turn.
pub fn has_effect() -> bool {
    Machine::current().is_none_or(|machine| machine.power() == Power::On)
}

/// Takes events, and no spans.
struct Collector {
    level: Level,
}

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let shows_all = self.level == Level::TRACE && metadata.target().starts_with("openraft");
        metadata.is_event()
            && (metadata.target().starts_with("troop") || shows_all)
            && *metadata.level() <= self.level
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.level.into())
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        if Machine::current().is_none() || !has_effect() {
            return;
        }
        let mut text = event.metadata().level().to_string();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            // Writing to a string cannot fail.
            let _ = match field.name() {
                "message" => write!(text, " {value:?}"),
                // The estimated size of a snapshot counts overwritten rows until RocksDB has compacted them. A
                // background thread does that at a real time, which no seed determines.
                "estimated_bytes" => Ok(()),
                name => write!(text, " {name}={value:?}"),
            };
        });
        note(text);
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}
}
