//! Throttling delays requests that exceed the limit and checks them again. Each plugin instance has a limited number of
//! queue places on each node, and a request that finds no free place is refused immediately.

use serde::Deserialize;
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};
use troop_schema::Field;

/// The maximum for `interval`, `retry_times` and `queue_limit`, which is the same as in Kong.
const NUMBER_MAX: u32 = 1_000_000;

pub(super) fn field() -> Field {
    let number = |default: u32, least: f64| {
        Field::number()
            .required()
            .default(default)
            .between(least, NUMBER_MAX)
    };
    Field::record(vec![
        (
            "enabled",
            Field::boolean()
                .required()
                .default(false)
                .describe("Whether requests that exceed the limit are delayed instead of rejected."),
        ),
        (
            "interval",
            number(5, 0.01).describe(
                "How long a request that exceeds the limit waits before it is checked again, in seconds.",
            ),
        ),
        (
            "retry_times",
            number(3, 1.0).describe(
                "Maximum number of times that a delayed request is checked against the limit again.",
            ),
        ),
        (
            "queue_limit",
            number(5, 1.0).describe("Maximum number of requests that each node delays at the same time."),
        ),
    ])
    .nullable()
    .describe("Settings for delaying requests that exceed the limit instead of rejecting them immediately.")
}

#[derive(Deserialize)]
pub(super) struct ThrottlingOptions {
    enabled: bool,
    interval: f64,
    retry_times: f64,
    queue_limit: f64,
}

pub(super) struct Throttling {
    pub interval: Duration,
    pub retries: u64,
    waiting: AtomicU64,
    waiting_max: u64,
}

/// A place in the throttling queue. It is released when it is dropped, which also happens if the client disconnects.
pub(super) struct Place<'a>(&'a AtomicU64);

impl Throttling {
    pub fn new(options: &ThrottlingOptions) -> Option<Self> {
        options.enabled.then(|| Throttling {
            interval: Duration::try_from_secs_f64(options.interval).unwrap_or_default(),
            retries: options.retry_times as u64,
            waiting: AtomicU64::new(0),
            waiting_max: options.queue_limit as u64,
        })
    }

    pub fn place(&self) -> Option<Place<'_>> {
        let one_more = |waiting| (waiting < self.waiting_max).then_some(waiting + 1);
        let taken = self.waiting.try_update(Relaxed, Relaxed, one_more);
        taken.ok().map(|_| Place(&self.waiting))
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
