//! The "First steps" pages, which create a service and a route from two inputs and then wait for the first request.

use crate::{
    admin_api::{AdminApi, Refused, escape, typed},
    headings::{heading, manual_link},
    json::{counted, name_of, rows, text},
    page_request::{Page, PageError, PageRequest, PageResult, Reply},
    route_url,
    saving::{Change, Unsaved},
    service_url,
};
use http::Method;
use maud::{Html, html};
use serde_json::{Value, json};
use troop_api_types::changes::BatchResponse;
use troop_entities::RouteRecord;
use uuid::{Builder, Uuid};

/// How many names are tried for the new service and route. If a name is taken, a number is appended.
const NAMES_TRIED: usize = 20;
/// The Admin API path for creating the service and the route. It waits for all nodes, because the next page says that
/// every node forwards requests.
const BATCH: &str = "/troop/batch?wait=all";

pub(crate) async fn reply(request: &PageRequest, segments: &[&str]) -> PageResult {
    request.needs_write()?;
    match *segments {
        [] if request.method == Method::GET => Ok(page(request, &Value::Null).into()),
        [] => match create(request).await {
            Ok(route) => Ok(Reply::Changed(format!("/start/{route}"))),
            Err(Unsaved::Refused(refused)) => Ok(page(request, &refused.document).into()),
            Err(Unsaved::NeedsReview(review)) => {
                Ok(review.page(request, "Create this route", "/start").into())
            }
        },
        [route] if request.method == Method::GET => first_request(request, route).await,
        _ => Err(PageError::NotFound),
    }
}

fn page(request: &PageRequest, refused: &Value) -> Page {
    let typed = |name| request.form.get(name);
    // Operation 0 of the batch creates the service, and operation 1 creates the route.
    let refused_field = |operation: u64| refused["operation"] == operation;
    let reason = reason(refused);
    let content = html! {
        (heading("First steps", &html! { "Ways to the first route." (manual_link("start/quick-start")) }, &html! {}))
        @if !refused.is_null() && refused["operation"].is_null() { p.error role="alert" { (reason) } }
        div.columns {
            form.card method="post" action="/start" {
                h2 { "Forward requests" }
                label for="url" { "Address of your application" }
                input #url name="url" value=[typed("url")] placeholder="http://localhost:3000" required autofocus aria-invalid=[refused_field(0).then_some("true")];
                @if refused_field(0) { p.field-error role="alert" { (reason) } }
                p.hint { "Every node of the cluster must reach it." }
                label for="path" { "Path of the requests that go there" }
                input #path name="path" value=(typed("path").unwrap_or("/")) required aria-invalid=[refused_field(1).then_some("true")];
                @if refused_field(1) { p.field-error role="alert" { (reason) } }
                p.hint { code { "/" } " is for all requests, " code { "/shop" } " for those whose path begins with it. Your application gets the path without this part." }
                input type="hidden" name="service_id" value=(Builder::from_random_bytes(rand::random()).into_uuid());
                button { "Create" }
            }
            @if request.api.is_admin() { section.card {
                h2 { "Come from Kong" }
                p { "Copy everything from a running Kong. You see what would be copied first, and Kong goes on unchanged." }
                a.button.quiet href="/start/import" { "Copy from Kong" }
            } }
            section.card {
                h2 { "Load a file" }
                p { "A file of decK or Kong has services, routes, plugins and consumers. You see what it changes first." }
                a.button.quiet href="/start/file" { "Load a file" }
            }
        }
    };
    Page::new("First steps", content)
}

/// Returns only the field messages of an Admin API error, or its general message if it has none.
fn reason(refused: &Value) -> String {
    let error = if refused["error"].is_null() {
        refused
    } else {
        &refused["error"]
    };
    let mut fields = Vec::new();
    leaves(&error["fields"], &mut fields);
    if fields.is_empty() {
        text(&error["message"])
    } else {
        fields.join("; ")
    }
}

fn leaves(errors: &Value, found: &mut Vec<String>) {
    match errors {
        Value::String(text) => found.push(text.clone()),
        Value::Array(inner) => inner.iter().for_each(|inner| leaves(inner, found)),
        Value::Object(inner) => inner.values().for_each(|inner| leaves(inner, found)),
        _ => {}
    }
}

