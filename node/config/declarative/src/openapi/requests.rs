//! The parameters and bodies of operations, with their schemas as plain JSON Schema. Each schema gets a copy of those
//! that it refers to; a document for which these copies exceed a limit is refused.

use super::spec::{Operation, Spec, elements, members};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use troop_schema::Record;

/// Of all parameters and schemas of a document. The copies grow with the square of its size, and each node compiles them.
const COPIES_MAX_BYTES: usize = 8 << 20;

/// OpenAPI describes these elsewhere, and says that parameters of their names are ignored.
const OWN_HEADERS: [&str; 3] = ["accept", "authorization", "content-type"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Draft {
    V4,
    V202012,
}

impl Draft {
    /// As the `version` of `request-validator`.
    pub fn name(self) -> &'static str {
        match self {
            Draft::V4 => "draft4",
            Draft::V202012 => "draft202012",
        }
    }
}

pub struct Body {
    pub is_required: bool,
    /// Media types, those with wildcards last. Those that can be JSON have a schema of [`Draft::V202012`].
    pub types: Vec<(String, Option<String>)>,
}

pub struct Requests<'s> {
    spec: &'s Spec,
    copied_bytes: usize,
}

impl<'s> Requests<'s> {
    pub fn of(spec: &'s Spec) -> Self {
        Requests {
            spec,
            copied_bytes: 0,
        }
    }

    /// In the form of `parameter_schema`, but also with `in: cookie`, and `style: json` for a `content` in JSON.
    pub fn parameters(&mut self, operation: &Operation<'s>, draft: Draft) -> Result<Vec<Value>, String> {
        let mut all = BTreeMap::new();
        let [_, item, own] = operation.levels;
        for given in elements(&item["parameters"]).chain(elements(&own["parameters"])) {
            let given = self.spec.resolve(given)?;
            let Some(place @ ("query" | "header" | "path" | "cookie")) = given["in"].as_str() else {
                return Err(
                    "a parameter must be `in` query, header, path or cookie; a body is a `requestBody`"
                        .to_owned(),
                );
            };
            let name = given["name"].as_str().ok_or("a parameter has no `name`")?;
            let name = if place == "header" {
                name.to_ascii_lowercase()
            } else {
                name.to_owned()
            };
            let mut parameter = json!({"in": place, "name": name, "required": false});
            let is_ignored = (place == "header" && OWN_HEADERS.contains(&name.as_str()))
                || (place == "path" && operation.template.group(&name).is_none());
            if !is_ignored {
                let (style, schema) = match members(&given["content"]).find(|(kind, _)| may_be_json(kind)) {
                    Some((_, media)) => (json!("json"), &media["schema"]),
                    None => (given["style"].clone(), &given["schema"]),
                };
                parameter["required"] = (given["required"] == true).into();
                parameter["style"] = style;
                parameter["explode"] = given["explode"].clone();
                parameter["schema"] = self.standalone(schema, draft)?.into();
            }
            self.count(parameter.to_string().len())?;
            all.insert((place, name), parameter);
        }
        Ok(all.into_values().collect())
    }

    pub fn body(&mut self, operation: &Operation<'s>) -> Result<Option<Body>, String> {
        let given = self.spec.resolve(&operation.levels[2]["requestBody"])?;
        let mut types = Vec::new();
        for (kind, media) in members(&given["content"]) {
            let schema = may_be_json(kind).then(|| self.standalone(&media["schema"], Draft::V202012));
            let schema = schema.transpose()?;
            self.count(kind.len() + schema.as_ref().map_or(0, String::len))?;
            types.push((kind.clone(), schema));
        }
        types.sort_by_key(|(kind, _)| kind.matches('*').count());
        let is_required = given["required"] == true;
        Ok((!types.is_empty()).then_some(Body { is_required, types }))
    }

    fn count(&mut self, bytes: usize) -> Result<(), String> {
        self.copied_bytes += bytes;
        if self.copied_bytes > COPIES_MAX_BYTES {
            return Err(too_large());
        }
        Ok(())
    }

    fn standalone(&self, schema: &'s Value, draft: Draft) -> Result<String, String> {
        let mut copier = Copier {
            spec: self.spec,
            draft,
            numbers: HashMap::new(),
            pending: Vec::new(),
        };
        let mut schema = copier.schema(schema);
        let mut bytes = 0;
        while let Some((name, reference)) = copier.pending.pop() {
            let target = self.spec.target(reference)?;
            self.spec.resolve(target)?; // refuses a circle of nothing but references
            let copy = copier.schema(target);
            bytes += copy.to_string().len();
            if bytes > COPIES_MAX_BYTES {
                return Err(too_large());
            }
            schema["definitions"][name] = copy;
        }
        Ok(schema.to_string())
    }
}

