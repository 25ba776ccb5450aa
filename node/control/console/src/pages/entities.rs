//! Lists, records and forms of all entities.

mod choose_plugin;
mod dependents;
mod edit;
mod list;
mod record;
mod remove;

use crate::{
    page_request::{Page, PageError, PageRequest, PageResult, Section},
    schema::{Kind, Kinds},
    titles,
};
use http::Method;
use maud::html;

/// What most people look for first, in the order in which a request meets it.
const MAIN: [&str; 8] = [
    "services",
    "routes",
    "plugins",
    "consumers",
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
        [] if !is_post => Ok(index(&kinds).into()),
        [path] if !is_post => list::page(request, &kinds, kind(path)?).await,
        ["plugins", "new"] if request.query.get("plugin").is_none() => choose_plugin::page(request).await,
        [path, "new"] => edit::create(request, &kinds, kind(path)?).await,
        [path, id] if !is_post => record::page(request, &kinds, kind(path)?, id).await,
        [path, id, "edit"] => edit::change(request, &kinds, kind(path)?, id).await,
        [path, id, "enabled"] if is_post => edit::enable(request, kind(path)?, id).await,
        [path, id, "delete"] => remove::page(request, &kinds, kind(path)?, id).await,
        [path, id, nested] if !is_post => {
            let parent = kind(path)?;
            let below = kinds.below(&parent.schema).find(|kind| kind.path == nested);
            list::below(request, &kinds, parent, id, below.ok_or(PageError::NotFound)?).await
        }
        _ => Err(PageError::NotFound),
    }
}

fn index(kinds: &Kinds) -> Page {
    let main = MAIN.iter().filter_map(|path| kinds.by_path(path));
    let others = kinds
        .all
        .iter()
        .filter(|kind| !MAIN.contains(&kind.path.as_str()));
    let card = |kind: &Kind| {
        html! {
            li.card { a href=(format!("/entities/{}", kind.path)) { (kind.title()) } div.hint { (titles::about(&kind.schema)) } }
        }
    };
    let content = html! {
        h1 { "Entities" }
        ul.tiles { @for kind in main { (card(kind)) } }
        h2 { "Others" }
        ul.tiles { @for kind in others { (card(kind)) } }
    };
    Page::new(Section::Entities, "Entities", content)
}
