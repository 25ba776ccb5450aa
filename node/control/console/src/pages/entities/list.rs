//! The entity list pages, sorted and with a total count, 100 entities at a time. The console's JavaScript loads more on
//! scrolling, and filters the list as the user types.

use super::{columns::Columns, dependents::link, issued};
use crate::{
    admin_api::{AdminApi, Refused, escape},
    badges::time,
    headings::{above, heading, manual_of_kind},
    icons::Icon,
    json::{name_of, rows, text},
    page_request::{Page, PageError, PageRequest, PageResult},
    pages::traffic::{
        figures,
        report::{Report, Window},
    },
    schema::{Field, Kind, Kinds, Schema, Shape},
    titles,
};
use futures_util::future::join_all;
use maud::{Html, html};
use serde_json::Value;
use troop_api_types::lists::SortedPage;

/// The maximum number of entities that are shown for a filter query.
const FOUND_MAX: usize = 50;

/// The sort order and the offset of the requested list page.
struct ListPosition<'a> {
    request: &'a PageRequest,
    sort: &'a str,
    order: &'a str,
    skip: u64,
}

pub(crate) async fn page(request: &PageRequest, kinds: &Kinds, kind: &Kind) -> PageResult {
    let (words, place) = (request.query.get("q"), ListPosition::of(request));
    let (records, has_more_hits) = match words {
        Some(words) => found(&request.api, kind, words).await?,
        None => (place.read(kind, "").await?, false),
    };
    let list_url = format!("/entities/{}", kind.path);
    let fields = Schema::read(&request.api, &kind.schema, None).await?.fields;
    let table = table(&place, kinds, kind, &fields, &records.data).await;
    let issued = issued::section(&request.api, kind, words).await;
    let about = html! { (titles::about(&kind.schema)) (manual_of_kind(&kind.schema)) };
    let new = html! { @if request.api.may_write() { a.button href=(format!("{list_url}/new")) { (Icon::Add) "New " (kind.one()) } } };
    let content = html! {
        (heading(&kind.title(), &about, &new))
        div.row.above-list {
            (filter(&list_url, words))
            span #total .soft data-live { @if words.is_none() { (records.total) " in all" } }
        }
        div #list data-live[place.skip == 0] data-every=[has_traffic(kind).then_some(10)] {
            @if !records.data.is_empty() { (table) }
            @else if issued.is_some() { p.hint { "No uploaded certificates to show." } }
            @else if words.is_some() { p.empty { "Nothing has this in its name, hosts, paths, tags or id." } }
            @else { p.empty { "There are none yet." } }
            @if has_more_hits { p.hint { "There may be more. Type more to see them." } }
            (place.more(&records))
            @if let Some(issued) = &issued { (issued) }
        }
    };
    Ok(Page::new(kind.title(), content).into())
}

