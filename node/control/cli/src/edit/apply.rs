//! Applies `NAME=VALUE` edits to an entity. List indexes always refer to the list as it was before the command, even if
//! the command removes elements. Asterisks in a place where `show` masks a secret stand for the stored secret. Errors
//! never include a value, because it may be a secret.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::{Value, json};
use troop_schema::Registry;

use super::argument::{Edit, Input, Operation, Segment};
use super::schema::{FieldSchema, Kind};
use super::words::quoted;
use crate::error::CommandError;

/// A function that takes an entity type and an entity name, and returns the id of that entity if it exists.
type FindId<'a> = &'a dyn Fn(&str, &str) -> Result<Option<String>, CommandError>;

pub(crate) struct Editor<'a> {
    pub(crate) schema: &'a FieldSchema,
    /// Returns the entity with asterisks in the place of its secrets.
    pub(crate) masked: &'a dyn Fn(&Value) -> Value,
    pub(crate) find_id: FindId<'a>,
}

pub(crate) struct Edited {
    pub(crate) entity: Value,
    /// A sentence for each list that was replaced, although the user may have meant to add to it.
    pub(crate) notes: Vec<String>,
    /// A hint for each name that looks like a misspelled field.
    pub(crate) suggestions: Vec<String>,
    pub(crate) typed: Vec<TypedField>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Member(String),
    /// A zero-based index into a list.
    Element(usize),
}

/// A field that an edit has named.
#[derive(Clone, Debug)]
pub(crate) struct TypedField {
    pub(super) name: String,
    pub(super) steps: Vec<Step>,
    /// Whether the edit is `NAME=` for a list, which unsets the list instead of emptying it.
    pub(super) unsets_list: bool,
}

/// The location in the entity to which an edit refers, with the schema of the field there.
struct Place<'a> {
    steps: Vec<Step>,
    field: &'a FieldSchema,
    /// For a foreign key, the subfield that the edit sets, such as `id` in `service.id=…`.
    key: Option<&'a str>,
}

/// The state of one call of [`Editor::apply`].
struct Editing<'a> {
    editor: &'a Editor<'a>,
    stored: &'a Value,
    shown: Value,
    edited: Edited,
    /// The locations that a plain `NAME=VALUE` edit has assigned so far, each with the `NAME` of that edit.
    assigned: BTreeMap<Vec<Step>, &'a str>,
}

impl Editor<'_> {
    /// Applies the edits to a copy of `stored`, which is an empty object for a new entity.
    pub(crate) fn apply(&self, stored: &Value, edits: &[Edit]) -> Result<Edited, CommandError> {
        let mut editing = Editing {
            editor: self,
            stored,
            shown: (self.masked)(stored),
            edited: Edited {
                entity: stored.clone(),
                notes: Vec::new(),
                suggestions: Vec::new(),
                typed: Vec::new(),
            },
            assigned: BTreeMap::new(),
        };
        // The user may give new list elements in any order, so an edit is deferred until the preceding elements exist.
        let mut waiting: Vec<&Edit> = edits.iter().collect();
        while let Some(first) = waiting.first().copied() {
            let mut left = Vec::new();
            for edit in &waiting {
                if !editing.apply(edit)? {
                    left.push(*edit);
                }
            }
            if left.len() == waiting.len() {
                return Err(refused(first, "would leave a gap in the list"));
            }
            waiting = left;
        }
        unmask(&mut editing.edited.entity, &editing.shown, stored);
        editing.note_replaced_lists();
        drop_removed(self.schema, &mut editing.edited.entity);
        Ok(editing.edited)
    }
}

