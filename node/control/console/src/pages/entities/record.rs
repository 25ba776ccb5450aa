//! The detail page of an entity: its fields, the entities that it refers to, the entities that use it, and its last
//! change.

use super::{
    consumer,
    dependents::{Dependents, link},
    memberships, requests,
};
use crate::{
    admin_api::{Refused, escape},
    badges::{chips, off, time},
    headings::{above, manual_of_fields},
    icons::Icon,
    json::{name_of, text},
    page_request::{Page, PageRequest, PageResult},
    pages::history,
    references::{self, Names},
    route_text, route_url,
    schema::{Descriptor, Field, Kind, Kinds, PARENTS, Schema, Shape},
    titles::capitalized,
};
use maud::{Html, html};
use serde_json::{Map, Value};
use std::collections::HashMap;
use troop_entities::RouteRecord;

const MASK: &str = "••••••";
/// The maximum number of dependent entities of each type that the "Used by" section shows.
const BELOW_SHOWN: usize = 10;
/// Values with more lines than this are collapsed until the user clicks them.
const LINES_SHOWN: usize = 4;
/// The entity types that plugins create at run time. The page has no "Add" links for them.
const MADE_BY_PLUGINS: [&str; 2] = ["oauth2_tokens", "sessions"];

pub(crate) async fn page(request: &PageRequest, kinds: &Kinds, kind: &Kind, id: &str) -> PageResult {
    let (record, revision) = request.api.get_with_revision(&kind.record(id)).await?;
    let Schema { fields, plugin, .. } = Schema::of(&request.api, kind, &record).await?;
    let with_secrets = request.query.get("secrets") == Some("1");
    let shown = if with_secrets {
        record.clone()
    } else {
        masked(&fields, &record)
    };
    let id = record["id"].as_str().unwrap_or(id);
    let page_url = kind.address(id);
    let others = others(request, kinds, &fields, &record).await;
    let used_by = used_by(request, kinds, kind, id).await?;
    let revision = revision.and_then(|revision| revision.parse().ok());
    let changes = history::of_record(request, kinds, (&kind.schema, id), revision).await?;
    let mut set = Vec::new();
    let mut defaults = Vec::new();
    sort(&fields, &shown, "", &mut set, &mut defaults);
    let parents = references::parents(&record);
    let names = Names::read(&request.api, kinds, parents.clone()).await;
    let requests = requests::section(request, kind, &record).await?;
    let of_consumer = consumer::section(request, kind, &record).await?;
    let memberships = memberships::section(request, kinds, kind, id).await?;
    let content = html! {
        (above(&format!("/entities/{}", kind.path), &kind.title()))
        header #actions .head data-live {
            div {
                div.row.tight { h1 { (name_of(&record)) } (off(&record)) }
                p.about {
                    (capitalized(&kind.one())) (names.place(&kind.schema, &parents))
                    (manual_of_fields(&kind.schema, record["name"].as_str()))
                }
            }
            (actions(request, kind, &record, plugin.as_ref(), &page_url))
        }
        div #state data-live { @if record["enabled"] == false {
            p.warn { "It is switched off: " @if kind.schema == "services" { "its routes match no request." } @else { "it has no effect on any request." } }
        } }
        (requests) (of_consumer) (memberships)
        div.title {
            h2 { "Settings" }
            @if with_secrets { a href=(page_url) { "Hide secrets" } }
            @else if shown != record && request.api.sees_secrets() { a href=(format!("{page_url}?secrets=1")) { "Show secrets" } }
        }
        div #record data-live {
            div.scroll { table { tbody { @for row in &set { (field_row(row, &shown, &others)) } } } }
            @if !defaults.is_empty() { details {
                summary { "Settings with their defaults" }
                div.scroll { table { tbody { @for row in &defaults { (field_row(row, &shown, &others)) } } } }
            } }
            details { summary { "As JSON" } pre { (serde_json::to_string_pretty(&shown).unwrap_or_default()) } }
            details { summary { "As YAML" } pre { (troop_declarative::to_yaml(&shown)) } }
            p.hint {
                "Id " code { (id) }
                @if !record["created_at"].is_null() { ", created " (time(&record["created_at"])) }
                @if !record["updated_at"].is_null() && record["updated_at"] != record["created_at"] { ", last changed " (time(&record["updated_at"])) }
            }
        }
        section #used-by data-live { (used_by) }
        section #record-changes data-live { (changes) }
    };
    Ok(Page::new(name_of(&record), content).into())
}