/// Renders the list of entities of type `nested` that belong to one parent entity.
pub(crate) async fn below(
    request: &PageRequest,
    kinds: &Kinds,
    parent: &Kind,
    id: &str,
    nested: &Kind,
) -> PageResult {
    let owner = request.api.get(&parent.record(id)).await?;
    let kind = kinds.by_schema(&nested.schema).unwrap_or(nested);
    let fields = Schema::read(&request.api, &kind.schema, None).await?.fields;
    let reference = Shape::Foreign(parent.schema.clone());
    let field = fields
        .iter()
        .find(|field| field.shape == reference)
        .ok_or(PageError::NotFound)?;
    let place = ListPosition::of(request);
    let records = place
        .read(kind, &format!("&parent={}:{}", field.name, text(&owner["id"])))
        .await?;
    let table = table(&place, kinds, kind, &fields, &records.data).await;
    let title = format!("{} of {}", kind.title(), name_of(&owner));
    let content = html! {
        (above(&parent.address(id), &name_of(&owner)))
        (heading(&title, &html! { span #total data-live { (records.total) " in all" } }, &html! {}))
        div #list data-live[place.skip == 0] {
            @if records.data.is_empty() { p.empty { "There are none." } } @else { (table) }
            (place.more(&records))
        }
    };
    Ok(Page::new(title, content).into())
}

impl<'a> ListPosition<'a> {
    fn of(request: &'a PageRequest) -> Self {
        let query = &request.query;
        ListPosition {
            request,
            sort: query.get("sort").unwrap_or("name"),
            order: query.get("order").unwrap_or("asc"),
            skip: query
                .get("skip")
                .and_then(|skip| skip.parse().ok())
                .unwrap_or_default(),
        }
    }

    fn query(&self, skip: u64) -> String {
        format!(
            "sort={}&order={}&skip={skip}",
            escape(self.sort),
            escape(self.order)
        )
    }

    async fn read(&self, kind: &Kind, more: &str) -> Result<SortedPage, Refused> {
        let path = format!(
            "/troop/lists/{}?{}{more}",
            escape(&kind.schema),
            self.query(self.skip)
        );
        self.request.api.get_as(&path).await
    }

    fn more(&self, records: &SortedPage) -> Html {
        let next = self.skip.saturating_add(records.data.len() as u64);
        html! { @if next < records.total {
            p { a.button.quiet data-more href=(format!("{}?{}", self.request.path(), self.query(next))) { "More" } }
        } }
    }

    /// Renders the header of a sortable column. `first` is the sort order that the first click selects.
    fn head(&self, title: &str, sort: &str, first: &str) -> Html {
        // Filter results are ordered by relevance, so no column is marked as sorted.
        let is_filtered = self.request.query.get("q").is_some();
        let (state, order) = match self.order {
            _ if self.sort != sort || is_filtered => (None, first),
            "asc" => (Some("ascending"), "desc"),
            _ => (Some("descending"), "asc"),
        };
        html! { th scope="col" aria-sort=[state] {
            a href=(format!("{}?sort={sort}&order={order}", self.request.path())) { (title) }
        } }
    }
}

/// Searches for entities that match `words`. Also returns whether there are more matches than were fetched.
async fn found(api: &AdminApi, kind: &Kind, words: &str) -> Result<(SortedPage, bool), Refused> {
    let path = format!(
        "/troop/search?size={FOUND_MAX}&entity={}&q={}",
        escape(&kind.schema),
        escape(words)
    );
    let hits = api.get(&path).await?;
    let records = rows(&hits, "data")
        .iter()
        .map(async |hit| api.find(&kind.record(&text(&hit["id"]))).await);
    let mut found = SortedPage::default();
    for record in join_all(records).await {
        found.data.extend(record?);
    }
    Ok((found, hits["more"] == true))
}

fn filter(list_url: &str, words: Option<&str>) -> Html {
    html! {
        form.row action=(list_url) data-search {
            input type="search" name="q" value=[words] aria-label="Filter" placeholder="Filter by name, host, path or tag" autocomplete="off" size="32";
            noscript { button.quiet { "Filter" } }
        }
    }
}

fn has_traffic(kind: &Kind) -> bool {
    matches!(kind.schema.as_str(), "services" | "routes")
}

async fn table(
    place: &ListPosition<'_>,
    kinds: &Kinds,
    kind: &Kind,
    fields: &[Field],
    records: &[Value],
) -> Html {
    let api = &place.request.api;
    let columns = Columns::of(api, kinds, &kind.schema, fields, records).await;
    let traffic = if has_traffic(kind) {
        Report::of_rows(api, &kind.schema, Window::of(place.request), "").await
    } else {
        None
    };
    let is_updated = fields.iter().any(|field| field.name == "updated_at");
    let (clock, title) = if is_updated {
        ("updated_at", "Changed")
    } else {
        ("created_at", "Created")
    };
    html! {
        div.scroll #records { table.cards {
            thead { tr {
                (place.head("Name", "name", "asc")) (columns.heads())
                @if let Some(report) = &traffic { (figures::heads(report)) }
                (place.head(title, clock, "desc"))
            } }
            tbody { @for record in records { tr {
                th scope="row" {
                    // Only entity types with a top-level collection have detail pages to link to.
                    (link(kinds.by_schema(&kind.schema), record))
                    @if let Some(name) = record["instance_name"].as_str() { " " small.name { (name) } }
                }
                (columns.cells(record))
                @if let Some(report) = &traffic { (figures::cells(report, report.of_entity(&text(&record["id"])))) }
                td.time data-label=(title) { (time(&record[clock])) }
            } } }
        } }
    }
}
