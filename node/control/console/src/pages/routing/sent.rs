//! The trace of a test request that this node sent through its own proxy. It shows what each plugin did, how long each
//! step took, which step responded, and the request that the service received.

use crate::{admin_api::AdminApi, json::counted};
use http::{Method, StatusCode};
use maud::{Html, html};
use serde_json::Value;
use troop_api_types::routing::{Step, StepResult, TriedRequest};

pub(super) async fn section(api: &AdminApi, test_request: &Value) -> Html {
    match api.send_as(Method::POST, "/troop/try", test_request).await {
        Ok(tried) => shown(&tried),
        Err(refused) => html! {
            p.error role="alert" {
                "The request was not sent: "
                @if refused.status == StatusCode::FORBIDDEN { "only the role admin may send requests from a node." } @else { (refused.message()) }
            }
        },
    }
}

fn shown(tried: &TriedRequest) -> Html {
    let (response, steps, by) = (tried.response.as_ref(), &tried.steps, responder(tried));
    let total = tried.took_us.max(1);
    html! {
        div #sent .card {
            h2 class={ "result " (colour(response.map(|response| response.status))) } { @match response {
                Some(response) => { "Response " (response.status) " " (reason(response.status)) },
                None => "No response",
            } }
            @if let Some(error) = &tried.error { p.error { (error) } }
            p {
                @if response.is_some() { "From " strong { (by.map_or_else(|| "the gateway itself".to_owned(), |by| steps[by].name())) } " " }
                "after " (milliseconds(tried.took_us)) "."
                @if let Some(consumer) = &tried.consumer {
                    " The client is the consumer " a href=(format!("/entities/consumers/{}", consumer.id)) { (consumer.name_or_id()) } "."
                }
            }
            @if let Some(cause) = &tried.cause { p #cause { "Cause: " (cause.message) "." } }
            @if !steps.is_empty() { div.scroll { table.cards {
                thead { tr { th scope="col" { "Step" } th scope="col" { "When" } th scope="col" { "Result" } th.number scope="col" { "Took" } th scope="col" { "Of the whole time" } } }
                tbody {
                    @for (at, step) in steps.iter().enumerate() { (row(step, Some(at) == by, total)) }
                    (rest(steps, total))
                }
            } } }
            @for step in steps { @if let Some(request) = &step.request {
                details open { summary { "Request to " (step.name()) } pre { (request.to_string()) } }
            } @else if !step.edits.is_empty() {
                details open { summary { "Edits by " (step.name()) " (" (step.phase) ")" } pre { @for edit in &step.edits { (edit.to_string()) "\n" } } }
            } }
            details { summary { "Response headers" } pre { @for (name, value) in response.iter().flat_map(|response| &response.headers) { (name) ": " (value) "\n" } } }
            @if let Some(response) = response.filter(|response| !response.body.is_empty()) {
                details open { summary { "Body" } pre { (response.body) } @if response.is_cut { p.hint { "Only its beginning." } } }
            }
        }
    }
}

/// Returns the index of the step that produced the response. A failing plugin counts as that step, even if the service
/// had already responded.
fn responder(tried: &TriedRequest) -> Option<usize> {
    let has_failed = |step: &Step| {
        step.plugin.is_some() && step.phase != "log" && matches!(step.result, StepResult::Failed { .. })
    };
    let is_error = tried
        .response
        .as_ref()
        .is_some_and(|response| response.status >= 500);
    let failed = tried.steps.iter().rposition(has_failed).filter(|_| is_error);
    tried.responder().max(failed)
}

fn row(step: &Step, made_the_response: bool, total: u64) -> Html {
    html! {
        tr {
            th scope="row" { @match step.id {
                Some(id) => a.name href=(format!("/entities/plugins/{id}")) { (step.name()) },
                None => (step.name()),
            } }
            td data-label="When" { (phase(step)) }
            td.long data-label="Result" {
                (result(step)) @if made_the_response { " " span.badge.info { "the response" } }
                @if !step.edits.is_empty() { " " span.badge { (counted(step.edits.len() as u64, "edit")) } }
            }
            td.number data-label="Took" { (milliseconds(step.took_us)) }
            td data-label="Of the whole time" { meter min="0" max=(total) value=(step.took_us.min(total)) aria-label=(format!("Share of {}", step.name())) {} }
        }
    }
}

/// Renders a table row for the time that was spent outside all listed steps.
fn rest(steps: &[Step], total: u64) -> Html {
    let rest = total.saturating_sub(steps.iter().map(|step| step.took_us).sum());
    html! { tr {
        th scope="row" { "the gateway itself" }
        td data-label="When" { "all the time" }
        td data-label="Result" { "routing, balancing, transfer" }
        td.number data-label="Took" { (milliseconds(rest)) }
        td data-label="Of the whole time" { meter min="0" max=(total) value=(rest) aria-label="Share of the gateway" {} }
    } }
}

/// Describes in plain words when a step ran, followed by the phase name that the plugin documentation uses.
fn phase(step: &Step) -> Html {
    let phase = &*step.phase;
    let when = match phase {
        "service" => "after routing and plugins",
        "rewrite" => "before routing",
        "access" | Step::FILTERS => "before the service",
        "fail_over" => "after a failed attempt",
        "response" | "exit" | "header_filter" => "on the response",
        "body_filter" => "on the body",
        "log" => "afterwards",
        _ => "",
    };
    html! { (when) @if phase != "service" { " " small { "(" (phase) ")" } } }
}

fn result(step: &Step) -> Html {
    match &step.result {
        StepResult::Continued => html! { "went on" },
        StepResult::Responded { status } => html! { "responded " (status) },
        StepResult::Failed { error } => html! { span.badge.bad { "failed" } " " (error) },
        StepResult::Unfinished => html! { span.badge.bad { "did not end" } },
    }
}

/// Returns the CSS class for a response status. `None` means that there was no response.
fn colour(status: Option<u16>) -> &'static str {
    match status {
        Some(..400) => "good",
        Some(400..500) => "warn",
        _ => "bad",
    }
}

fn reason(status: u16) -> &'static str {
    let status = StatusCode::from_u16(status).ok();
    status
        .and_then(|status| status.canonical_reason())
        .unwrap_or_default()
}

fn milliseconds(us: u64) -> String {
    format!("{:.2} ms", us as f64 / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_step_that_made_the_response_is_marked() {
        let step = |plugin: Option<&str>, phase: &str, result: &str| json!({"plugin": plugin, "address": "127.0.0.1:80", "phase": phase, "started_us": 0, "took_us": 100, "result": result, "status": 401});
        let tried = json!({
            "response": {"status": 401, "headers": [["a", "b"]], "body": "no", "is_cut": false},
            "took_us": 400,
            "steps": [step(Some("cors"), "access", "continued"), step(Some("key-auth"), "access", "responded"), step(Some("cors"), "header_filter", "continued")],
        });
        let shown = |tried: Value| shown(&serde_json::from_value(tried).unwrap());
        let page = shown(tried).into_string();
        assert!(
            page.contains("Response 401 Unauthorized") && page.contains("<strong>key-auth</strong>"),
            "{page}"
        );
        assert!(page.contains("result warn") && !page.contains("good"), "{page}");
        assert_eq!(page.matches("the response</span>").count(), 1);
        let response = json!({"status": 404, "headers": [], "body": "", "is_cut": false});
        let by_gateway = shown(json!({"response": response, "took_us": 0, "steps": []})).into_string();
        assert!(by_gateway.contains("the gateway itself"), "{by_gateway}");
    }
}
