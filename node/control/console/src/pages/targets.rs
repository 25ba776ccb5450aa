//! The targets on the page of their upstream. The section shows their health as each node sees it, and lets the user change
//! weights and mark targets as healthy or unhealthy. The addresses of the former Targets page redirect to the upstreams.

mod weights;

use crate::{
    admin_api::{self, Refused, escape},
    badges::health,
    headings::{above, heading},
    icons::Icon,
    json::{rows, sorted, text},
    page_request::{Page, PageError, PageRequest, PageResult, Reply},
    pages::traffic::{figures, report::Report},
    saving::{Change, Unsaved},
};
use futures_util::future::join;
use http::Method;
use maud::{Html, html};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_api_types::targets::{HealthState, TargetPage, TargetWithHealth};

const TARGETS_SHOWN: usize = 100;
/// Kong: the default weight of a target.
const WEIGHT: u32 = 100;
/// The interval of the active health checks that this page sets up. A failing target is taken out after two intervals.
const CHECK_SECONDS: u32 = 5;

pub(crate) async fn reply(request: &PageRequest, segments: &[&str]) -> PageResult {
    let is_get = request.method == Method::GET;
    let upstream = segments.first().copied().or(request.query.get("upstream"));
    let origin = upstream.map_or("/entities/upstreams".to_owned(), |upstream| {
        format!("/entities/upstreams/{}", escape(upstream))
    });
    let (upstream, action, done) = match *segments {
        [upstream, "new"] if !is_get => (upstream, "Add this target", add(request, upstream).await),
        [upstream, "checks"] if !is_get => (
            upstream,
            "Check these targets",
            set_checks(request, upstream).await,
        ),
        [upstream, target, mark @ ("healthy" | "unhealthy")] if !is_get => {
            let path = format!("{}/{mark}", path(upstream, target));
            return match request.api.send(Method::PUT, &path, &Value::Null).await {
                // Marking a target's health changes no entity, so no undo is offered.
                Ok(_) => Ok(Reply::SeeOther(origin)),
                Err(refused) => refusal_page(request, upstream, &refused.document).await,
            };
        }
        [upstream, target, action @ ("weight" | "delete")] if !is_get => {
            let title = if action == "delete" {
                "Remove this target"
            } else {
                "Change the weight of this target"
            };
            (
                upstream,
                title,
                change(request, &path(upstream, target), action).await,
            )
        }
        // The page that shows a rejected form has the form's action URL, so a later GET of that URL redirects too.
        [] | [_, _] | [_, _, _] if is_get => return Ok(Reply::SeeOther(origin)),
        _ => return Err(PageError::NotFound),
    };
    match done {
        Ok(_) => Ok(Reply::Changed(origin)),
        Err(Unsaved::Refused(refused)) => refusal_page(request, upstream, &refused.document).await,
        Err(Unsaved::NeedsReview(review)) => Ok(review.page(request, action, &origin).into()),
    }
}

fn path(upstream: &str, target: &str) -> String {
    format!("/upstreams/{}/targets/{}", escape(upstream), escape(target))
}

async fn add(request: &PageRequest, upstream: &str) -> Result<Value, Unsaved> {
    let mut body = json!({ "target": request.form.get("target"), "weight": weight(request) });
    if request.form.get("failover").is_some() {
        body["failover"] = json!(true);
    }
    let (method, path, body) = (
        Method::POST,
        &format!("/upstreams/{}/targets", escape(upstream)),
        &body,
    );
    Change { method, path, body }.save(request).await
}

/// Removes a target, or sets its weight.
async fn change(request: &PageRequest, path: &str, action: &str) -> Result<Value, Unsaved> {
    let (method, body) = if action == "delete" {
        (Method::DELETE, Value::Null)
    } else {
        let target = request.api.get(path).await.map_err(Unsaved::Refused)?;
        (Method::PATCH, weights::change(&target, weight(request)))
    };
    let body = &body;
    Change { method, path, body }.save(request).await
}

/// Returns the submitted weight. A value that is not a number is passed on as a string, so that the Admin API reports
/// the error.
fn weight(request: &PageRequest) -> Value {
    let typed = request.form.get("weight").unwrap_or_default();
    typed
        .parse::<i64>()
        .map_or_else(|_| json!(typed), |weight| json!(weight))
}

