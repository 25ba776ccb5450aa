//! The forms that create and edit entities. A rejected form is shown again with the user's input and with the errors
//! next to their fields. Concurrent changes by other clients are never overwritten.

use super::scope;
use crate::{
    admin_api::{AdminApi, Refused, escape, with_query},
    change_options,
    concurrent_changes::rebased,
    essential_fields,
    field_errors::{error_list, name_missing_records},
    form::Form,
    headings::{heading, manual_of_fields},
    json::name_of,
    page_request::{Page, PageRequest, PageResult, Reply},
    pages::names,
    record_form::{Filled, inputs},
    references,
    saving::{self, Change, Review, Unsaved},
    schema::{Field, Kind, Kinds, PARENTS, Schema, Shape, Subschemas},
    service_url,
    typed_record::changed,
};
use http::{Method, StatusCode};
use maud::{Html, html};
use serde_json::{Map, Value, json};
use troop_entities::ServiceRecord;

/// The vault type that is preselected in the form for a new vault.
const VAULT: &str = "env";
/// Fields that must be sent together, as entity type, secret field and companion field. Kong: an update of the secret
/// must include the companion even if that is unchanged, because the stored value depends on both.
const COMPANION_FIELDS: [(&str, &str, &str); 2] = [
    ("basicauth_credentials", "password", "consumer"),
    ("oauth2_credentials", "client_secret", "hash_secret"),
];

struct RecordForm<'a> {
    kind: &'a Kind,
    title: String,
    /// The description below the form's title.
    about: Html,
    /// Whether the form has the inputs that select the route, service or consumer to which a plugin applies.
    has_scope: bool,
    fields: Vec<Field>,
    /// The entity being edited, or null in a form that creates one.
    record: Value,
    /// The submitted form values, rebased onto `record` if the entity has changed since the form was opened.
    typed: Form,
    /// The entity's revision when the form was rendered, which is used to detect concurrent changes.
    revision: Option<String>,
    /// The autocomplete lists with entity names, for the foreign key inputs.
    names: Html,
    /// The URL of the Cancel link.
    origin: String,
}

/// The reason why a submitted form is shown again, such as an error or an impact review.
#[derive(Default)]
struct Shown<'a> {
    /// The Admin API's error.
    refused: Option<&'a Value>,
    review: Option<&'a Review>,
    /// Whether another client has changed the entity, and the form has been refreshed with the new values.
    is_renewed: bool,
}

/// An entity to which the new entity will belong. The parent's page passes its id in the query of the link to the form.
struct Parent {
    field: &'static str,
    id: String,
    name: String,
    address: String,
}

async fn parents(request: &PageRequest, kinds: &Kinds) -> Result<Vec<Parent>, Refused> {
    let mut found = Vec::new();
    for (schema, field) in PARENTS {
        if let (Some(id), Some(kind)) = (request.query.get(field), kinds.by_schema(schema)) {
            let record = request.api.get(&kind.record(id)).await?;
            found.push(Parent {
                field,
                id: record["id"].as_str().unwrap_or(id).to_owned(),
                name: format!("{} {}", kind.one(), name_of(&record)),
                address: kind.address(id),
            });
        }
    }
    Ok(found)
}

/// Returns the name of the subschema that determines the fields of a new entity, which is its plugin name or its type.
fn subschema<'a>(request: &'a PageRequest, all: &'a Subschemas) -> Option<&'a str> {
    let chosen = request.query.get("plugin").or(request.query.get("type"));
    let default_name = all.names.iter().find(|name| *name == VAULT).or(all.names.first());
    chosen.or(default_name.map(String::as_str))
}

/// Renders links that switch the form to another subschema, such as another vault type.
fn types(request: &PageRequest, all: &Subschemas, chosen: &str) -> Html {
    html! { span.switch { @for name in &all.names {
        a href=(with_query(request.path(), &format!("type={}", escape(name)))) aria-current=[(name == chosen).then_some("true")] { (name) }
    } } }
}