fn too_large() -> String {
    format!("the schemas of all requests have more than {COPIES_MAX_BYTES} bytes; split the document")
}

fn may_be_json(media_type: &str) -> bool {
    media_type.contains('*') || media_type.to_ascii_lowercase().contains("json")
}

struct Copier<'s> {
    spec: &'s Spec,
    draft: Draft,
    /// Of the references that were seen; they make the names of the copies unique.
    numbers: HashMap<&'s str, usize>,
    /// References whose targets are yet to be copied, after the name of the copy.
    pending: Vec<(String, &'s str)>,
}

impl<'s> Copier<'s> {
    /// What is no schema stays as it is, for the validator to refuse.
    fn schema(&mut self, given: &'s Value) -> Value {
        if !given.is_object() && !given.is_null() {
            return given.clone();
        }
        let is_only_reference = given.get("$ref").is_some() && self.spec.version() != "3.1";
        let mut copy = Record::new();
        for (keyword, value) in members(given) {
            let value = match (keyword.as_str(), value) {
                ("$ref", Value::String(reference)) => self.reference(reference),
                _ if is_only_reference => continue,
                ("$id" | "id" | "$schema" | "$defs" | "definitions" | "title" | "description", _) => continue,
                ("default" | "example" | "examples", _) => continue,
                ("properties" | "patternProperties" | "dependentSchemas", Value::Object(named)) => named
                    .iter()
                    .map(|(name, own)| (name.clone(), self.schema(own)))
                    .collect(),
                ("allOf" | "anyOf" | "oneOf" | "prefixItems", Value::Array(list)) => {
                    list.iter().map(|own| self.schema(own)).collect()
                }
                ("items" | "contains" | "not" | "if" | "then" | "else" | "propertyNames", _)
                | ("additionalProperties" | "unevaluatedProperties" | "unevaluatedItems", _) => {
                    self.schema(value)
                }
                ("required", Value::Array(names)) => names
                    .iter()
                    .filter(|name| !self.is_read_only(given, name))
                    .cloned()
                    .collect(),
                _ => value.clone(),
            };
            copy.insert(keyword.clone(), value);
        }
        self.adapt(&mut copy);
        // Also in 3.1, which has dropped the keyword: documents keep it.
        match given["nullable"] == true {
            true => or_null(copy.into()),
            false => copy.into(),
        }
    }

    fn reference(&mut self, reference: &'s str) -> Value {
        let next = self.numbers.len();
        let number = *self.numbers.entry(reference).or_insert(next);
        let last = reference
            .rsplit(|letter: char| !letter.is_ascii_alphanumeric())
            .next();
        let name = format!("{}-{number}", last.unwrap_or_default());
        self.pending
            .extend((number == next).then(|| (name.clone(), reference)));
        format!("#/definitions/{name}").into()
    }

    /// Such a property is required only in responses.
    fn is_read_only(&self, schema: &Value, name: &Value) -> bool {
        let parts = elements(&schema["allOf"]).filter_map(|part| self.spec.resolve(part).ok());
        parts.chain([schema]).any(|part| {
            let property = &part["properties"][name.as_str().unwrap_or_default()];
            property["readOnly"] == true
                || self
                    .spec
                    .resolve(property)
                    .is_ok_and(|own| own["readOnly"] == true)
        })
    }

    /// Rewrites what the drafts say differently.
    fn adapt(&self, schema: &mut Record) {
        for (exclusive, inclusive) in [("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")] {
            let bound = match schema.remove(exclusive) {
                Some(Value::Bool(true)) => schema.remove(inclusive),
                Some(Value::Bool(false)) => None,
                bound => bound,
            };
            let Some(bound) = bound else { continue };
            match self.draft {
                Draft::V4 => schema.extend([
                    (inclusive.to_owned(), bound),
                    (exclusive.to_owned(), Value::Bool(true)),
                ]),
                Draft::V202012 => schema.extend([(exclusive.to_owned(), bound)]),
            }
        }
        if let Some(value) = schema.remove("const") {
            schema.insert("enum".to_owned(), json!([value]));
        }
        schema.retain(|keyword, value| keyword != "required" || *value != json!([]));
    }
}

/// Without `anyOf` if possible, which hides the cause of an error.
fn or_null(mut schema: Value) -> Value {
    let has = |keyword: &&str| schema.get(*keyword).is_some();
    let is_plain = !["$ref", "allOf", "anyOf", "oneOf", "enum"].iter().any(has);
    if is_plain && schema["type"].is_string() && schema["type"] != "null" {
        schema["type"] = json!([schema["type"], "null"]);
        return schema;
    }
    json!({"anyOf": [schema, {"type": "null"}]})
}