/// Creates the service and the route in one revision, so that a single undo removes both. Returns the id of the route.
async fn create(request: &PageRequest) -> Result<String, Unsaved> {
    let value = |name| request.form.get(name).unwrap_or_default();
    let path = match value("path") {
        path if path.starts_with(['/', '~']) => path.to_owned(),
        path => format!("/{path}"),
    };
    let url = service_url::completed(value("url"));
    let service = service_id(request);
    let base = name_for(&path, &url);
    let mut numbers = 1..=NAMES_TRIED;
    loop {
        // Once all numbers are used up, the service and the route are created without a name.
        let name = numbers.next().map(|number| match number {
            1 => base.clone(),
            _ => format!("{base}-{number}"),
        });
        if let Some(name) = &name
            && is_taken(request, name).await.map_err(Unsaved::Refused)?
        {
            continue;
        }
        let operations = json!([
            { "method": "POST", "path": "/services", "body": { "id": service.to_string(), "name": name, "url": url } },
            { "method": "POST", "path": format!("/services/{service}/routes"), "body": { "name": name, "paths": [path] } },
        ]);
        let (method, path, body) = (Method::POST, BATCH, &json!({ "operations": operations }));
        match (Change { method, path, body }).save(request).await {
            // Try the next name. This one belongs to an entity that the user cannot see, or that was just created.
            Err(Unsaved::Refused(refused)) if name.is_some() && refused.has_taken_name() => {}
            done => {
                let done: BatchResponse = typed(done?).map_err(Unsaved::Refused)?;
                return Ok(text(&done.body(1)["id"]));
            }
        }
    }
}

/// Returns the id for the new service. It is stored in the form, so that resubmitting the form after a preview makes
/// exactly the same change.
fn service_id(request: &PageRequest) -> Uuid {
    let sent = request.form.get("service_id").and_then(|id| id.parse().ok());
    sent.unwrap_or_else(|| Builder::from_random_bytes(rand::random()).into_uuid())
}

