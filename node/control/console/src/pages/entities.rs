//! The generic list, detail and form pages for all entity types.

mod choose_plugin;
mod columns;
mod consumer;
mod dependents;
mod edit;
mod issued;
mod list;
mod memberships;
mod record;
mod remove;
mod requests;
mod scope;

use crate::{
    admin_api::typed,
    headings::{heading, manual_link},
    icons::Icon,
    page_request::{Page, PageError, PageRequest, PageResult},
    schema::{Kind, Kinds},
    titles,
};
use http::Method;
use maud::html;
use troop_api_types::lists::Counts;

/// The most commonly used entity types, which the index page lists first, in the order in which a request meets them.
const MAIN: [&str; 9] = [
    "services",
    "routes",
    "plugins",
    "consumers",
    "consumer_groups",
    "upstreams",
    "certificates",
    "snis",
    "vaults",
];

pub(crate) async fn reply(request: &PageRequest, segments: &[&str]) -> PageResult {
    let kinds = Kinds::read(&request.api).await?;
    let is_post = request.method == Method::POST;
    let kind = |path: &str| kinds.by_path(path).ok_or(PageError::NotFound);
    match *segments {
        [] if !is_post => {
            let counts = request.api.local("/troop/counts").await.unwrap_or_default();
            Ok(index(&kinds, &typed(counts).unwrap_or_default()).into())
        }
        [path] if !is_post => list::page(request, &kinds, kind(path)?).await,
        ["plugins", "new"] if request.query.get("plugin").is_none() => choose_plugin::page(request).await,
        [path, "new"] => edit::create(request, &kinds, kind(path)?).await,
        [path, id] if !is_post => record::page(request, &kinds, kind(path)?, id).await,
        [path, id, "edit"] => edit::change(request, &kinds, kind(path)?, id).await,
        [path, id, "enabled"] if is_post => edit::enable(request, kind(path)?, id).await,
        [path, id, "memberships"] if is_post => memberships::change(request, kind(path)?, id).await,
        ["consumers", id, "reset-quotas"] if is_post => super::usage::reset_quotas(request, id).await,
        [path @ "consumers", id, "rotate"] if is_post => consumer::rotate(request, kind(path)?, id).await,
        [path, id, "delete"] => remove::page(request, &kinds, kind(path)?, id).await,
        [path, id, nested] if !is_post => {
            let parent = kind(path)?;
            let below = kinds.below(&parent.schema).find(|kind| kind.path == nested);
            list::below(request, &kinds, parent, id, below.ok_or(PageError::NotFound)?).await
        }
        _ => Err(PageError::NotFound),
    }
}

fn index(kinds: &Kinds, counts: &Counts) -> Page {
    let main = MAIN.iter().filter_map(|path| kinds.by_path(path));
    let others = kinds
        .all
        .iter()
        .filter(|kind| !MAIN.contains(&kind.path.as_str()) && kind.schema != "consumer_group_consumers");
    let card = |kind: &Kind| {
        html! {
            li.card {
                a href=(format!("/entities/{}", kind.path)) { (Icon::of_kind(&kind.schema)) (kind.title()) }
                @if let Some(count) = counts.counts.get(&kind.schema) { span.badge { (count) } }
                div.hint { (titles::about(&kind.schema)) }
            }
        }
    };
    let content = html! {
        (heading("All entities", &html! { "Everything that can be configured." (manual_link("reference/entities")) }, &html! {}))
        ul.tiles { @for kind in main { (card(kind)) } }
        h2 { "Others" }
        ul.tiles { @for kind in others { (card(kind)) } }
    };
    Page::new("All entities", content)
}
