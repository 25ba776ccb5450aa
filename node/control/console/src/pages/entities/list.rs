//! Lists of records, a page of the Admin API at a time. The script loads the next one when somebody scrolls there, and
//! shows what fits the words that somebody types.

use super::dependents::link;
use crate::{
    admin_api::{AdminApi, Refused, escape},
    badges::time,
    json::{name_of, rows, sorted, text},
    page_request::{Page, PageRequest, PageResult, Section},
    references,
    schema::{Field, Kind, Kinds, Shape, fields},
    titles::{self, capitalized},
};
use futures_util::future::join_all;
use maud::{Markup, html};
use serde_json::{Value, json};
use std::collections::HashMap;

const ROWS: usize = 100;
/// Records that fit the words of a filter.
const FOUND_MAX: usize = 50;
const COLUMNS_MAX: usize = 5;
/// Records that others refer to are looked up for their names.
const NAMES_MAX: usize = 100;
/// What tells records apart, the most useful first.
const COLUMNS: [&str; 16] = [
    "hosts",
    "paths",
    "methods",
    "host",
    "port",
    "path",
    "service",
    "route",
    "consumer",
    "upstream",
    "weight",
    "algorithm",
    "enabled",
    "custom_id",
    "tags",
    "created_at",
];

pub(crate) async fn page(request: &PageRequest, kinds: &Kinds, kind: &Kind) -> PageResult {
    let words = request.query.get("q");
    let records = match words {
        Some(words) => found(&request.api, kind, words).await?,
        None => {
            let path = format!("/{}?{}", kind.path, page_query(request));
            sorted(request.api.get(&path).await?)
        }
    };
    let own = format!("/entities/{}", kind.path);
    let fields = fields(&request.api, &kind.schema).await?;
    let columns = Columns::of(&request.api, kinds, &fields, rows(&records, "data")).await;
    let is_empty = rows(&records, "data").is_empty();
    let content = html! {
        div.row {
            h1 { (kind.title()) }
            @if request.api.may_write() { a.button href=(format!("{own}/new")) { "New " (kind.one()) } }
        }
        p.hint { (titles::about(&kind.schema)) }
        @if !is_empty || words.is_some() { (filter(&own, words)) }
        div #list data-live[request.query.get("offset").is_none()] {
            @if is_empty && words.is_some() { p { "Nothing has this in its name, hosts, paths, tags or id." } }
            @else if is_empty { p { "There are none yet." } }
            @else { (table(kind, Some(kind), &columns, &records)) }
            @if records["more"] == true { p.hint { "There are more. Type more to see them." } }
            (more(&records, &own))
        }
    };
    Ok(Page::new(Section::Entities, kind.title(), content).into())
}

/// The records of one parent.
pub(crate) async fn below(
    request: &PageRequest,
    kinds: &Kinds,
    parent: &Kind,
    id: &str,
    nested: &Kind,
) -> PageResult {
    let path = parent.record(id);
    let owner = request.api.get(&path).await?;
    let records = format!("{path}/{}?{}", nested.path, page_query(request));
    let records = sorted(request.api.get(&records).await?);
    // Only what has a list of its own has pages.
    let listed = kinds.by_schema(&nested.schema);
    let kind = listed.unwrap_or(nested);
    let own = format!("{}/{}", parent.address(id), nested.path);
    let fields = fields(&request.api, &kind.schema).await?;
    let columns = Columns::of(&request.api, kinds, &fields, rows(&records, "data")).await;
    let content = html! {
        h1 { (kind.title()) " of " a href=(parent.address(id)) { (name_of(&owner)) } }
        div #list data-live[request.query.get("offset").is_none()] {
            @if rows(&records, "data").is_empty() { p { "There are none." } }
            @else { (table(kind, listed, &columns, &records)) }
            (more(&records, &own))
        }
    };
    Ok(Page::new(Section::Entities, kind.title(), content).into())
}

fn page_query(request: &PageRequest) -> String {
    let mut query = format!("size={ROWS}");
    if let Some(offset) = request.query.get("offset") {
        query += &format!("&offset={}", escape(offset));
    }
    query
}

/// The records with these words, like a page of a list.
async fn found(api: &AdminApi, kind: &Kind, words: &str) -> Result<Value, Refused> {
    let path = format!(
        "/troop/search?size={FOUND_MAX}&entity={}&q={}",
        escape(&kind.schema),
        escape(words)
    );
    let hits = api.get(&path).await?;
    let records = rows(&hits, "data")
        .iter()
        .map(async |hit| api.find(&kind.record(&text(&hit["id"]))).await);
    let mut found = Vec::new();
    for record in join_all(records).await {
        found.extend(record?);
    }
    Ok(json!({ "data": found, "more": hits["more"] }))
}

fn filter(own: &str, words: Option<&str>) -> Markup {
    html! {
        form.row action=(own) data-search {
            input type="search" name="q" value=[words] aria-label="Filter" placeholder="Part of a name, host, path or tag" autocomplete="off" size="36";
            noscript { button.quiet { "Filter" } }
        }
    }
}

struct Columns<'a> {
    fields: Vec<&'a Field>,
    /// Names of the records that these refer to, by their ids.
    names: HashMap<String, String>,
}

impl<'a> Columns<'a> {
    async fn of(api: &AdminApi, kinds: &Kinds, fields: &'a [Field], records: &[Value]) -> Self {
        let known = COLUMNS
            .iter()
            .filter_map(|name| fields.iter().find(|field| field.name == *name));
        let fields: Vec<&Field> = known.take(COLUMNS_MAX).collect();
        let mut names = HashMap::new();
        for field in &fields {
            let Shape::Foreign(schema) = &field.shape else {
                continue;
            };
            for reference in records.iter().map(|record| &record[&field.name]) {
                if let Some(id) = reference["id"].as_str()
                    && names.len() < NAMES_MAX
                    && !names.contains_key(id)
                {
                    let name = references::name(api, kinds, schema, reference).await;
                    names.insert(id.to_owned(), name);
                }
            }
        }
        Columns { fields, names }
    }

    fn cell(&self, kind: &Kind, field: &Field, value: &Value) -> Markup {
        match (&field.shape, value) {
            // A plugin without a route is for all routes.
            (Shape::Foreign(_), Value::Null) if kind.schema == "plugins" => html! { "all" },
            (_, Value::Null) => html! { "–" },
            (Shape::Foreign(_), record) => {
                let name = record["id"].as_str().and_then(|id| self.names.get(id));
                html! { (name.cloned().unwrap_or_else(|| name_of(record))) }
            }
            _ if field.name == "created_at" => time(value),
            (Shape::Boolean, value) if field.name == "enabled" => {
                html! { @if value == true { "yes" } @else { span.badge { "off" } } }
            }
            _ => html! { (text(value)) },
        }
    }
}

fn table(kind: &Kind, listed: Option<&Kind>, columns: &Columns<'_>, records: &Value) -> Markup {
    html! {
        div.scroll #records { table {
            thead { tr {
                th scope="col" { "Name" }
                @for column in &columns.fields { th scope="col" { (capitalized(&column.name.replace('_', " "))) } }
            } }
            tbody { @for record in rows(records, "data") { tr {
                th scope="row" { (link(listed, record)) }
                @for column in &columns.fields { td { (columns.cell(kind, column, &record[&column.name])) } }
            } } }
        } }
    }
}

fn more(records: &Value, own: &str) -> Markup {
    let next = records["offset"]
        .as_str()
        .map(|offset| format!("{own}?offset={}", escape(offset)));
    html! { @if let Some(next) = next { p { a.button.quiet data-more href=(next) { "More" } } } }
}
