//! Schemas of entities and plugins, as `/schemas/…` describes them, and the list of entities.

use crate::{
    admin_api::{AdminApi, Refused, escape},
    json::rows,
    titles,
};
use serde_json::Value;
use std::{borrow::Cow, collections::BTreeSet};

/// An entity with lists of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kind {
    /// Segment in addresses, `basic-auths`.
    pub(crate) path: String,
    /// Name of the schema, `basicauth_credentials`.
    pub(crate) schema: String,
}

/// Entities that others refer to, and the field that does.
pub(crate) const PARENTS: [(&str, &str); 6] = [
    ("services", "service"),
    ("routes", "route"),
    ("consumers", "consumer"),
    ("upstreams", "upstream"),
    ("certificates", "certificate"),
    ("key_sets", "set"),
];

/// A list below the records of another entity, `/services/{services}/routes/{routes}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Nested {
    pub(crate) parent: String,
    pub(crate) kind: Kind,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Kinds {
    pub(crate) all: Vec<Kind>,
    pub(crate) nested: Vec<Nested>,
}

/// First segments of paths that look like those of entities, and of an entity that only the plugin `acme` can read.
///
/// Kong: `filter-chains` need WebAssembly filters, which are not supported.
const OTHER_PATHS: [&str; 7] = [
    "acme_storage",
    "cache",
    "events",
    "filter-chains",
    "proxy-cache",
    "schemas",
    "tags",
];

impl Kinds {
    pub(crate) async fn read(api: &AdminApi) -> Result<Self, Refused> {
        let mut kinds = Kinds::of(&api.get("/endpoints").await?);
        // The entities of a plugin in Lua may have any name, and its own paths may have any variable.
        let nested = kinds.nested.iter().map(|nested| &nested.kind);
        let all = kinds.all.iter().chain(nested).map(|kind| &kind.schema);
        let doubtful: BTreeSet<String> = all.filter(|schema| !schema.ends_with('s')).cloned().collect();
        for name in doubtful {
            if api.find(&format!("/schemas/{}", escape(&name))).await?.is_none() {
                kinds.all.retain(|kind| kind.schema != name);
                kinds.nested.retain(|nested| nested.kind.schema != name);
            }
        }
        Ok(kinds)
    }

    /// Entities are recognised by their variable: it is the name of the schema.
    fn of(endpoints: &Value) -> Self {
        let mut kinds = Kinds::default();
        for pattern in rows(endpoints, "data").iter().filter_map(Value::as_str) {
            let segments: Vec<&str> = pattern.split('/').skip(1).collect();
            let variable = |at: usize| segments.get(at)?.strip_prefix('{')?.strip_suffix('}');
            let kind = |at: usize| {
                let schema = variable(at + 1)?;
                let path = segments
                    .get(at)
                    .filter(|path| !path.starts_with('{') && !OTHER_PATHS.contains(path))?;
                Some(Kind {
                    path: (*path).to_owned(),
                    schema: schema.to_owned(),
                })
            };
            match segments.len() {
                2 => kinds.all.extend(kind(0)),
                4 => kinds
                    .nested
                    .extend(kind(2).zip(kind(0)).map(|(kind, parent)| Nested {
                        parent: parent.schema,
                        kind,
                    })),
                _ => {}
            }
        }
        kinds
    }

    pub(crate) fn by_path(&self, path: &str) -> Option<&Kind> {
        self.all.iter().find(|kind| kind.path == path)
    }

    pub(crate) fn by_schema(&self, schema: &str) -> Option<&Kind> {
        self.all.iter().find(|kind| kind.schema == schema)
    }

    pub(crate) fn below<'a>(&'a self, schema: &'a str) -> impl Iterator<Item = &'a Kind> {
        let nested = self.nested.iter().filter(move |nested| nested.parent == schema);
        nested.map(|nested| &nested.kind)
    }
}

