//! The Traffic page. It shows the cluster's traffic by service, route, target, consumer or client, with graphs, the
//! causes of errors and a table.

pub(super) mod callers;
pub(super) mod figures;
pub(super) mod graphs;
mod live;
pub(super) mod report;
pub(super) mod tables;

use crate::{
    admin_api::escape,
    headings::{heading, manual_link},
    page_request::{Page, PageError, PageRequest, PageResult},
    schema::Kinds,
    titles::capitalized,
};
use maud::{Html, html};
use report::{Report, Window};

const GROUPS: [&str; 5] = ["services", "routes", "targets", "consumers", "clients"];
const OF_CALLERS: [&str; 2] = ["consumers", "clients"];
const ROWS: usize = 100;

pub(super) async fn page(request: &PageRequest, group: Option<&str>) -> PageResult {
    let group = group.unwrap_or(GROUPS[0]);
    if !GROUPS.contains(&group) {
        return Err(PageError::NotFound);
    }
    let (is_of_services, is_of_callers) = (group == GROUPS[0], OF_CALLERS.contains(&group));
    let window = if is_of_services {
        Window::of_services(request)
    } else {
        Window::of(request)
    };
    let route = request.query.get("route").filter(|_| is_of_callers);
    let selection = route
        .map(|route| format!("&route={}", escape(route)))
        .unwrap_or_default();
    let report = Report::with_series(&request.api, group, window, &format!("size={ROWS}{selection}")).await?;
    let report = report.ok_or(PageError::NotFound)?;
    let kinds = Kinds::read(&request.api).await?;
    let about = html! {
        @match route {
            Some(route) => { "Callers of the route " span.name { (route) } " on all nodes." },
            None if window.is_long() => "Requests of all nodes. The causes of errors are kept for an hour.",
            None => "Requests of all nodes, with the causes of their errors.",
        }
        (manual_link("operate/status"))
    };
    let content = html! {
        (heading("Traffic", &about, &window.switch_with(request, is_of_services)))
        (tabs(group, window))
        section #traffic data-live data-every=(window.refresh_s()) {
            (graphs::shown(&request.api, &report).await)
            (tables::causes(&report))
            h2 { (capitalized(group)) " with requests" }
            @if is_of_callers { (callers::rows(&request.api, &report)) } @else { (tables::rows(&request.api, &kinds, &report).await) }
            @if report.counted.more > 0 { p.hint { "And " (report.counted.more) " more, with fewer " @if !is_of_callers { "errors and " } "requests." } }
        }
    };
    Ok(Page::new("Traffic", content).into())
}

pub(super) async fn live_page(request: &PageRequest) -> PageResult {
    let about = html! { "Requests of all nodes as they happen." (manual_link("operate/incidents")) };
    let content = html! {
        (heading("Traffic", &about, &html! {}))
        (tabs("live", Window::of(request)))
        (live::shown(request).await?)
    };
    Ok(Page::new("Live requests", content).into())
}

fn tabs(current: &str, window: Window) -> Html {
    html! { nav.tabs aria-label="Rows" { @for tab in GROUPS.into_iter().chain(["live"]) {
        a href=(format!("/traffic/{tab}?window={}", window.name)) aria-current=[(tab == current).then_some("page")] { (capitalized(tab)) }
    } } }
}
