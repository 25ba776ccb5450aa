//! Traverses a record according to its schema, and finds or masks its secret values.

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

/// Relayed text is not searched for secrets shorter than this, because they would match other words by chance. Nor does
/// the error about a duplicate key mask them. Kong: clients compare that error, and use such short keys to do so.
pub(super) const SECRET_MIN_BYTES: usize = 5;

impl Field {
    /// Marks the field as a secret, like Kong's `encrypted`. Its whole value is masked, whatever its type.
    pub fn secret(mut self) -> Self {
        self.secret = true;
        self
    }

    /// Sets explicitly which part of the field is masked, for fields where the derived default would be wrong.
    pub fn masked(mut self, masking: Masking) -> Self {
        self.masking = masking;
        self
    }

    /// Returns whether the mask (asterisks) passes this field's validation, so that an export without secrets can be
    /// compared with the cluster. The mask is still rejected before it would be stored (see
    /// [`Registry::mask_sent_back`]).
    pub(crate) fn accepts_mask(&self) -> bool {
        let masking = self.masking_below(Masking::Derived);
        matches!(
            masking,
            Masking::Whole | Masking::HeaderValue | Masking::Condition
        )
    }

    /// Returns the masking that applies to this field. `outer` is the masking of the list or map that
    /// contains it.
    fn masking_below(&self, outer: Masking) -> Masking {
        let is_choice = || self.rules.iter().any(|rule| matches!(rule, Rule::OneOf(_)));
        match self.masking {
            Masking::Derived | Masking::Url if self.referenceable => Masking::Whole,
            Masking::Derived | Masking::Url if outer == Masking::Whole && !is_choice() => outer,
            // A unique field is not masked, because that would make different records indistinguishable.
            Masking::Derived if is_choice() || self.unique => Masking::Never,
            Masking::Derived => outer,
            explicit => explicit,
        }
    }
}

impl Registry {
    /// Returns the record with its secrets replaced by asterisks.
    pub fn redacted(&self, entity: &Entity, mut record: Record) -> Record {
        each_hidden(entity, &mut record, &mut |_, value, shown| *value = shown.into());
        record
    }

    /// Masks the secrets in the response to a write, except those that were generated because the request `sent`
    /// omitted them. This response is the client's only chance to learn a generated secret.
    pub fn redacted_except_generated(&self, entity: &Entity, mut record: Record, sent: &Record) -> Record {
        each_hidden(entity, &mut record, &mut |place, value, shown| {
            if !(place.is_generated && is_empty(value_at(sent, place.path))) {
                *value = shown.into();
            }
        });
        record
    }

    /// Detects a client that sends a masked value back. Returns the path of a field that has asterisks in place of a
    /// secret, unless the stored record has that same value.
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
    /// Returns whether the identifying field `name` is itself a secret, as an API key is.
    pub fn is_secret_key(&self, name: &str) -> bool {
        let is_hidden =
            |field: &Field| field.secret || field.masking_below(Masking::Derived) == Masking::Whole;
        self.run_time_key() == Some(name) || self.field(name).is_some_and(is_hidden)
    }

    /// Returns the value of an identifying field for use in an error about a duplicate. It is masked if it is a secret.
    pub fn quoted_key(&self, name: &str, value: &Value) -> Value {
        let is_long = value.as_str().is_some_and(|text| text.len() >= SECRET_MIN_BYTES);
        match is_long && self.is_secret_key(name) {
            true => MASK.into(),
            false => value.clone(),
        }
    }

    /// Returns the lookup field if nodes create this entity at run time, as they do sessions. The value of that field
    /// is a credential.
    fn run_time_key(&self) -> Option<&'static str> {
        self.nested_key().filter(|_| self.is_made_at_run_time())
    }
}

/// A value that is fully or partly masked, together with its masked form.
struct Hidden {
    /// The dotted path of the value, without list indexes.
    path: String,
    masking: Masking,
    value: Value,
    shown: String,
}

impl Hidden {
    fn is_mask(&self) -> bool {
        match &self.value {
            // A URL or expression can have several masked parts, and the client may have replaced only some of them.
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

/// The location of a masked value in a record, and the rule that masks it.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    /// The dotted path of the value, without list indexes.
    path: &'a str,
    pub masking: Masking,
    /// The name that belongs to the value: its key in a map, or the value of its sibling field `name`.
    pub name: &'a str,
    /// Whether the field gets a random value if a client sends none.
    is_generated: bool,
}

/// A callback for each masked value. It receives the value's location, the value itself, and its masked form.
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
                Some(field) => self.value(field, Masking::Derived, &beside, value),
                // The plugin's schema has changed and does not have this field any more, so it is masked in case it is
                // a secret.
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
                    // The mask is a valid condition value, so it is treated as a secret under any header name. This
                    // makes sure that it is rejected before it is stored.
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

    /// Appends `name` to the current path. Returns the path's previous length, so that the caller can restore it.
    fn enter(&mut self, name: &str) -> usize {
        let outer = self.path.len();
        if outer > 0 {
            self.path.push('.');
        }
        self.path.push_str(name);
        outer
    }
}

/// Returns whether a value has the wrong type for its field, so that the schema cannot tell which part of it is secret.
/// Such a value fails validation, and the error message might quote it.
fn may_hold_misplaced_secret(field: &Field, masking: Masking, value: &Value) -> bool {
    let is_public = matches!(masking, Masking::Derived | Masking::Never | Masking::Url);
    match &field.kind {
        _ if is_empty(value) => false,
        Kind::Record(_) | Kind::Map(..) => true,
        Kind::String | Kind::Array(_) | Kind::Set(_) => !is_public && !value.is_string(),
        _ => false,
    }
}

/// Returns the definition of the field for the member `name`. A deprecated name resolves to the field that replaces it.
fn field_of<'a>(layers: Layers<'a>, name: &str) -> Option<&'a Field> {
    layers.field(name).or_else(|| {
        let shorthand = layers.shorthands().find(|shorthand| shorthand.name == name)?;
        let replacement = shorthand.new_path().and_then(|path| layers.field_at(path));
        Some(replacement.unwrap_or(&shorthand.field))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PluginSchema;
    use serde_json::json;

    /// Returns a registry with a test plugin whose author marked few fields as secret.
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