impl Kind {
    /// `Services`
    pub(crate) fn title(&self) -> Cow<'static, str> {
        titles::many(&self.schema, &self.path)
    }

    /// `service`
    pub(crate) fn one(&self) -> Cow<'_, str> {
        titles::one(&self.schema)
    }

    /// Address of a record in the console.
    pub(crate) fn address(&self, id: &str) -> String {
        format!("/entities/{}/{}", escape(&self.path), escape(id))
    }

    /// Path of a record in the Admin API.
    pub(crate) fn record(&self, id: &str) -> String {
        format!("/{}/{}", self.path, escape(id))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Shape {
    Text,
    Integer,
    Number,
    Boolean,
    /// Lists and sets of single values.
    List(Box<Shape>),
    /// Lists of code, whose lines belong together.
    Scripts,
    Record(Vec<Field>),
    /// The schema that it refers to.
    Foreign(String),
    /// Maps, lists of records and others: written as JSON.
    Json,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) shape: Shape,
    pub(crate) description: String,
    pub(crate) is_required: bool,
    /// Filled in by the gateway: ids, times.
    pub(crate) is_auto: bool,
    /// Made by the gateway if it is empty: keys, passwords.
    pub(crate) is_generated: bool,
    pub(crate) is_secret: bool,
    pub(crate) default: Value,
    /// The values that are allowed, if these are few.
    pub(crate) choices: Vec<Value>,
}

pub(crate) async fn fields(api: &AdminApi, schema: &str) -> Result<Vec<Field>, Refused> {
    Ok(read_fields(
        &api.get(&format!("/schemas/{}", escape(schema))).await?,
    ))
}

/// The lists in the configuration of these plugins are code.
const SCRIPTED: [&str; 2] = ["pre-function", "post-function"];

/// Records of these have a configuration that depends on their name: the name of a plugin, or the type of a vault.
pub(crate) fn is_configured_by_name(schema: &str) -> bool {
    matches!(schema, "plugins" | "vaults")
}

/// The fields of such an entity, with the configuration for one name.
pub(crate) async fn fields_for(api: &AdminApi, schema: &str, name: &str) -> Result<Vec<Field>, Refused> {
    let mut all = fields(api, schema).await?;
    let mut own = read_fields(&api.get(&format!("/schemas/{schema}/{}", escape(name))).await?);
    if SCRIPTED.contains(&name) {
        lists_to_scripts(&mut own);
    }
    for field in own {
        match all.iter_mut().find(|known| known.name == field.name) {
            Some(known) => *known = field,
            None => all.push(field),
        }
    }
    Ok(all)
}

fn lists_to_scripts(fields: &mut [Field]) {
    let config = fields.iter_mut().find(|field| field.name == "config");
    let Some(Shape::Record(members)) = config.map(|config| &mut config.shape) else {
        return;
    };
    for member in members {
        if matches!(member.shape, Shape::List(_)) {
            member.shape = Shape::Scripts;
        }
    }
}

/// The fields of a record. A plugin has those of its configuration.
pub(crate) async fn fields_of(api: &AdminApi, kind: &Kind, record: &Value) -> Result<Vec<Field>, Refused> {
    let name = record["name"].as_str();
    match name.filter(|_| is_configured_by_name(&kind.schema)) {
        Some(name) => fields_for(api, &kind.schema, name).await,
        None => fields(api, &kind.schema).await,
    }
}

fn read_fields(document: &Value) -> Vec<Field> {
    let members = rows(document, "fields")
        .iter()
        .filter_map(Value::as_object)
        .flatten();
    members
        // Kong: a plugin that cannot be bound to a consumer says so by a field that must be null.
        .filter(|(_, properties)| properties.get("eq").is_none_or(|only| !only.is_null()))
        .map(|(name, properties)| field(name, properties))
        .collect()
}

fn field(name: &str, properties: &Value) -> Field {
    let shape = shape(properties);
    let choices = match &shape {
        Shape::List(_) => &properties["elements"]["one_of"],
        _ => &properties["one_of"],
    };
    let is_auto =
        properties["auto"] == true && (properties["uuid"] == true || properties["timestamp"] == true);
    Field {
        name: name.to_owned(),
        description: properties["description"].as_str().unwrap_or_default().to_owned(),
        is_required: properties["required"] == true,
        is_auto,
        is_generated: properties["auto"] == true && !is_auto,
        is_secret: properties["encrypted"] == true
            || has_secret(&properties["elements"])
            || has_secret(&properties["values"]),
        default: properties["default"].clone(),
        choices: choices.as_array().cloned().unwrap_or_default(),
        shape,
    }
}

/// Lists and maps are shown as one value, so a secret part hides all of it.
fn has_secret(schema: &Value) -> bool {
    match schema {
        Value::Object(members) => schema["encrypted"] == true || members.values().any(has_secret),
        Value::Array(parts) => parts.iter().any(has_secret),
        _ => false,
    }
}

