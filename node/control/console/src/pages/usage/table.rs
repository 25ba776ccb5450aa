//! The tables of a usage report.

use crate::{badges::gap_interval, sorting::Sorting, titles::capitalized};
use maud::{Html, html};
use troop_api_types::{
    traffic::TrafficEntity,
    usage::{UsageReport, UsageRow},
};

struct Column {
    title: &'static str,
    /// The value of `sort` in the page's address.
    name: &'static str,
    value: fn(&UsageRow) -> f64,
    text: fn(f64) -> String,
}

#[rustfmt::skip]
const COLUMNS: [Column; 9] = [
    Column { title: "Requests", name: "requests", value: |row| row.requests as f64, text: count },
    Column { title: "Refused", name: "refused", value: |row| row.refused as f64, text: count },
    Column { title: "4xx", name: "client_errors", value: |row| row.client_errors as f64, text: count },
    Column { title: "Failed", name: "failed", value: |row| row.failed as f64, text: count },
    Column { title: "Received", name: "bytes_received", value: |row| row.bytes_received as f64, text: |bytes| size(bytes as u64) },
    Column { title: "Sent", name: "bytes_sent", value: |row| row.bytes_sent as f64, text: |bytes| size(bytes as u64) },
    Column { title: "Tokens in", name: "prompt_tokens", value: |row| row.prompt_tokens as f64, text: count },
    Column { title: "Tokens out", name: "completion_tokens", value: |row| row.completion_tokens as f64, text: count },
    Column { title: "Cost", name: "cost", value: |row| row.cost, text: |cost| format!("{cost:.4}") },
];

/// The columns from this index on are shown only if a model was called.
const MODEL_COLUMNS_AT: usize = 6;

/// Renders one page of the rows of consumers or services, below the total of all rows.
pub(super) fn sorted(report: &mut UsageReport, by: &str, sorting: &Sorting<'_>) -> Html {
    let (columns, total, notes) = (columns(report), report.data.len(), notes(report));
    let sums = Vec::from_iter(
        columns
            .iter()
            .map(|column| report.data.iter().map(column.value).sum::<f64>()),
    );
    let entity = |row: &UsageRow| row.consumer.clone().or_else(|| row.service.clone());
    report
        .data
        .sort_by_cached_key(|row| entity(row).and_then(|entity| entity.name));
    let is_whole = report.offset.is_none();
    let chosen = columns.iter().find(|column| column.name == sorting.sort);
    let shown = sorting.page(&mut report.data, |one, other| match chosen {
        Some(column) => (column.value)(one).total_cmp(&(column.value)(other)),
        None => name(one).cmp(&name(other)),
    });
    html! {
        @if total > 0 { div.scroll { table.cards {
            thead { tr { (sorting.head(&capitalized(by), "name", false)) @for column in columns { (sorting.head(column.title, column.name, true)) } } }
            tbody {
                @if is_whole { tr.total {
                    th scope="row" { "Total" }
                    @for (column, sum) in columns.iter().zip(sums) { td.number data-label=(column.title) { ((column.text)(sum)) } }
                } }
                @for row in shown { tr { th scope="row" { (link(by, entity(row).as_ref())) } (cells(columns, row)) } }
            }
        } } }
        (sorting.further(total))
        @if !is_whole { p.warn { "The report has more than these " (total) " rows. " code { "troop usage --output csv" } " exports all of them." } }
        (notes)
    }
}

/// Renders the rows of one consumer, the latest month first.
pub(super) fn by_month(report: &UsageReport) -> Html {
    let columns = columns(report);
    html! {
        @if !report.data.is_empty() { div.scroll { table.cards {
            thead { tr { th scope="col" { "Month and service" } @for column in columns { th.number scope="col" { (column.title) } } } }
            tbody { @for row in report.data.iter().rev() { tr {
                th scope="row" { (row.period) " " (link("service", row.service.as_ref())) } (cells(columns, row))
            } } }
        } } }
        @if report.offset.is_some() { p.warn { "The report has more than these " (report.data.len()) " rows. " code { "troop usage --consumer" } " shows all of them." } }
        (notes(report))
    }
}

fn columns(report: &UsageReport) -> &'static [Column] {
    let has_tokens = report
        .data
        .iter()
        .any(|row| row.prompt_tokens > 0 || row.completion_tokens > 0);
    if has_tokens {
        &COLUMNS
    } else {
        &COLUMNS[..MODEL_COLUMNS_AT]
    }
}

fn name(row: &UsageRow) -> Option<&str> {
    row.consumer.as_ref().or(row.service.as_ref())?.name.as_deref()
}

fn cells(columns: &[Column], row: &UsageRow) -> Html {
    html! { @for column in columns { @let value = (column.value)(row);
        td.number.soft[value == 0.0] data-label=(column.title) { ((column.text)(value)) }
    } }
}

fn notes(report: &UsageReport) -> Html {
    html! {
        @if report.data.is_empty() { p.empty { "No requests were counted in this period." } }
        @for node in &report.missing { p.warn { "These figures may lack requests of " (node.name) ", which " (node.reason) (gap_interval(node)) "." } }
        @if !report.stopped_edges.is_empty() { details {
            summary { "These figures lack the requests of any stopped edge that was started again where it reaches no member." }
            @for edge in &report.stopped_edges { p { (edge.name) ", which " (edge.reason) (gap_interval(edge)) "." } }
        } }
    }
}

fn count(value: f64) -> String {
    format!("{value:.0}")
}

fn link(kind: &str, entity: Option<&TrafficEntity>) -> Html {
    html! { @match entity {
        Some(TrafficEntity { id, name }) => a.name href=(format!("/entities/{kind}s/{id}")) { (name.clone().unwrap_or_else(|| id.to_string())) },
        None => span.soft { "No " (kind) },
    } }
}

fn size(bytes: u64) -> String {
    match (bytes.max(1).ilog2() / 10).min(4) {
        0 => format!("{bytes} B"),
        power => format!(
            "{:.1} {}",
            bytes as f64 / 1_024_f64.powi(power as i32),
            ["KiB", "MiB", "GiB", "TiB"][power as usize - 1]
        ),
    }
}
