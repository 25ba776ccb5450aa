//! The Targets page. It lists each upstream's targets with their health as each node sees it, and lets the user change
//! weights and mark targets as healthy or unhealthy. A drained target has weight zero, so it gets no new requests but
//! finishes its open ones.

mod weights;

use crate::{
    admin_api::{self, Refused, escape},
    badges::health,
    headings::{heading, manual_link},
    icons::Icon,
    json::{rows, sorted, text},
    page_request::{Page, PageError, PageRequest, PageResult, Reply},
    pages::traffic::{
        figures,
        report::{Report, Window},
    },
    saving::{Change, Unsaved},
};
use futures_util::future::{join, join_all};
use http::Method;
use maud::{Markup, html};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_api_types::targets::{HealthState, TargetPage, TargetWithHealth};

const UPSTREAMS_PER_PAGE: u64 = 20;
const TARGETS_SHOWN: usize = 100;
/// Kong: the default weight of a target.
const WEIGHT: u32 = 100;
/// The interval of the active health checks that this page sets up. A failing target is taken out after two intervals.
const CHECK_SECONDS: u32 = 5;

/// If a form on this page was just rejected, the id of its upstream and the Admin API's error.
type Refusal<'a> = Option<(&'a str, &'a Value)>;

pub(crate) async fn reply(request: &PageRequest, segments: &[&str]) -> PageResult {
    let is_get = request.method == Method::GET;
    let origin = format!("/targets{}", place(request));
    let (upstream, action, done) = match *segments {
        [] if is_get => return page(request, None).await,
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
                Err(refused) => page(request, Some((upstream, &refused.document))).await,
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
        // The page that shows a rejected form has the form's action URL, so a later GET of that URL redirects to the
        // Targets page.
        [_, _] | [_, _, _] if is_get => return Ok(Reply::SeeOther(origin)),
        _ => return Err(PageError::NotFound),
    };
    match done {
        Ok(_) => Ok(Reply::Changed(origin)),
        Err(Unsaved::Refused(refused)) => page(request, Some((upstream, &refused.document))).await,
        Err(Unsaved::NeedsReview(review)) => Ok(review.page(request, action, &origin).into()),
    }
}

/// Returns the query string that selects the current page of upstreams. The page's forms carry it too, so that the user
/// returns to the same place.
fn place(request: &PageRequest) -> String {
    let names = ["upstream", "skip"].into_iter();
    let mut given = names.filter_map(|name| Some((name, request.query.get(name)?)));
    let place = given
        .next()
        .map(|(name, value)| format!("?{name}={}", escape(value)));
    place.unwrap_or_default()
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

/// Fetches the upstream that the query names, or else one page of all upstreams.
async fn upstreams(request: &PageRequest) -> Result<Value, Refused> {
    if let Some(upstream) = request.query.get("upstream") {
        let upstream = request
            .api
            .get(&format!("/upstreams/{}", escape(upstream)))
            .await?;
        return Ok(json!({ "data": [upstream] }));
    }
    let path = format!(
        "/troop/lists/upstreams?size={UPSTREAMS_PER_PAGE}&skip={}",
        skip(request)
    );
    request.api.get(&path).await
}

fn skip(request: &PageRequest) -> u64 {
    let skip = request.query.get("skip").and_then(|skip| skip.parse().ok());
    skip.unwrap_or_default()
}

/// The data that all upstream sections of the Targets page share.
struct SharedData {
    /// The names of the cluster's nodes, keyed by node id.
    nodes: BTreeMap<String, String>,
    traffic: Option<Report>,
}

async fn page(request: &PageRequest, refusal: Refusal<'_>) -> PageResult {
    let upstreams = upstreams(request).await?;
    let nodes = node_names(request).await?;
    // These requests run concurrently, because each may wait for unresponsive nodes.
    let health = join_all(rows(&upstreams, "data").iter().map(async |upstream| {
        let health = health_of(request, &text(&upstream["id"])).await?;
        Ok::<_, Refused>(health.map(|health| (upstream, health)))
    }));
    let (health, traffic) = join(
        health,
        Report::of_rows(&request.api, "targets", Window::of(request), ""),
    )
    .await;
    let shared = SharedData { nodes, traffic };
    let next = skip(request).saturating_add(UPSTREAMS_PER_PAGE);
    let health: Vec<Option<_>> = health.into_iter().collect::<Result<_, _>>()?;
    let health: Vec<_> = health.into_iter().flatten().collect();
    let is_shown = |id: &str| health.iter().any(|(upstream, _)| upstream["id"] == id);
    let content = html! {
        (heading("Targets", &html! { "The addresses behind each upstream, with their health and traffic." (manual_link("guides/load-balancing#health-checks")) },
            &html! { @if request.api.may_write() { a.button href="/entities/upstreams/new" { (Icon::Add) "New upstream" } } }))
        @if let Some((_, refused)) = refusal.filter(|(upstream, _)| !is_shown(upstream)) {
            p.error role="alert" { (reason(refused)) }
        }
        @if health.is_empty() {
            p.empty { "There are no upstreams. A service with one address needs none. An upstream spreads requests over several targets, and leaves out those that fail." }
        }
        // Live refresh is off after a rejected form, because it would discard the error and the user's input.
        div #targets data-live[refusal.is_none()] data-every="5" { @for (upstream, health) in &health {
            (section(request, &shared, upstream, &health.data, refusal))
        } }
        div.row {
            @if request.query.get("upstream").is_some() { a href="/targets" { "All upstreams" } }
            @if upstreams["total"].as_u64().is_some_and(|total| next < total) {
                a.button.quiet href=(format!("/targets?skip={next}")) { "More" }
            }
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

/// Renders the health of each target for the page of its upstream. Traffic cannot show a target that gets no requests.
pub(super) async fn of_upstream(request: &PageRequest, upstream: &str) -> Result<Markup, Refused> {
    let (nodes, page) = join(node_names(request), health_of(request, upstream)).await;
    let (nodes, targets) = (nodes?, page?.unwrap_or_default().data);
    Ok(
        html! { section #health data-live data-every="5" { @if !targets.is_empty() {
            h2 { "Health of its targets" }
            div.scroll { table.cards {
                thead { tr { th scope="col" { "Target" } th scope="col" { "Health" } th scope="col" { "As the nodes see it" } th scope="col" { "Cause" } } }
                tbody { @for target in &targets { tr {
                    th scope="row" { span.name { (target.target) } }
                    td data-label="Health" { (health(Some(target.cluster.health.unwrap_or(target.health)))) }
                    td data-label="As the nodes see it" { (views(&nodes, &target.cluster.nodes)) }
                    td.long { @if let Some(cause) = target.cluster.conditions.values().find_map(|one| one.cause.as_ref()) { (cause) } }
                } } }
            } }
        } } },
    )
}

