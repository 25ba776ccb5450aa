//! The tables of the Traffic page: the rows of a traffic report, and the causes of its errors.

use super::{
    figures::{failures, main_cause, milliseconds, share},
    report::Report,
};
use crate::{
    admin_api::AdminApi,
    graph::number,
    references::{Names, Reference},
    schema::Kinds,
};
use maud::{Html, html};
use troop_api_types::traffic::{TrafficEntity, TrafficRow};

const CAUSES_SHOWN: usize = 6;

pub(crate) async fn rows(api: &AdminApi, kinds: &Kinds, report: &Report) -> Html {
    let rows = &report.counted.rows;
    let names = Names::read(api, kinds, rows.iter().flat_map(references).collect()).await;
    let most = rows
        .iter()
        .map(|row| row.stats.requests)
        .max()
        .unwrap_or_default();
    // A rate over days says little, and is nearly zero in a cluster that is younger than the window.
    let volume = if report.window.is_long() {
        "Requests"
    } else {
        "Requests/s"
    };
    html! {
        @if rows.is_empty() { p.empty { "No requests in the last " (report.window.title) "." } }
        @else { div.scroll { table.cards {
            thead { tr {
                th scope="col" { "Name" } th.number scope="col" { (volume) }
                @for name in ["4xx", "Failed", "p50", "p99"] { th.number scope="col" { (name) } }
                th scope="col" { "Main error" }
            } }
            tbody { @for row in rows { @let stats = &row.stats; tr {
                th scope="row" { (name(row, &names)) }
                td.number data-label=(volume) {
                    @if report.window.is_long() { (stats.requests) } @else { (number(report.per_second(stats.requests))) }
                    " " meter.bar max=(most) value=(stats.requests) aria-hidden="true" {}
                }
                td.number.soft[stats.status_4xx == 0] data-label="4xx" { (share(stats.status_4xx, stats)) }
                td.number data-label="Failed" { (failures(stats)) }
                td.number data-label="p50" { (milliseconds(stats.p50_ms)) }
                td.number data-label="p99" { (milliseconds(stats.p99_ms)) }
                td.long.soft[stats.failed() == 0] { (main_cause(stats)) }
            } } }
        } } }
    }
}

/// Returns references to the route and then the service of a report row, as far as it has them.
fn references(row: &TrafficRow) -> Vec<Reference> {
    let reference = |schema: &str, entity: &Option<TrafficEntity>| {
        Some((schema.to_owned(), entity.as_ref()?.id.to_string()))
    };
    let references = [
        reference("routes", &row.route),
        reference("services", &row.service),
    ];
    references.into_iter().flatten().collect()
}

fn name(row: &TrafficRow, names: &Names) -> Html {
    let address = row
        .target
        .clone()
        .or(row.address.map(|address| address.to_string()));
    let references = references(row);
    let links = references.iter().map(|reference| names.link(reference));
    let parts: Vec<Html> = address
        .map(|address| html! { span.name { (address) } })
        .into_iter()
        .chain(links)
        .collect();
    html! { @match parts.split_first() {
        None => "routes without a service",
        Some((first, above)) => { (first) @for part in above { " " small { (part) } } },
    } }
}

/// Renders the table of error causes, or nothing if there were no errors.
pub(crate) fn causes(report: &Report) -> Html {
    let total = &report.counted.total;
    let errors = total.all_errors();
    html! { @if !errors.is_empty() {
        h2 { "Causes of errors" }
        div #causes .scroll { table.cards {
            thead { tr {
                th scope="col" { "Cause" } th scope="col" { "Caused by" } th.number scope="col" { "Requests" } th.number scope="col" { "Of all" }
            } }
            tbody { @for (error, is_late) in errors.iter().take(CAUSES_SHOWN) { tr {
                th.plain scope="row" { span.badge.bad[error.status >= 500].warn[error.status < 500] { @if *is_late { "late" } @else { (error.status) } } " " (error.message) }
                td data-label="Caused by" { (error.source.as_str()) @if let Some(plugin) = &error.plugin { " " (plugin) } }
                td.number data-label="Requests" { (error.count) }
                td.number data-label="Of all" { (share(error.count, total)) }
            } } }
        } }
    } }
}
