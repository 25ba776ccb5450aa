//! The Access page: who can reach each route, and what decides that. It shows the table of `troop access`.

use crate::{
    admin_api::escape,
    headings::{heading, manual_link},
    page_request::{Page, PageRequest, PageResult},
};
use maud::{Markup, html};
use troop_api_types::route_access::{AccessPage, Audience, RouteAccess};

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
    let offset = request
        .query
        .get("offset")
        .map(|offset| format!("&offset={}", escape(offset)));
    let path = format!("/troop/access?{filter}{}", offset.unwrap_or_default());
    let found: Option<AccessPage> = request.api.find_as(&path).await?;
    let about =
        html! { "Who can reach each route, and what decides that." (manual_link("guides/access-control")) };
    let content = html! {
        (heading("Access", &about, &html! {}))
        form.row method="get" action="/access" {
            label { "Consumer " input name="consumer" value=(consumer) placeholder="Name or id"; }
            label { input type="checkbox" name="open" value="1" checked[is_open]; " Only routes that need no credential" }
            button { "Show" }
        }
        section #routes data-live { @match &found {
            None => p.empty { "There is no such consumer." },
            Some(page) if page.data.is_empty() => p.empty { "No route fits." },
            Some(page) => {
                div.scroll { table.cards {
                    thead { tr { @for name in ["Route", "Requests", "Who", "Decided by"] { th scope="col" { (name) } } } }
                    tbody { @for access in &page.data { (row(access)) } }
                } }
                @if let Some(next) = page.offset { p { a href={ "/access?" (filter) "&offset=" (next) } { "Next page" } } }
            },
        } }
    };
    Ok(Page::new("Access", content).into())
}

fn row(access: &RouteAccess) -> Markup {
    let class = match access.audience {
        Audience::Authenticated => "good",
        Audience::Everybody | Audience::Unknown => "warn",
        Audience::Nobody | Audience::Restricted => "",
    };
    html! { tr {
        th scope="row" { a.name href={ "/entities/routes/" (access.route.id) } { (access.route.name_or_id()) } }
        td.long data-label="Requests" { (access.requests()) }
        td data-label="Who" { span class={ "badge " (class) } { (access.audience.text()) } }
        td.long data-label="Decided by" { @for one in &access.decided_by { div {
            @match one.id { Some(id) => a href={ "/entities/plugins/" (id) } { (one.text) }, None => (one.text) }
        } } }
    } }
}
