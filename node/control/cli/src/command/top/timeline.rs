//! For a window of more than an hour, `troop top` draws the requests and failures over time, and marks the changes of the
//! configuration.

use troop_api_types::history::HistoryPage;
use troop_api_types::traffic::{TrafficReport, TrafficStats, resolution_s};

use crate::args::Target;

/// With its labels, a timeline of this many intervals fits into 80 columns.
const INTERVALS: u64 = 60;

/// The history returns at most this many changes in a page. Earlier ones get no mark.
const CHANGES_MAX: usize = 100;

const BARS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

pub(super) fn step_s(window_s: u64) -> u64 {
    window_s
        .div_ceil(INTERVALS)
        .next_multiple_of(resolution_s(window_s))
}

/// Returns the times of the changes within a window, or `None` if the role or the node does not tell them.
pub(super) fn changes(window_s: u64, target: &Target) -> Option<Vec<u64>> {
    let page = target
        .get(&format!(
            "/troop/history?consistency=local&size={CHANGES_MAX}&since={window_s}s"
        ))
        .ok()?;
    let page: HistoryPage = target.parse(&page).ok()?;
    Some(
        page.data
            .iter()
            .filter_map(|entry| Some(entry.head.at? as u64))
            .collect(),
    )
}

pub(super) fn text(report: &TrafficReport, changes: Option<&[u64]>) -> String {
    let points = &report.series;
    if points.is_empty() {
        return String::new();
    }
    let bars = |count: fn(&TrafficStats) -> u64| -> String {
        let counts = || points.iter().map(|point| count(&point.stats));
        let most = counts().max().unwrap_or_default().max(1);
        counts()
            .map(|count| BARS[(count * 8).div_ceil(most) as usize])
            .collect()
    };
    let (requests, failed) = (report.total.exchanges(), report.total.failed());
    let mut text = format!("requests |{}| {requests}\n", bars(TrafficStats::exchanges));
    text += &format!("failed   |{}| {failed}\n", bars(TrafficStats::failed));
    if let Some(changes) = changes {
        let interval = |at: &u64| points.partition_point(|point| point.at <= *at).saturating_sub(1);
        let mut marks = vec![' '; points.len()];
        if let Some(oldest) = changes.iter().min().filter(|_| changes.len() >= CHANGES_MAX) {
            marks[..interval(oldest)].fill('?');
        }
        changes.iter().for_each(|at| marks[interval(at)] = '^');
        text += &format!("changes  |{}|\n", String::from_iter(marks));
    }
    text
}
