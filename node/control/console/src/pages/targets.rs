//! Upstreams with their targets: health as each node sees it, marks by hand, weights. A drained target has the weight
//! zero: it gets no new requests and finishes those it has.

use crate::{
    admin_api::{self, Refused, escape},
    badges::health,
    json::{rows, sorted, text},
    page_request::{Page, PageError, PageRequest, PageResult, Reply, Section},
};
use futures_util::future::join_all;
use http::Method;
use maud::{Markup, html};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_api_types::targets::{HealthState, TargetPage, TargetWithHealth};

const UPSTREAMS_PER_PAGE: usize = 20;
const TARGETS_SHOWN: usize = 100;
/// Kong: the default.
const WEIGHT: u32 = 100;
/// A target that fails is left out after twice this time.
const CHECK_SECONDS: u32 = 5;

/// A form that was refused: the upstream, and the Admin API's error.
type Refusal<'a> = Option<(&'a str, &'a Value)>;

pub(crate) async fn reply(request: &PageRequest, segments: &[&str]) -> PageResult {
    let is_get = request.method == Method::GET;
    let (upstream, done) = match *segments {
        [] if is_get => return page(request, None).await,
        [upstream, "new"] if !is_get => (upstream, add(request, upstream).await),
        [upstream, "checks"] if !is_get => (upstream, set_checks(request, upstream).await),
        [upstream, target, "weight"] if !is_get => (upstream, set_weight(request, upstream, target).await),
        [upstream, target, mark @ ("healthy" | "unhealthy")] if !is_get => {
            let path = format!("{}/{mark}", path(upstream, target));
            let marked = request.api.send(Method::PUT, &path, &Value::Null).await;
            if marked.is_ok() {
                // No record was changed, so there is nothing to undo.
                return Ok(Reply::SeeOther(format!("/targets{}", place(request))));
            }
            (upstream, marked)
        }
        [upstream, target, "delete"] if !is_get => {
            let removed = request
                .api
                .send(Method::DELETE, &path(upstream, target), &Value::Null)
                .await;
            (upstream, removed)
        }
        // A page with a refused form has its address, also when it is loaded again.
        [_, _] | [_, _, _] if is_get => return Ok(Reply::SeeOther(format!("/targets{}", place(request)))),
        _ => return Err(PageError::NotFound),
    };
    match done {
        Ok(_) => Ok(Reply::Changed(format!("/targets{}", place(request)))),
        Err(refused) => page(request, Some((upstream, &refused.document))).await,
    }
}

/// The query of the page that the person looks at, which the addresses of its forms have too.
fn place(request: &PageRequest) -> String {
    let names = ["upstream", "offset"].into_iter();
    let mut given = names.filter_map(|name| Some((name, request.query.get(name)?)));
    let place = given
        .next()
        .map(|(name, value)| format!("?{name}={}", escape(value)));
    place.unwrap_or_default()
}

fn path(upstream: &str, target: &str) -> String {
    format!("/upstreams/{}/targets/{}", escape(upstream), escape(target))
}

async fn add(request: &PageRequest, upstream: &str) -> Result<Value, Refused> {
    let body = json!({ "target": request.form.get("target"), "weight": weight(request) });
    request
        .api
        .send(
            Method::POST,
            &format!("/upstreams/{}/targets", escape(upstream)),
            &body,
        )
        .await
}

async fn set_weight(request: &PageRequest, upstream: &str, target: &str) -> Result<Value, Refused> {
    request
        .api
        .send(
            Method::PATCH,
            &path(upstream, target),
            &json!({ "weight": weight(request) }),
        )
        .await
}

/// What is no number stays text: the Admin API says what is wrong with it.
fn weight(request: &PageRequest) -> Value {
    let typed = request.form.get("weight").unwrap_or_default();
    typed
        .parse::<i64>()
        .map_or_else(|_| json!(typed), |weight| json!(weight))
}

/// One upstream, or a page of all.
async fn upstreams(request: &PageRequest) -> Result<Value, Refused> {
    if let Some(upstream) = request.query.get("upstream") {
        let upstream = request
            .api
            .get(&format!("/upstreams/{}", escape(upstream)))
            .await?;
        return Ok(json!({ "data": [upstream] }));
    }
    let offset = request
        .query
        .get("offset")
        .map(|offset| format!("&offset={}", escape(offset)));
    let path = format!(
        "/upstreams?size={UPSTREAMS_PER_PAGE}{}",
        offset.unwrap_or_default()
    );
    request.api.get(&path).await.map(sorted)
}

