//! Renders the totals of a traffic report, and graphs of its requests, errors and response times with markers for
//! configuration revisions.

use super::{
    figures::{is_failing, milliseconds, percent, share},
    report::Report,
};
use crate::{
    admin_api::{AdminApi, typed},
    badges::gap_interval,
    graph::{Graph, Line, Mark, Times, number},
    titles,
};
use maud::{Html, html};
use troop_api_types::{
    history::{Entry, HistoryPage},
    traffic::{TrafficPoint, TrafficStats},
};

/// The maximum number of revision markers in a graph. More would obscure the lines.
const MARKS_MAX: usize = 20;
/// The minimum age of the latest interval for it to be plotted. A younger interval has too few requests for a reliable
/// rate.
const INTERVAL_MIN_S: u64 = 3;

pub(crate) async fn shown(api: &AdminApi, report: &Report) -> Html {
    let marks = marks(api, report).await;
    let (step, series) = (report.window.step, &report.counted.series);
    let is_long_enough = |point: &&TrafficPoint| point.at + INTERVAL_MIN_S <= report.counted.until;
    let points: Vec<&TrafficPoint> = series.iter().filter(is_long_enough).collect();
    // Each value is plotted at the end of its interval.
    let times = Times {
        first: points.first().map_or(report.counted.from, |point| point.at) + step,
        step,
        count: points.len(),
    };
    let line = |name, colour, value: fn(&TrafficStats, f64) -> Option<f64>| {
        let values = points
            .iter()
            .map(|point| value(&point.stats, seconds(report, point)?));
        Line {
            name,
            colour,
            values: values.collect(),
        }
    };
    let graph = |title, unit, top_min, lines| {
        let marks = &marks;
        Graph {
            title,
            unit,
            top_min,
            times,
            lines,
            marks,
        }
        .shown()
    };
    let requests = vec![
        line("all", "all", |stats, seconds| {
            Some(stats.requests as f64 / seconds)
        }),
        line("failed", "failed", |stats, seconds| {
            Some(stats.failed() as f64 / seconds)
        }),
    ];
    let errors = vec![
        line("4xx", "refused", |stats, _| percent(stats.status_4xx, stats)),
        line("failed", "failed", |stats, _| percent(stats.failed(), stats)),
    ];
    let response_times = vec![
        line("p99", "slow", |stats, _| stats.p99_ms),
        line("p50", "all", |stats, _| stats.p50_ms),
    ];
    html! {
        p.hint.caption { "The totals cover the last " (report.window.title) ". The figures below each graph cover the last " (span(step)) "." }
        (totals(report))
        div.graphs {
            (graph("Requests", "/s", 1.0, requests))
            (graph("Errors", "%", 4.0, errors))
            @if report.has_times() { (graph("Response time", "ms", 2.0, response_times)) }
        }
        @for node in &report.counted.missing { p.warn { "These figures lack the requests of " (node.name) ", which " (node.reason) (gap_interval(node)) "." } }
        @if report.counted.is_trimmed { p.hint { "Some nodes have dropped rows with few requests, so rows may count too little." } }
    }
}

/// Returns for how many seconds of an interval requests were counted, or `None` if the interval ended before the nodes
/// started.
fn seconds(report: &Report, point: &TrafficPoint) -> Option<f64> {
    let end = (point.at + report.window.step).min(report.counted.until);
    let seconds = end.saturating_sub(point.at.max(report.start()));
    (seconds > 0).then_some(seconds as f64)
}

fn span(seconds: u64) -> String {
    match seconds {
        ..60 => format!("{seconds} seconds"),
        60 => "minute".to_owned(),
        3_600 => "hour".to_owned(),
        61..3_600 => format!("{} minutes", seconds / 60),
        _ => format!("{} hours", seconds / 3_600),
    }
}

fn totals(report: &Report) -> Html {
    let total = &report.counted.total;
    html! { dl.totals {
        div { dt { "Requests" } dd { @if report.window.is_long() { (total.requests) } @else { (number(report.per_second(total.requests))) " /s" } } }
        div.bad[is_failing(total)] { dt { "Failed" } dd { (share(total.failed(), total)) } }
        div { dt { "Refused (4xx)" } dd { (share(total.status_4xx, total)) } }
        @if report.has_times() {
            div { dt { "Median response" } dd { (milliseconds(total.p50_ms)) } }
            div { dt { "99th percentile" } dd { (milliseconds(total.p99_ms)) } }
        }
    } }
}

async fn marks(api: &AdminApi, report: &Report) -> Vec<Mark> {
    let path = format!("/troop/history?size={MARKS_MAX}&since={}s", report.window.seconds);
    let history = api
        .local(&path)
        .await
        .and_then(|page| typed::<HistoryPage>(page).ok());
    let entries = history.into_iter().flat_map(|page| page.data);
    entries.filter_map(mark).collect()
}

fn mark(entry: Entry) -> Option<Mark> {
    let first = entry.records.first()?;
    let mut text = format!(
        "{} {}",
        titles::one(&first.entity),
        first.name.as_deref().unwrap_or_default()
    );
    if entry.changes > 1 {
        text += &format!(" and {} more", entry.changes - 1);
    }
    if let Some(comment) = &entry.head.comment {
        text += &format!(" ({comment})");
    }
    Some(Mark {
        at: entry.head.at?,
        revision: entry.head.revision,
        text,
    })
}