/// Returns whether a service or a route that the user can see already has this name.
async fn is_taken(request: &PageRequest, name: &str) -> Result<bool, Refused> {
    for list in ["services", "routes"] {
        let found = request.api.find(&format!("/{list}/{}", escape(name))).await?;
        if found.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Derives a name for the new service and route from the path, or else from the host of the URL.
fn name_for(path: &str, url: &str) -> String {
    let words = |text: &str| {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        words.join("-").to_lowercase()
    };
    let host = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = host.split(['/', ':']).next().unwrap_or_default();
    let names = [words(path), words(host)];
    // Long names are skipped, because a name that looks like a UUID would be treated as an id.
    let found = names.into_iter().find(|name| !name.is_empty() && name.len() < 32);
    found.unwrap_or_else(|| "first".to_owned())
}

async fn first_request(request: &PageRequest, route: &str) -> PageResult {
    let route = request.api.get(&format!("/routes/{}", escape(route))).await?;
    let port = plain_port(&request.api).await?;
    // A role that is limited to some entities may not read the nodes' traffic counters.
    let traffic = request.api.find("/troop/traffic").await?;
    let typed = RouteRecord::shown(&route);
    let path = typed.paths().first().map_or("/", String::as_str);
    let url = route_url::path(&typed)
        .zip(port)
        .map(|(path, port)| format!("http://{}:{port}{path}", request.api.host()));
    let content = html! {
        h1 { "Send the first request" }
        p { "Every node forwards requests for " strong { (path) } " now. The route is called "
            a href=(format!("/entities/routes/{}", text(&route["id"]))) { (name_of(&route)) } "." }
        @if let Some(url) = &url {
            div.card {
                pre #request { "curl -i " (url) }
                div.row {
                    button.quiet data-copy="request" { "Copy" }
                    @if request.api.is_admin() { form method="post" action="/routing" {
                        input type="hidden" name="method" value="GET";
                        input type="hidden" name="url" value=(url);
                        button { "Send it from here" }
                    } }
                }
            }
        }
        @if let Some(traffic) = &traffic {
            section #arrived data-live data-every="1" aria-live="polite" { (arrived(traffic)) }
        }
        p.row {
            "Next:"
            a.button.quiet href=(format!("/entities/plugins/new?route={}", text(&route["id"]))) { "Add a plugin, such as a login or a limit" }
            @if request.api.is_admin() { a.button.quiet href="/cluster" { "Add a node" } }
        }
    };
    Ok(Page::new("First request", content).into())
}

/// Returns a port on which this node's proxy accepts plain HTTP requests.
async fn plain_port(api: &AdminApi) -> Result<Option<u64>, Refused> {
    let about = api.get("/").await?;
    let mut plain = rows(&about["configuration"], "proxy_listeners")
        .iter()
        .filter(|listener| listener["ssl"] == false && listener["proxy_protocol"] == false);
    Ok(plain.find_map(|listener| listener["port"].as_u64()))
}

fn arrived(traffic: &Value) -> Html {
    let sum = |name: &str| {
        let counts = rows(traffic, "nodes")
            .iter()
            .filter_map(|node| node["traffic"][name].as_u64());
        counts.sum::<u64>()
    };
    let (requests, errors) = (sum("requests"), sum("errors"));
    html! {
        @if requests == 0 { p { "Waiting for the first request…" } }
        @else {
            p.good[errors == 0].warn[errors > 0] { (counted(requests, "request")) " arrived at this cluster." @if errors > 0 { " " (counted(errors, "response")) " had a status of 5xx: does the service run?" } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_api::{self, json_response, response_to};
    use bytes::Bytes;
    use http::{Request, header};
    use troop_admin::Response;

    /// A fake Admin API in which `shop` is taken by an entity that the user cannot see, and `shop-2` by a visible one.
    fn with_taken_names(request: &Request<Bytes>) -> Response {
        match (request.method(), request.uri().path()) {
            (&Method::POST, _) => {
                let sent: Value = serde_json::from_slice(request.body()).unwrap();
                let name = &sent["operations"][1]["body"]["name"];
                if name == "shop" {
                    let error = json!({ "name": "unique constraint violation", "fields": { "name": name } });
                    return json_response(409, &json!({ "message": "m", "operation": 0, "error": error }));
                }
                let created = json!({ "status": 201, "body": { "id": name } });
                json_response(200, &json!({ "revision": 2, "results": [created, created] }))
            }
            (_, "/services/shop-2") => json_response(200, &json!({ "name": "shop-2" })),
            (_, "/services/shop") => json_response(403, &json!({ "message": "this needs another role" })),
            _ => json_response(404, &json!({ "message": "Not found" })),
        }
    }

    #[test]
    fn a_name_that_an_invisible_record_has_gets_a_number() {
        let made = response_to(
            with_taken_names,
            "/start",
            Some("path=%2Fshop&url=http%3A%2F%2Fa.test"),
        );
        assert_eq!(made.status(), 303);
        assert_eq!(made.headers()[header::LOCATION], "/start/shop-3");
    }

    #[test]
    fn a_route_that_would_harm_requests_is_created_only_after_a_confirmation() {
        let respond = |request: &Request<Bytes>| {
            if !request
                .uri()
                .query()
                .is_some_and(|query| query.contains("dry_run"))
            {
                return with_taken_names(request);
            }
            let sample = json!({ "window_seconds": 600, "requests": 1, "sampled": 1, "nodes": 1, "nodes_missing": [] });
            let impact = json!({ "verdict": "harmful", "summary": "s", "findings": [], "findings_omitted": 0, "caveats": [], "sample": sample });
            json_response(200, &json!({ "impact": impact }))
        };
        let form = format!("path=%2Fa&url=a.test&service_id={}", Uuid::from_u128(1));
        let page = example_api::text(&response_to(respond, "/start", Some(&form)));
        let (_, seen) = page.split_once("name=\"change:seen\" value=\"").unwrap();
        let confirmed = format!("{form}&change:seen={}", &seen[..16]);
        assert_eq!(response_to(respond, "/start", Some(&confirmed)).status(), 303);
    }

    #[test]
    fn records_are_named_after_the_path_or_the_host() {
        assert_eq!(name_for("/Shop/v1", "http://a.test"), "shop-v1");
        assert_eq!(name_for("/", "http://shop.test:80/x"), "shop-test");
        assert_eq!(name_for("/", "http://[::1]:80"), "first");
    }

    #[test]
    fn the_error_of_a_field_is_shown_alone() {
        let refused = json!({"operation": 1, "error": {"message": "schema violation (paths.1: bad)", "fields": {"paths": [null, "bad"]}}});
        assert_eq!(reason(&refused), "bad");
        assert_eq!(reason(&json!({"message": "no leader"})), "no leader");
    }
}
