//! The types and defaults of an entity's fields, read from a document of `/schemas`. The node's document is used, because
//! a node may have fields and plugins that this binary does not know.

use serde_json::Value;

#[derive(Debug)]
pub(crate) struct FieldSchema {
    pub(crate) kind: Kind,
    pub(crate) default: Value,
    pub(crate) is_required: bool,
    /// Whether the field is a deprecated alias of another field. A node returns the value under both names.
    pub(crate) is_deprecated: bool,
    /// The length of the unit in milliseconds, if the field is a time. Kong's schemas state a unit only in the description.
    pub(crate) unit_ms: Option<u64>,
}

#[derive(Debug)]
pub(crate) enum Kind {
    Text,
    Number,
    Boolean,
    /// An array or a set, with the schema of its elements.
    List(Box<FieldSchema>),
    /// A map, with the schema of its values.
    Map(Box<FieldSchema>),
    Record(Vec<(String, FieldSchema)>),
    /// A foreign key, with the name of the entity type that it refers to.
    Foreign(String),
    Json,
    /// The node's schema does not describe the field. Its value is sent as the user typed it, and the node validates
    /// it.
    Unknown,
}

static UNKNOWN: FieldSchema = FieldSchema {
    kind: Kind::Unknown,
    default: Value::Null,
    is_required: false,
    is_deprecated: false,
    unit_ms: None,
};

impl FieldSchema {
    /// Parses the `/schemas` JSON of an entity, or the part of it that describes one field.
    pub(crate) fn parse(document: &Value) -> Self {
        let inner = |member: &str| Box::new(FieldSchema::parse(&document[member]));
        let kind = match document["type"].as_str() {
            Some("string") => Kind::Text,
            Some("number" | "integer") => Kind::Number,
            Some("boolean") => Kind::Boolean,
            Some("array" | "set") => Kind::List(inner("elements")),
            Some("map") => Kind::Map(inner("values")),
            Some("foreign") => Kind::Foreign(document["reference"].as_str().unwrap_or_default().to_owned()),
            Some("json") => Kind::Json,
            _ if document["fields"].is_array() => {
                let fields = members(&document["fields"], false);
                Kind::Record(
                    fields
                        .chain(members(&document["shorthand_fields"], true))
                        .collect(),
                )
            }
            _ => Kind::Unknown,
        };
        FieldSchema {
            kind,
            default: document["default"].clone(),
            is_required: document["required"] == true,
            is_deprecated: false,
            unit_ms: document["description"].as_str().and_then(unit_ms),
        }
    }

    /// Returns the subfields if this field is a record, and an empty slice otherwise.
    pub(crate) fn fields(&self) -> &[(String, FieldSchema)] {
        match &self.kind {
            Kind::Record(fields) => fields,
            _ => &[],
        }
    }

    pub(crate) fn has_field(&self, name: &str) -> bool {
        self.fields().iter().any(|(field_name, _)| field_name == name)
    }

    /// The schema of a record's field, or of a map's value.
    pub(crate) fn member(&self, name: &str) -> &FieldSchema {
        if let Kind::Map(values) = &self.kind {
            return values;
        }
        let found = self.fields().iter().find(|(field_name, _)| field_name == name);
        found.map_or(&UNKNOWN, |(_, field)| field)
    }

    pub(crate) fn element(&self) -> &FieldSchema {
        match &self.kind {
            Kind::List(elements) => elements,
            _ => &UNKNOWN,
        }
    }

    pub(crate) fn is_scalar(&self) -> bool {
        matches!(self.kind, Kind::Text | Kind::Number | Kind::Boolean)
    }

    /// Removes the values that a node repeats under deprecated names.
    pub(crate) fn drop_deprecated(&self, value: &mut Value) {
        if let (Kind::Record(_), Value::Object(members)) = (&self.kind, value) {
            members.retain(|name, _| !self.member(name).is_deprecated);
            for (name, member) in members {
                self.member(name).drop_deprecated(member);
            }
        }
    }
}

/// Parses the field list of a schema. Kong: the list is an array of objects, each with a single key, the field name.
fn members(fields: &Value, is_deprecated: bool) -> impl Iterator<Item = (String, FieldSchema)> {
    let fields = fields.as_array().into_iter().flatten();
    fields
        .filter_map(Value::as_object)
        .flatten()
        .map(move |(name, document)| {
            let field = FieldSchema {
                is_deprecated,
                ..FieldSchema::parse(document)
            };
            (name.clone(), field)
        })
}

/// Returns the unit of time that a description names, unless it names several.
fn unit_ms(description: &str) -> Option<u64> {
    let text = format!(
        " {} ",
        description
            .to_ascii_lowercase()
            .replace([',', '.', ';', ':', '(', ')'], " ")
    );
    let units = [
        ("ms", 1),
        ("milliseconds", 1),
        ("seconds", 1_000),
        ("minutes", 60_000),
        ("days", 86_400_000),
    ];
    let is_named = |unit: &str| {
        text.starts_with(&format!(" {unit} "))
            || ["in", "of", "many"]
                .iter()
                .any(|word| text.contains(&format!(" {word} {unit} ")))
    };
    let mut named = units
        .into_iter()
        .filter(|(unit, _)| is_named(unit))
        .map(|(_, length)| length);
    let first = named.next()?;
    named.all(|other| other == first).then_some(first)
}
