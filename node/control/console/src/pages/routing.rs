//! The Routing page, which shows the request flow of each route. The user can also enter a test request, to see which
//! route it matches, why the others do not, and what happens when this node sends it.

mod sent;
mod unrouted;

use crate::{
    admin_api::Refused,
    form::Form,
    headings::{heading, manual_link},
    json::{name_of, text},
    page_request::{Page, PageRequest, PageResult},
    pages::{
        flow::{self, Backend, Traffic},
        traffic::report::{Report, Window},
    },
    references,
    schema::Kinds,
    service_url,
};
use http::Method;
use maud::{Html, html};
use serde_json::{Value, json};
use std::collections::HashMap;
use troop_api_types::{
    lists::SortedPage,
    routing::{ExplainedRoute, Explanation, UnroutedRequests},
};

const ROUTES_PER_PAGE: u64 = 20;
/// The maximum number of near-miss routes that are shown for a test request.
const MISSED_SHOWN: usize = 5;

pub(crate) async fn page(request: &PageRequest) -> PageResult {
    if request.query.get("show") == Some("unrouted") {
        return unrouted_page(request).await;
    }
    let api = &request.api;
    let skip: u64 = request
        .query
        .get("skip")
        .and_then(|skip| skip.parse().ok())
        .unwrap_or_default();
    let routes: SortedPage = api
        .get_as(&format!("/troop/lists/routes?size={ROUTES_PER_PAGE}&skip={skip}"))
        .await?;
    let flows = flows(request, &routes.data).await?;
    let is_post = request.method == Method::POST;
    let typed = if is_post { &request.form } else { &request.query };
    let test_request = test_request(typed);
    let kinds = Kinds::read(api).await?;
    let next = skip.saturating_add(ROUTES_PER_PAGE);
    let content = html! {
        (heading("Routing", &html! { "Which way requests go, and why." (manual_link("guides/request-errors")) }, &html! {}))
        @if api.sees_all() { (test_request_form(typed, api.is_admin())) }
        @if typed.get("url").is_some() {
            section #found aria-live="polite" {
                (explained(request, &kinds, &test_request).await)
                @if is_post { (sent::section(api, &test_request).await) }
            }
        }
        section #ways data-live {
            div.title { h2 { "Routes" } @if !flows.is_empty() {
                span.soft { (skip.saturating_add(1)) " to " (next.min(routes.total)) " of " (routes.total) }
            } }
            @if routes.total == 0 { p.empty {
                "There are no routes: every request is answered with 404. " @if api.may_write() { a href="/start" { "Make the first one" } }
            } }
            @for flow in &flows { (flow) }
        }
        @if next < routes.total { a.button.quiet href=(format!("/routing?skip={next}#ways")) { "More" } }
    };
    Ok(Page::new("Routing", content).into())
}

/// Lists the requests that matched no route, and explains the selected request, or else the most frequent one.
async fn unrouted_page(request: &PageRequest) -> PageResult {
    let api = &request.api;
    let recent: UnroutedRequests = api.get_as("/troop/unrouted").await?;
    let typed = match request.query.get("url") {
        Some(_) => Some(request.query.clone()),
        None => recent.data.first().map(unrouted::form),
    };
    let kinds = Kinds::read(api).await?;
    let content = html! {
        (heading("Routing", &html! { "Why requests got 404." (manual_link("guides/request-errors")) }, &html! {}))
        (unrouted::section(&recent))
        @if let Some(typed) = &typed {
            (test_request_form(typed, api.is_admin()))
            section #found aria-live="polite" { (explained(request, &kinds, &test_request(typed)).await) }
        }
    };
    Ok(Page::new("Routing", content).into())
}

async fn flows(request: &PageRequest, routes: &[Value]) -> Result<Vec<Html>, Refused> {
    let report = Report::of_rows(&request.api, "routes", Window::of(request), "").await;
    let traffic = Traffic {
        routes: report.as_ref(),
        targets: None,
    };
    // Each service is fetched only once, because many routes share a service.
    let (mut backends, mut flows) = (HashMap::new(), Vec::new());
    for route in routes {
        let service = text(&route["service"]["id"]);
        if !backends.contains_key(&service) {
            backends.insert(service.clone(), Backend::of_route(&request.api, route).await?);
        }
        flows.push(flow::of_route(&request.api, route, &backends[&service], traffic).await);
    }
    Ok(flows)
}

