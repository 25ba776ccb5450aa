//! Renders the validation errors of a form. The Admin API reports them as a JSON object keyed by field name.

use crate::schema::{Field, Shape};
use maud::{Html, html};
use serde_json::Value;

/// The key under which the Admin API reports errors that concern the whole entity rather than one field.
pub(crate) const WHOLE: &str = "@entity";

/// Returns the messages in a field's error, which is either a string or, for a list field, an array with the errors of
/// each element.
pub(crate) fn texts(errors: &Value) -> Vec<String> {
    match errors {
        Value::String(text) => vec![text.clone()],
        Value::Array(elements) => elements.iter().flat_map(texts_of_element).collect(),
        _ => Vec::new(),
    }
}

/// Returns the error messages of a list element. If the element is a record, each message is prefixed with the name of
/// its field.
pub(crate) fn texts_of_element(errors: &Value) -> Vec<String> {
    let Value::Object(members) = errors else {
        return texts(errors);
    };
    let named = members.iter().flat_map(|(name, inner)| {
        let texts = texts_of_element(inner).into_iter();
        texts.map(move |text| format!("{name}: {text}"))
    });
    named.collect()
}

/// Replaces the error of a foreign key field with a readable message. The Admin API reports a missing referenced entity
/// as an object under that field.
pub(crate) fn name_missing_records(fields: &[Field], errors: &mut Value) {
    let references = fields
        .iter()
        .filter(|field| matches!(field.shape, Shape::Foreign(_)));
    for field in references {
        if errors[&field.name].is_object() {
            errors[&field.name] = "there is none with this name or id".into();
        }
    }
}

/// Renders a list of all errors of a form, each with a link to its input.
pub(crate) fn error_list(errors: &Value) -> Html {
    let mut found = Vec::new();
    collect(errors, "", &mut found);
    html! {
        ul { @for (name, text) in &found { li {
            @if name.is_empty() { (text) } @else { a href=(format!("#{name}")) { (name) } ": " (text) }
        } } }
    }
}

fn collect(errors: &Value, path: &str, found: &mut Vec<(String, String)>) {
    let Value::Object(members) = errors else {
        found.extend(texts(errors).into_iter().map(|text| (path.to_owned(), text)));
        return;
    };
    for (name, inner) in members {
        let name = match (path, name.as_str()) {
            (_, WHOLE) => path.to_owned(),
            ("", name) => name.to_owned(),
            (path, name) => format!("{path}.{name}"),
        };
        collect(inner, &name, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_fields::field;
    use serde_json::json;

    #[test]
    fn a_record_that_does_not_exist_is_an_error_of_its_input() {
        let fields = [
            field("service", Shape::Foreign("services".into())),
            field("config", Shape::Record(vec![field("minute", Shape::Integer)])),
        ];
        let mut errors =
            json!({"service": {"name": "the foreign key cannot be resolved"}, "config": {"minute": "x"}});
        name_missing_records(&fields, &mut errors);
        assert_eq!(
            errors,
            json!({"service": "there is none with this name or id", "config": {"minute": "x"}})
        );
        let mut nothing = Value::Null;
        name_missing_records(&fields, &mut nothing);
        assert_eq!(nothing, Value::Null);
    }

    #[test]
    fn all_errors_are_listed_with_links_to_their_inputs() {
        let errors = json!({
            "@entity": ["one of both"], "config": {"minute": "expected an integer"}, "paths": [null, "bad"],
            "targets": [null, {"port": "too large"}],
        });
        let list = error_list(&errors).into_string();
        for part in [
            "<li>one of both</li>",
            "<a href=\"#config.minute\">config.minute</a>: expected an integer",
            "<a href=\"#paths\">paths</a>: bad",
            "<a href=\"#targets\">targets</a>: port: too large",
        ] {
            assert!(list.contains(part), "{part}: {list}");
        }
    }
}