impl<'a> Editing<'a> {
    /// Applies one edit. Returns false if it must be deferred because its index is beyond the end of a list.
    fn apply(&mut self, edit: &'a Edit) -> Result<bool, CommandError> {
        let place = self.place(edit)?;
        let (old, shown) = (at(self.stored, &place.steps), at(&self.shown, &place.steps));
        let is_list = matches!(place.field.kind, Kind::List(_));
        let value = match (&edit.input, &place.field.kind) {
            (Input::Json(value), _) => value.clone(),
            (Input::Text(text), _) if text.is_empty() => Value::Null,
            (Input::Text(text), Kind::Foreign(entity)) => self.reference(edit, entity, place.key, text)?,
            (Input::Text(text), Kind::List(elements)) => {
                let unit_ms = place
                    .field
                    .unit_ms
                    .filter(|_| matches!(elements.kind, Kind::Number) && text.ends_with(char::is_alphabetic));
                unit_ms
                    .and_then(|unit_ms| in_unit(text, unit_ms))
                    .unwrap_or_else(|| typed(elements, text, &Value::Null))
            }
            (Input::Text(text), Kind::Map(_)) if edit.operation == Operation::Remove => json!(text),
            (Input::Text(text), _) => typed(place.field, text, old),
        };
        let Some(slot) = slot(&mut self.edited.entity, &place.steps, edit)? else {
            return Ok(false);
        };
        self.edited.typed.push(TypedField {
            name: edit.name.trim_end_matches("[]").to_owned(),
            steps: place
                .steps
                .iter()
                .cloned()
                .chain(place.key.map(|key| Step::Member(key.to_owned())))
                .collect(),
            unsets_list: is_list && value.is_null(),
        });
        if edit.operation != Operation::Set {
            if slot.is_null() {
                slot.clone_from(&place.field.default);
            }
            match (edit.operation, &place.field.kind) {
                (Operation::Add, Kind::List(_)) => {
                    add(list(slot, edit)?, elements(place.field, value, edit)?)
                }
                (Operation::Remove, Kind::List(_)) => {
                    remove(
                        list(slot, edit)?,
                        &elements(place.field, value, edit)?,
                        (shown, old),
                        edit,
                    )?;
                }
                (Operation::Remove, Kind::Map(_)) => remove_key(slot, &value, edit)?,
                _ => return Err(refused(edit, "is not a list")),
            }
        } else if matches!(edit.input, Input::Json(_)) || value.is_null() {
            *slot = value;
        } else {
            let is_repeated = self.assigned.insert(place.steps, &edit.name).is_some();
            if is_list {
                if !is_repeated {
                    *slot = Value::Null;
                }
                list(slot, edit)?.push(value);
            } else if is_repeated && !matches!(place.field.kind, Kind::Unknown) {
                return Err(refused(edit, "is given twice, but is not a list"));
            } else {
                *slot = value;
            }
        }
        Ok(true)
    }

    fn place(&mut self, edit: &'a Edit) -> Result<Place<'a>, CommandError> {
        let (mut field, mut steps) = (self.editor.schema, Vec::new());
        let mut segments = edit.path.iter().peekable();
        while let Some(segment) = segments.next() {
            let (text, value) = (segment.text(), at(&self.edited.entity, &steps));
            let position = text
                .parse::<usize>()
                .ok()
                .and_then(|number| number.checked_sub(1));
            let is_last = segments.peek().is_none();
            let step = match (&field.kind, position) {
                // Kong: in a web form, `paths[]` is the same as `paths`.
                _ if is_last && *segment == Segment::Bracketed(String::new()) => break,
                (Kind::List(_), Some(position)) => Step::Element(position),
                (Kind::List(_), None) => {
                    return Err(refused(
                        edit,
                        "needs the number of an element, such as [1] for the first",
                    ));
                }
                (Kind::Map(values), _) => {
                    let mut key = text.to_owned();
                    // Scalar map values have no subfields, so any further dots are part of the map key.
                    let is_flat = values.is_scalar() || values.element().is_scalar();
                    while is_flat
                        && let Some(part) = segments.next_if(|next| matches!(next, Segment::Dotted(_)))
                    {
                        key = format!("{key}.{}", part.text());
                    }
                    Step::Member(existing_key(value, steps.last(), key))
                }
                (Kind::Foreign(_), _) if is_last => {
                    let key = Some(text);
                    return Ok(Place { steps, field, key });
                }
                (Kind::Json | Kind::Unknown, Some(position))
                    if matches!(segment, Segment::Bracketed(_)) && !value.is_object() =>
                {
                    Step::Element(position)
                }
                (Kind::Record(_) | Kind::Json | Kind::Unknown, _) => Step::Member(text.to_owned()),
                _ => return Err(refused(edit, "names a part of a value that has no parts")),
            };
            field = match &step {
                Step::Element(_) => field.element(),
                Step::Member(name) => {
                    self.edited.suggestions.extend(suggestion(field, name));
                    field.member(name)
                }
            };
            steps.push(step);
        }
        let key = None;
        Ok(Place { steps, field, key })
    }

    fn reference(
        &self,
        edit: &Edit,
        entity: &str,
        key: Option<&str>,
        text: &str,
    ) -> Result<Value, CommandError> {
        if let Some(key) = key {
            return Ok(json!({ key: text }));
        }
        let id = (self.editor.find_id)(entity, text)?;
        let missing = || CommandError::Inapplicable(format!("there is no {} '{text}'", edit.name));
        Ok(json!({ "id": id.ok_or_else(missing)? }))
    }

    fn note_replaced_lists(&mut self) {
        let shown = (self.editor.masked)(&self.edited.entity);
        for (steps, name) in &self.assigned {
            let lists = [self.stored, &self.edited.entity].map(|entity| at(entity, steps).as_array());
            let [Some(old), Some(new)] = lists else { continue };
            let [old, kept] = [old, new].map(HashSet::<&Value>::from_iter);
            let loses_values = !old.is_subset(&kept);
            let Some(added) = new
                .iter()
                .position(|element| !old.contains(element))
                .filter(|_| loses_values)
            else {
                continue;
            };
            let is_public = at(&shown, steps)[added] == new[added];
            let example = match &new[added] {
                Value::String(text) if is_public && !text.contains('\n') => text.clone(),
                Value::Number(number) if is_public => number.to_string(),
                _ => "VALUE".to_owned(),
            };
            self.edited.notes.push(format!(
                "{name}= replaces the whole list. To keep its old values, write {} instead",
                quoted(&format!("{name}+={example}"))
            ));
        }
    }
}

/// Converts the text of an argument to the field's type. Text that cannot be converted stays a string, so that the
/// node's validation reports it.
fn typed(field: &FieldSchema, text: &str, old: &Value) -> Value {
    let json = || {
        let mut value = serde_json::from_str(text).ok()?;
        troop_schema::tidy(&mut value);
        Some(value)
    };
    let value = match field.kind {
        Kind::Text | Kind::Foreign(_) => None,
        // Integers are parsed as JSON first, because Kong's number parsing would round large ones.
        Kind::Number => json()
            .filter(|value: &Value| value.is_i64() || value.is_u64())
            .or_else(|| Registry::infer_number(text).map(Value::Number))
            .or_else(|| in_unit(text, field.unit_ms?)),
        Kind::Boolean => text.parse().ok().map(Value::Bool),
        Kind::Json => json(),
        Kind::Record(_) | Kind::Map(_) => json().filter(Value::is_object),
        Kind::List(_) => Some(json!([typed(field.element(), text, old)])),
        Kind::Unknown => json()
            .filter(|new| (new.is_number() && old.is_number()) || (new.is_boolean() && old.is_boolean())),
    };
    value.unwrap_or_else(|| json!(text))
}

/// Converts a time such as `30s` or `1.5s` to a number in the unit of its field.
fn in_unit(text: &str, unit_ms: u64) -> Option<Value> {
    let with_fraction = || {
        let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
        let unit = troop_stdx::parse_duration(&format!("1{unit}")).ok()?;
        std::time::Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit.as_secs_f64() + 1e-6).ok()
    };
    let time = troop_stdx::parse_duration(text).ok().or_else(with_fraction)?;
    let ms = u64::try_from(time.as_millis()).ok()?;
    Some(match ms % unit_ms {
        0 => json!(ms / unit_ms),
        _ => json!(ms as f64 / unit_ms as f64),
    })
}