/// Renders the action buttons of an entity's page that the user's role permits.
fn actions(
    request: &PageRequest,
    kind: &Kind,
    record: &Value,
    plugin: Option<&Descriptor>,
    page_url: &str,
) -> Html {
    let api = &request.api;
    let may_write = plugin.map_or(api.may_write(), |plugin| {
        api.may_configure(&plugin.name, plugin.privileged)
    });
    html! { div.row {
        @if kind.schema == "routes" && api.sees_all() && let Some(url) = example(request, record) {
            a.button.quiet href=(format!("/routing?method={}&url={}", record["methods"][0].as_str().unwrap_or("GET"), escape(&url))) { (Icon::Request) "Try it" }
        }
        @if may_write {
            @if let Some(enabled) = record["enabled"].as_bool() { (switch(page_url, enabled)) }
            a.button href=(format!("{page_url}/edit")) { (Icon::Edit) "Edit" }
            a.button.quiet.danger href=(format!("{page_url}/delete")) { (Icon::Delete) "Delete" }
        }
    } }
}

fn switch(page_url: &str, enabled: bool) -> Html {
    html! {
        form method="post" action=(format!("{page_url}/enabled")) {
            input type="hidden" name="enabled" value=(!enabled);
            button.quiet { @if enabled { "Switch off" } @else { "Switch on" } }
        }
    }
}

/// Returns an example URL that the route matches, or `None` if none can be derived easily.
fn example(request: &PageRequest, route: &Value) -> Option<String> {
    let route = RouteRecord::shown(route);
    let path = route_url::path(&route)?;
    let host = route.hosts.iter().flatten().next();
    let host = host.map_or_else(|| request.api.host(), String::as_str);
    let is_https = !route.protocols.iter().any(|protocol| protocol == "http");
    let scheme = if is_https { "https" } else { "http" };
    Some(format!("{scheme}://{}{path}", host.replace('*', "www")))
}

/// Returns the page URL and the name of each entity that `record` refers to, keyed by the foreign key field.
async fn others(
    request: &PageRequest,
    kinds: &Kinds,
    fields: &[Field],
    record: &Value,
) -> HashMap<String, (String, String)> {
    let mut found = HashMap::new();
    for field in fields {
        let Shape::Foreign(schema) = &field.shape else {
            continue;
        };
        let reference = &record[&field.name];
        if let (Some(kind), Some(id)) = (kinds.by_schema(schema), reference["id"].as_str()) {
            let name = references::name(&request.api, kinds, schema, reference).await;
            found.insert(field.name.clone(), (kind.address(id), name));
        }
    }
    found
}

/// One row of the settings table. It holds a field of the entity, possibly nested, with its dotted path and its value.
struct Row<'a> {
    name: String,
    field: &'a Field,
    value: &'a Value,
}

/// Splits the entity's fields into `set`, for values that differ from the default, and `defaults`. Empty values are
/// omitted.
fn sort<'a>(
    fields: &'a [Field],
    record: &'a Value,
    path: &str,
    set: &mut Vec<Row<'a>>,
    defaults: &mut Vec<Row<'a>>,
) {
    for field in fields.iter().filter(|field| !field.is_auto) {
        let (name, value) = (format!("{path}{}", field.name), &record[&field.name]);
        let is_nothing = match value {
            Value::Null => true,
            Value::Array(values) => values.is_empty(),
            Value::Object(members) => members.is_empty(),
            _ => false,
        };
        if let Shape::Record(members) = &field.shape {
            sort(members, value, &format!("{name}."), set, defaults);
        } else if !is_nothing {
            let rows = if *value == field.default {
                &mut *defaults
            } else {
                &mut *set
            };
            rows.push(Row { name, field, value });
        }
    }
}

fn field_row(row: &Row<'_>, record: &Value, others: &HashMap<String, (String, String)>) -> Html {
    html! {
        tr {
            th scope="row" title=(row.field.description) { (row.name) }
            td { @match others.get(&row.name) {
                Some((address, name)) => a.name href=(address) { (name) },
                None if row.name == "match.rules" => (chips(&route_text::rules(&RouteRecord::shown(record)), usize::MAX)),
                None if row.name == "backends" => (chips(&route_text::backends(&RouteRecord::shown(record)), usize::MAX)),
                None => (value(row.value)),
            } }
        }
    }
}

/// Renders a field value. Long values, such as certificates and code, are collapsed because few users read them here.
fn value(value: &Value) -> Html {
    let text = text(value);
    let lines = text.lines().count();
    html! { @if lines > LINES_SHOWN { details { summary { (lines) " lines" } pre { (text) } } } @else { (text) } }
}