async fn page(request: &PageRequest, refusal: Refusal<'_>) -> PageResult {
    let upstreams = upstreams(request).await?;
    // A role for some entities does not see the nodes.
    let status = request.api.find("/troop/status").await?.unwrap_or_default();
    let nodes: BTreeMap<String, String> = rows(&status, "members")
        .iter()
        .map(|member| (text(&member["id"]), text(&member["name"])))
        .collect();
    // Each of them waits for nodes that do not answer.
    let health = join_all(rows(&upstreams, "data").iter().map(async |upstream| {
        let path = format!(
            "/upstreams/{}/health?cluster=1&size={TARGETS_SHOWN}",
            text(&upstream["id"])
        );
        let health = request.api.find(&path).await?;
        let health: Option<TargetPage> = health.map(sorted).map(admin_api::typed).transpose()?;
        Ok::<_, Refused>(health.map(|health| (upstream, health)))
    }));
    let health: Vec<Option<_>> = health.await.into_iter().collect::<Result<_, _>>()?;
    let health: Vec<_> = health.into_iter().flatten().collect();
    let is_shown = |id: &str| health.iter().any(|(upstream, _)| upstream["id"] == id);
    let content = html! {
        h1 { "Targets" }
        @if let Some((_, refused)) = refusal.filter(|(upstream, _)| !is_shown(upstream)) {
            p.error role="alert" { (reason(refused)) }
        }
        @if health.is_empty() {
            p { "There are no upstreams. A service with one address needs none. An upstream spreads requests over several targets, and leaves out those that fail." }
        }
        // A fresh copy would not have the error, nor what was typed.
        div #targets data-live[refusal.is_none()] data-every="5" { @for (upstream, health) in &health {
            (section(request, &nodes, upstream, &health.data, refusal))
        } }
        div.row {
            @if request.api.may_write() { a.button.quiet href="/entities/upstreams/new" { "New upstream" } }
            @if request.query.get("upstream").is_some() { a href="/targets" { "All upstreams" } }
            @if let Some(offset) = upstreams["offset"].as_str() {
                a.button.quiet href=(format!("/targets?offset={}", escape(offset))) { "More" }
            }
        }
    };
    Ok(Page::new(Section::Targets, "Targets", content).into())
}

fn section(
    request: &PageRequest,
    nodes: &BTreeMap<String, String>,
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
        h2 { a href=(format!("/entities/upstreams/{id}")) { (name) } }
        @if targets.is_empty() { p { "No targets: requests to it fail with 503." } }
        @else {
            div.scroll { table.cards {
                thead { tr {
                    th scope="col" { "Target" } th scope="col" { "Weight" } th scope="col" { "Health" } th scope="col" { "As the nodes see it" }
                    th scope="col" { "Actions" }
                } }
                tbody { @for target in targets { (row(nodes, (&id, &place), target, may_write)) } }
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

/// Checks have many settings, and one of them is enough to begin with.
fn without_checks(upstream: &str, place: &str) -> Markup {
    html! {
        form.row method="post" action=(format!("/targets/{upstream}/checks{place}")) {
            span.hint { "Targets that fail get requests all the same. Ask them every " (CHECK_SECONDS) " seconds for" }
            input name="path" value="/" size="12" required aria-label="Path of the health checks";
            button.quiet { "Check them" }
            a href=(format!("/entities/upstreams/{upstream}/edit#healthchecks")) { "All settings" }
        }
    }
}

/// Two results in a row decide, so that one lost packet does not.
async fn set_checks(request: &PageRequest, upstream: &str) -> Result<Value, Refused> {
    let healthy = json!({ "interval": CHECK_SECONDS, "successes": 2 });
    let unhealthy =
        json!({ "interval": CHECK_SECONDS, "http_failures": 2, "tcp_failures": 2, "timeouts": 2 });
    let active = json!({ "http_path": request.form.get("path"), "healthy": healthy, "unhealthy": unhealthy });
    let path = format!("/upstreams/{}", escape(upstream));
    let body = json!({ "healthchecks": { "active": active } });
    request.api.send(Method::PATCH, &path, &body).await
}

/// The error of the target or its weight without the words around it.
fn reason(refused: &Value) -> String {
    let fields = ["target", "weight"].iter();
    let found = fields
        .filter_map(|field| refused["fields"][*field].as_str())
        .next();
    found.map_or_else(|| text(&refused["message"]), str::to_owned)
}

fn new_target(request: &PageRequest, upstream: &str, name: &str, is_refused: bool) -> Markup {
    // The form of a weight has no target.
    let is_refused = is_refused && request.form.get("target").is_some();
    let typed = |field| request.form.get(field).filter(|_| is_refused);
    html! {
        form.row.add method="post" action=(format!("/targets/{upstream}/new{}", place(request))) {
            input name="target" value=[typed("target")] placeholder="10.0.0.7:8080" required aria-label=(format!("New target of {name}"));
            input.small name="weight" value=(typed("weight").map_or_else(|| WEIGHT.to_string(), str::to_owned)) inputmode="numeric" aria-label="Its weight";
            button.quiet { "Add target" }
        }
    }
}

fn row(
    nodes: &BTreeMap<String, String>,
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
            th scope="row" { (name) }
            td data-label="Weight" {
                @if may_write { form.row.tight method="post" action=(address("weight")) {
                    input.small name="weight" value=(target.weight) inputmode="numeric" aria-label=(format!("Weight of {name}"));
                    button.quiet { "Set" }
                    @if is_drained { span.badge.warn { "drained" } }
                } }
                @else { (target.weight) @if is_drained { " " span.badge.warn { "drained" } } }
            }
            td data-label="Health" { (health(Some(target.health))) }
            td data-label="As the nodes see it" { (views(nodes, &target.cluster.nodes)) }
            td data-label="Actions" { @if may_write { div.row.tight {
                form method="post" action=(address("weight")) {
                    input type="hidden" name="weight" value=(if is_drained { WEIGHT } else { 0 });
                    button.quiet aria-label=(format!("{} {name}", if is_drained { "Use" } else { "Drain" })) { @if is_drained { "Use again" } @else { "Drain" } }
                }
                @if has_checks {
                    form method="post" action=(address(mark)) { button.quiet aria-label=(format!("Mark {name} as {mark}")) { "Mark " (mark) } }
                }
                form method="post" action=(address("delete")) { button.quiet aria-label=(format!("Remove {name}")) { "Remove" } }
            } } }
        }
    }
}

/// One word if all nodes agree.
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
            (_, "/upstreams") => json_response(200, &json!({ "data": [{ "id": "1", "name": "backends" }] })),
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
