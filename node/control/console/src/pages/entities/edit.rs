//! Forms that create and change records. A refused form comes back with what was typed and the errors beside their
//! fields. A record that others changed meanwhile is not overwritten.

use crate::{
    admin_api::{AdminApi, Refused},
    field_errors::{error_list, name_missing_records},
    json::name_of,
    page_request::{Page, PageError, PageRequest, PageResult, Reply, Section},
    pages::names,
    record_form::{Filled, inputs},
    references,
    schema::{Field, Kind, Kinds, PARENTS, Shape, fields, fields_for, fields_of, is_configured_by_name},
    service_url,
    typed_record::changed,
};
use http::{Method, StatusCode};
use maud::{Markup, html};
use serde_json::{Map, Value, json};

/// The only type of vaults that there is.
const VAULT: &str = "env";
/// Kong: a change of the first field has to name the second one too, also if that stays as it is. What is stored
/// depends on both.
const TOGETHER: [(&str, &str, &str); 2] = [
    ("basicauth_credentials", "password", "consumer"),
    ("oauth2_credentials", "client_secret", "hash_secret"),
];

struct RecordForm<'a> {
    kind: &'a Kind,
    title: String,
    fields: Vec<Field>,
    /// Null for a new one.
    record: Value,
    /// Revision of the record when the form was made.
    revision: Option<String>,
    /// Names for the fields that refer to others.
    names: Markup,
    /// Where "Cancel" leads to.
    origin: String,
}

/// A record that the new one belongs to. The page of the record links to the form with it.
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
                name: name_of(&record),
                address: kind.address(id),
            });
        }
    }
    Ok(found)
}

pub(crate) async fn create(request: &PageRequest, kinds: &Kinds, kind: &Kind) -> PageResult {
    let plugin = request.query.get("plugin").filter(|_| kind.schema == "plugins");
    let name = plugin.or((kind.schema == "vaults").then_some(VAULT));
    let mut fields = match name {
        None if kind.schema == "plugins" => return Err(PageError::NotFound),
        None => fields(&request.api, &kind.schema).await?,
        Some(name) => fields_for(&request.api, &kind.schema, name).await?,
    };
    let parents = parents(request, kinds).await?;
    fields.retain(|field| {
        let is_parent = parents.iter().any(|parent| parent.field == field.name);
        let is_chosen = name.is_some() && field.name == "name";
        !(is_parent || is_chosen)
    });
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
        names: names_for(request, kinds, &fields).await?,
        fields,
        record: Value::Null,
        revision: None,
        origin: parents.first().map_or_else(
            || format!("/entities/{}", kind.path),
            |parent| parent.address.clone(),
        ),
    };
    if request.method == Method::GET {
        return Ok(form.page(request, None, None).into());
    }
    let mut body = match form.typed(request) {
        Ok(body) => body,
        Err(errors) => return Ok(form.refused(request, &json!({ "fields": errors })).into()),
    };
    if let Some(name) = name {
        body.insert("name".to_owned(), json!(name));
    }
    for parent in &parents {
        body.insert(parent.field.to_owned(), json!({ "id": parent.id }));
    }
    // People want to copy what the gateway has made.
    let is_generated =
        |field: &Field| field.is_generated && field.is_secret && !body.contains_key(&field.name);
    let shows_secrets = form.fields.iter().any(is_generated);
    let path = format!("/{}", kind.path);
    let created = request.api.send(Method::POST, &path, &Value::Object(body)).await;
    form.finish(request, created, if shows_secrets { "?secrets=1" } else { "" })
}

pub(crate) async fn change(request: &PageRequest, kinds: &Kinds, kind: &Kind, id: &str) -> PageResult {
    let path = kind.record(id);
    let (mut record, revision) = request.api.get_with_revision(&path).await?;
    let mut fields = fields_of(&request.api, kind, &record).await?;
    if is_configured_by_name(&kind.schema) {
        fields.retain(|field| field.name != "name");
    }
    if kind.schema == "services" {
        fields.push(service_url::field());
        record["url"] = json!(service_url::of(&record));
    }
    name_others(&request.api, kinds, &fields, &mut record).await;
    let form = RecordForm {
        kind,
        title: format!("Edit {}", name_of(&record)),
        names: names_for(request, kinds, &fields).await?,
        fields,
        record,
        revision,
        origin: kind.address(id),
    };
    if request.method == Method::GET {
        return Ok(form.page(request, None, form.revision.as_deref()).into());
    }
    let body = match form.typed(request) {
        Ok(body) if body.is_empty() => return Ok(Reply::SeeOther(form.origin)),
        Ok(mut body) => {
            complete(kind, &form.record, &mut body);
            Value::Object(body)
        }
        Err(errors) => return Ok(form.refused(request, &json!({ "fields": errors })).into()),
    };
    let changed = request
        .api
        .change(Method::PATCH, &path, &body, request.form.get("revision"))
        .await;
    form.finish(request, changed, "")
}

