//! Options of the log queue: Kong's `queue` record.

use std::time::Duration;
use troop_export::QueueOptions;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::{Config, wrong};
use troop_schema::{Field, Record};

/// Kong: the highest value of `max_batch_size` and `max_entries`.
const ENTRIES_LIMIT: u32 = 1_000_000;

/// Kong: the highest value of `max_coalescing_delay`.
const COALESCING_DELAY_LIMIT_S: u32 = 3_600;

/// Kong: the highest value of `initial_retry_delay` and `max_retry_delay`.
const RETRY_DELAY_LIMIT_S: u32 = 1_000_000;

/// Requests at a time with `concurrency_limit: -1`. Kong has no limit; a collector that hangs would take all sockets.
pub(super) const SENDERS_MAX: usize = 64;

pub(crate) fn queue_field() -> Field {
    Field::record(vec![
        (
            "max_batch_size",
            Field::integer()
                .default(1)
                .between(1, ENTRIES_LIMIT)
                .describe("Largest number of entries that are sent together."),
        ),
        (
            "max_coalescing_delay",
            Field::number()
                .default(1)
                .between(0, COALESCING_DELAY_LIMIT_S)
                .describe("Longest time for which an entry waits for others, in s."),
        ),
        (
            "max_entries",
            Field::integer()
                .default(10_000)
                .between(1, ENTRIES_LIMIT)
                .describe("Largest number of waiting entries; further ones are dropped."),
        ),
        (
            "max_bytes",
            Field::integer().describe("Largest size of all waiting entries, in bytes; null means 64 MiB."),
        ),
        (
            "max_retry_time",
            Field::number().default(60).describe(
                "Time after which entries that cannot be sent are dropped, in s; -1 disables retries.",
            ),
        ),
        (
            "initial_retry_delay",
            Field::number()
                .default(0.01)
                .between(0.001, RETRY_DELAY_LIMIT_S)
                .describe("Delay before the first retry, in s; it doubles with each further one."),
        ),
        (
            "max_retry_delay",
            Field::number()
                .default(60)
                .between(0.001, RETRY_DELAY_LIMIT_S)
                .describe("Longest delay between two retries, in s."),
        ),
        (
            "concurrency_limit",
            Field::integer()
                .default(1)
                .one_of([-1, 1])
                .describe("1: one batch is sent at a time. -1: each entry is sent at once and by itself, in up to 64 HTTP requests at a time."),
        ),
    ])
    .describe("Queue of entries that wait to be sent.")
}

/// Former names of the options. All but `retry_count` still work.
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
                .describe("Has no effect, as in Kong 3.9: `queue.max_retry_time` limits retries."),
        ),
        (
            "queue_size",
            Field::integer()
                .deprecated(&deprecated("queue_size", "max_batch_size"), 1)
                .describe("Former name of `queue.max_batch_size`. Takes precedence, unless it is 1."),
        ),
        (
            "flush_timeout",
            Field::number()
                .deprecated(&deprecated("flush_timeout", "max_coalescing_delay"), 2)
                .describe("Former name of `queue.max_coalescing_delay`. Takes precedence, unless it is 2."),
        ),
    ]
}

/// Former names of `max_batch_size`, with their defaults. `opentelemetry` has names of its own.
const OLD_BATCH_SIZES: [(&str, f64); 2] = [("queue_size", 1.0), ("batch_span_count", 200.0)];

/// Former names of `max_coalescing_delay`, with their defaults.
const OLD_DELAYS: [(&str, f64); 2] = [("flush_timeout", 2.0), ("batch_flush_delay", 3.0)];

/// Kong: a former name takes precedence, unless it has its default.
fn old_value(config: &Record, names: &[(&str, f64)]) -> Option<f64> {
    let value = |(name, default): &(&str, f64)| {
        Config(config)
            .if_present(name)?
            .number(name)
            .filter(|own| own != default)
    };
    names.iter().find_map(value)
}

/// The largest number of entries in a batch. `config` is that of the plugin.
pub(crate) fn batch_max(config: &Record) -> Result<usize, Misconfigured> {
    // The old fields have no limits of their own, so those of the new ones apply.
    if let Some(size) = old_value(config, &OLD_BATCH_SIZES) {
        return Ok(size.clamp(1.0, f64::from(ENTRIES_LIMIT)) as usize);
    }
    queue_of(config)?.integer("max_batch_size")
}

fn queue_of(config: &Record) -> Result<Config<'_>, Misconfigured> {
    let queue = Config(config).get("queue").and_then(|queue| queue.as_object());
    queue.map(Config).ok_or_else(|| wrong("queue", "missing"))
}

/// Reads `queue`, and its former fields.
pub(crate) fn queue_options(plugin: &Record) -> Result<QueueOptions, Misconfigured> {
    let config = queue_of(plugin)?;
    let seconds = |field: &str, default: f64| {
        let seconds = config.number(field).unwrap_or(default);
        Duration::try_from_secs_f64(seconds).map_err(|_| wrong("queue", "a time is out of range"))
    };
    let retry_time = match config.number("max_retry_time") {
        Some(time) if time <= 0.0 => None,
        _ => Some(seconds("max_retry_time", 60.0)?),
    };
    let is_concurrent = config.number("concurrency_limit") == Some(-1.0);
    Ok(QueueOptions {
        entries_max: config.integer("max_entries")?,
        bytes_max: match config.number("max_bytes") {
            Some(_) => config.integer("max_bytes")?,
            None => QueueOptions::single().bytes_max,
        },
        batch_max: if is_concurrent { 1 } else { batch_max(plugin)? },
        senders: if is_concurrent { SENDERS_MAX } else { 1 },
        max_delay: match old_value(plugin, &OLD_DELAYS) {
            Some(delay_s) => Duration::from_secs_f64(delay_s.clamp(0.0, f64::from(COALESCING_DELAY_LIMIT_S))),
            None => seconds("max_coalescing_delay", 1.0)?,
        },
        retry_time,
        retry_delay_first: seconds("initial_retry_delay", 0.01)?,
        retry_delay_max: seconds("max_retry_delay", 60.0)?,
        ..QueueOptions::single()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[track_caller]
    fn check(old: Value, batch_max: usize, delay_s: u64) {
        let mut config =
            json!({"queue": {"max_batch_size": 5, "max_coalescing_delay": 7, "max_entries": 10}});
        let members = config.as_object_mut().expect("an object");
        members.extend(old.as_object().cloned().expect("an object"));
        let options = queue_options(members).expect("options");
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
