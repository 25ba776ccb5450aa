//! Options of the log queue: Kong's `queue` record.

use serde::Deserialize;
use std::time::Duration;
use troop_export::QueueOptions;
use troop_plugin_api::{Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{read_part, wrong};
use troop_schema::Field;

/// Kong: the highest value of `max_batch_size` and `max_entries`.
const ENTRIES_LIMIT: u32 = 1_000_000;

/// Kong: the highest value of `max_coalescing_delay`.
const COALESCING_DELAY_LIMIT_S: u32 = 3_600;

/// Kong: the highest value of `initial_retry_delay` and `max_retry_delay`.
const RETRY_DELAY_LIMIT_S: u32 = 1_000_000;

/// The maximum number of parallel requests with `concurrency_limit: -1`. Kong has no limit, but then a hanging
/// collector could use up all sockets.
pub(super) const SENDERS_MAX: usize = 64;

pub(crate) fn queue_field() -> Field {
    Field::record(vec![
        (
            "max_batch_size",
            Field::integer()
                .default(1)
                .between(1, ENTRIES_LIMIT)
                .describe("Maximum number of entries that are sent together."),
        ),
        (
            "max_coalescing_delay",
            Field::number()
                .default(1)
                .between(0, COALESCING_DELAY_LIMIT_S)
                .describe("Maximum time that an entry waits for its batch to fill, in seconds."),
        ),
        (
            "max_entries",
            Field::integer()
                .default(10_000)
                .between(1, ENTRIES_LIMIT)
                .describe(
                    "Maximum number of entries in the queue. The oldest entries are dropped while the queue \
                     is full.",
                ),
        ),
        (
            "max_bytes",
            Field::integer().describe(
                "Maximum total size of the queued entries, in bytes. If null, the limit is 64 MiB.",
            ),
        ),
        (
            "max_retry_time",
            Field::number()
                .default(60)
                .describe("Seconds to keep retrying a failed batch before dropping it; -1 disables retries."),
        ),
        (
            "initial_retry_delay",
            Field::number()
                .default(0.01)
                .between(0.001, RETRY_DELAY_LIMIT_S)
                .describe("Delay before the first retry, in seconds. The delay doubles with each retry."),
        ),
        (
            "max_retry_delay",
            Field::number()
                .default(60)
                .between(0.001, RETRY_DELAY_LIMIT_S)
                .describe("Longest delay between two retries, in seconds."),
        ),
        (
            "concurrency_limit",
            Field::integer().default(1).one_of([-1, 1]).describe(
                "Controls parallel sending. With -1, each entry is sent immediately without batching, in up \
                 to 64 parallel HTTP requests. With 1, batches are sent one at a time. The only exception is \
                 the `http-log` plugin with a `max_batch_size` of 1, which sends in parallel to clear a \
                 backlog.",
            ),
        ),
    ])
    .describe(
        "Settings of the queue that buffers the plugin's log entries, metrics or spans until they are sent.",
    )
}

/// Returns the deprecated fields that `queue` has replaced. All but `retry_count` still work.
pub(crate) fn old_queue_fields(plugin: &str) -> [(&'static str, Field); 3] {
    let deprecated = |name: &str, new: &str| {
        format!("{plugin}: config.{name} is deprecated, please use config.queue.{new} instead")
    };
    let retry_count = format!(
        "{plugin}: config.retry_count no longer works, please use config.queue.max_retry_time instead"
    );
    [
        (
            "retry_count",
            Field::integer()
                .deprecated(&retry_count, 10)
                .describe("Has no effect. Use `queue.max_retry_time` to limit retries."),
        ),
        (
            "queue_size",
            Field::integer()
                .deprecated(&deprecated("queue_size", "max_batch_size"), 1)
                .describe(
                    "Deprecated; use `queue.max_batch_size`. The former default, 1, is ignored. Any other \
                     value overrides `queue.max_batch_size`.",
                ),
        ),
        (
            "flush_timeout",
            Field::number()
                .deprecated(&deprecated("flush_timeout", "max_coalescing_delay"), 2)
                .describe(
                    "Deprecated; use `queue.max_coalescing_delay`. The former default, 2, is ignored. Any \
                     other value overrides `queue.max_coalescing_delay`.",
                ),
        ),
    ]
}

#[derive(Deserialize)]
struct Options {
    queue: Queue,
}

#[derive(Deserialize)]
struct Queue {
    max_batch_size: usize,
    max_coalescing_delay: f64,
    max_entries: usize,
    max_bytes: Option<usize>,
    max_retry_time: f64,
    initial_retry_delay: f64,
    max_retry_delay: f64,
    concurrency_limit: i64,
}

/// The deprecated names of queue options. The last two exist only in `opentelemetry`.
#[derive(Deserialize)]
struct FormerNames {
    queue_size: Option<f64>,
    flush_timeout: Option<f64>,
    batch_span_count: Option<f64>,
    batch_flush_delay: Option<f64>,
}

/// Kong: a deprecated field overrides its replacement in `queue`, unless it has its default value.
fn read_queue(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<Queue, Misconfigured> {
    let Options { mut queue } = setup.read(plugin)?;
    let old: FormerNames = read_part(setup.config)?;
    let unless = |value: Option<f64>, default: f64| value.filter(|value| *value != default);
    // The deprecated fields have no range check, so they are clamped to the ranges of their replacements.
    if let Some(size) = unless(old.queue_size, 1.0).or(unless(old.batch_span_count, 200.0)) {
        queue.max_batch_size = size.clamp(1.0, f64::from(ENTRIES_LIMIT)) as usize;
    }
    if let Some(delay_s) = unless(old.flush_timeout, 2.0).or(unless(old.batch_flush_delay, 3.0)) {
        queue.max_coalescing_delay = delay_s.clamp(0.0, f64::from(COALESCING_DELAY_LIMIT_S));
    }
    Ok(queue)
}

/// Returns the configured maximum batch size, ignoring `concurrency_limit`.
pub(crate) fn batch_max(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<usize, Misconfigured> {
    Ok(read_queue(setup, plugin)?.max_batch_size)
}

/// Reads the queue options from `queue` and from the deprecated fields.
pub(crate) fn queue_options(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<QueueOptions, Misconfigured> {
    let queue = read_queue(setup, plugin)?;
    let seconds =
        |time: f64| Duration::try_from_secs_f64(time).map_err(|_| wrong("queue", "a time is out of range"));
    let retry_time = Some(queue.max_retry_time).filter(|time| *time > 0.0);
    let is_concurrent = queue.concurrency_limit == -1;
    Ok(QueueOptions {
        entries_max: queue.max_entries,
        bytes_max: queue.max_bytes.unwrap_or(QueueOptions::single().bytes_max),
        batch_max: if is_concurrent { 1 } else { queue.max_batch_size },
        senders: if is_concurrent { SENDERS_MAX } else { 1 },
        max_delay: seconds(queue.max_coalescing_delay)?,
        retry_time: retry_time.map(seconds).transpose()?,
        retry_delay_first: seconds(queue.initial_retry_delay)?,
        retry_delay_max: seconds(queue.max_retry_delay)?,
        ..QueueOptions::single()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_queue::read_with;
    use serde_json::{Value, json};

    #[track_caller]
    fn check(old: Value, batch_max: usize, delay_s: u64) {
        let mut config =
            json!({"queue": {"max_batch_size": 5, "max_coalescing_delay": 7, "max_entries": 10}});
        let members = config.as_object_mut().expect("an object");
        members.extend(old.as_object().cloned().expect("an object"));
        let options = read_with(crate::http_log::plugin, queue_options, &config).expect("options");
        let found = (options.batch_max, options.max_delay);
        assert_eq!(found, (batch_max, Duration::from_secs(delay_s)), "{old}");
    }

    #[test]
    fn former_names_take_precedence_unless_they_have_their_default() {
        check(json!({"queue_size": null, "flush_timeout": null}), 5, 7);
        check(json!({"queue_size": 1, "flush_timeout": 2}), 5, 7);
        check(json!({"queue_size": 20, "flush_timeout": 3}), 20, 3);
        check(json!({"batch_span_count": 200, "batch_flush_delay": 3.0}), 5, 7);
        check(json!({"batch_span_count": 1, "batch_flush_delay": 2}), 1, 2);
    }

    #[test]
    fn former_names_have_the_limits_of_the_new_ones() {
        check(json!({"queue_size": -1, "flush_timeout": -1}), 1, 0);
        check(
            json!({"queue_size": 9_000_000, "flush_timeout": 1e30}),
            1_000_000,
            3_600,
        );
    }
}