struct SharedData<'r> {
    /// The names of the cluster's nodes, keyed by node id.
    nodes: BTreeMap<String, String>,
    traffic: Option<&'r Report>,
}

/// Shows the targets with the reason why a form was rejected. The page is not refreshed, because that would discard the reason
/// and the user's input.
async fn refusal_page(request: &PageRequest, upstream: &str, refused: &Value) -> PageResult {
    let upstream = request
        .api
        .find(&format!("/upstreams/{}", escape(upstream)))
        .await?;
    let content = match &upstream {
        Some(upstream) => html! {
            (above(&format!("/entities/upstreams/{}", text(&upstream["id"])), &text(&upstream["name"])))
            (heading("Targets", &html! { "The change was not made." }, &html! {}))
            (of_upstream(request, upstream, None, Some(refused)).await?)
        },
        None => {
            html! { (above("/entities/upstreams", "Upstreams")) p.error role="alert" { (reason(refused)) } }
        }
    };
    Ok(Page::new("Targets", content).into())
}

async fn node_names(request: &PageRequest) -> Result<BTreeMap<String, String>, Refused> {
    // A role that is limited to some entities may not read the list of nodes.
    let status = request.api.find("/troop/status").await?.unwrap_or_default();
    let members = rows(&status, "members").iter();
    Ok(members
        .map(|member| (text(&member["id"]), text(&member["name"])))
        .collect())
}

async fn health_of(request: &PageRequest, upstream: &str) -> Result<Option<TargetPage>, Refused> {
    let path = format!("/upstreams/{upstream}/health?cluster=1&size={TARGETS_SHOWN}");
    request
        .api
        .find(&path)
        .await?
        .map(sorted)
        .map(admin_api::typed)
        .transpose()
}

/// Renders the targets of an upstream. `refused` is the Admin API's error if one of the forms was just rejected.
pub(super) async fn of_upstream(
    request: &PageRequest,
    upstream: &Value,
    traffic: Option<&Report>,
    refused: Option<&Value>,
) -> Result<Html, Refused> {
    let (nodes, page) = join(node_names(request), health_of(request, &text(&upstream["id"]))).await;
    let (nodes, targets) = (nodes?, page?.unwrap_or_default().data);
    Ok(
        html! { section #targets data-live[refused.is_none()] data-every="5" {
            @if refused.is_none() { h2 { "Targets" } }
            (section(request, &SharedData { nodes, traffic }, upstream, &targets, refused))
        } },
    )
}

fn section(
    request: &PageRequest,
    shared: &SharedData<'_>,
    upstream: &Value,
    targets: &[TargetWithHealth],
    refused: Option<&Value>,
) -> Html {
    let (id, name, may_write) = (
        text(&upstream["id"]),
        text(&upstream["name"]),
        request.api.may_write(),
    );
    let is_sticky = upstream["algorithm"] == "sticky-sessions";
    html! {
        @if targets.is_empty() { p.warn { "No targets: requests to it fail with 503." } }
        @else {
            div.scroll { table.cards {
                thead { tr {
                    th scope="col" { "Target" } th scope="col" { "Weight" } th scope="col" { "Health" } th scope="col" { "As the nodes see it" }
                    th.number scope="col" title="Requests that are in flight" { "Open" }
                    @if let Some(report) = &shared.traffic { (figures::heads(report)) }
                    @if may_write { th.number scope="col" { "Actions" } }
                } }
                tbody { @for target in targets { (row(shared, &id, target, may_write)) } }
            } }
            @if is_sticky && targets.iter().any(|target| target.weight == 0) {
                p.hint { "A drained target gets no new clients, but the clients that have its cookie keep coming." }
            }
            @if targets.len() == TARGETS_SHOWN { p.hint { "The first " (TARGETS_SHOWN) " targets." } }
        }
        @if may_write && targets.iter().any(|target| target.health == HealthState::HealthchecksOff) {
            (without_checks(&id))
        }
        @if let Some(refused) = refused { p.field-error role="alert" { (reason(refused)) } }
        @if may_write { (new_target(request, &id, &name, refused.is_some())) }
    }
}