pub(crate) async fn create(request: &PageRequest, kinds: &Kinds, kind: &Kind) -> PageResult {
    request.needs_write()?;
    let Schema {
        mut fields,
        subschemas,
        ..
    } = Schema::read(&request.api, &kind.schema, None).await?;
    let chosen = subschemas
        .as_ref()
        .and_then(|all| Some((all, subschema(request, all)?)));
    let plugin = chosen.map(|(_, name)| name).filter(|_| kind.schema == "plugins");
    if let Some((all, name)) = chosen {
        let selected = Schema::read(&request.api, &kind.schema, Some(name)).await?;
        fields = selected.fields;
        fields.retain(|field| field.name != all.key);
        essential_fields::mark(selected.plugin.as_ref(), &mut fields);
    }
    let parents = parents(request, kinds).await?;
    fields.retain(|field| !parents.iter().any(|parent| parent.field == field.name));
    if plugin.is_some() && !parents.is_empty() {
        // The plugin already has a parent, and few users narrow its scope further, so the other scope fields are
        // collapsed.
        fields
            .iter_mut()
            .filter(|field| scope::is_part(field))
            .for_each(|field| field.is_rare = true);
    }
    if kind.schema == "services" {
        fields.push(service_url::field());
    }
    let mut title = match plugin {
        Some(plugin) => format!("New plugin: {plugin}"),
        None => format!("New {}", kind.one()),
    };
    if let Some(parent) = parents.first() {
        title += &format!(" for {}", parent.name);
    }
    let form = RecordForm {
        kind,
        title,
        about: html! {
            @if let Some((all, name)) = chosen.filter(|(all, _)| plugin.is_none() && all.names.len() > 1) { (types(request, all, name)) }
            (manual_of_fields(&kind.schema, plugin))
        },
        has_scope: plugin.is_some() && parents.is_empty(),
        names: names_for(request, kinds, &fields).await?,
        fields,
        record: Value::Null,
        typed: request.form.clone(),
        revision: None,
        origin: parents.first().map_or_else(
            || format!("/entities/{}", kind.path),
            |parent| parent.address.clone(),
        ),
    };
    if request.method == Method::GET {
        return Ok(form.page(request, Shown::default()).into());
    }
    let mut body = match form.body() {
        Ok(body) => body,
        Err(errors) => return Ok(form.refused(request, &json!({ "fields": errors })).into()),
    };
    if let Some((all, name)) = chosen {
        body.insert(all.key.clone(), json!(name));
    }
    for parent in &parents {
        body.insert(parent.field.to_owned(), json!({ "id": parent.id }));
    }
    // If the node generates a secret, the next page reveals it so that the user can copy it.
    let is_generated =
        |field: &Field| field.is_generated && field.is_secret && !body.contains_key(&field.name);
    let shows_secrets = form.fields.iter().any(is_generated);
    let change = Change {
        method: Method::POST,
        path: &format!("/{}", kind.path),
        body: &Value::Object(body),
    };
    let created = change.save(request).await;
    form.finish(request, created, if shows_secrets { "?secrets=1" } else { "" })
}

pub(crate) async fn change(request: &PageRequest, kinds: &Kinds, kind: &Kind, id: &str) -> PageResult {
    request.needs_write()?;
    let path = kind.record(id);
    let (mut record, revision) = request.api.get_with_revision(&path).await?;
    let Schema {
        mut fields,
        subschemas,
        plugin,
    } = Schema::of(&request.api, kind, &record).await?;
    if let Some(all) = &subschemas {
        fields.retain(|field| field.name != all.key);
        essential_fields::mark(plugin.as_ref(), &mut fields);
    }
    if kind.schema == "services" {
        fields.push(service_url::field());
        record["url"] = json!(service_url::of(&ServiceRecord::shown(&record)));
    }
    name_others(&request.api, kinds, &fields, &mut record).await;
    let is_outdated = request.form.get("revision") != revision.as_deref();
    let typed = if is_outdated {
        rebased(&fields, &request.form, &record)
    } else {
        request.form.clone()
    };
    let form = RecordForm {
        kind,
        typed,
        title: format!("Edit {} {}", kind.one(), name_of(&record)),
        about: manual_of_fields(&kind.schema, record["name"].as_str()),
        has_scope: kind.schema == "plugins",
        names: names_for(request, kinds, &fields).await?,
        fields,
        record,
        revision,
        origin: kind.address(id),
    };
    if request.method == Method::GET {
        return Ok(form.page(request, Shown::default()).into());
    }
    let body = match form.body() {
        Ok(body) if body.is_empty() => return Ok(Reply::SeeOther(form.origin)),
        Ok(mut body) => {
            complete(kind, &form.record, &mut body);
            Value::Object(body)
        }
        Err(errors) => return Ok(form.refused(request, &json!({ "fields": errors })).into()),
    };
    let change = Change {
        method: Method::PATCH,
        path: &path,
        body: &body,
    };
    match change.save(request).await {
        Err(Unsaved::Refused(refused)) if refused.status == StatusCode::PRECONDITION_FAILED => {
            // If the dry run is rejected, that error is shown only when the user submits the form again.
            let review = change.review_again(request).await.ok();
            let text = "Somebody changed this entity after you opened it. The form has the new values and your changes; look at them, then save again.";
            let shown = Shown {
                refused: Some(&json!({ "message": text })),
                review: review.as_ref(),
                is_renewed: true,
            };
            Ok(form.page(request, shown).into())
        }
        changed => form.finish(request, changed, ""),
    }
}

