//! Parameters are texts. Their schema says which of them are meant as numbers, booleans, lists or objects.

use serde_json::{Number, Value};

/// Schemas that are looked at for one value. References may form a circle.
const SCHEMAS_MAX: usize = 64;

/// The schemas that may apply to one value.
pub(super) struct ValueTypes<'a> {
    root: &'a Value,
    schemas: Vec<&'a Value>,
}

impl<'a> ValueTypes<'a> {
    pub fn of(root: &'a Value) -> Self {
        ValueTypes::with(root, vec![root])
    }

    /// With all that these refer to or consist of.
    fn with(root: &'a Value, mut schemas: Vec<&'a Value>) -> Self {
        for at in 0..SCHEMAS_MAX {
            let Some(&schema) = schemas.get(at) else { break };
            let reference = schema["$ref"].as_str();
            schemas.extend(reference.and_then(|reference| root.pointer(reference.strip_prefix('#')?)));
            let lists = ["allOf", "anyOf", "oneOf"].into_iter();
            schemas.extend(lists.filter_map(|keyword| schema[keyword].as_array()).flatten());
        }
        schemas.truncate(SCHEMAS_MAX);
        ValueTypes { root, schemas }
    }

    /// Whether a schema names this type.
    pub fn has(&self, kind: &str) -> bool {
        self.schemas.iter().any(|schema| match &schema["type"] {
            Value::Array(kinds) => kinds.iter().any(|own| own == kind),
            own => own == kind,
        })
    }

    pub fn element(&self, at: usize) -> Self {
        let items = self.schemas.iter().copied().map(|schema| match &schema["items"] {
            Value::Array(items) => items.get(at).unwrap_or(&schema["additionalItems"]),
            items => items,
        });
        ValueTypes::with(self.root, items.collect())
    }

    pub fn member(&self, name: &str) -> Self {
        let member = |schema: &'a Value| {
            schema["properties"]
                .get(name)
                .unwrap_or(&schema["additionalProperties"])
        };
        ValueTypes::with(self.root, self.schemas.iter().copied().map(member).collect())
    }

    pub fn names_member(&self, name: &str) -> bool {
        self.schemas
            .iter()
            .any(|schema| schema["properties"].get(name).is_some())
    }

    /// A text that is no value of the types stays a text, which the schema then refuses.
    pub fn value(&self, text: &str) -> Value {
        let value = match text {
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            _ => match text.parse::<Number>() {
                Ok(number) => number.into(),
                Err(_) => return text.into(),
            },
        };
        let is_meant = match value {
            Value::Bool(_) => self.has("boolean"),
            _ => self.has("integer") || self.has("number"),
        };
        let mut enums = self.schemas.iter().filter_map(|schema| schema["enum"].as_array());
        if is_meant || enums.any(|listed| listed.contains(&value)) {
            value
        } else {
            text.into()
        }
    }
}
