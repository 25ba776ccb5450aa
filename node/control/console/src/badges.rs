//! Small HTML elements: colored status badges, value chips and timestamps.

use crate::json::text;
use httpdate::fmt_http_date;
use maud::{Html, html};
use serde_json::Value;
use std::time::{Duration, UNIX_EPOCH};
use troop_api_types::{history::Operation, targets::HealthState, traffic::MissingNode};

/// Renders a badge that says whether an entity was created, changed or deleted.
pub(crate) fn operation(operation: Operation) -> Html {
    match operation {
        Operation::Create => html! { span.badge.good { "created" } },
        Operation::Delete => html! { span.badge.bad { "deleted" } },
        Operation::Update => html! { span.badge.warn { "changed" } },
    }
}

/// Renders a badge that says whether a planned change would create, change or delete an entity.
pub(crate) fn planned(operation: Operation) -> Html {
    match operation {
        Operation::Create => html! { span.badge.good { "create" } },
        Operation::Delete => html! { span.badge.bad { "delete" } },
        Operation::Update => html! { span.badge.warn { "change" } },
    }
}

/// Renders an "off" badge if the entity is disabled, and nothing otherwise.
pub(crate) fn off(record: &Value) -> Html {
    html! { @if record["enabled"] == false { " " span.badge.warn { "off" } } }
}

/// Renders up to `max` short values, such as tags, methods or hosts, side by side, followed by the number of omitted
/// values.
pub(crate) fn chips(values: &Value, max: usize) -> Html {
    let values = values.as_array().map(Vec::as_slice).unwrap_or_default();
    html! {
        @for value in values.iter().take(max) { span.chip { (text(value)) } " " }
        @if values.len() > max { small { "+" (values.len() - max) } " " }
    }
}

/// Renders a badge for the health of a target. `None` means that the node did not respond.
pub(crate) fn health(health: Option<HealthState>) -> Html {
    match health {
        Some(HealthState::Healthy) => html! { span.badge.good { "healthy" } },
        Some(HealthState::HealthchecksOff) => html! { span.badge { "not checked" } },
        Some(HealthState::DnsError) => html! { span.badge.bad { "name not found" } },
        Some(HealthState::Unhealthy) => html! { span.badge.bad { "unhealthy" } },
        Some(HealthState::Mixed) => html! { span.badge.bad { "mixed" } },
        None => html! { span.badge { "no answer" } },
    }
}

/// Renders a Unix timestamp as a date and time in UTC. The console's JavaScript then shows how long ago that was.
pub(crate) fn time(value: &Value) -> Html {
    match value.as_f64().filter(|seconds| *seconds >= 0.0) {
        Some(seconds) => time_at(seconds as u64),
        None => html! { (text(value)) },
    }
}

/// Like [`time`], but takes the Unix timestamp as a number.
pub(crate) fn time_at(seconds: u64) -> Html {
    // The HTTP date format supports only four-digit years.
    if seconds >= 250_000_000_000 {
        return html! { (seconds) };
    }
    // The date has the form "Wed, 23 Dec 2026 22:41:46 GMT". The slice below drops the weekday and the zone.
    let date = fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds));
    html! { span data-time=(seconds) { (date.get(5..25).unwrap_or_default()) " UTC" } }
}

/// Returns the interval for which a node's requests are missing, in parentheses, if it is known.
pub(crate) fn gap_interval(gap: &MissingNode) -> Html {
    match (gap.from, gap.until) {
        (Some(from), Some(until)) => html! { " (from " (time_at(from)) " to " (time_at(until)) ")" },
        (Some(from), None) => html! { " (since " (time_at(from)) ")" },
        (None, Some(until)) => html! { " (until " (time_at(until)) ")" },
        (None, None) => html! {},
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_time_is_readable_without_the_script() {
        let shown = |value| time(&value).into_string();
        assert_eq!(
            shown(json!(1_798_077_716.229)),
            "<span data-time=\"1798077716\">24 Dec 2026 02:01:56 UTC</span>"
        );
        assert_eq!(shown(json!(null)), "–");
    }
}
