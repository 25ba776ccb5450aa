//! The first page: traffic of the last hour, nodes, what needs attention, and the last changes.

use crate::{
    graph::{graph, number, sparkline},
    page_request::{Page, PageRequest, PageResult, Section},
    pages::{
        attention,
        history::entries,
        verdict::{self, figure},
    },
    schema::Kinds,
    traffic::Point,
};
use maud::{Markup, html};
use troop_api_types::cluster::{ClusterStatus, MemberStatus};
use troop_api_types::history::HistoryPage;

const CHANGES_SHOWN: usize = 8;

pub(crate) async fn page(request: &PageRequest) -> PageResult {
    let Some(status) = request.api.find_as::<ClusterStatus>(verdict::STATUS).await? else {
        return Ok(Page::new(Section::Overview, "Overview", for_some_entities()).into());
    };
    let history = format!("/troop/history?size={CHANGES_SHOWN}");
    let history = request.api.find_as::<HistoryPage>(&history).await?;
    let routes = request.api.find("/routes?size=1").await?.unwrap_or_default();
    let is_empty = routes["data"].as_array().is_some_and(Vec::is_empty);
    let kinds = Kinds::read(&request.api).await?;
    let changes = history.as_ref().map_or(&[][..], |page| &page.data);
    let content = html! {
        h1 { "Overview" }
        section #first-steps data-live { @if is_empty { (first_steps()) } }
        (attention::section(&request.api, &status).await?)
        section #traffic data-live data-every="10" { (traffic(request)) }
        section #nodes data-live data-every="10" { (nodes(request, &status)) }
        section #changes data-live { @if !changes.is_empty() {
            h2 { "Last changes" } (entries(&request.api, &kinds, changes).await) a href="/history" { "All changes" }
        } }
    };
    Ok(Page::new(Section::Overview, "Overview", content).into())
}

/// Nodes, traffic and history are about all entities.
fn for_some_entities() -> Markup {
    html! {
        h1 { "Overview" }
        div.card {
            p { "Your role is for some entities. Nodes, traffic and the history of the cluster are shown to those who may see all." }
            div.row {
                a.button href="/entities" { "Entities" }
                a.button.quiet href="/routing" { "Routing" }
                a.button.quiet href="/targets" { "Targets" }
            }
        }
    }
}

fn first_steps() -> Markup {
    html! {
        div.card {
            h2 { "This cluster has no routes yet" }
            p { "The gateway answers every request with 404 until there is one. Name the address of an application, load a file, or copy the configuration of a Kong." }
            a.button href="/start" { "Begin" }
        }
    }
}

fn traffic(request: &PageRequest) -> Markup {
    let points = request.traffic.points(None);
    let of = |value: fn(Point) -> Option<f64>| -> Vec<Option<f64>> {
        points.iter().map(|point| point.and_then(value)).collect()
    };
    html! {
        h2 { "Traffic of the last hour" }
        div.graphs {
            (graph("Requests", "/s", &of(|point| Some(point.requests_per_second))))
            (graph("Errors (5xx)", "/s", &of(|point| Some(point.errors_per_second))))
            (graph("Median response", "ms", &of(|point| point.p50_ms)))
            (graph("99th percentile", "ms", &of(|point| point.p99_ms)))
        }
    }
}

fn nodes(request: &PageRequest, status: &ClusterStatus) -> Markup {
    html! {
        h2 { "Nodes" }
        div.scroll { table.cards {
            thead { tr {
                th scope="col" { "Name" } th scope="col" { "Role" }
                th.number scope="col" title="The configuration that its proxy uses" { "Revision" }
                th.number scope="col" title="Changes that it does not have yet" { "Behind" }
                th.number scope="col" { "Requests/s" } th scope="col" { "Last hour" }
                th.number scope="col" { "Errors/s" } th.number scope="col" { "p50 ms" } th.number scope="col" { "p99 ms" }
            } }
            tbody { @for member in &status.members { (node(request, status, member)) } }
        } }
    }
}

fn node(request: &PageRequest, status: &ClusterStatus, member: &MemberStatus) -> Markup {
    let points = request.traffic.points(Some(member.id));
    let last = points.last().copied().flatten();
    let requests: Vec<Option<f64>> = points
        .iter()
        .map(|point| Some((*point)?.requests_per_second))
        .collect();
    let shown = |value: Option<f64>| value.map_or_else(|| "–".to_owned(), number);
    html! {
        tr.silent[!member.responds()] {
            th scope="row" { (member.name) }
            td data-label="Role" { (verdict::role(status, member)) }
            td.number data-label="Revision" { (figure(member.served_revision)) }
            td.number data-label="Behind" { (figure(member.lag)) }
            td.number data-label="Requests/s" { (shown(last.map(|point| point.requests_per_second))) }
            td data-label="Last hour" { (sparkline(&format!("Requests of {}", member.name), &requests)) }
            td.number data-label="Errors/s" { (shown(last.map(|point| point.errors_per_second))) }
            td.number data-label="p50 ms" { (shown(last.and_then(|point| point.p50_ms))) }
            td.number data-label="p99 ms" { (shown(last.and_then(|point| point.p99_ms))) }
        }
    }
}
