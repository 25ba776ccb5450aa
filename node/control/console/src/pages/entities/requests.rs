//! The request flow diagram and the traffic graphs on the page of a route or a service. The page of an upstream has
//! only the traffic.

use crate::{
    admin_api::{Refused, escape},
    json::text,
    page_request::PageRequest,
    pages::{
        flow::{self, Backend, ROUTES_SHOWN, Traffic},
        traffic::{
            graphs,
            report::{Report, Window},
            tables,
        },
    },
    schema::Kind,
};
use futures_util::future::join;
use maud::{Html, html};
use serde_json::Value;

/// Renders the request flow and the traffic of a route, a service or an upstream. Renders nothing for other entity
/// types.
pub(super) async fn section(request: &PageRequest, kind: &Kind, record: &Value) -> Result<Html, Refused> {
    let (api, window, id) = (&request.api, Window::of(request), text(&record["id"]));
    let (selection, service) = match kind.schema.as_str() {
        "routes" => (format!("route={id}"), record["service"]["id"].as_str()),
        "services" => (format!("service={id}"), Some(id.as_str())),
        "upstreams" => return of_upstream(request, record).await,
        _ => return Ok(html! {}),
    };
    // The two reports are fetched concurrently, because each may wait for unresponsive nodes.
    let targets = async { Report::of_rows(api, "targets", window, &format!("service={}", service?)).await };
    let (routes, targets) = join(Report::with_series(api, "routes", window, &selection), targets).await;
    let routes = routes?;
    let traffic = Traffic {
        routes: routes.as_ref(),
        targets: targets.as_ref(),
    };
    let flow = if kind.schema == "routes" {
        flow::of_route(api, record, &Backend::of_route(api, record).await?, traffic).await
    } else {
        let path = format!("/troop/lists/routes?size={ROUTES_SHOWN}&parent=service:{id}");
        let backend = Backend::of_service(api, record.clone()).await?;
        flow::of_service(api, &api.get_as(&path).await?, &backend, traffic).await
    };
    let is_service = kind.schema == "services";
    let window = if is_service {
        Window::of_services(request)
    } else {
        window
    };
    let shown = match window.is_long() {
        true => Report::with_series(api, "services", window, &selection)
            .await?
            .or(routes),
        false => routes,
    };
    Ok(html! {
        section #flow data-live data-every=(window.refresh_s()) aria-label="The way of its requests" { (flow) }
        @if let Some(report) = &shown {
            div.title { h2 { "Traffic" } (report.window.switch_with(request, is_service)) }
            section #traffic data-live { (graphs::shown(api, report).await) (tables::causes(report)) }
            @if kind.schema == "routes" { @let route = escape(record["name"].as_str().unwrap_or(&id)); p.row {
                "Who calls it:" @for group in ["consumers", "clients"] { a href=(format!("/traffic/{group}?route={route}")) { (group) } }
            } }
        }
    })
}

async fn of_upstream(request: &PageRequest, upstream: &Value) -> Result<Html, Refused> {
    let (api, window, id) = (&request.api, Window::of(request), text(&upstream["id"]));
    let report = Report::with_series(api, "targets", window, &format!("upstream={id}&size=1000")).await?;
    let health = crate::pages::targets::of_upstream(request, upstream, report.as_ref(), None).await?;
    Ok(html! { (health) @if let Some(report) = &report {
        div.title { h2 { "Traffic of its targets, with retries" } (window.switch(request)) }
        section #traffic data-live data-every="5" { (graphs::shown(api, report).await) (tables::causes(report)) }
    } })
}
