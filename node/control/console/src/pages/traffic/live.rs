//! The live request log of all nodes. The console's JavaScript polls for new rows every second and inserts them at the
//! top.

use crate::{
    admin_api::{Refused, escape},
    page_request::PageRequest,
};
use maud::{Html, html};
use troop_api_types::{
    tail::{TailReport, TailedRequest},
    traffic::TrafficEntity,
};

/// The filter parameters of `/troop/tail`, each with its form label and an example value.
const FILTERS: [(&str, &str, &str); 5] = [
    ("route", "Route", "name"),
    ("consumer", "Consumer", "name"),
    ("client", "Client", "203.0.113.0/24"),
    ("status", "Status", "401,5xx"),
    ("slower_than", "Slower than (ms)", "500"),
];
const ROWS_MAX: usize = 200;

pub(super) async fn shown(request: &PageRequest) -> Result<Html, Refused> {
    // The node delivers each line of a watch only once, so every open copy of the page needs a separate watch id.
    let watch = request
        .query
        .get("watch")
        .map_or_else(|| format!("{:x}", rand::random::<u128>()), escape);
    let filters = FILTERS
        .iter()
        .filter_map(|(name, ..)| Some(format!("&{name}={}", escape(request.query.get(name)?))));
    let query = format!("watch={watch}{}", String::from_iter(filters));
    let (report, problem) = match request
        .api
        .get_as::<TailReport>(&format!("/troop/tail?{query}"))
        .await
    {
        Ok(report) => (Some(report), None),
        Err(refused) if matches!(refused.status.as_u16(), 400 | 404) => (None, Some(refused)),
        Err(refused) => return Err(refused),
    };
    Ok(html! {
        form.row method="get" action="/traffic/live" {
            @for (name, label, example) in FILTERS {
                label.inline { (label) input size="12" id=(name) name=(name) value=[request.query.get(name)] placeholder=(example) autocomplete="off"; }
            }
            button.quiet { "Filter" }
        }
        @if let Some(refused) = problem { p.error role="alert" { (refused.reason()) } }
        @if let Some(report) = &report { (table(report, &query)) }
    })
}

fn table(report: &TailReport, query: &str) -> Html {
    let of_nodes = report
        .nodes
        .iter()
        .flat_map(|node| node.requests.iter().map(|line| (node.name.as_str(), line)));
    let mut lines: Vec<_> = of_nodes.collect();
    lines.sort_by_key(|(_, line)| std::cmp::Reverse(line.at_ms));
    let matched: u64 = report.nodes.iter().map(|node| node.matched).sum();
    html! {
        div #coverage data-live {
            p.hint { "Requests so far: " (matched) ". The table keeps the newest " (ROWS_MAX) ", and busy nodes leave some out." }
            @for node in &report.missing { p.warn { "The table lacks the requests of " (node.name) ", which " (node.reason) "." } }
        }
        p { label.check { input #paused type="checkbox"; "Pause" } }
        div.scroll { table.cards {
            thead { tr {
                @for name in ["Time", "Status", "Request", "Caller", "Route"] { th scope="col" { (name) } }
                @for name in ["Total", "Target"] { th.number scope="col" { (name) } }
                th scope="col" { "Cause" }
            } }
            tbody #requests data-live data-every="1" data-keep=(ROWS_MAX) data-source=(format!("/traffic/live?{query}")) {
                @for (node, line) in lines.iter().take(ROWS_MAX) { (row(node, line)) }
            }
        } }
    }
}

fn row(node: &str, line: &TailedRequest) -> Html {
    let seconds = line.at_ms / 1_000;
    let link = |path: &str, entity: &Option<TrafficEntity>| {
        html! { @if let Some(TrafficEntity { id, name }) = entity { @match name {
            Some(name) => a.name href=(format!("/entities/{path}/{id}")) { (name) },
            None => span.name { (id) },
        } } }
    };
    html! { tr {
        th.plain scope="row" { (format!("{:02}:{:02}:{:02} UTC", seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60)) " " small { (node) } }
        td data-label="Status" { span.badge.bad[line.status >= 500].warn[(400..500).contains(&line.status)] { (line.status) } }
        td.long data-label="Request" { bdi { (line.method) " " (line.host) @if let Some(path) = &line.path { (path) } } }
        td data-label="Caller" { (link("consumers", &line.consumer)) @if let Some(client) = line.client { " " small { (client) } } }
        td data-label="Route" { (link("routes", &line.route)) }
        td.number data-label="Total" { (line.duration_ms) " ms" }
        td.number data-label="Target" { @if let Some(ms) = line.upstream_ms { (ms) " ms" } }
        td.long { @if let Some(message) = &line.message { (message) } }
    } }
}
