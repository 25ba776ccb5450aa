//! The results page of the global search field. It lists the entities whose names, hosts, paths, tags or ids contain
//! the search words.

use crate::{
    admin_api::escape,
    page_request::{Page, PageRequest, PageResult},
    schema::Kinds,
    titles::{self, capitalized},
};
use maud::{Html, html};
use troop_api_types::search::{Hit, SearchResults};

const SHOWN: usize = 50;

pub(crate) async fn page(request: &PageRequest) -> PageResult {
    let wanted = request.query.get("q").unwrap_or_default();
    let found: SearchResults = match wanted {
        // An empty search finds nothing, but makes the node build its search index. Errors are ignored here, and
        // reported by the first real search.
        "" => {
            let found = request.api.find_as("/troop/search?size=1").await;
            found.ok().flatten().unwrap_or_default()
        }
        wanted => {
            request
                .api
                .get_as(&format!("/troop/search?size={SHOWN}&q={}", escape(wanted)))
                .await?
        }
    };
    let kinds = Kinds::read(&request.api).await?;
    let content = html! {
        h1 { "Search" }
        section #results data-live aria-live="polite" {
            @if wanted.is_empty() { p { "Type a part of a name, a host, a path, a tag or an id into the field above." } }
            @else if found.data.is_empty() { p { "Nothing has this in its name, hosts, paths, tags or id." } }
            @else { ul.changes.card { @for hit in &found.data { li { div { (one(&kinds, hit)) } } } } }
            @if found.more { p.hint { "There may be more. Type more to see them." } }
        }
    };
    let mut page = Page::new("Search", content);
    page.searched = Some(wanted.to_owned());
    Ok(page.into())
}

fn one(kinds: &Kinds, hit: &Hit) -> Html {
    let (schema, id) = (&hit.entity, hit.id.to_string());
    let address = kinds.by_schema(schema).map(|kind| kind.address(&id));
    // For an entity without a name, the hit's `name` is its id, so the hit's text is shown instead.
    let (name, about) = if hit.name == id && !hit.text.is_empty() {
        (&hit.text, "")
    } else {
        (&hit.name, &*hit.text)
    };
    html! {
        span.badge { (capitalized(&titles::one(schema))) } " "
        @match address { Some(address) => a.name href=(address) { (name) }, None => span.name { (name) } }
        @if !about.is_empty() { div.hint { (about) } }
    }
}
