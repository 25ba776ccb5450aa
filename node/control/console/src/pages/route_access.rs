//! The Access page: who can reach each route, and what decides that. It shows the table of `troop access`.

use crate::{
    admin_api::{AdminApi, Refused, escape},
    headings::{heading, manual_link},
    page_request::{Page, PageRequest, PageResult},
    sorting::Sorting,
};
use maud::{Html, html};
use std::collections::BTreeMap;
use troop_api_types::route_access::{AccessPage, Audience, RouteAccess};

/// The Admin API's largest page, and the number of pages that are read. Each page takes a pass over its routes' plugins.
const PAGE_ROWS: usize = 1_000;
const PAGES_MAX: usize = 10;

pub(crate) async fn page(request: &PageRequest) -> PageResult {
    let (is_open, consumer) = (
        request.query.get("open").is_some(),
        request.query.get("consumer").unwrap_or_default(),
    );
    let filter = format!(
        "consumer={}{}",
        escape(consumer),
        if is_open { "&open=1" } else { "" }
    );
    let (mut found, sorting) = (
        routes(&request.api, &filter).await?,
        Sorting::of(request, &filter, "who"),
    );
    let about =
        html! { "Who can reach each route, and what decides that." (manual_link("guides/access-control")) };
    let content = html! {
        (heading("Access", &about, &html! {}))
        form.row.filters method="get" action="/access" {
            input name="consumer" value=(consumer) placeholder="Name or id of a consumer" aria-label="Only routes that this consumer may reach";
            label.inline { input type="checkbox" name="open" value="1" checked[is_open]; "Only routes that need no credential" }
            button.quiet { "Show" }
        }
        section #routes data-live { @match &mut found {
            None => p.empty { "There is no such consumer." },
            Some(page) if page.data.is_empty() => p.empty { "No route fits." },
            Some(page) => (table(page, &sorting)),
        } }
    };
    Ok(Page::new("Access", content).into())
}

/// Reads up to [`PAGES_MAX`] pages of routes. The `offset` of the result is still set if there are more.
async fn routes(api: &AdminApi, filter: &str) -> Result<Option<AccessPage>, Refused> {
    let path = format!("/troop/access?{filter}&size={PAGE_ROWS}");
    let Some(mut all) = api.find_as::<AccessPage>(&path).await? else {
        return Ok(None);
    };
    for _ in 1..PAGES_MAX {
        let Some(offset) = all.offset else { break };
        let next: AccessPage = api.get_as(&format!("{path}&offset={offset}")).await?;
        all.data.extend(next.data);
        all.offset = next.offset;
    }
    Ok(Some(all))
}

/// By default, the routes that admit the most clients come first.
fn table(page: &mut AccessPage, sorting: &Sorting<'_>) -> Html {
    let (total, is_whole, mut counts) = (
        page.data.len(),
        page.offset.is_none(),
        BTreeMap::<Audience, usize>::new(),
    );
    page.data
        .iter()
        .for_each(|access| *counts.entry(access.audience).or_default() += 1);
    page.data.sort_by_cached_key(|access| access.route.name_or_id());
    let shown = sorting.page(&mut page.data, |one, other| match sorting.sort {
        "route" => one.route.name.cmp(&other.route.name),
        "requests" => (&one.hosts, &one.paths).cmp(&(&other.hosts, &other.paths)),
        _ => one.audience.cmp(&other.audience),
    });
    html! {
        p.row { @for (audience, count) in counts.iter().rev() { span class={ "badge " (class(*audience)) } { (audience.text()) ": " (count) } } }
        div.scroll { table.cards {
            thead { tr {
                @for (title, sort) in [("Route", "route"), ("Requests", "requests"), ("Who", "who")] { (sorting.head(title, sort, false)) }
                th scope="col" { "Decided by" }
            } }
            tbody { @for access in shown { (row(access)) } }
        } }
        (sorting.further(total))
        @if !is_whole { p.warn { "There are more than these " (total) " routes. " code { "troop access" } " lists all of them." } }
    }
}

fn class(audience: Audience) -> &'static str {
    match audience {
        Audience::Authenticated => "good",
        Audience::Everybody | Audience::Unknown => "warn",
        Audience::Nobody | Audience::Restricted => "",
    }
}

fn row(access: &RouteAccess) -> Html {
    html! { tr {
        th scope="row" { a.name href={ "/entities/routes/" (access.route.id) } { (access.route.name_or_id()) } }
        td.long data-label="Requests" { (access.requests()) }
        td data-label="Who" { span class={ "badge " (class(access.audience)) } { (access.audience.text()) } }
        td.long data-label="Decided by" { @for one in &access.decided_by { div {
            @match one.id { Some(id) => a href={ "/entities/plugins/" (id) } { (one.text) }, None => (one.text) }
        } } }
    } }
}