fn shape(properties: &Value) -> Shape {
    match properties["type"].as_str().unwrap_or_default() {
        "string" => Shape::Text,
        "integer" => Shape::Integer,
        "number" => Shape::Number,
        "boolean" => Shape::Boolean,
        "foreign" => Shape::Foreign(properties["reference"].as_str().unwrap_or_default().to_owned()),
        "record" => Shape::Record(read_fields(properties)),
        "array" | "set" => match shape(&properties["elements"]) {
            element @ (Shape::Text | Shape::Integer | Shape::Number) => Shape::List(Box::new(element)),
            _ => Shape::Json,
        },
        _ => Shape::Json,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_api::{ExampleApi, json_response};
    use futures_util::FutureExt as _;
    use http::Request;
    use serde_json::json;

    #[test]
    fn entities_are_found_among_the_endpoints() {
        let endpoints = json!({"data": [
            "/", "/basic-auths", "/basic-auths/{basicauth_credentials}", "/cache/{key}", "/tags/{tags}", "/troop/nodes/{id}",
            "/consumers/{consumers}/basic-auth/{basicauth_credentials}", "/services/{services}",
            "/upstreams/{upstreams}/targets/{targets}/healthy"
        ]});
        let kinds = Kinds::of(&endpoints);
        let paths: Vec<&str> = kinds.all.iter().map(|kind| kind.path.as_str()).collect();
        assert_eq!(paths, ["basic-auths", "services"]);
        assert_eq!(
            kinds.by_schema("basicauth_credentials").unwrap().title(),
            "Passwords"
        );
        let below: Vec<&str> = kinds.below("consumers").map(|kind| kind.path.as_str()).collect();
        assert_eq!(below, ["basic-auth"]);
    }

    #[test]
    fn an_entity_of_a_plugin_may_have_any_name() {
        let service = ExampleApi::new(|request| match request.uri().path() {
            "/endpoints" => json_response(
                200,
                &json!({"data": [
                    "/quotas/{id}", "/quotas/{id}/windows/{window}", "/services/{services}",
                    "/services/{services}/staff/{staff}", "/staff/{staff}",
                ]}),
            ),
            "/schemas/staff" => json_response(200, &json!({"fields": []})),
            _ => json_response(404, &json!({"message": "No entity of this name"})),
        });
        let (browser, ()) = Request::new(()).into_parts();
        let api = AdminApi::new(service, &browser, None);
        let kinds = Kinds::read(&api).now_or_never().unwrap().unwrap();
        let paths: Vec<&str> = kinds.all.iter().map(|kind| kind.path.as_str()).collect();
        assert_eq!(paths, ["services", "staff"]);
        let below: Vec<&str> = kinds
            .nested
            .iter()
            .map(|nested| nested.kind.path.as_str())
            .collect();
        assert_eq!(below, ["staff"]);
    }

    #[test]
    fn a_field_has_the_shape_of_its_type() {
        let document = json!({"fields": [
            {"id": {"type": "string", "uuid": true, "auto": true}},
            {"paths": {"type": "set", "elements": {"type": "string"}}},
            {"headers": {"type": "map"}},
            {"service": {"type": "foreign", "reference": "services"}},
            {"key": {"type": "string", "auto": true}},
            {"consumer": {"type": "foreign", "reference": "consumers", "eq": null}},
            {"config": {"type": "record", "required": true, "fields": [{"key": {"type": "string", "encrypted": true}}]}},
        ]});
        let fields = read_fields(&document);
        let names: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
        assert_eq!(names, ["id", "paths", "headers", "service", "key", "config"]);
        assert!(fields[0].is_auto && !fields[0].is_generated);
        assert!(!fields[4].is_auto && fields[4].is_generated);
        assert_eq!(fields[1].shape, Shape::List(Box::new(Shape::Text)));
        assert_eq!(fields[2].shape, Shape::Json);
        assert_eq!(fields[3].shape, Shape::Foreign("services".into()));
        let Shape::Record(config) = &fields[5].shape else {
            panic!("{:?}", fields[5].shape)
        };
        assert!(config[0].is_secret);
    }

    #[test]
    fn only_lists_in_the_configuration_become_scripts() {
        let mut fields = read_fields(&json!({"fields": [
            {"protocols": {"type": "set", "elements": {"type": "string"}}},
            {"config": {"type": "record", "fields": [
                {"access": {"type": "array", "elements": {"type": "string"}}}, {"name": {"type": "string"}},
            ]}},
        ]}));
        lists_to_scripts(&mut fields);
        assert_eq!(fields[0].shape, Shape::List(Box::new(Shape::Text)));
        let Shape::Record(config) = &fields[1].shape else {
            panic!("{:?}", fields[1].shape)
        };
        assert_eq!(
            (&config[0].shape, &config[1].shape),
            (&Shape::Scripts, &Shape::Text)
        );
    }
}
