//! Walks a record by its schema, and finds or replaces the values that are hidden.

use crate::{
    entity::Entity,
    field::{Field, Kind},
    layers::Layers,
    masking_rule::{MASK, Masking},
    record::{Record, is_empty, value_at},
    registry::Registry,
    rule::Rule,
    secret_texts,
    vault_reference::is_vault_reference,
};
use serde_json::Value;

/// A shorter secret protects nothing, and occurs in messages by chance. Kong: its messages have the value, and clients that
/// compare messages use such short values.
pub(super) const SECRET_MIN_BYTES: usize = 5;

impl Field {
    /// Kong's `encrypted`: the whole value is hidden, whatever its type.
    pub fn secret(mut self) -> Self {
        self.secret = true;
        self
    }

    /// Says what is hidden, where that cannot be derived.
    pub fn masked(mut self, masking: Masking) -> Self {
        self.masking = masking;
        self
    }

    /// Whether asterisks pass its rules, so that an export without secrets can be compared with the cluster. They are
    /// refused before they are stored ([`Registry::mask_sent_back`]).
    pub(crate) fn accepts_mask(&self) -> bool {
        let masking = self.masking_below(Masking::Derived);
        matches!(
            masking,
            Masking::Whole | Masking::HeaderValue | Masking::Condition
        )
    }

    fn masking_by_name(&self, name: &str) -> Masking {
        match &self.kind {
            _ if secret_texts::names_a_secret(name) => Masking::Whole,
            Kind::Map(..) if secret_texts::names_headers(name) => Masking::Whole,
            Kind::Array(_) | Kind::Set(_) if secret_texts::names_headers(name) => Masking::AfterName,
            // Asterisks in the place of a name would make two records the same.
            _ if self.unique => Masking::Never,
            _ if secret_texts::names_a_url(name) => Masking::Url,
            _ => Masking::Derived,
        }
    }

    /// `outer` follows from its name, or from the list or map that it is in.
    fn masking_below(&self, outer: Masking) -> Masking {
        let is_choice = || self.rules.iter().any(|rule| matches!(rule, Rule::OneOf(_)));
        match self.masking {
            Masking::Derived if self.referenceable => Masking::Whole,
            Masking::Derived if is_choice() => Masking::Never,
            Masking::Derived => outer,
            own => own,
        }
    }
}

impl Registry {
    /// Replaces secrets by asterisks.
    pub fn redacted(&self, entity: &Entity, mut record: Record) -> Record {
        each_hidden(entity, &mut record, &mut |_, value, shown| *value = shown.into());
        record
    }

    /// The same for the response to a write. A secret that was generated because `sent` lacks it stays, since this
    /// response is the client's only way to learn it.
    pub fn redacted_except_generated(&self, entity: &Entity, mut record: Record, sent: &Record) -> Record {
        each_hidden(entity, &mut record, &mut |place, value, shown| {
            if !(place.is_generated && is_empty(value_at(sent, place.path))) {
                *value = shown.into();
            }
        });
        record
    }

    /// The path of a field that has asterisks in the place of a secret, unless the stored record has the same.
    pub fn mask_sent_back(
        &self,
        entity: &Entity,
        record: &Record,
        stored: Option<&Record>,
    ) -> Option<String> {
        let stored = stored.map(|stored| hidden(entity, stored)).unwrap_or_default();
        let mut masks = hidden(entity, record).into_iter().filter(Hidden::is_mask);
        let refused = masks.find(|mask| {
            let mut there = stored.iter().filter(|old| old.path == mask.path);
            let is_old = there.clone().any(|old| old.value == mask.value);
            !is_old && (mask.masking != Masking::AfterNameInBody || there.any(|old| old.shown == mask.shown))
        });
        refused.map(|mask| mask.path)
    }
}

impl Entity {
    /// Whether a field that identifies a record is a secret, as an API key is.
    pub fn is_secret_key(&self, name: &str) -> bool {
        let is_hidden = |field: &Field| {
            field.secret || field.masking_below(field.masking_by_name(name)) == Masking::Whole
        };
        self.run_time_key() == Some(name) || self.field(name).is_some_and(is_hidden)
    }

    /// The value of such a field, as an error about a duplicate quotes it.
    pub fn quoted_key(&self, name: &str, value: &Value) -> Value {
        let is_long = value.as_str().is_some_and(|text| text.len() >= SECRET_MIN_BYTES);
        match is_long && self.is_secret_key(name) {
            true => MASK.into(),
            false => value.clone(),
        }
    }

    /// The lookup field of an entity that nodes create at run time, such as a session. Its value is a credential.
    fn run_time_key(&self) -> Option<&'static str> {
        self.nested_key().filter(|_| self.is_made_at_run_time())
    }
}

/// A value that is not shown as it is.
struct Hidden {
    /// Without positions in lists.
    path: String,
    masking: Masking,
    value: Value,
    shown: String,
}

