//! The extra sections on a consumer's page: its block status, its traffic and usage, and its API keys with their expiry,
//! their last use and a button to rotate them.

use crate::{
    admin_api::{AdminApi, Refused, typed},
    badges::{time, time_at},
    headings::above,
    json::{name_of, rows, text},
    page_request::{Page, PageRequest, PageResult},
    pages::{
        blocks::{self, Caller},
        traffic::{
            callers, graphs,
            report::{Report, Window},
        },
        usage,
    },
    schema::Kind,
};
use http::Method;
use maud::{Html, html};
use serde_json::{Value, json};
use troop_api_types::usage::LastUseReport;
use troop_stdx::clock::now_s;

/// The maximum number of API keys that a consumer's page loads. With more keys there is no Rotate button, and the user
/// must run `troop key rotate`.
const KEYS_MAX: usize = 50;
/// The choices for how long old keys stay valid after a rotation, as seconds and label.
const OVERLAPS: [(u64, &str); 4] = [
    (86_400, "old keys work for 1 day"),
    (3_600, "old keys work for 1 hour"),
    (604_800, "old keys work for 7 days"),
    (0, "old keys stop at once"),
];

/// Renders the block, traffic and API key sections of a consumer's page. Renders nothing for other entity types.
pub(super) async fn section(request: &PageRequest, kind: &Kind, record: &Value) -> Result<Html, Refused> {
    if kind.schema != "consumers" {
        return Ok(html! {});
    }
    let (api, window, id) = (&request.api, Window::of(request), text(&record["id"]));
    let report = Report::with_series(api, "consumers", window, &format!("consumer={id}")).await?;
    let blocks = api
        .find(&format!("{}/caller-blocks", kind.record(&id)))
        .await?
        .unwrap_or_default();
    let sent = report
        .as_ref()
        .map(|report| callers::sent(report, &report.counted.total))
        .unwrap_or_default();
    let (keys, has_more) = keys(api, kind, &id).await?;
    Ok(html! {
        section #block data-live { @match rows(&blocks, "data").first() {
            Some(block) => (blocks::notice(request, block)),
            None => @if api.may_write() { (blocks::button(&Caller::Consumer(id.clone()), &name_of(record), &sent, true)) },
        } }
        @if let Some(report) = &report {
            div.title { h2 { "Traffic" } (window.switch(request)) }
            section #traffic data-live data-every="5" {
                (graphs::shown(api, report).await)
                p {
                    @if let Some(reason) = report.counted.rows.first().and_then(|row| row.last_refusal.as_ref()) { "Last refusal: " (reason) ". " }
                    a href=(format!("/traffic/live?consumer={id}")) { "Live requests" }
                }
            }
        }
        (usage::of_consumer(api, &id).await)
        section #keys data-live { @if !keys.is_empty() {
            h2 { "API keys" }
            (key_table(api, &keys).await)
            @if has_more { p.hint { "There are more. " code { "troop key" } " lists and rotates all of them." } }
            @else if api.may_write() { form.row method="post" action=(format!("{}/rotate", kind.address(&id))) {
                button.quiet.small data-confirm="Issue a new key, and let the old ones expire?" { "Rotate" }
                select name="overlap" aria-label="How long the old keys stay valid" { @for (seconds, label) in OVERLAPS { option value=(seconds) { (label) } } }
            } }
        } }
    })
}

/// Fetches a consumer's API keys, oldest first. The returned flag is true if there are more than [`KEYS_MAX`].
async fn keys(api: &AdminApi, kind: &Kind, id: &str) -> Result<(Vec<Value>, bool), Refused> {
    let page = api
        .find(&format!("{}/key-auth?size={KEYS_MAX}", kind.record(id)))
        .await?
        .unwrap_or_default();
    let mut keys = rows(&page, "data").to_vec();
    keys.sort_by_key(|key| key["created_at"].as_u64());
    Ok((keys, page["offset"].is_string()))
}

async fn key_table(api: &AdminApi, keys: &[Value]) -> Html {
    let ids = Vec::from_iter(keys.iter().map(|key| text(&key["id"]))).join(",");
    let uses = api.local(&format!("/troop/usage/credentials?ids={ids}")).await;
    let uses = uses
        .and_then(|report| typed::<LastUseReport>(report).ok())
        .unwrap_or_default();
    let last_used = |key: &Value| {
        uses.data
            .iter()
            .find(|found| key["id"] == found.id.to_string())?
            .last_used_at
    };
    html! { div.scroll { table.cards {
        thead { tr { @for name in ["Id", "Created", "Expires", "Last used"] { th scope="col" { (name) } } } }
        tbody { @for key in keys { tr {
            th scope="row" { a.name href=(format!("/entities/key-auths/{}", text(&key["id"]))) { (text(&key["id"])) } }
            td data-label="Created" { (time(&key["created_at"])) }
            td data-label="Expires" { @match key["ttl"].as_u64() { Some(left) => (time_at(now_s() + left)), None => "never" } }
            td data-label="Last used" { @match (last_used(key), &uses.kept_since) {
                (Some(at), _) => (time_at(at)),
                (None, Some(day)) => { "not since " (day) },
                (None, None) => "unknown",
            } }
        } } }
    } }
    @for node in &uses.missing { p.warn { "A key may have been used later at " (node.name) ", which " (node.reason) "." } } }
}

/// Issues a new API key and expires the old ones in one atomic change, as `troop key rotate` does. The resulting page
/// shows the new key.
pub(super) async fn rotate(request: &PageRequest, kind: &Kind, id: &str) -> PageResult {
    let overlap = request
        .form
        .get("overlap")
        .and_then(|seconds| seconds.parse::<u64>().ok());
    let (path, body) = (
        format!("{}/key-rotations", kind.record(id)),
        json!({"overlap": overlap}),
    );
    let made: Value = request.api.send_as(Method::POST, &path, &body).await?;
    let content = html! {
        (above(&kind.address(id), "The consumer"))
        h1 { "The new key" }
        div.card.row { code #new-key { (text(&made["key"])) } button.quiet.small type="button" data-copy="new-key" { "Copy" } }
    };
    Ok(Page::new("The new key", content).into())
}