/// Renders a small form that enables active health checks. Of their many settings, it asks only for the path.
fn without_checks(upstream: &str) -> Html {
    html! {
        form.row method="post" action=(format!("/targets/{upstream}/checks")) {
            span.hint { "Targets that fail get requests all the same. Ask them every " (CHECK_SECONDS) " seconds for" }
            input name="path" value="/" size="12" required aria-label="Path of the health checks";
            button.quiet.small { "Check them" }
            a href=(format!("/entities/upstreams/{upstream}/edit#healthchecks")) { "All settings" }
        }
    }
}

/// Enables active health checks for an upstream. A state change takes two results in a row, so that one lost packet has
/// no effect.
async fn set_checks(request: &PageRequest, upstream: &str) -> Result<Value, Unsaved> {
    let healthy = json!({ "interval": CHECK_SECONDS, "successes": 2 });
    let unhealthy =
        json!({ "interval": CHECK_SECONDS, "http_failures": 2, "tcp_failures": 2, "timeouts": 2 });
    let active = json!({ "http_path": request.form.get("path"), "healthy": healthy, "unhealthy": unhealthy });
    let path = format!("/upstreams/{}", escape(upstream));
    let body = json!({ "healthchecks": { "active": active } });
    let (method, path, body) = (Method::PATCH, &path, &body);
    Change { method, path, body }.save(request).await
}

/// Returns only the message for the field `target` or `weight` of an Admin API error, or else its general message.
fn reason(refused: &Value) -> String {
    let fields = ["target", "weight"].iter();
    let found = fields
        .filter_map(|field| refused["fields"][*field].as_str())
        .next();
    found.map_or_else(|| text(&refused["message"]), str::to_owned)
}

fn new_target(request: &PageRequest, upstream: &str, name: &str, is_refused: bool) -> Html {
    // Refill this form only if it was the rejected one. The form that sets a weight has no `target` input.
    let is_refused = is_refused && request.form.get("target").is_some();
    let typed = |field| request.form.get(field).filter(|_| is_refused);
    html! {
        form.row.add method="post" action=(format!("/targets/{upstream}/new")) {
            input name="target" value=[typed("target")] placeholder="10.0.0.7:8080" required aria-label=(format!("New target of {name}"));
            input.small name="weight" value=(typed("weight").map_or_else(|| WEIGHT.to_string(), str::to_owned)) inputmode="numeric" aria-label="Its weight";
            label.inline title="It only gets requests while no other target is healthy" {
                input type="checkbox" name="failover" value="true" checked[typed("failover").is_some()]; "failover"
            }
            button.quiet { (Icon::Add) "Add target" }
        }
    }
}

fn row(shared: &SharedData<'_>, upstream: &str, target: &TargetWithHealth, may_write: bool) -> Html {
    let address = |action: &str| format!("/targets/{upstream}/{}/{action}", escape(&target.id));
    let name = &target.target;
    let is_drained = target.weight == 0;
    let has_checks = target.health != HealthState::HealthchecksOff;
    let mark = if target.health == HealthState::Healthy {
        "unhealthy"
    } else {
        "healthy"
    };
    html! {
        tr {
            th scope="row" { span.name { (name) } @if target.failover == Some(true) { " " span.badge { "failover" } } }
            td.long data-label="Weight" {
                @if may_write { form.row.tight method="post" action=(address("weight")) {
                    input.small name="weight" value=(target.weight) inputmode="numeric" aria-label=(format!("Weight of {name}"));
                    button.quiet.small { "Set" }
                    @if is_drained { span.badge.warn { "drained" } }
                } }
                @else { (target.weight) @if is_drained { " " span.badge.warn { "drained" } } }
            }
            td data-label="Health" {
                (health(Some(target.cluster.health.unwrap_or(target.health))))
                @if let Some(cause) = target.cluster.conditions.values().find_map(|one| one.cause.as_ref()) { div.figures { (cause) } }
            }
            td data-label="As the nodes see it" { (views(&shared.nodes, &target.cluster.nodes)) }
            td.number data-label="Open" { @match target.cluster.open_requests() { Some(open) => (open), None => "–" } }
            @if let Some(report) = &shared.traffic { (figures::cells(report, report.of_target(name).as_ref())) }
            @if may_write { td.actions { div.row {
                // A target that was drained by other means has no saved weight, so it gets no button and the user must
                // type a weight.
                @if let Some(weight) = if is_drained { weights::before_drain(target) } else { Some(0) } {
                    form method="post" action=(address("weight")) {
                        input type="hidden" name="weight" value=(weight);
                        button.quiet.small aria-label=(format!("{} {name}", if is_drained { "Use" } else { "Drain" })) {
                            @if is_drained { "Use again (" (weight) ")" } @else { "Drain" }
                        }
                    }
                }
                @if has_checks {
                    form method="post" action=(address(mark)) { button.quiet.small aria-label=(format!("Mark {name} as {mark}")) { "Mark " (mark) } }
                }
                form method="post" action=(address("delete")) { button.quiet.small.danger aria-label=(format!("Remove {name}")) { "Remove" } }
            } } }
        }
    }
}

