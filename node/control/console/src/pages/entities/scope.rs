//! The form inputs that select a plugin's scope. A plugin without a route, a service or a consumer applies to all
//! requests, so the form saves such a global plugin only if the user has explicitly chosen that.

use crate::{
    form::Form,
    record_form::{Filled, some_inputs},
    schema::{Field, Shape},
};
use maud::{Html, html};
use serde_json::{Map, Value, json};

const CHOICE: &str = "scope";
const GLOBAL: &str = "global";
const LIMITED: &str = "limited";
const UNCHOSEN: &str = "choose where the plugin applies: name one of these, or choose all requests";

pub(super) fn is_part(field: &Field) -> bool {
    matches!(field.shape, Shape::Foreign(_))
}

/// Renders the choice between a global and a scoped plugin. `may_be_global` is false if the user's role is limited to
/// some entities.
pub(super) fn inputs(fields: &[Field], filled: &Filled<'_>, may_be_global: bool) -> Html {
    let mut parts: Vec<&Field> = fields.iter().filter(|field| is_part(field)).collect();
    parts.sort_by_key(|field| field.name != "service");
    let is_limited = parts.iter().any(|field| !filled.record[&field.name].is_null());
    let chosen = match filled.typed {
        _ if !may_be_global => Some(LIMITED),
        Some(typed) => typed.get(CHOICE),
        None if filled.is_new => None,
        None => Some(if is_limited { LIMITED } else { GLOBAL }),
    };
    let choice = |value: &str, title: &str, about: &str| {
        html! {
            label.choice {
                input type="radio" name=(CHOICE) value=(value) required checked[chosen == Some(value)];
                span { (title) small { (about) } }
            }
        }
    };
    html! {
        fieldset #scope .part {
            legend { "Where it applies" }
            @if let Some(error) = filled.errors[CHOICE].as_str() { p.field-error { (error) } }
            div.columns {
                @if !parts.is_empty() { (choice(LIMITED, "Some requests", "Those of a service, a route, a consumer, or a combination of them.")) }
                @if may_be_global { (choice(GLOBAL, "All requests", "A global plugin: it runs for every route of the cluster.")) }
            }
            (some_inputs(&parts, filled))
        }
    }
}

/// Adjusts `changed`, the request body, to the scope that the user chose. Choosing "all requests" clears the foreign
/// keys.
///
/// # Errors
/// Fails if the plugin would be global without the user having chosen that. The error has the Admin API's format for
/// field errors.
pub(super) fn apply(
    fields: &[Field],
    form: &Form,
    record: &Value,
    changed: &mut Map<String, Value>,
) -> Result<(), Value> {
    let mut parts = fields
        .iter()
        .filter(|field| is_part(field))
        .map(|field| &field.name);
    if form.get(CHOICE) == Some(GLOBAL) {
        for name in parts {
            changed.remove(name);
            if !record[name].is_null() {
                changed.insert(name.clone(), Value::Null);
            }
        }
        return Ok(());
    }
    let is_limited = parts.any(|name| !changed.get(name).unwrap_or(&record[name]).is_null());
    is_limited
        .then_some(())
        .ok_or_else(|| json!({ CHOICE: UNCHOSEN }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_fields::field;

    #[test]
    fn a_plugin_becomes_global_only_by_choice() {
        let fields = [field("service", Shape::Foreign("services".into()))];
        let (none, shop) = (json!({}), json!({"service": {"name": "shop"}}));
        let emptied = json!({"service": null});
        for (record, form, typed, sent) in [
            (&Value::Null, "", &none, None),
            (&Value::Null, "scope=limited", &none, None),
            (&Value::Null, "scope=limited", &shop, Some(&shop)),
            (&Value::Null, "scope=global", &shop, Some(&none)),
            (&shop, "scope=limited", &none, Some(&none)),
            (&shop, "scope=limited", &emptied, None),
            (&shop, "scope=global", &none, Some(&emptied)),
        ] {
            let mut changed = typed.as_object().unwrap().clone();
            let applied = apply(&fields, &Form::parse(form.as_bytes()), record, &mut changed);
            assert_eq!(
                applied.ok().map(|()| Value::Object(changed)).as_ref(),
                sent,
                "{record} {form} {typed}"
            );
        }
    }
}
