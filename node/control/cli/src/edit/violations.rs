//! Words the validation errors of a node in the terms of the command: a field has the name that the user typed, and a
//! list element has the number that `NAME[1]=` would use.

use serde_json::Value;
use troop_schema::ENTITY;

use super::apply::{Step, TypedField};
use super::words::quoted;

/// Returns the message for `errors`, which is the `fields` member of the node's response.
pub(crate) fn worded(errors: &Value, typed: &[&TypedField], is_plugin: bool) -> String {
    let mut found = Vec::new();
    collect(errors, &[], &mut found);
    let items = found
        .iter()
        .map(|(steps, text)| match name(steps, typed, is_plugin) {
            name if name.is_empty() => (*text).to_owned(),
            name => format!("{name}: {text}"),
        });
    let items = Vec::from_iter(items).join("; ");
    let mut message = match found.len() {
        1 => format!("schema violation ({items})"),
        count => format!("{count} schema violations ({items})"),
    };
    for field in typed.iter().filter(|field| field.unsets_list) {
        if found.iter().any(|(steps, _)| *steps == field.steps) {
            let edit = quoted(&format!("{}:=[]", field.name));
            message.push_str(&format!("; to empty the list, write {edit}"));
        }
    }
    message
}

fn collect<'e>(errors: &'e Value, steps: &[Step], found: &mut Vec<(Vec<Step>, &'e str)>) {
    let below = |step| [steps, &[step]].concat();
    match errors {
        Value::String(text) => found.push((steps.to_vec(), text)),
        Value::Array(list) => {
            for (at, inner) in list.iter().enumerate() {
                collect(inner, &below(Step::Element(at)), found);
            }
        }
        Value::Object(members) => {
            for (name, inner) in members {
                match inner.as_array().filter(|_| name == ENTITY) {
                    Some(of_record) => of_record.iter().for_each(|one| collect(one, steps, found)),
                    None => collect(inner, &below(Step::Member(name.clone())), found),
                }
            }
        }
        _ => {}
    }
}

/// Names the field at `steps`. If the user did not type it, it gets the name that the user would type.
fn name(steps: &[Step], typed: &[&TypedField], is_plugin: bool) -> String {
    let enclosing = typed.iter().filter(|field| steps.starts_with(&field.steps));
    let omits_config = is_plugin && !typed.iter().any(|field| field.name.starts_with("config."));
    let (start, rest) = match (enclosing.max_by_key(|field| field.steps.len()), steps) {
        (Some(field), _) => (field.name.clone(), &steps[field.steps.len()..]),
        (None, [Step::Member(first), rest @ ..]) if omits_config && first == "config" && !rest.is_empty() => {
            (String::new(), rest)
        }
        (None, _) => (String::new(), steps),
    };
    rest.iter().fold(start, |name, step| match step {
        Step::Element(at) => format!("{name}[{}]", at + 1),
        Step::Member(member) if name.is_empty() => member.clone(),
        Step::Member(member) => format!("{name}.{member}"),
    })
}

/// Renumbers the list elements in a node's warning, such as `routes a, paths[0]: …`. The node counts them from 0, as
/// files and JSON do, and commands count them from 1.
pub(crate) fn renumbered(warning: &str) -> String {
    let (place, rest) = warning.split_at(warning.find(": ").unwrap_or_default());
    let parts = place.split_inclusive('[').map(|part| {
        let index = part.split_once(']');
        match index.and_then(|(index, after)| Some((index.parse::<u32>().ok()?, after))) {
            Some((index, after)) => format!("{}]{after}", u64::from(index) + 1),
            None => part.to_owned(),
        }
    });
    parts.chain([rest.to_owned()]).collect()
}