/// Returns a copy of the entity with each secret replaced by [`MASK`].
pub(crate) fn masked(fields: &[Field], record: &Value) -> Value {
    let Value::Object(members) = record else {
        return record.clone();
    };
    let mut masked = Map::new();
    for (name, value) in members {
        let field = fields.iter().find(|field| field.name == *name);
        let value = match field {
            Some(field) if field.is_secret && !value.is_null() => MASK.into(),
            Some(Field {
                shape: Shape::Record(inner),
                ..
            }) => self::masked(inner, value),
            Some(Field {
                shape: Shape::Rows(rows),
                ..
            }) if !rows.entries(value).is_empty() => {
                let entries = rows.entries(value);
                rows.value(
                    entries
                        .iter()
                        .map(|entry| self::masked(&rows.members, entry))
                        .collect(),
                )
            }
            _ => value.clone(),
        };
        masked.insert(name.clone(), value);
    }
    Value::Object(masked)
}

async fn used_by(request: &PageRequest, kinds: &Kinds, kind: &Kind, id: &str) -> Result<Html, Refused> {
    let lists = Dependents::of(&request.api, kinds, kind, id, BELOW_SHOWN + 1).await?;
    Ok(html! {
        @if !lists.is_empty() { h2 { "Used by" } }
        div.columns { @for list in &lists {
            div.card {
                h3 { (Icon::of_kind(&list.nested.schema)) (list.title()) }
                ul { @for record in list.records.iter().take(BELOW_SHOWN) { li { (link(list.listed, record)) } } }
                @if list.records.len() > BELOW_SHOWN {
                    a.further href=(format!("{}/{}", kind.address(id), list.nested.path)) { "All" }
                }
            }
        } }
        @if request.api.may_write() { (new_children(kinds, kind, id)) }
    })
}

/// Renders links to the forms that create child entities of this entity.
fn new_children(kinds: &Kinds, kind: &Kind, id: &str) -> Html {
    let field = PARENTS
        .iter()
        .find(|(schema, _)| *schema == kind.schema)
        .map(|(_, field)| field);
    let children = kinds
        .below(&kind.schema)
        .filter_map(|nested| kinds.by_schema(&nested.schema))
        .filter(|child| !MADE_BY_PLUGINS.contains(&child.schema.as_str()));
    let children: Vec<&Kind> = children.collect();
    html! {
        @if let Some(field) = field && !children.is_empty() {
            p.row { "Add to it:" @for child in children {
                a.button.quiet.small href=(format!("/entities/{}/new?{field}={}", child.path, escape(id))) { (Icon::Add) (child.one()) }
            } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_fields::{field, map_of, rows_of, secret};
    use serde_json::json;

    #[test]
    fn secrets_are_masked_also_in_nested_records() {
        let config = Shape::Record(vec![secret("password"), field("host", Shape::Text)]);
        let fields = [field("config", config), secret("key")];
        let record = json!({"config": {"password": "p", "host": "h"}, "key": null, "id": "x"});
        let expected = json!({"config": {"password": MASK, "host": "h"}, "key": null, "id": "x"});
        assert_eq!(masked(&fields, &record), expected);
    }

    #[test]
    fn secrets_are_masked_in_lists_of_records_and_in_maps() {
        let fields = [
            rows_of("targets", vec![secret("key")]),
            map_of("headers", secret("value")),
        ];
        let record = json!({"targets": [{"key": "k", "weight": 1}], "headers": {"a": "b"}});
        let expected = json!({"targets": [{"key": MASK, "weight": 1}], "headers": {"a": MASK}});
        assert_eq!(masked(&fields, &record), expected);
    }

    #[test]
    fn what_was_set_stands_apart_from_the_defaults() {
        let port = Field {
            default: json!(80),
            ..field("port", Shape::Integer)
        };
        let fields = [
            field("name", Shape::Text),
            field("config", Shape::Record(vec![port, field("host", Shape::Text)])),
        ];
        let record = json!({"name": null, "config": {"port": 80, "host": "h"}});
        let (mut set, mut defaults) = (Vec::new(), Vec::new());
        sort(&fields, &record, "", &mut set, &mut defaults);
        let names = |rows: &[Row<'_>]| rows.iter().map(|row| row.name.clone()).collect::<Vec<_>>();
        assert_eq!(
            (names(&set), names(&defaults)),
            (vec!["config.host".to_owned()], vec!["config.port".to_owned()])
        );
    }
}