impl Hidden {
    fn is_mask(&self) -> bool {
        match &self.value {
            // One of several parts of a URL may be left.
            Value::String(text)
                if matches!(
                    self.masking,
                    Masking::Derived | Masking::Url | Masking::Expression
                ) =>
            {
                text.contains(MASK)
            }
            Value::String(text) => *text == self.shown,
            other => other.to_string().contains(&format!("\"{MASK}\"")),
        }
    }
}

fn hidden(entity: &Entity, record: &Record) -> Vec<Hidden> {
    let mut found = Vec::new();
    each_hidden(entity, &mut record.clone(), &mut |place, value, shown| {
        found.push(Hidden {
            path: place.path.to_owned(),
            masking: place.masking,
            value: value.take(),
            shown,
        });
    });
    found
}

/// Where a hidden value is, and why it is hidden.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    /// Without positions in lists.
    path: &'a str,
    pub masking: Masking,
    /// The key of the map that the value is in, or the field `name` beside the value.
    pub name: &'a str,
    /// Whether the field gets a random value if a client sends none.
    is_generated: bool,
}

/// Gets the place of a hidden value, the value, and what is shown instead.
pub(super) type Visit<'a> = &'a mut dyn FnMut(Place<'_>, &mut Value, String);

fn each_hidden(entity: &Entity, record: &mut Record, visit: Visit<'_>) {
    let mut walk = Walk::new("", visit);
    walk.record(entity.layers(record), record);
    if let Some(key) = entity.run_time_key()
        && let Some(value) = record.get_mut(key).filter(|value| !value.is_null())
    {
        walk.enter(key);
        walk.hide_whole(entity.field(key), value);
    }
}

pub(super) fn redact(layers: Layers<'_>, record: &mut Record) {
    Walk::new("", &mut |_, value, shown| *value = shown.into()).record(layers, record);
}

pub(super) struct Walk<'a> {
    path: String,
    visit: Visit<'a>,
}

impl<'a> Walk<'a> {
    pub fn new(path: &str, visit: Visit<'a>) -> Self {
        Walk {
            path: path.to_owned(),
            visit,
        }
    }

    pub fn record(&mut self, layers: Layers<'_>, record: &mut Record) {
        let is_nested = !self.path.is_empty();
        let beside = record.get("name").and_then(Value::as_str).filter(|_| is_nested);
        let beside = beside.unwrap_or_default().to_owned();
        for (name, value) in record.iter_mut().filter(|(_, value)| !value.is_null()) {
            let outer = self.enter(name);
            match field_of(layers, name) {
                Some((name, field)) => self.value(field, field.masking_by_name(name), &beside, value),
                // The schema of its plugin has changed, and nothing says any more what it is.
                None if is_nested => self.hide_whole(None, value),
                None => {}
            }
            self.path.truncate(outer);
        }
    }

    fn value(&mut self, field: &Field, outer: Masking, name: &str, value: &mut Value) {
        if field.secret && !value.is_null() {
            return self.hide_whole(Some(field), value);
        }
        if field.referenceable && is_vault_reference(value) {
            return;
        }
        let masking = field.masking_below(outer);
        match (&field.kind, value) {
            (Kind::Array(elements) | Kind::Set(elements), Value::Array(list)) => {
                list.iter_mut()
                    .for_each(|one| self.value(elements, masking, name, one));
            }
            (Kind::Map(_, values), Value::Object(map)) => {
                for (key, one) in map {
                    let outer = self.enter(key);
                    let is_secret = secret_texts::names_a_credential(key);
                    self.value(values, if is_secret { Masking::Whole } else { masking }, key, one);
                    self.path.truncate(outer);
                }
            }
            (Kind::Record(shape), Value::Object(inner)) => self.record(Layers::plain(shape), inner),
            (_, value) if may_hold_misplaced_secret(field, masking, value) => self.hide_whole(None, value),
            (_, value) => {
                let masking = match masking {
                    // Asterisks pass the rules of a condition, so they must be refused under every name.
                    Masking::Condition if secret_texts::names_a_credential(name) || *value == MASK => {
                        Masking::Whole
                    }
                    Masking::Condition => Masking::Derived,
                    other => other,
                };
                if let Some(shown) = value.as_str().and_then(|text| secret_texts::shown(text, masking)) {
                    let place = Place {
                        path: &self.path,
                        masking,
                        name,
                        is_generated: field.auto.is_some(),
                    };
                    (self.visit)(place, value, shown);
                }
            }
        }
    }

    fn hide_whole(&mut self, field: Option<&Field>, value: &mut Value) {
        let place = Place {
            path: &self.path,
            masking: Masking::Whole,
            name: "",
            is_generated: field.is_some_and(|field| field.auto.is_some()),
        };
        (self.visit)(place, value, MASK.to_owned());
    }