/// Returns the list elements that a `+=` or `-=` edit adds or removes. A JSON array stands for all of its elements.
fn elements(list: &FieldSchema, value: Value, edit: &Edit) -> Result<Vec<Value>, CommandError> {
    match value {
        Value::Null => Err(refused(edit, "needs the value to add or remove")),
        Value::Array(all) if !matches!(list.element().kind, Kind::List(_)) => Ok(all),
        one => Ok(vec![one]),
    }
}

/// Appends the elements that the list does not contain yet. Numbers are always appended, because lists such as `limit`
/// and `window_size` are paired by index.
fn add(list: &mut Vec<Value>, elements: Vec<Value>) {
    let mut known: HashSet<Value> = list.iter().cloned().collect();
    list.extend(
        elements
            .into_iter()
            .filter(|element| element.is_number() || known.insert(element.clone())),
    );
}

/// Removes the elements that match one of `unwanted` by setting them to null, so that the indexes of the other elements do not
/// shift.
fn remove(
    list: &mut [Value],
    unwanted: &[Value],
    (shown, stored): (&Value, &Value),
    edit: &Edit,
) -> Result<(), CommandError> {
    let (exact, parts): (HashSet<&Value>, HashSet<&Value>) =
        unwanted.iter().partition(|one| !one.is_object());
    let mut found = HashSet::<Value>::new();
    for (position, element) in list.iter_mut().enumerate() {
        let mut matches = Vec::<Value>::new();
        for form in [&*element]
            .into_iter()
            .chain((*element == stored[position]).then(|| &shown[position]))
        {
            matches.extend(
                exact
                    .get(form)
                    .into_iter()
                    .chain(parts.iter().filter(|part| is_part_of(part, form)))
                    .copied()
                    .cloned(),
            );
        }
        if !matches.is_empty() {
            found.extend(matches);
            *element = Value::Null;
        }
    }
    (found.len() == exact.len() + parts.len())
        .then_some(())
        .ok_or_else(|| refused(edit, "does not have the value to remove"))
}

fn remove_key(map: &mut Value, key: &Value, edit: &Edit) -> Result<(), CommandError> {
    let entry = key.as_str().and_then(|key| map.get_mut(key));
    *entry.ok_or_else(|| refused(edit, "does not have the key to remove"))? = Value::Null;
    Ok(())
}