/// Renders the "Try a request" form. `may_send` adds the button that really sends the request, which needs the role
/// `admin`.
fn test_request_form(typed: &Form, may_send: bool) -> Html {
    html! {
        form.card action="/routing" {
            h2 { "Try a request" }
            div.fields {
                div { label for="method" { "Method" } input #method name="method" value=(typed.get("method").unwrap_or("GET")) size="8" list="methods"; }
                div.wide { label for="url" { "URL" } input #url name="url" value=[typed.get("url")] placeholder="http://example.com/path" required; }
            }
            datalist #methods { @for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] { option value=(method) {} } }
            details open[typed.get("headers").or(typed.get("body")).is_some()] {
                summary { "Headers and body" }
                label for="headers" { "Headers" }
                textarea #headers name="headers" rows="2" placeholder="apikey: …" spellcheck="false" { (typed.get("headers").unwrap_or_default()) }
                p.hint { "One per line. \"Only find its route\" makes them part of this page's address, so type no secrets for it." }
                label for="body" { "Body" }
                textarea #body name="body" rows="2" spellcheck="false" { (typed.get("body").unwrap_or_default()) }
            }
            div.row {
                @if may_send { button formmethod="post" { "Send it" } }
                button.quiet[may_send] { "Only find its route" }
                @if may_send { span.hint { "The request goes through the proxy of this node to the service, and you see what each plugin changed and what the service received." } }
            }
        }
    }
}

/// Converts the "Try a request" form into the Admin API's JSON description of a test request.
fn test_request(typed: &Form) -> Value {
    let lines = typed.get("headers").unwrap_or_default().lines();
    let headers: Vec<&str> = lines.filter(|line| !line.trim().is_empty()).collect();
    let url = typed.get("url").map(service_url::completed);
    json!({ "method": typed.get("method"), "url": url, "headers": headers, "body": typed.text("body") })
}

async fn explained(request: &PageRequest, kinds: &Kinds, test_request: &Value) -> Html {
    match request
        .api
        .send_as::<Explanation>(Method::POST, "/troop/explain", test_request)
        .await
    {
        Err(refused) => html! { p.error role="alert" { (refused.message()) } },
        Ok(Explanation { route: used, routes }) => {
            let found = routes.iter().find(|route| Some(route.id) == used);
            let mut missed: Vec<_> = routes.iter().filter(|route| !route.misses.is_empty()).collect();
            let all = missed.len();
            // The Admin API returns the nearest misses first.
            missed.retain(|route| route.near);
            missed.truncate(MISSED_SHOWN);
            let more = all - missed.len();
            let mut whole = HashMap::new();
            for route in missed.iter().copied().chain(found) {
                let reference = json!({ "id": route.id, "name": route.name });
                let record = references::whole(&request.api, kinds, "routes", &reference).await;
                whole.insert(route.id, record.unwrap_or(reference));
            }
            let service = match found.and_then(|route| route.service.as_ref()) {
                Some(service) => {
                    Some(references::name(&request.api, kinds, "services", &json!(service)).await)
                }
                None => None,
            };
            let link = |route: &ExplainedRoute| {
                html! { a.name href=(format!("/entities/routes/{}", route.id)) { (name_of(&whole[&route.id])) } }
            };
            html! {
                @match found {
                    // The message is neutral rather than green, because a plugin or the service may still refuse the
                    // request.
                    Some(route) => p.info { "It finds the route " (link(route))
                        @if let Some(service) = &service { " of the service " (service) }
                        @if !route.hints.is_empty() { ": " (route.hints.join("; ")) } "." },
                    None => p.error { "It finds no route, and is answered with 404." },
                }
                @if !missed.is_empty() {
                    details open[found.is_none()] {
                        summary { "The nearest " @if found.is_some() { "other " } "routes" }
                        ul.changes.card { @for route in &missed { li { div { (link(route)) div { (missing(route, &whole[&route.id])) } } } } }
                        @if more > 0 { p.hint { "The others are further off." } }
                    }
                } @else if found.is_none() && more > 0 { p.hint { "No route comes near it, neither by its host nor by its path." } }
            }
        }
    }
}

/// Explains what the test request lacks in order to match this route.
fn missing(route: &ExplainedRoute, whole: &Value) -> String {
    if !route.hints.is_empty() {
        return route.hints.join("; ");
    }
    let misses = route.misses.iter().map(|field| match &whole[field] {
        Value::Null => field.clone(),
        values => format!("{field} ({})", text(values)),
    });
    format!("it is for other {}", misses.collect::<Vec<_>>().join(" and "))
}