/// If `body` changes a secret, adds the companion field that the Admin API requires with it (see `COMPANION_FIELDS`).
fn complete(kind: &Kind, record: &Value, body: &mut Map<String, Value>) {
    for (schema, secret, other) in COMPANION_FIELDS {
        if schema == kind.schema && body.contains_key(secret) && !body.contains_key(other) {
            let value = match &record[other] {
                // Send only the id, because the form's copy of the reference also has the name.
                Value::Object(reference) => json!({ "id": reference.get("id") }),
                value => value.clone(),
            };
            body.insert(other.to_owned(), value);
        }
    }
}

/// Enables or disables an entity.
pub(crate) async fn enable(request: &PageRequest, kind: &Kind, id: &str) -> PageResult {
    let enabled = request.form.get("enabled") == Some("true");
    let change = Change {
        method: Method::PATCH,
        path: &kind.record(id),
        body: &json!({ "enabled": enabled }),
    };
    match change.save(request).await {
        Ok(_) => Ok(Reply::Changed(kind.address(id))),
        Err(Unsaved::Refused(refused)) => Err(refused.into()),
        Err(Unsaved::NeedsReview(review)) => {
            let action = format!(
                "Switch this {} {}",
                kind.one(),
                if enabled { "on" } else { "off" }
            );
            Ok(review.page(request, &action, &kind.address(id)).into())
        }
    }
}

/// Adds the names of referenced entities to the foreign keys of `record`, so that the form can show names instead of
/// ids.
async fn name_others(api: &AdminApi, kinds: &Kinds, fields: &[Field], record: &mut Value) {
    for field in fields {
        if let Shape::Foreign(schema) = &field.shape
            && names::has_names(schema)
            && let Some(other) = references::whole(api, kinds, schema, &record[&field.name]).await
        {
            record[&field.name] =
                json!({ "id": other["id"], "name": other["name"], "username": other["username"] });
        }
    }
}

impl RecordForm<'_> {
    /// Returns the request body with the submitted values that differ from the stored entity, or the errors in the
    /// input.
    fn body(&self) -> Result<Map<String, Value>, Value> {
        let mut body = changed(&self.fields, &self.typed, &self.record)?;
        if self.has_scope {
            scope::apply(&self.fields, &self.typed, &self.record, &mut body)?;
        }
        // Only the `url` of a service is completed, because other entity types may also have a field of that name.
        if self.kind.schema == "services"
            && let Some(Value::String(url)) = body.get_mut("url")
        {
            *url = service_url::completed(url);
        }
        Ok(body)
    }

    fn finish(&self, request: &PageRequest, saved: Result<Value, Unsaved>, query: &str) -> PageResult {
        match saved {
            Ok(record) => {
                let id = record["id"].as_str().unwrap_or_default();
                if self.kind.schema == "upstreams" && self.record.is_null() {
                    // A new upstream is useless without targets, so continue on the page that adds them.
                    return Ok(Reply::Changed(format!("/entities/upstreams/{id}")));
                }
                Ok(Reply::after_change(
                    &self.kind.schema,
                    self.kind.address(id) + query,
                ))
            }
            Err(Unsaved::Refused(refused)) => Ok(self.refused(request, &refused.document).into()),
            Err(Unsaved::NeedsReview(review)) => {
                let shown = Shown {
                    review: Some(&review),
                    ..Shown::default()
                };
                Ok(self.page(request, shown).into())
            }
        }
    }

    fn refused(&self, request: &PageRequest, refused: &Value) -> Page {
        let shown = Shown {
            refused: Some(refused),
            ..Shown::default()
        };
        self.page(request, shown)
    }

    fn page(&self, request: &PageRequest, shown: Shown<'_>) -> Page {
        let (refused, is_sent) = (shown.refused, request.method == Method::POST);
        // Keep the revision that the user originally saw, so that changes by other clients since then are still
        // detected.
        let revision = if is_sent && !shown.is_renewed {
            request.form.get("revision")
        } else {
            self.revision.as_deref()
        };
        let mut errors = refused.map_or(Value::Null, |refused| refused["fields"].clone());
        name_missing_records(&self.fields, &mut errors);
        if self.kind.schema == "services" && !errors["host"].is_null() && request.form.get("url").is_none() {
            // Show the error about the missing host at the `url` input, which is the one that users fill in.
            errors["url"] = errors["host"].take();
        }
        let filled = Filled {
            record: &self.record,
            typed: is_sent.then_some(&self.typed),
            errors: &errors,
            is_new: self.record.is_null(),
        };
        let message = refused.and_then(|refused| refused["message"].as_str());
        let fields = self
            .fields
            .iter()
            .filter(|field| !(self.has_scope && scope::is_part(field)));
        let fields: Vec<Field> = fields.cloned().collect();
        let content = html! {
            (heading(&self.title, &self.about, &html! {}))
            @if errors.as_object().is_some_and(|errors| !errors.is_empty()) { div.error role="alert" { "Not saved:" (error_list(&errors)) } }
            @else if let Some(message) = message { p.error role="alert" { (message) } }
            form.card method="post" action=(request.address) {
                @if let Some(revision) = revision { input type="hidden" name="revision" value=(revision); }
                @if let Some(review) = shown.review { (review.shown()) }
                @if self.has_scope { (scope::inputs(&self.fields, &filled, request.api.sees_all())) }
                (inputs(&fields, &filled))
                (self.names)
                (change_options::inputs(&request.form))
                (saving::buttons(shown.review, &self.origin))
            }
        };
        Page::new(self.title.clone(), content)
    }
}

