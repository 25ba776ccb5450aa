//! Finds the entities that refer to a given entity, grouped by type. They are shown in the "Used by" section and before
//! a deletion.

use crate::{
    admin_api::{AdminApi, Refused},
    badges::off,
    json::{name_of, rows, sorted},
    schema::{Kind, Kinds},
};
use maud::{Html, html};
use serde_json::Value;
use std::borrow::Cow;

pub(super) struct Dependents<'a> {
    /// The collection that is nested under the parent entity, such as `/services/{id}/routes`.
    pub(super) nested: &'a Kind,
    /// The top-level collection of the same entity type, if there is one. Only entities with a top-level collection
    /// have detail pages.
    pub(super) listed: Option<&'a Kind>,
    pub(super) records: Vec<Value>,
}

impl<'a> Dependents<'a> {
    /// Fetches up to `max` dependent entities of each type. Types without entities, and types that the user's role may
    /// not read, are omitted.
    pub(super) async fn of(
        api: &AdminApi,
        kinds: &'a Kinds,
        kind: &'a Kind,
        id: &str,
        max: usize,
    ) -> Result<Vec<Self>, Refused> {
        let mut found = Vec::new();
        for nested in kinds.below(&kind.schema) {
            let path = format!("{}/{}?size={max}", kind.record(id), nested.path);
            let list = sorted(api.find(&path).await?.unwrap_or_default());
            let records = rows(&list, "data").to_vec();
            if !records.is_empty() {
                found.push(Dependents {
                    nested,
                    listed: kinds.by_schema(&nested.schema),
                    records,
                });
            }
        }
        Ok(found)
    }

    pub(super) fn title(&self) -> Cow<'static, str> {
        self.listed.unwrap_or(self.nested).title()
    }
}

/// Renders an entity's name, linked to its page if it has one, with a badge if it is disabled.
pub(super) fn link(listed: Option<&Kind>, record: &Value) -> Html {
    let address = listed
        .zip(record["id"].as_str())
        .map(|(kind, id)| kind.address(id));
    html! { @match address { Some(address) => a.name href=(address) { (name_of(record)) }, None => span.name { (name_of(record)) } } (off(record)) }
}
