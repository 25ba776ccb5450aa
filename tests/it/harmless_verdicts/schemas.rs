//! The entities and plugins of a node with all their fields, as its OpenAPI document describes them.

use serde_json::Value;
use std::collections::BTreeMap;
use troop_tests::node::Node;

/// The step of a field's path that stands for an item of a list, or for a value of a map.
pub const ITEM: &str = "[]";

pub struct Schemas {
    pub entities: BTreeMap<String, Entity>,
    /// The schema of each plugin's `config`.
    pub plugins: BTreeMap<String, Value>,
}

pub struct Entity {
    /// The path to which a new entity is posted. The path of targets has the placeholder `{upstreams}`.
    pub collection: String,
    pub schema: Value,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Shape {
    Record,
    /// A record that names another entity.
    Reference,
    List,
    Map,
    Boolean,
    Integer,
    Number,
    Text,
}

impl Schemas {
    pub fn read(node: &Node) -> Self {
        let document = node.admin().get("/openapi.json").expecting(200).json();
        let all = &document["components"]["schemas"];
        let mut entities: BTreeMap<String, Entity> = BTreeMap::new();
        for (path, operations) in members(&document["paths"]) {
            let body = &operations["post"]["requestBody"]["content"]["application/json"]["schema"];
            let reference = body["$ref"].as_str().or(body["allOf"][0]["$ref"].as_str());
            let Some(name) = reference.and_then(|text| text.rsplit('/').next()?.strip_suffix(".new")) else {
                continue;
            };
            if entities
                .get(name)
                .is_some_and(|known| known.collection.len() <= path.len())
            {
                continue;
            }
            let mut schema = all[format!("{name}.new")].clone();
            let required = [&schema["required"], &body["allOf"][1]["required"]];
            schema["required"] = required.into_iter().flat_map(items).cloned().collect();
            let collection = path.clone();
            entities.insert(name.to_owned(), Entity { collection, schema });
        }
        let plugins = members(all).filter_map(|(name, schema)| {
            let name = name.strip_prefix("plugins.")?.strip_suffix(".config.new")?;
            Some((name.to_owned(), schema.clone()))
        });
        Schemas {
            entities,
            plugins: plugins.collect(),
        }
    }

    /// `scope` has the fields that give a plugin its scope, such as `route`.
    pub fn supports(&self, plugin: &str, scope: &Value) -> bool {
        let variants = items(&self.entities["plugins"].schema["oneOf"]).map(|variant| &variant["properties"]);
        let mut own = variants.filter(|variant| variant["name"]["const"] == plugin);
        own.all(|variant| members(scope).all(|(field, _)| variant[field]["type"] != "null"))
    }
}

/// Returns the path of every writable field of a record, including nested records and their fields.
pub fn fields(schema: &Value) -> Vec<Vec<String>> {
    let below = |step: &str, child: &Value| {
        let nested = fields(child).into_iter();
        Vec::from_iter(nested.map(|path| [vec![step.to_owned()], path].concat()))
    };
    match shape(schema) {
        Shape::Record => members(&schema["properties"])
            .filter(|(name, child)| *name != "id" && child["readOnly"] != true)
            .flat_map(|(name, child)| [vec![vec![name.clone()]], below(name, child)].concat())
            .collect(),
        Shape::List | Shape::Map => below(ITEM, child(schema, ITEM)),
        _ => Vec::new(),
    }
}

pub fn child<'s>(schema: &'s Value, step: &str) -> &'s Value {
    match shape(schema) {
        Shape::List => &schema["items"],
        Shape::Map => &schema["additionalProperties"],
        _ => &schema["properties"][step],
    }
}

pub fn shape(schema: &Value) -> Shape {
    let is = |name: &str| schema["type"] == name || items(&schema["type"]).any(|one| one == name);
    if schema["minProperties"] == 1 && schema["properties"]["id"].is_object() {
        Shape::Reference
    } else if schema["properties"].is_object() {
        Shape::Record
    } else if is("object") {
        Shape::Map
    } else if is("array") {
        Shape::List
    } else if is("boolean") {
        Shape::Boolean
    } else if is("integer") {
        Shape::Integer
    } else if is("number") {
        Shape::Number
    } else {
        Shape::Text
    }
}

pub fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
