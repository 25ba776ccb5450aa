//! Formats request rates, error percentages and latencies, as table cells or as a line next to an entity.

use super::report::Report;
use crate::graph::number;
use maud::{Html, html};
use troop_api_types::traffic::{FAILING_SHARE, TrafficStats};

pub(crate) fn percent(part: u64, stats: &TrafficStats) -> Option<f64> {
    (stats.exchanges() > 0).then(|| part as f64 * 100.0 / stats.exchanges() as f64)
}

/// Formats `part` as a percentage of all requests. A nonzero share is never rounded to 0 %, and an incomplete one never
/// to 100 %.
pub(crate) fn share(part: u64, stats: &TrafficStats) -> String {
    match percent(part, stats) {
        None => "–".to_owned(),
        Some(_) if part == 0 => "0 %".to_owned(),
        Some(percent) if percent < 0.1 => "< 0.1 %".to_owned(),
        Some(percent) if percent < 10.0 => format!("{percent:.1} %"),
        Some(percent) if percent > 99.0 && part < stats.exchanges() => "> 99 %".to_owned(),
        Some(percent) => format!("{percent:.0} %"),
    }
}

/// Returns whether the share of failures is high enough to be shown in red. A lower share is shown as a warning.
pub(crate) fn is_failing(stats: &TrafficStats) -> bool {
    percent(stats.failed(), stats).is_some_and(|percent| percent >= FAILING_SHARE * 100.0)
}

pub(crate) fn milliseconds(value: Option<f64>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| format!("{} ms", number(value)))
}

pub(crate) fn failures(stats: &TrafficStats) -> Html {
    let share = share(stats.failed(), stats);
    html! { @match stats.failed() {
        0 => span.soft { (share) },
        _ => span.badge.bad[is_failing(stats)].warn[!is_failing(stats)] { (share) },
    } }
}

/// Renders the column headers for the table cells that [`cells`] renders.
pub(crate) fn heads(report: &Report) -> Html {
    html! { @for name in ["Requests/s", "Failed", "p99"] {
        th.number scope="col" title=(format!("In the last {}", report.window.title)) { (name) }
    } }
}

pub(crate) fn cells(report: &Report, stats: Option<&TrafficStats>) -> Html {
    let none = TrafficStats::default();
    let stats = stats.unwrap_or(&none);
    html! {
        td.number.soft[stats.requests == 0] data-label="Requests/s" { (number(report.per_second(stats.requests))) }
        td.number data-label="Failed" { (failures(stats)) }
        td.number.soft[stats.requests == 0] data-label="p99" { (milliseconds(stats.p99_ms)) }
    }
}

/// Renders a one-line traffic summary such as `12.0/s`. If some requests fail, it adds their share and the main cause.
pub(crate) fn line(report: &Report, stats: Option<&TrafficStats>) -> Html {
    html! { div.figures { @match stats.filter(|stats| stats.requests > 0) {
        None => "no requests",
        Some(stats) => {
            (number(report.per_second(stats.requests))) "/s" @if stats.p99_ms.is_some() { " · p99 " (milliseconds(stats.p99_ms)) }
            @if stats.failed() > 0 {
                div { (failures(stats)) " " (main_cause(stats)) }
            }
        },
    } } }
}

/// Renders the most frequent error, as in `502: the target refuses connections`. No client has seen the status of a late
/// error, so it is left out.
pub(crate) fn main_cause(stats: &TrafficStats) -> Html {
    html! { @if let Some((error, is_late)) = stats.all_errors().first() { @if !is_late { (error.status) ": " } (error.message) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_zero_or_all_only_if_it_is() {
        let stats = TrafficStats {
            requests: 10_000,
            ..TrafficStats::default()
        };
        let shares = [0, 1, 250, 5_300, 9_999, 10_000].map(|part| share(part, &stats));
        assert_eq!(shares, ["0 %", "< 0.1 %", "2.5 %", "53 %", "> 99 %", "100 %"]);
        assert_eq!(share(0, &TrafficStats::default()), "–");
    }
}
