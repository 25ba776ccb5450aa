//! Renders changed entities with their old and new values, as the node reports them for the history and for dry runs.
//! The node has already masked the secrets.

use crate::{
    admin_api::AdminApi,
    json::{name_of, text},
    references::{Names, parents},
    schema::{Kinds, PARENTS},
    titles,
};
use maud::{Html, html};
use serde_json::{Value, json};
use troop_api_types::history::{FieldChange, Operation, RecordChange};

/// If a diff has at most this many entities, created and deleted entities are shown expanded.
const OPEN_RECORDS: usize = 3;

/// Renders the diff of each changed entity. `mark` renders the badge for an operation, either as done or as planned.
pub(crate) async fn differences(
    api: &AdminApi,
    changes: &[RecordChange],
    mark: fn(Operation) -> Html,
) -> Html {
    let kinds = Kinds::read(api).await.unwrap_or_default();
    let wanted = changes
        .iter()
        .flat_map(|record| record.versions.iter())
        .flat_map(|versions| [parents(&versions.before), parents(&versions.after)].concat())
        .collect();
    let mut names = Names::read(api, &kinds, wanted).await;
    for record in changes {
        names.add((record.entity.clone(), record.id.clone()), &changed_name(record));
    }
    html! {
        @for record in changes {
            h2.plain {
                (mark(record.operation)) " " (titles::one(&record.entity)) " " strong.name { (changed_name(record)) }
                // Without `versions`, the entity's contents and therefore its parents are unknown.
                @if record.versions.is_some() { (names.place(&record.entity, &parents(record.newest()))) }
            }
            @if record.operation == Operation::Update {
                div.scroll { table {
                    thead { tr { th scope="col" { "Field" } th scope="col" { "Before" } th scope="col" { "After" } } }
                    tbody { @for field in record.fields() { tr { @match field {
                        FieldChange::Secret { field, .. } => { th scope="row" { (field) } td colspan="2" { "a secret was changed" } },
                        FieldChange::Shown { field, before, after } => {
                            @let (name, schema) = parent_at(field).map_or((field.as_str(), None), |(schema, name)| (name, Some(schema)));
                            th scope="row" { (name) } td { del { (shown(&names, schema, before)) } } td { ins { (shown(&names, schema, after)) } }
                        },
                    } } } }
                } }
            } @else {
                details open[changes.len() <= OPEN_RECORDS] { summary { "The entity" } pre { (troop_declarative::to_yaml(record.newest())) } }
            }
        }
    }
}

/// If the field at `path` refers to a parent, returns the parent's schema and the name of the field.
fn parent_at(path: &str) -> Option<(&'static str, &'static str)> {
    let name = path.strip_suffix(".id").unwrap_or(path);
    PARENTS.into_iter().find(|(_, field)| *field == name)
}

/// Renders the value of a changed field. If it refers to an entity of `schema`, that entity is shown by its name.
fn shown(names: &Names, schema: Option<&str>, value: &Value) -> Html {
    match schema.zip(value.get("id").unwrap_or(value).as_str()) {
        Some((schema, id)) => names.link(&(schema.to_owned(), id.to_owned())),
        None => html! { (text(value)) },
    }
}

fn changed_name(record: &RecordChange) -> String {
    match record.name() {
        Some(name) => name.to_owned(),
        None if record.newest().is_object() => name_of(record.newest()),
        None => name_of(&json!({ "id": record.id })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_without_a_name_is_called_by_what_it_matches() {
        let deleted = json!({"operation": "delete", "entity": "routes", "name": null, "id": "0123456789", "before": {"id": "0123456789", "paths": ["/x"]}, "after": null});
        assert_eq!(changed_name(&serde_json::from_value(deleted).unwrap()), "/x");
    }
}
