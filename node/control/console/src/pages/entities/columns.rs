//! The columns of an entity list. Services, routes and plugins have custom columns. Other entity types show the fields
//! that best distinguish their entities.

use crate::{
    admin_api::AdminApi,
    badges::chips,
    json::text,
    references::{Names, Reference, parents},
    route_text,
    schema::{Field, Kinds, Shape},
    service_url,
    titles::capitalized,
};
use maud::{Html, html};
use serde_json::Value;
use troop_entities::{RouteRecord, ServiceRecord};

const FIELDS_MAX: usize = 4;
const VALUES_SHOWN: usize = 3;
/// The candidate columns for entity types without custom columns, ordered by usefulness.
const FIELDS: [&str; 12] = [
    "type",
    "snis",
    "service",
    "route",
    "consumer",
    "consumer_group",
    "upstream",
    "certificate",
    "weight",
    "algorithm",
    "custom_id",
    "tags",
];

enum Column<'a> {
    Field(&'a Field),
    /// The URL of a service.
    Address,
    /// The methods, hosts, paths and other conditions that a route matches.
    Requests,
    /// The route, service or consumer to which a plugin applies.
    Scope,
}

pub(super) struct Columns<'a> {
    columns: Vec<Column<'a>>,
    names: Names,
}

impl<'a> Columns<'a> {
    pub(super) async fn of(
        api: &AdminApi,
        kinds: &Kinds,
        schema: &str,
        fields: &'a [Field],
        records: &[Value],
    ) -> Self {
        let (custom_column, named): (Option<Column<'a>>, &[&str]) = match schema {
            "services" => (Some(Column::Address), &["tags"]),
            "routes" => (Some(Column::Requests), &["service"]),
            "listeners" => (None, &["protocol", "port", "hostname", "tags"]),
            "caller_blocks" => (None, &["consumer", "ttl", "comment"]),
            "plugins" => (Some(Column::Scope), &["tags"]),
            _ => (None, &FIELDS),
        };
        let named = named
            .iter()
            .filter_map(|name| fields.iter().find(|field| field.name == *name));
        let columns: Vec<Column<'a>> = custom_column
            .into_iter()
            .chain(named.take(FIELDS_MAX).map(Column::Field))
            .collect();
        let names = Names::read(api, kinds, records.iter().flat_map(parents).collect()).await;
        Columns { columns, names }
    }

    pub(super) fn heads(&self) -> Html {
        html! { @for column in &self.columns { th scope="col" { (column.title()) } } }
    }

    pub(super) fn cells(&self, record: &Value) -> Html {
        html! { @for column in &self.columns { td.long data-label=(column.title()) { (self.cell(column, record)) } } }
    }

    fn cell(&self, column: &Column<'_>, record: &Value) -> Html {
        match column {
            Column::Address => {
                html! { span.name.soft { (service_url::of(&ServiceRecord::shown(record)).unwrap_or_default()) } }
            }
            Column::Requests => html! {
                span.methods { (chips(&record["methods"], VALUES_SHOWN)) }
                @for field in ["listeners", "hosts", "paths", "snis"] { (chips(&record[field], VALUES_SHOWN)) }
                (chips(&route_text::rules(&RouteRecord::shown(record)), VALUES_SHOWN))
                @if let Some(expression) = record["expression"].as_str() { span.chip { (expression) } }
            },
            Column::Scope => match parents(record).as_slice() {
                [] => html! { span.badge.info { "global" } " all requests" },
                parents => self.names.listed(parents),
            },
            Column::Field(field) => match (&field.shape, &record[&field.name]) {
                (_, Value::Null) if field.name == "service" => {
                    chips(&route_text::backends(&RouteRecord::shown(record)), VALUES_SHOWN)
                }
                (_, Value::Null) => html! {},
                (Shape::Foreign(schema), other) => {
                    let reference: Reference = (schema.clone(), text(&other["id"]));
                    self.names.link(&reference)
                }
                (Shape::List(_), values) => chips(values, VALUES_SHOWN),
                (_, value) => html! { span.name { (text(value)) } },
            },
        }
    }
}

impl Column<'_> {
    fn title(&self) -> String {
        match self {
            Column::Field(field) => capitalized(&field.name.replace('_', " ")),
            Column::Address => "Address".to_owned(),
            Column::Requests => "Matches".to_owned(),
            Column::Scope => "Applies to".to_owned(),
        }
    }
}
