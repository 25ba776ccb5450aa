//! Autocomplete lists (`datalist`) with the names of entities that a form can refer to. The form includes the first
//! page of names, and the console's JavaScript fetches matching names as the user types.

use crate::{
    admin_api::{AdminApi, Refused, escape},
    json::{name_of, rows, sorted, text},
    page_request::{Page, PageRequest, PageResult},
    schema::Kinds,
};
use maud::{Html, html};
use serde_json::Value;

const SHOWN: usize = 50;

pub(super) async fn page(request: &PageRequest, schema: &str) -> PageResult {
    let found = match request.query.get("q") {
        Some(typed) => {
            let path = format!(
                "/troop/search?size={SHOWN}&entity={}&q={}",
                escape(schema),
                escape(typed)
            );
            request.api.get(&path).await?
        }
        None => Value::Null,
    };
    Ok(Page::new("Names", list(schema, rows(&found, "data"))).into())
}

/// Renders the initial autocomplete list for inputs that refer to entities of type `schema`.
pub(super) async fn first(api: &AdminApi, kinds: &Kinds, schema: &str) -> Result<Html, Refused> {
    let Some(kind) = kinds.by_schema(schema) else {
        return Ok(html! {});
    };
    let found = api.find(&format!("/{}?size={SHOWN}", kind.path)).await?;
    Ok(list(schema, rows(&sorted(found.unwrap_or_default()), "data")))
}

/// Returns whether entities of this type can be referenced by name as well as by id.
pub(super) fn has_names(schema: &str) -> bool {
    [
        "services",
        "routes",
        "upstreams",
        "key_sets",
        "consumers",
        "consumer_groups",
    ]
    .contains(&schema)
}

fn list(schema: &str, records: &[Value]) -> Html {
    let has_name = has_names(schema);
    html! {
        datalist id=(format!("names-of-{schema}")) data-names=(format!("/names/{}", escape(schema))) {
            @for record in records {
                @let name = record["name"].as_str().or(record["username"].as_str()).filter(|_| has_name);
                @match name { Some(name) => option value=(name) {}, None => option value=(text(&record["id"])) { (name_of(record)) } }
            }
        }
    }
}