    /// Adds a name to the path. Returns its length before.
    fn enter(&mut self, name: &str) -> usize {
        let outer = self.path.len();
        if outer > 0 {
            self.path.push('.');
        }
        self.path.push_str(name);
        outer
    }
}

/// Whether a value has another type than its field, so that the schema cannot tell which part of it is secret. Such a
/// value is refused, and an error may show it.
fn may_hold_misplaced_secret(field: &Field, masking: Masking, value: &Value) -> bool {
    let is_public = matches!(masking, Masking::Derived | Masking::Never | Masking::Url);
    match &field.kind {
        _ if is_empty(value) => false,
        Kind::Record(_) | Kind::Map(..) => true,
        Kind::String | Kind::Array(_) | Kind::Set(_) => !is_public && !value.is_string(),
        _ => false,
    }
}

/// The field of a member, with its name. A deprecated name stands for the field that replaces it.
fn field_of<'a>(layers: Layers<'a>, name: &'a str) -> Option<(&'a str, &'a Field)> {
    if let Some(field) = layers.field(name) {
        return Some((name, field));
    }
    let shorthand = layers.shorthands().find(|shorthand| shorthand.name == name)?;
    let replacement = shorthand
        .new_path()
        .and_then(|path| Some((path.rsplit('.').next()?, layers.field_at(path)?)));
    replacement.or(Some((name, &shorthand.field)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PluginSchema;
    use serde_json::json;

    /// A plugin whose author marked little.
    fn registry() -> Registry {
        let text = Field::string;
        let fields = vec![
            ("greeting", text()),
            ("apiKey", text()),
            ("license", text().referenceable()),
            ("region", text().referenceable().masked(Masking::Never)),
            ("script", text().starts_with("return").masked(Masking::Whole)),
            ("client_auth", Field::array(text().one_of(["basic"]))),
            ("headers", Field::array(text())),
            ("options", Field::map(text(), text())),
            ("store", Field::record(vec![("login", text().secret())])),
        ];
        let plugin = PluginSchema::new("p", fields).old_name("login", text(), "store.login");
        Registry::new(vec![plugin]).unwrap()
    }

    fn plugin(config: &Value) -> Record {
        Record::from_iter([
            ("name".to_owned(), json!("p")),
            ("config".to_owned(), config.clone()),
        ])
    }

    #[test]
    fn what_can_be_a_secret_is_hidden_and_cannot_be_sent_back() {
        let registry = registry();
        let entity = registry.entity("plugins").unwrap();
        for (name, value, shown) in [
            ("greeting", json!("hello"), None),
            ("greeting", json!("redis://:p@h"), Some(json!("redis://******@h"))),
            ("apiKey", json!("k"), Some(json!(MASK))),
            ("license", json!("l"), Some(json!(MASK))),
            ("license", json!("{vault://env/l}"), None),
            ("region", json!("r"), None),
            ("script", json!("return 1"), Some(json!(MASK))),
            ("client_auth", json!(["basic"]), None),
            ("headers", json!(["a:b", "c"]), Some(json!(["a:******", "c"]))),
            (
                "options",
                json!({ "a": "b", "X-Token": "t" }),
                Some(json!({ "a": "b", "X-Token": MASK })),
            ),
            ("login", json!("l"), Some(json!(MASK))),
            ("removed", json!(["r"]), Some(json!(MASK))),
            ("store", json!(["misplaced"]), Some(json!(MASK))),
            (
                "headers",
                json!(["a b", "c=d", "e, f"]),
                Some(json!(["a ******", "c=******", "e, f"])),
            ),
            (
                "headers",
                json!(["Authorization Basic a:b"]),
                Some(json!(["Authorization ******"])),
            ),
        ] {
            let stored = plugin(&json!({ name: value }));
            let redacted = registry.redacted(entity, stored.clone());
            assert_eq!(
                &redacted["config"][name],
                shown.as_ref().unwrap_or(&value),
                "{name}"
            );
            assert_eq!(registry.redacted(entity, redacted.clone()), redacted, "{name}");
            let refused = registry.mask_sent_back(entity, &redacted, Some(&stored));
            assert_eq!(refused.is_some(), shown.is_some(), "{name}");
            assert_eq!(registry.mask_sent_back(entity, &stored, None), None, "{name}");
            assert_eq!(
                registry.mask_sent_back(entity, &redacted, Some(&redacted)),
                None,
                "{name}"
            );
        }
    }

    #[test]
    fn asterisks_pass_the_rules_of_hidden_fields_only() {
        let ruled = || Field::string().starts_with("return");
        for (field, is_valid) in [
            (ruled().masked(Masking::Whole), true),
            (ruled().referenceable(), true),
            (ruled().referenceable().masked(Masking::Never), false),
            (ruled(), false),
        ] {
            assert_eq!(registry().validate_value(&field, &json!(MASK)).is_ok(), is_valid);
        }
    }
}
