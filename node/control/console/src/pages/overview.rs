//! The console's home page. It shows current problems, the traffic overall and per service, the nodes, and recent
//! changes. A role that is limited to some entities sees only the traffic of those entities.

use crate::{
    graph::{number, sparkline},
    headings::heading,
    json::counted,
    page_request::{Page, PageRequest, PageResult},
    pages::{
        attention,
        history::entries,
        traffic::{
            graphs,
            report::{Report, Window},
            tables,
        },
        verdict::{self, figure},
    },
    schema::Kinds,
};
use futures_util::future::join;
use maud::{Html, html};
use troop_api_types::cluster::{ClusterStatus, MemberStatus};
use troop_api_types::history::HistoryPage;

const CHANGES_SHOWN: usize = 5;
const SERVICES_SHOWN: usize = 6;

pub(crate) async fn page(request: &PageRequest) -> PageResult {
    let (api, window) = (&request.api, Window::of(request));
    let routes = api.find("/routes?size=1").await?.unwrap_or_default();
    let is_empty = routes["data"].as_array().is_some_and(Vec::is_empty);
    // The status and the report are fetched concurrently, because each may wait for unresponsive nodes.
    let size = format!("size={SERVICES_SHOWN}");
    let report = Report::with_series(api, "services", window, &size);
    let (status, report) = join(api.find_as::<ClusterStatus>(verdict::STATUS), report).await;
    let (status, report) = (status?, report?);
    let history = api
        .find_as::<HistoryPage>(&format!("/troop/history?size={CHANGES_SHOWN}"))
        .await?;
    let changes = history.as_ref().map_or(&[][..], |page| &page.data);
    let kinds = Kinds::read(api).await?;
    let about = html! { span #verdict data-live { @match status.as_ref().map(|status| &status.verdict) {
        Some(verdict) => { "Verdict: " (verdict.summary) "." },
        None if api.sees_all() => {},
        None => "The traffic of the entities that your role includes.",
    } } };
    let lead = html! {
        (heading("Overview", &about, &window.switch(request)))
        section #first-steps data-live { @if is_empty && api.sees_all() { (first_steps(api.may_write())) } }
        @if let Some(status) = &status { (attention::section(api, status).await?) }
    };
    let content = html! {
        section #traffic data-live data-every="3" { @if let Some(report) = &report {
            (graphs::shown(api, report).await)
            div.title { h2 { "Each service in the last " (window.title) } a href=(format!("/traffic?window={}", window.name)) { "All traffic" } }
            (tables::rows(api, &kinds, report).await)
            @let unrouted = report.counted.unrouted.requests;
            @if unrouted > 0 { p.hint { (counted(unrouted, "request")) " matched no route and got 404. " a href="/routing?show=unrouted" { "Find out why" } } }
        } }
        @if let Some(status) = &status { section #nodes data-live { (nodes(request, status)) } }
        section #changes data-live { @if !changes.is_empty() {
            div.title { h2 { "Last changes" } a href="/history" { "All changes" } }
            (entries(api, &kinds, changes).await)
        } }
    };
    Ok(Page {
        lead,
        ..Page::new("Overview", content)
    }
    .into())
}

fn first_steps(may_write: bool) -> Html {
    html! {
        div.card {
            h2 { "This cluster has no routes yet" }
            p { "The gateway answers every request with 404 until there is one. Name the address of an application, load a file, or copy the configuration of a Kong." }
            @if may_write { a.button href="/start" { "Begin" } }
        }
    }
}

fn nodes(request: &PageRequest, status: &ClusterStatus) -> Html {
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

fn node(request: &PageRequest, status: &ClusterStatus, member: &MemberStatus) -> Html {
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