/// Returns whether `whole` matches `part`. An object matches if it has all fields of `part`, so that the user can
/// identify a list element by some of its fields.
fn is_part_of(part: &Value, whole: &Value) -> bool {
    match part.as_object().filter(|members| !members.is_empty()) {
        Some(members) => members
            .iter()
            .all(|(name, value)| is_part_of(value, &whole[name])),
        None => part == whole,
    }
}

/// Returns the spelling of `key` that a header map already uses, because header names are case-insensitive. For other
/// maps, returns `key` unchanged.
fn existing_key(map: &Value, field: Option<&Step>, key: String) -> String {
    let has_headers = matches!(field, Some(Step::Member(name)) if name.ends_with("headers"));
    let keys = map
        .as_object()
        .filter(|map| has_headers && !map.contains_key(&key));
    let same = keys.and_then(|map| map.keys().find(|existing| existing.eq_ignore_ascii_case(&key)));
    same.cloned().unwrap_or(key)
}

fn suggestion(record: &FieldSchema, name: &str) -> Option<String> {
    if record.has_field(name) {
        return None;
    }
    let fields = record.fields().iter().filter(|(_, field)| !field.is_deprecated);
    let nearest = troop_stdx::nearest(name, fields.map(|(field_name, _)| field_name.clone()))?;
    Some(format!("did you mean '{nearest}'?"))
}

fn at<'v>(entity: &'v Value, steps: &[Step]) -> &'v Value {
    steps.iter().fold(entity, |value, step| match step {
        Step::Member(name) => &value[name],
        Step::Element(position) => &value[*position],
    })
}

/// Returns the value at `steps` for writing, and creates missing objects and lists along the path. Returns `None` if an
/// index would leave a gap in a list.
fn slot<'v>(
    entity: &'v mut Value,
    steps: &[Step],
    edit: &Edit,
) -> Result<Option<&'v mut Value>, CommandError> {
    let mut value = entity;
    for step in steps {
        value = match step {
            Step::Member(name) if value.is_null() || value.is_object() => &mut value[name],
            Step::Member(_) => return Err(opaque_value(edit)),
            Step::Element(position) => {
                let list = list(value, edit)?;
                if *position == list.len() {
                    list.push(Value::Null);
                }
                match list.get_mut(*position) {
                    Some(element) => element,
                    None => return Ok(None),
                }
            }
        };
    }
    Ok(Some(value))
}

fn list<'v>(value: &'v mut Value, edit: &Edit) -> Result<&'v mut Vec<Value>, CommandError> {
    if value.is_null() {
        *value = json!([]);
    }
    value.as_array_mut().ok_or_else(|| opaque_value(edit))
}

/// Restores the stored secrets wherever the edited entity still has the asterisks that mask them.
fn unmask(new: &mut Value, shown: &Value, stored: &Value) {
    if new == stored {
        return;
    }
    // A list that is masked as a whole is printed as one string. When the user passes that back, it becomes a list with
    // that string.
    if new == shown || (shown.is_string() && *new == json!([shown])) {
        return new.clone_from(stored);
    }
    match new {
        Value::Object(members) => {
            for (name, member) in members {
                unmask(member, &shown[name], &stored[name]);
            }
        }
        Value::Array(elements) => {
            let masked = shown
                .as_array()
                .filter(|_| shown != stored)
                .map_or(&[][..], Vec::as_slice);
            let first_positions: HashMap<&Value, usize> = masked
                .iter()
                .enumerate()
                .rev()
                .map(|(at, one)| (one, at))
                .collect();
            for (position, element) in elements.iter_mut().enumerate() {
                let moved = first_positions
                    .get(&*element)
                    .copied()
                    .filter(|_| shown[position] != *element);
                let old = moved.unwrap_or(position);
                unmask(element, &shown[old], &stored[old]);
            }
        }
        _ => {}
    }
}

/// Removes null elements from lists and null entries from maps, recursively. Edits use null to mark a removal.
fn drop_removed(field: &FieldSchema, value: &mut Value) {
    match (&field.kind, value) {
        (Kind::List(elements), Value::Array(list)) => {
            list.retain(|element| !element.is_null());
            list.iter_mut()
                .for_each(|element| drop_removed(elements, element));
        }
        (Kind::Map(_) | Kind::Record(_), Value::Object(members)) => {
            members.retain(|_, member| !member.is_null() || matches!(field.kind, Kind::Record(_)));
            for (name, member) in members {
                drop_removed(field.member(name), member);
            }
        }
        _ => {}
    }
}

fn opaque_value(edit: &Edit) -> CommandError {
    refused(
        edit,
        "changes a part of a value that is hidden from your role or has another type: set the whole value",
    )
}

fn refused(edit: &Edit, reason: &str) -> CommandError {
    CommandError::Inapplicable(format!("{} {reason}", edit.name))
}
