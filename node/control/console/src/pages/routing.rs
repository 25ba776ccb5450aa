//! Which way requests go. A request can be tried: which route it finds and why not the others, and what happens when
//! this node sends it.

mod sent;
mod ways;

use crate::{
    admin_api::escape,
    form::Form,
    json::{name_of, rows, sorted, text},
    page_request::{Page, PageRequest, PageResult, Section},
    references,
    schema::Kinds,
    service_url,
};
use http::Method;
use maud::{Markup, html};
use serde_json::{Value, json};
use std::collections::HashMap;
use troop_api_types::routing::{ExplainedRoute, Explanation};
use ways::Ways;

const ROUTES_PER_PAGE: usize = 50;
/// Routes that came closest.
const MISSED_SHOWN: usize = 5;

pub(crate) async fn page(request: &PageRequest) -> PageResult {
    let offset = request
        .query
        .get("offset")
        .map(|offset| format!("&offset={}", escape(offset)));
    let path = format!("/routes?size={ROUTES_PER_PAGE}{}", offset.unwrap_or_default());
    let routes = sorted(request.api.get(&path).await?);
    let mut ways = Ways::new(&request.api).await?;
    let mut shown = Vec::new();
    for route in rows(&routes, "data") {
        shown.push(ways.of(route).await?);
    }
    let is_post = request.method == Method::POST;
    let typed = if is_post { &request.form } else { &request.query };
    let wanted = wanted(typed);
    let kinds = Kinds::read(&request.api).await?;
    let content = html! {
        h1 { "Routing" }
        (question(typed))
        @if typed.get("url").is_some() {
            section #found aria-live="polite" {
                (explained(request, &kinds, &wanted).await)
                @if is_post { (sent::section(&request.api, &wanted).await) }
            }
        }
        section #ways data-live {
            h2 { "Routes" }
            @if shown.is_empty() { p { "There are no routes: every request is answered with 404. " a href="/start" { "Make the first one" } } }
            ul.ways { @for way in &shown { li.card { (way) } } }
        }
        @if let Some(offset) = routes["offset"].as_str() {
            a.button.quiet href=(format!("/routing?offset={}", escape(offset))) { "More" }
        }
    };
    Ok(Page::new(Section::Routing, "Routing", content).into())
}

fn question(typed: &Form) -> Markup {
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
                button formmethod="post" { "Send it" }
                button.quiet { "Only find its route" }
            }
            p.hint { "The request goes through the proxy of this node to the service, and you see what each plugin did with it." }
        }
    }
}

/// The request as the Admin API takes it.
fn wanted(typed: &Form) -> Value {
    let lines = typed.get("headers").unwrap_or_default().lines();
    let headers: Vec<&str> = lines.filter(|line| !line.trim().is_empty()).collect();
    let url = typed.get("url").map(service_url::completed);
    json!({ "method": typed.get("method"), "url": url, "headers": headers, "body": typed.text("body") })
}

async fn explained(request: &PageRequest, kinds: &Kinds, wanted: &Value) -> Markup {
    match request
        .api
        .send_as::<Explanation>(Method::POST, "/troop/explain", wanted)
        .await
    {
        Err(refused) => html! { p.error role="alert" { (refused.message()) } },
        Ok(Explanation { route: used, routes }) => {
            let found = routes.iter().find(|route| Some(route.id) == used);
            let mut missed: Vec<_> = routes.iter().filter(|route| !route.misses.is_empty()).collect();
            missed.sort_by_key(|route| route.misses.len());
            let more = missed.len().saturating_sub(MISSED_SHOWN);
            missed.truncate(MISSED_SHOWN);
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
                html! { a href=(format!("/entities/routes/{}", route.id)) { (name_of(&whole[&route.id])) } }
            };
            html! {
                @match found {
                    Some(route) => p.good { "It finds the route " (link(route))
                        @if let Some(service) = &service { ", and goes to the service " (service) } "." },
                    None => p.error { "It finds no route, and is answered with 404." },
                }
                @if !missed.is_empty() {
                    details open[found.is_none()] {
                        summary { "Why not the others" }
                        ul { @for route in &missed { li { (link(route)) " is for other " (missing(route, &whole[&route.id])) } } }
                        @if more > 0 { p.hint { "And " (more) " more." } }
                    }
                }
            }
        }
    }
}

/// What the request would need: `paths (/shop) and hosts (a.test)`.
fn missing(route: &ExplainedRoute, whole: &Value) -> String {
    let misses = route.misses.iter().map(|field| match &whole[field] {
        Value::Null => field.clone(),
        values => format!("{field} ({})", text(values)),
    });
    misses.collect::<Vec<_>>().join(" and ")
}
