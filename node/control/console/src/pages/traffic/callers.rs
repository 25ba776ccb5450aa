//! The table of the consumers or client addresses with the most requests. Each row links to its live requests and has a
//! Block button.

use super::{
    figures::{failures, share},
    report::Report,
};
use crate::{
    admin_api::AdminApi,
    graph::number,
    pages::blocks::{self, Caller},
};
use maud::{Html, html};
use troop_api_types::traffic::{TrafficRow, TrafficStats};

pub(crate) fn rows(api: &AdminApi, report: &Report) -> Html {
    let rows = &report.counted.rows;
    html! {
        @if rows.is_empty() { p.empty { "No such callers in the last " (report.window.title) "." } }
        @else { div.scroll { table #callers .cards {
            thead { tr {
                th scope="col" { "Caller" }
                @for name in ["Requests/s", "Of all", "4xx", "5xx", "Refused"] { th.number scope="col" { (name) } }
                th scope="col" { "Last refusal" } th scope="col" { "Actions" }
            } }
            tbody { @for row in rows { (line(api, report, row)) } }
        } } }
        @if let Some(requests @ 1..) = report.counted.undercount_max {
            p.hint { "Nodes keep only the heaviest callers, so any caller may have had up to " (requests) " more requests than shown." }
        }
    }
}

fn line(api: &AdminApi, report: &Report, row: &TrafficRow) -> Html {
    let (caller, name, query) = match (&row.consumer, row.client_text()) {
        (Some(consumer), _) => {
            let id = consumer.id.to_string();
            (
                Caller::Consumer(id.clone()),
                consumer.name.clone().unwrap_or(id.clone()),
                format!("consumer={id}"),
            )
        }
        (None, Some(address)) => (
            Caller::Address(address.clone()),
            address.clone(),
            format!("client={address}"),
        ),
        (None, None) => return html! {},
    };
    // A consumer has no name if it was deleted, or if the user's role may not read it.
    let consumer = row.consumer.as_ref().filter(|consumer| consumer.name.is_some());
    let may_block = api.may_write() && (consumer.is_some() || (row.client.is_some() && api.sees_all()));
    let (stats, total) = (&row.stats, &report.counted.total);
    let refused = stats.refused.unwrap_or(0);
    html! { tr {
        th scope="row" { @match consumer {
            Some(consumer) => a.name href=(format!("/entities/consumers/{}", consumer.id)) { (name) },
            None => span.name { (name) },
        } }
        td.number data-label="Requests/s" { (number(report.per_second(stats.requests))) }
        td.number data-label="Of all" { (share(stats.requests, total)) }
        td.number.soft[stats.status_4xx == 0] data-label="4xx" { (share(stats.status_4xx, stats)) }
        td.number data-label="5xx" { (failures(stats)) }
        td.number.soft[refused == 0] data-label="Refused" { (share(refused, stats)) }
        td.long { @if let Some(reason) = &row.last_refusal { (reason) } }
        td { div.row {
            @if consumer.is_some() || row.client.is_some() { a href=(format!("/traffic/live?{query}")) { "Requests" } }
            @if may_block { (blocks::button(&caller, &name, &sent(report, stats), false)) }
        } }
    } }
}

/// Says how many requests a caller has sent recently. The confirmation dialog of a block shows this sentence.
pub(crate) fn sent(report: &Report, stats: &TrafficStats) -> String {
    format!(
        "It has sent {} in the last {}.",
        troop_stdx::counted(stats.requests, "request"),
        report.window.title
    )
}
