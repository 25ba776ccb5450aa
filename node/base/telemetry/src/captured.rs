//! Recent log events of one thread, for Lua plugins that read the log. A thread keeps no events until it calls
//! [`capture`]. When the buffer is full, the oldest event is dropped.

use std::{cell::RefCell, collections::VecDeque, fmt, time::SystemTime};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{Layer, layer::Context};

/// The size of the buffer. Plugins read the events at the end of each failed request, so few events accumulate.
const EVENTS_MAX: usize = 256;

/// A log event.
#[derive(Debug)]
pub struct Captured {
    pub level: Level,
    pub at: SystemTime,
    /// The names and values of the event's fields. The message text is in the field `message`.
    pub fields: Vec<(&'static str, String)>,
}

thread_local!(static CAPTURED: RefCell<Option<(Level, VecDeque<Captured>)>> = const { RefCell::new(None) });

/// Starts keeping this thread's log events of `level` and above. Events that the log level filters out are not kept.
pub fn capture(level: Level) {
    CAPTURED.with_borrow_mut(|buffer| buffer.get_or_insert_with(|| (level, VecDeque::new())).0 = level);
}

/// Removes and returns the oldest captured event of this thread.
pub fn take() -> Option<Captured> {
    CAPTURED.with_borrow_mut(|buffer| buffer.as_mut()?.1.pop_front())
}

pub(crate) struct Capture;

impl<S: Subscriber> Layer<S> for Capture {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        keep(event);
    }
}

pub(crate) fn keep(event: &Event<'_>) {
    let level = *event.metadata().level();
    // Use `try_with`, because a thread may log after its thread-locals have been destroyed.
    let wanted = CAPTURED.try_with(|buffer| buffer.borrow().as_ref().map(|(wanted, _)| *wanted));
    if wanted.ok().flatten().is_none_or(|wanted| level > wanted) {
        return;
    }
    let (at, fields) = (troop_stdx::clock::now(), Vec::new());
    let mut captured = Captured { level, at, fields };
    event.record(&mut captured);
    CAPTURED.with_borrow_mut(|buffer| {
        if let Some((_, events)) = buffer {
            if events.len() == EVENTS_MAX {
                events.pop_front();
            }
            events.push_back(captured);
        }
    });
}

impl Visit for Captured {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.fields.push((field.name(), value.to_owned()));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.fields.push((field.name(), format!("{value:?}")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line_limit::lock_logging;
    use tracing_subscriber::layer::SubscriberExt as _;

    #[test]
    fn a_thread_keeps_its_latest_events_of_the_level_that_it_asked_for() {
        let _logging = lock_logging();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(Capture), || {
            tracing::error!("before");
            capture(Level::WARN);
            tracing::info!("too low");
            assert!(take().is_none());
            (0..=EVENTS_MAX).for_each(|number| tracing::warn!(number, "kept"));
        });
        let fields = take().unwrap().fields;
        assert_eq!(
            fields,
            [("message", "kept".to_owned()), ("number", "1".to_owned())]
        );
        assert_eq!(std::iter::from_fn(take).count(), EVENTS_MAX - 1);
    }
}