/// Adds the field without which a new secret is refused.
fn complete(kind: &Kind, record: &Value, body: &mut Map<String, Value>) {
    for (schema, secret, other) in TOGETHER {
        if schema == kind.schema && body.contains_key(secret) && !body.contains_key(other) {
            let value = match &record[other] {
                // The form has its name too.
                Value::Object(reference) => json!({ "id": reference.get("id") }),
                value => value.clone(),
            };
            body.insert(other.to_owned(), value);
        }
    }
}

/// Switches a record on or off.
pub(crate) async fn enable(request: &PageRequest, kind: &Kind, id: &str) -> PageResult {
    let body = json!({ "enabled": request.form.get("enabled") == Some("true") });
    request.api.send(Method::PATCH, &kind.record(id), &body).await?;
    Ok(Reply::Changed(kind.address(id)))
}

/// Records refer to others by their ids. Forms show names where there are some.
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
    /// What differs from the record.
    fn typed(&self, request: &PageRequest) -> Result<Map<String, Value>, Value> {
        let mut body = changed(&self.fields, &request.form, &self.record)?;
        // Other entities may have a field of this name.
        if self.kind.schema == "services"
            && let Some(Value::String(url)) = body.get_mut("url")
        {
            *url = service_url::completed(url);
        }
        Ok(body)
    }

    fn finish(&self, request: &PageRequest, saved: Result<Value, Refused>, query: &str) -> PageResult {
        match saved {
            Ok(record) => {
                let id = record["id"].as_str().unwrap_or_default();
                if self.kind.schema == "upstreams" && self.record.is_null() {
                    // Without targets it is of no use.
                    return Ok(Reply::Changed(format!("/targets?upstream={id}")));
                }
                Ok(Reply::Changed(self.kind.address(id) + query))
            }
            Err(refused) if refused.status == StatusCode::PRECONDITION_FAILED => {
                let text = "Somebody changed this entity after you opened it. The form has the new values and your changes; look at them, then save again.";
                let refused = json!({ "message": text });
                Ok(self
                    .page(request, Some(&refused), self.revision.as_deref())
                    .into())
            }
            Err(refused) => Ok(self.refused(request, &refused.document).into()),
        }
    }

    /// The revision stays the one that the person has seen, so that what others have changed since is still noticed.
    fn refused(&self, request: &PageRequest, refused: &Value) -> Page {
        self.page(request, Some(refused), request.form.get("revision"))
    }

    fn page(&self, request: &PageRequest, refused: Option<&Value>, revision: Option<&str>) -> Page {
        let mut errors = refused.map_or(Value::Null, |refused| refused["fields"].clone());
        name_missing_records(&self.fields, &mut errors);
        if self.kind.schema == "services" && !errors["host"].is_null() && request.form.get("url").is_none() {
            // The address is what people look at.
            errors["url"] = errors["host"].take();
        }
        let filled = Filled {
            record: &self.record,
            typed: refused.map(|_| &request.form),
            errors: &errors,
            is_new: self.record.is_null(),
        };
        let message = refused.and_then(|refused| refused["message"].as_str());
        let content = html! {
            h1 { (self.title) }
            @if errors.as_object().is_some_and(|errors| !errors.is_empty()) { div.error role="alert" { "Not saved:" (error_list(&errors)) } }
            @else if let Some(message) = message { p.error role="alert" { (message) } }
            form.card method="post" action=(request.address) {
                @if let Some(revision) = revision { input type="hidden" name="revision" value=(revision); }
                (inputs(&self.fields, &filled))
                (self.names)
                div.save { button { "Save" } a href=(self.origin) { "Cancel" } }
            }
        };
        Page::new(Section::Entities, self.title.clone(), content)
    }
}

async fn names_for(request: &PageRequest, kinds: &Kinds, fields: &[Field]) -> Result<Markup, Refused> {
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

    /// Kong: a password alone is refused here, because its hash needs the consumer.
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
