//! Resolves references between entities to display names and links. A reference has an id and sometimes a name. An
//! unnamed entity is labeled by what it matches, which requires fetching the whole entity.

use crate::{
    admin_api::AdminApi,
    json::name_of,
    schema::{Kinds, PARENTS},
    titles,
};
use futures_util::future::join_all;
use maud::{Html, html};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of entity names that one page looks up. Further entities are shown by the prefix of their id.
const NAMES_MAX: usize = 400;

/// A reference to an entity, as its type (the schema name) and its id.
pub(crate) type Reference = (String, String);

/// The display names of the entities that a page mentions, each with the URL of its detail page if it has one.
#[derive(Default)]
pub(crate) struct Names(BTreeMap<Reference, (String, Option<String>)>);

impl Names {
    pub(crate) async fn read(api: &AdminApi, kinds: &Kinds, wanted: Vec<Reference>) -> Self {
        let wanted: BTreeSet<Reference> = wanted.into_iter().collect();
        let wanted: Vec<Reference> = wanted.into_iter().take(NAMES_MAX).collect();
        let found = join_all(wanted.iter().map(async |(schema, id)| {
            let record = whole(api, kinds, schema, &json!({ "id": id })).await?;
            Some((
                name_of(&record),
                kinds.by_schema(schema).map(|kind| kind.address(id)),
            ))
        }));
        let found = found.await;
        let found = wanted.into_iter().zip(found);
        Names(
            found
                .filter_map(|(reference, found)| Some((reference, found?)))
                .collect(),
        )
    }

    /// Adds a name without a link, for an entity that was deleted or does not exist yet. A name that was already looked
    /// up is kept.
    pub(crate) fn add(&mut self, reference: Reference, name: &str) {
        self.0.entry(reference).or_insert_with(|| (name.to_owned(), None));
    }

    pub(crate) fn link(&self, reference: &Reference) -> Html {
        html! { @match self.0.get(reference) {
            Some((name, Some(address))) => a.name href=(address) { (name) },
            Some((name, None)) => span.name { (name) },
            None => span.name { (name_of(&json!({ "id": reference.1 }))) },
        } }
    }

    /// Renders a list of linked references, as in `service orders and consumer ann`.
    pub(crate) fn listed(&self, references: &[Reference]) -> Html {
        html! { @for (at, reference) in references.iter().enumerate() {
            @if at > 0 { " and " }
            (titles::one(&reference.0)) " " (self.link(reference))
        } }
    }

    /// Renders the text after an entity's name that says what it belongs to, as in ` on service orders`.
    pub(crate) fn place(&self, schema: &str, parents: &[Reference]) -> Html {
        html! { @match (schema, parents) {
            ("plugins", []) => " for all requests",
            (_, []) => {},
            ("plugins", _) => { " on " (self.listed(parents)) },
            _ => { " of " (self.listed(parents)) },
        } }
    }
}

/// Returns references to the parent entities of `record`, such as its service or consumer.
pub(crate) fn parents(record: &Value) -> Vec<Reference> {
    let parents = PARENTS.iter().filter_map(|(schema, field)| {
        let id = record[*field]["id"].as_str()?;
        Some(((*schema).to_owned(), id.to_owned()))
    });
    parents.collect()
}

/// Fetches the entity that a reference points to. Returns `None` if it was deleted, or if the user's role may not read
/// it.
pub(crate) async fn whole(api: &AdminApi, kinds: &Kinds, schema: &str, reference: &Value) -> Option<Value> {
    let path = kinds.by_schema(schema)?.record(reference["id"].as_str()?);
    api.local(&path).await
}

/// Returns the display name of a referenced entity. The entity is fetched if the reference has no name.
pub(crate) async fn name(api: &AdminApi, kinds: &Kinds, schema: &str, reference: &Value) -> String {
    if reference["name"].is_null()
        && let Some(record) = whole(api, kinds, schema, reference).await
    {
        return name_of(&record);
    }
    name_of(reference)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        example_api::{ExampleApi, json_response},
        schema::Kind,
    };
    use futures_util::FutureExt as _;
    use http::Request;
    use serde_json::json;

    #[test]
    fn a_record_that_cannot_be_read_is_called_by_its_reference() {
        let respond = |request: &Request<bytes::Bytes>| match request.uri().path() {
            "/routes/0123456789" => json_response(200, &json!({ "id": "0123456789", "paths": ["/x"] })),
            _ => json_response(403, &json!({ "message": "no" })),
        };
        let (browser, ()) = Request::new(()).into_parts();
        let api = AdminApi::new(ExampleApi::new(respond), &browser, None);
        let kind = Kind {
            path: "routes".to_owned(),
            schema: "routes".to_owned(),
        };
        let kinds = Kinds {
            all: vec![kind],
            nested: Vec::new(),
        };
        let called = |reference: Value| {
            let name = name(&api, &kinds, "routes", &reference).now_or_never();
            name.expect("nothing waits")
        };
        assert_eq!(called(json!({ "id": "0123456789" })), "/x");
        assert_eq!(called(json!({ "id": "9876543210" })), "98765432");
        assert_eq!(called(json!({ "id": "9876543210", "name": "cart" })), "cart");
    }
}