/// Renders a target's health as each node sees it, or just "all agree" if the nodes report the same.
fn views(nodes: &BTreeMap<String, String>, views: &BTreeMap<String, Option<HealthState>>) -> Html {
    let agree = views
        .values()
        .zip(views.values().skip(1))
        .all(|(one, next)| one == next);
    html! {
        @if agree && (nodes.is_empty() || views.len() == nodes.len()) { "all agree" }
        @else if nodes.is_empty() { "they differ" }
        @else { @for (id, name) in nodes {
            div { (name) " " (health(views.get(id).copied().flatten())) }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_api::{json_response, response_to, text};
    use bytes::Bytes;
    use http::Request;

    #[test]
    fn a_refused_target_is_not_replaced_by_a_fresh_copy_of_the_page() {
        let respond = |request: &Request<Bytes>| match (request.method(), request.uri().path()) {
            (&Method::POST, _) => json_response(
                400,
                &json!({ "message": "m", "fields": { "target": "no valid port" } }),
            ),
            (_, "/upstreams/1") => json_response(200, &json!({ "id": "1", "name": "backends" })),
            _ => json_response(200, &json!({ "data": [] })),
        };
        let is_live = |page: &str| page.contains("<section id=\"targets\" data-live ");
        for (former, now) in [
            ("/targets", "/entities/upstreams"),
            ("/targets?upstream=1", "/entities/upstreams/1"),
        ] {
            assert_eq!(response_to(respond, former, None).headers()["location"], now);
        }
        let form = "target=a%3Ab&weight=7";
        let refused = text(&response_to(respond, "/targets/1/new", Some(form)));
        for part in ["id=\"targets\"", "no valid port", "value=\"a:b\""] {
            assert!(refused.contains(part) && !is_live(&refused), "{part}: {refused}");
        }
    }

    #[test]
    fn nodes_are_named_where_they_do_not_agree_or_answer() {
        let nodes: BTreeMap<String, String> = [("1", "a"), ("2", "b")]
            .map(|(id, name)| (id.into(), name.into()))
            .into();
        let shown = |found: Value| views(&nodes, &serde_json::from_value(found).unwrap()).into_string();
        assert_eq!(shown(json!({"1": "HEALTHY", "2": "HEALTHY"})), "all agree");
        let differing = shown(json!({"1": "HEALTHY", "2": "UNHEALTHY"}));
        assert!(
            differing.contains("a <span class=\"badge good\">healthy")
                && differing.contains("b <span class=\"badge bad\">unhealthy"),
            "{differing}"
        );
        assert!(shown(json!({"1": "HEALTHY"})).contains("b <span class=\"badge\">no answer"));
        let unnamed =
            |found: Value| views(&BTreeMap::new(), &serde_json::from_value(found).unwrap()).into_string();
        assert_eq!(unnamed(json!({"1": "HEALTHY", "2": "HEALTHY"})), "all agree");
        assert_eq!(unnamed(json!({"1": "HEALTHY", "2": "UNHEALTHY"})), "they differ");
    }
}