fn section(
    request: &PageRequest,
    shared: &SharedData,
    upstream: &Value,
    targets: &[TargetWithHealth],
    refusal: Refusal<'_>,
) -> Markup {
    let (id, name, place) = (text(&upstream["id"]), text(&upstream["name"]), place(request));
    let may_write = request.api.may_write();
    let refused = refusal
        .filter(|(upstream, _)| *upstream == id)
        .map(|(_, document)| document);
    html! {
        h2 { (Icon::Upstream) a.name href=(format!("/entities/upstreams/{id}")) { (name) } }
        @if targets.is_empty() { p.warn { "No targets: requests to it fail with 503." } }
        @else {
            div.scroll { table.cards {
                thead { tr {
                    th scope="col" { "Target" } th scope="col" { "Weight" } th scope="col" { "Health" } th scope="col" { "As the nodes see it" }
                    @if let Some(report) = &shared.traffic { (figures::heads(report)) }
                    @if may_write { th.number scope="col" { "Actions" } }
                } }
                tbody { @for target in targets { (row(shared, (&id, &place), target, may_write)) } }
            } }
            @if targets.len() == TARGETS_SHOWN { p.hint { "The first " (TARGETS_SHOWN) " targets." } }
        }
        @if may_write && targets.iter().any(|target| target.health == HealthState::HealthchecksOff) {
            (without_checks(&id, &place))
        }
        @if let Some(refused) = refused { p.field-error role="alert" { (reason(refused)) } }
        @if may_write { (new_target(request, &id, &name, refused.is_some())) }
    }
}

/// Renders a small form that enables active health checks. Of their many settings, it asks only for the path.
fn without_checks(upstream: &str, place: &str) -> Markup {
    html! {
        form.row method="post" action=(format!("/targets/{upstream}/checks{place}")) {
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

fn new_target(request: &PageRequest, upstream: &str, name: &str, is_refused: bool) -> Markup {
    // Refill this form only if it was the rejected one. The form that sets a weight has no `target` input.
    let is_refused = is_refused && request.form.get("target").is_some();
    let typed = |field| request.form.get(field).filter(|_| is_refused);
    html! {
        form.row.add method="post" action=(format!("/targets/{upstream}/new{}", place(request))) {
            input name="target" value=[typed("target")] placeholder="10.0.0.7:8080" required aria-label=(format!("New target of {name}"));
            input.small name="weight" value=(typed("weight").map_or_else(|| WEIGHT.to_string(), str::to_owned)) inputmode="numeric" aria-label="Its weight";
            label.inline title="It only gets requests while no other target is healthy" {
                input type="checkbox" name="failover" value="true" checked[typed("failover").is_some()]; "failover"
            }
            button.quiet { (Icon::Add) "Add target" }
        }
    }
}

fn row(
    shared: &SharedData,
    (upstream, place): (&str, &str),
    target: &TargetWithHealth,
    may_write: bool,
) -> Markup {
    let address = |action: &str| format!("/targets/{upstream}/{}/{action}{place}", escape(&target.id));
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
            td data-label="Health" { (health(Some(target.health))) }
            td data-label="As the nodes see it" { (views(&shared.nodes, &target.cluster.nodes)) }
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
fn views(nodes: &BTreeMap<String, String>, views: &BTreeMap<String, Option<HealthState>>) -> Markup {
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
            (_, "/troop/lists/upstreams") => {
                json_response(200, &json!({ "data": [{ "id": "1", "name": "backends" }] }))
            }
            _ => json_response(200, &json!({ "data": [] })),
        };
        let is_live = |page: &str| page.contains("<div id=\"targets\" data-live ");
        let open = text(&response_to(respond, "/targets", None));
        assert!(is_live(&open), "{open}");
        let form = "target=a%3Ab&weight=7";
        let refused = text(&response_to(respond, "/targets/1/new", Some(form)));
        for part in ["no valid port", "value=\"a:b\""] {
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