async fn names_for(request: &PageRequest, kinds: &Kinds, fields: &[Field]) -> Result<Html, Refused> {
    let mut lists = Vec::new();
    for field in fields {
        if let Shape::Foreign(schema) = &field.shape {
            lists.push(names::first(&request.api, kinds, schema).await?);
        }
    }
    Ok(html! { @for list in lists { (list) } })
}

#[cfg(test)]
mod tests {
    use crate::example_api::{json_response, response_to, text};
    use bytes::Bytes;
    use http::{Method, Request};
    use serde_json::{Value, json};
    use troop_admin::Response;

    fn without_leader(request: &Request<Bytes>) -> Response {
        match (request.method(), request.uri().path()) {
            (&Method::POST, _) => {
                json_response(503, &json!({ "message": "the change was not made: no leader" }))
            }
            (_, "/endpoints") => json_response(200, &json!({ "data": ["/consumers/{consumers}"] })),
            _ => json_response(200, &json!({ "fields": [{ "username": { "type": "string" } }] })),
        }
    }

    /// A fake Admin API for a basic-auth credential. Kong: an update with only the password is refused, because the
    /// hash needs the consumer.
    fn with_a_password(request: &Request<Bytes>) -> Response {
        let found = |document| json_response(200, &document);
        match (request.method(), request.uri().path()) {
            (&Method::PATCH, _) => {
                let sent: Value = serde_json::from_slice(request.body()).unwrap();
                let is_complete = sent == json!({ "password": "new", "consumer": { "id": "1" } });
                json_response(
                    if is_complete { 200 } else { 400 },
                    &json!({ "id": "7", "message": "refused" }),
                )
            }
            (_, "/endpoints") => found(json!({ "data": [
                "/basic-auths/{basicauth_credentials}", "/consumers/{consumers}",
            ]})),
            (_, "/schemas/basicauth_credentials") => found(json!({ "fields": [
                { "consumer": { "type": "foreign", "reference": "consumers" } },
                { "password": { "type": "string", "encrypted": true } },
            ]})),
            (_, "/basic-auths/7") => {
                found(json!({ "id": "7", "password": "hash", "consumer": { "id": "1" } }))
            }
            (_, "/consumers/1") => found(json!({ "id": "1", "username": "ann" })),
            _ => found(json!({ "data": [] })),
        }
    }

    #[test]
    fn a_password_can_be_changed() {
        let form = "opened%3Aconsumer=ann&consumer=ann&password=new";
        let saved = response_to(with_a_password, "/entities/basic-auths/7/edit", Some(form));
        assert_eq!(saved.status(), 303, "{}", text(&saved));
    }

