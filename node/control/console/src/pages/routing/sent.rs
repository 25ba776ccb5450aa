//! A request that this node sent through its own proxy, with every step: which plugin did what, how long it took, and
//! which one responded.

use crate::{
    admin_api::AdminApi,
    json::{rows, text},
};
use http::{Method, StatusCode};
use maud::{Markup, html};
use serde_json::{Value, json};

pub(super) async fn section(api: &AdminApi, wanted: &Value) -> Markup {
    match api.send(Method::POST, "/troop/try", wanted).await {
        Ok(tried) => shown(&tried),
        Err(refused) => html! {
            p.error role="alert" {
                "The request was not sent: "
                @if refused.status == StatusCode::FORBIDDEN { "only the role admin may send requests from a node." } @else { (refused.message()) }
            }
        },
    }
}

fn shown(tried: &Value) -> Markup {
    let response = &tried["response"];
    let steps = rows(tried, "steps");
    // The last one that responded made the response.
    let by = steps.iter().rposition(|step| step["result"] == "responded");
    let total = tried["took_us"].as_f64().unwrap_or_default().max(1.0);
    html! {
        div #sent .card {
            h2 { @match response["status"].as_u64() {
                Some(status) => { "Response " (status) " " (reason(status)) },
                None => "No response",
            } }
            @if let Some(error) = tried["error"].as_str() { p.error { (error) } }
            p {
                @if !response.is_null() { "From " strong { (by.map_or_else(|| "the gateway itself".to_owned(), |by| name(&steps[by]))) } " " }
                "after " (milliseconds(&tried["took_us"])) "."
                @if let Some(consumer) = tried["consumer"].as_object() {
                    " The client is the consumer " a href=(format!("/entities/consumers/{}", text(&consumer["id"]))) { (text(if consumer["name"].is_null() { &consumer["id"] } else { &consumer["name"] })) } "."
                }
            }
            @if !steps.is_empty() { div.scroll { table.cards {
                thead { tr { th scope="col" { "Step" } th scope="col" { "When" } th scope="col" { "Result" } th.number scope="col" { "Took" } th scope="col" { "Of the whole time" } } }
                tbody {
                    @for (at, step) in steps.iter().enumerate() { (row(step, Some(at) == by, total)) }
                    (rest(steps, total))
                }
            } } }
            details { summary { "Response headers" } pre { @for header in rows(response, "headers") { (text(&header[0])) ": " (text(&header[1])) "\n" } } }
            @if let Some(body) = response["body"].as_str().filter(|body| !body.is_empty()) {
                details open { summary { "Body" } pre { (body) } @if response["is_cut"] == true { p.hint { "Only its beginning." } } }
            }
        }
    }
}

fn row(step: &Value, made_the_response: bool, total: f64) -> Markup {
    let took = step["took_us"].as_f64().unwrap_or_default();
    html! {
        tr {
            th scope="row" { @match step["id"].as_str() {
                Some(id) => a href=(format!("/entities/plugins/{id}")) { (name(step)) },
                None => (name(step)),
            } }
            td data-label="When" { (phase(step)) }
            td data-label="Result" { (result(step)) @if made_the_response { " " span.badge.good { "the response" } } }
            td.number data-label="Took" { (milliseconds(&step["took_us"])) }
            td data-label="Of the whole time" { meter min="0" max=(total) value=(took.min(total)) aria-label=(format!("Share of {}", name(step))) {} }
        }
    }
}

fn name(step: &Value) -> String {
    match (step["plugin"].as_str(), step["address"].as_str()) {
        (Some(plugin), _) => plugin.to_owned(),
        (None, Some(address)) => format!("the service at {address}"),
        (None, None) => "the service".to_owned(),
    }
}

/// The time that no step took.
fn rest(steps: &[Value], total: f64) -> Markup {
    let known: f64 = steps.iter().filter_map(|step| step["took_us"].as_f64()).sum();
    let rest = (total - known).max(0.0);
    html! { tr {
        th scope="row" { "the gateway itself" }
        td data-label="When" { "all the time" }
        td data-label="Result" { "routing, balancing, transfer" }
        td.number data-label="Took" { (milliseconds(&json!(rest))) }
        td data-label="Of the whole time" { meter min="0" max=(total) value=(rest) aria-label="Share of the gateway" {} }
    } }
}

/// Phases have names of their own in the documentation of plugins.
fn phase(step: &Value) -> Markup {
    let phase = step["phase"].as_str().unwrap_or_default();
    let when = match phase {
        "service" => "after routing and plugins",
        "rewrite" => "before routing",
        "access" => "before the service",
        "response" | "header_filter" => "on the response",
        "body_filter" => "on the body",
        "log" => "afterwards",
        _ => "",
    };
    html! { (when) @if phase != "service" { " " small { "(" (phase) ")" } } }
}

fn result(step: &Value) -> Markup {
    html! { @match step["result"].as_str().unwrap_or_default() {
        "continued" => "went on",
        "responded" => { "responded " (step["status"]) },
        "failed" => span.badge.bad { "failed: " (text(&step["error"])) },
        "unfinished" => span.badge.bad { "did not end" },
        other => (other),
    } }
}

fn reason(status: u64) -> &'static str {
    let status = u16::try_from(status)
        .ok()
        .and_then(|status| StatusCode::from_u16(status).ok());
    status
        .and_then(|status| status.canonical_reason())
        .unwrap_or_default()
}

fn milliseconds(us: &Value) -> String {
    format!("{:.2} ms", us.as_f64().unwrap_or_default() / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_step_that_made_the_response_is_marked() {
        let step = |plugin: Option<&str>, phase: &str, result: &str| json!({"plugin": plugin, "address": "127.0.0.1:80", "phase": phase, "took_us": 100, "result": result, "status": 401});
        let tried = json!({
            "response": {"status": 401, "headers": [["a", "b"]], "body": "no"},
            "took_us": 400,
            "steps": [step(Some("cors"), "access", "continued"), step(Some("key-auth"), "access", "responded"), step(Some("cors"), "header_filter", "continued")],
        });
        let page = shown(&tried).into_string();
        assert!(
            page.contains("Response 401 Unauthorized") && page.contains("<strong>key-auth</strong>"),
            "{page}"
        );
        assert_eq!(page.matches("the response</span>").count(), 1);
        let by_gateway = shown(&json!({"response": {"status": 404}, "steps": []})).into_string();
        assert!(by_gateway.contains("the gateway itself"), "{by_gateway}");
    }
}
