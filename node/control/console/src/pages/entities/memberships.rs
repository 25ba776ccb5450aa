//! The section that lists the members of a consumer group, or the groups of a consumer, with forms to add and remove a
//! membership.

use super::dependents::link;
use crate::{
    admin_api::{Refused, escape},
    icons::Icon,
    json::{name_of, rows, sorted, text},
    page_request::{PageError, PageRequest, PageResult, Reply},
    pages::names,
    saving::{Change, Unsaved},
    schema::{Kind, Kinds},
};
use http::Method;
use maud::{Html, html};
use serde_json::{Value, json};

const SHOWN: usize = 50;

/// Describes the other side of a membership: consumers on a group's page, and groups on a consumer's page.
struct Listed {
    schema: &'static str,
    /// The JSON field of the request that adds a membership.
    argument: &'static str,
    title: &'static str,
}

fn listed(kind: &Kind) -> Option<Listed> {
    let (schema, argument, title) = match kind.schema.as_str() {
        "consumer_groups" => ("consumers", "consumer", "Members"),
        "consumers" => ("consumer_groups", "group", "Consumer groups"),
        _ => return None,
    };
    Some(Listed {
        schema,
        argument,
        title,
    })
}

/// Renders the membership section for a consumer or a consumer group. Renders nothing for other entity types.
pub(super) async fn section(
    request: &PageRequest,
    kinds: &Kinds,
    kind: &Kind,
    id: &str,
) -> Result<Html, Refused> {
    let Some((listed, other)) =
        listed(kind).and_then(|listed| kinds.by_schema(listed.schema).map(|other| (listed, other)))
    else {
        return Ok(html! {});
    };
    let mut path = format!("{}/{}?size={SHOWN}", kind.record(id), listed.schema);
    if let Some(offset) = request.query.get("offset") {
        path += &format!("&offset={}", escape(offset));
    }
    let page = sorted(request.api.find(&path).await?.unwrap_or_default());
    let (page_url, may_write) = (kind.address(id), request.api.may_write());
    let action = format!("{page_url}/memberships");
    let names = names::first(&request.api, kinds, listed.schema).await?;
    Ok(html! {
        h2 { (listed.title) }
        section #memberships data-live {
            @if rows(&page, "data").is_empty() { p.soft { "None." } }
            @else { ul.changes.card { @for record in rows(&page, "data") { li {
                div { (link(Some(other), record)) }
                @if may_write { form method="post" action=(action) {
                    input type="hidden" name="remove" value=(text(&record["id"]));
                    button.quiet.small.danger aria-label=(format!("Remove {}", name_of(record))) { "Remove" }
                } }
            } } } }
            @if let Some(offset) = page["offset"].as_str() { p { a href=(format!("{page_url}?offset={}#memberships", escape(offset))) { "More" } } }
        }
        @if may_write { form.row method="post" action=(action) {
            input #member name="add" required list=(format!("names-of-{}", listed.schema)) autocomplete="off"
                aria-label=(format!("Name of a {}", other.one())) placeholder=(format!("Name of a {}", other.one()));
            (names)
            button.quiet { (Icon::Add) "Add" }
        } }
    })
}

pub(super) async fn change(request: &PageRequest, kind: &Kind, id: &str) -> PageResult {
    let listed = listed(kind).ok_or(PageError::NotFound)?;
    let list = format!("{}/{}", kind.record(id), listed.schema);
    let (method, path, body) = match request.form.get("remove") {
        Some(other) => (Method::DELETE, format!("{list}/{}", escape(other)), Value::Null),
        None => (
            Method::POST,
            list,
            json!({ listed.argument: request.form.get("add") }),
        ),
    };
    let (path, body) = (&path, &body);
    match (Change { method, path, body }).save(request).await {
        Ok(_) => Ok(Reply::Changed(kind.address(id))),
        Err(Unsaved::Refused(refused)) => Err(refused.into()),
        Err(Unsaved::NeedsReview(review)) => Ok(review
            .page(request, "Change this membership", &kind.address(id))
            .into()),
    }
}