    /// A fake Admin API that reports every change to the route as harmful to recent requests.
    fn with_requests(request: &Request<Bytes>) -> Response {
        let found = |document| json_response(200, &document);
        let finding = json!({
            "kind": "no_route", "harmful": true, "message": "12 % would get 404", "share": 0.12, "requests": 12,
            "examples": ["GET a.test/<old>"],
        });
        let sample = json!({ "window_seconds": 600, "requests": 100, "sampled": 100, "nodes": 1, "nodes_missing": [] });
        match (request.method(), request.uri().path(), request.uri().query()) {
            (&Method::PATCH, _, Some("dry_run=1&impact=1")) => found(json!({ "impact": {
                "verdict": "harmful", "summary": "s", "findings": [finding], "findings_omitted": 0, "caveats": [], "sample": sample,
            }})),
            (&Method::PATCH, _, query) => {
                assert_eq!(
                    (query, &request.headers()["x-troop-comment"]),
                    (Some("guard=2m"), &"why".parse().unwrap())
                );
                found(json!({ "id": "7" }))
            }
            (_, "/endpoints", _) => found(json!({ "data": ["/routes/{routes}"] })),
            (_, "/schemas/routes", _) => found(json!({ "fields": [{ "name": { "type": "string" } }] })),
            _ => found(json!({ "id": "7", "name": "cart" })),
        }
    }

    #[test]
    fn a_harmful_change_is_saved_only_after_the_impact_of_that_very_change_was_shown() {
        let send = |form: &str| response_to(with_requests, "/entities/routes/7/edit", Some(form));
        let options = "change:comment=why&change:guard=2m";
        let page = text(&send(&format!("name=a&{options}")));
        for part in [
            "12 % would get 404",
            "GET a.test/&lt;old&gt;",
            "Save anyway",
            "value=\"why\"",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
        let (_, seen) = page.split_once("name=\"change:seen\" value=\"").unwrap();
        let seen = format!("{options}&change:seen={}", &seen[..16]);
        assert_eq!(send(&format!("name=b&{seen}")).status(), 200);
        assert_eq!(send(&format!("name=a&{seen}&change:preview=1")).status(), 200);
        assert_eq!(send(&format!("name=a&{seen}")).status(), 303);
    }

    fn with_a_plan(request: &Request<Bytes>) -> Response {
        if request.method() != Method::PATCH {
            return with_requests(request);
        }
        let fields = json!([{ "field": "name", "before": "cart", "after": "<a>" }, { "field": "key", "secret": true }]);
        let change = json!({ "operation": "update", "entity": "routes", "id": "7", "name": "cart", "fields": fields, "before": {}, "after": {} });
        let mut response = json_response(200, &json!({ "changes": [change] }));
        response
            .headers_mut()
            .insert("x-troop-warning", "a <trap>".parse().unwrap());
        response
    }

    #[test]
    fn a_preview_shows_the_difference_and_the_warnings_of_the_node() {
        let page = text(&response_to(
            with_a_plan,
            "/entities/routes/7/edit",
            Some("name=a&change:preview=1"),
        ));
        for part in [
            "<del>cart</del>",
            "<ins>&lt;a&gt;</ins>",
            "a secret was changed",
            "a &lt;trap&gt;",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
    }

    fn with_rollout(request: &Request<Bytes>) -> Response {
        let stage = |percent: u8| json!({ "nodes": [{ "id": 1, "name": "blue" }], "percent": percent });
        let guard = json!({
            "revision": 8, "state": "pending", "reason": "r", "actor": "ann", "at": 1, "is_comparing": true,
            "rollout": { "stages": [stage(10), stage(50)], "warning": "one process" },
        });
        match (request.uri().path(), request.uri().query()) {
            ("/troop/guards", _) => json_response(200, &json!({ "data": [guard] })),
            (_, Some("rollout=30s")) => {
                let mut response = json_response(202, &json!({ "id": "7" }));
                response.headers_mut().insert("x-troop-guard", 8_u64.into());
                response
            }
            _ => with_requests(request),
        }
    }

    #[test]
    fn a_rollout_leads_to_its_stages_because_no_entity_has_changed_yet() {
        let send = |form: &str| response_to(with_rollout, "/entities/routes/7/edit", Some(form));
        let page = text(&send("name=a"));
        let (_, seen) = page.split_once("name=\"change:seen\" value=\"").unwrap();
        let saved = send(&format!("name=a&change:rollout=30s&change:seen={}", &seen[..16]));
        assert_eq!(saved.headers()["location"], "/guards");
        let page = text(&response_to(with_rollout, "/guards", None));
        for part in [
            "Roll-out 8 is not committed yet",
            "Stage 1: 10 % of the requests of blue (passed)",
            "Stage 2: 50 % of the requests of blue<",
            "one process",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
    }

    #[test]
    fn a_form_is_kept_when_the_cluster_cannot_save_it() {
        let refused = response_to(without_leader, "/entities/consumers/new", Some("username=ann"));
        let page = text(&refused);
        assert!(
            page.contains("value=\"ann\"") && page.contains("the change was not made: no leader"),
            "{page}"
        );
    }
}
