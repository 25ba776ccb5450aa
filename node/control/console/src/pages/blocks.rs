//! The buttons that block a client address or a consumer, and that lift a block. Blocks are listed by the generic
//! entity list.

use crate::{
    admin_api::escape,
    badges::time_at,
    json::text,
    page_request::{PageError, PageRequest, PageResult, Reply},
};
use http::Method;
use maud::{Html, html};
use serde_json::{Value, json};
use troop_stdx::clock::now_s;

const LIST: &str = "/entities/caller-blocks";
/// The block durations that the user can choose, as seconds and label. 0 means that the block never expires.
const LIFETIMES: [(u64, &str); 3] = [
    (3_600, "for 1 hour"),
    (86_400, "for 1 day"),
    (0, "until it is lifted"),
];

pub(super) enum Caller {
    Address(String),
    /// A consumer, identified by its id.
    Consumer(String),
}

/// Renders the Block button. `sent` is a sentence about the caller's share of recent traffic, for the confirmation
/// dialog. Unless `has_choice` is set, there is no duration menu and the block lasts one hour.
pub(super) fn button(caller: &Caller, name: &str, sent: &str, has_choice: bool) -> Html {
    let (field, value) = match caller {
        Caller::Address(address) => ("address", address),
        Caller::Consumer(id) => ("consumer", id),
    };
    let (seconds, lifetime) = LIFETIMES[0];
    let end = if has_choice {
        String::new()
    } else {
        format!(" {lifetime}")
    };
    html! { form.row method="post" action="/blocks" {
        input type="hidden" name=(field) value=(value);
        button.quiet.small.danger aria-label=(format!("Block {name}")) data-confirm=(format!("Refuse {name} on all routes{end}? {sent}")) { "Block" }
        @if has_choice {
            select name="ttl" aria-label="How long the block lasts" { @for (seconds, lifetime) in LIFETIMES { option value=(seconds) { (lifetime) } } }
        } @else { input type="hidden" name="ttl" value=(seconds); }
    } }
}

/// Renders the notice on the page of a blocked consumer, including the button that lifts the block.
pub(super) fn notice(request: &PageRequest, block: &Value) -> Html {
    html! { div.warn.row {
        span { "This consumer is blocked on all routes." @if let Some(left) = block["ttl"].as_u64() { " The block ends " (time_at(now_s() + left)) "." } }
        @if request.api.may_write() { form method="post" action=(format!("/blocks/{}/lift", text(&block["id"]))) {
            input type="hidden" name="consumer" value=(text(&block["consumer"]["id"]));
            button.quiet.small { "Lift the block" }
        } }
    } }
}

pub(super) async fn reply(request: &PageRequest, segments: &[&str]) -> PageResult {
    let (api, form) = (&request.api, &request.form);
    let consumer = form.get("consumer");
    match *segments {
        [] => {
            let ttl: u64 = form
                .get("ttl")
                .and_then(|seconds| seconds.parse().ok())
                .ok_or(PageError::NotFound)?;
            let block = json!({"address": form.get("address"), "consumer": consumer.map(|id| json!({"id": id})), "ttl": ttl});
            api.send(Method::POST, "/caller-blocks", &block).await?
        }
        [id, "lift"] => {
            api.send(
                Method::DELETE,
                &format!("/caller-blocks/{}", escape(id)),
                &Value::Null,
            )
            .await?
        }
        _ => return Err(PageError::NotFound),
    };
    Ok(Reply::SeeOther(consumer.map_or(LIST.to_owned(), |id| {
        format!("/entities/consumers/{}", escape(id))
    })))
}
