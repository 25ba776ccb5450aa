//! What was typed into a form of a record, as JSON: only the fields that differ from the record.

use crate::{
    form::Form,
    schema::{Field, Shape},
    typed_text::{BETWEEN_SCRIPTS, REMOVED, is_untouched, typed_text, written},
};
use serde_json::{Map, Value, json};
use uuid::Uuid;

/// The fields that were changed. A new record has those that were filled in.
///
/// # Errors
/// Texts that are no JSON, under the names of their fields, as the Admin API reports errors.
pub(crate) fn changed(fields: &[Field], form: &Form, record: &Value) -> Result<Map<String, Value>, Value> {
    let mut errors = Map::new();
    let changed = changed_in(fields, form, "", record, &mut errors);
    if errors.is_empty() {
        Ok(changed)
    } else {
        Err(Value::Object(errors))
    }
}

fn changed_in(
    fields: &[Field],
    form: &Form,
    path: &str,
    record: &Value,
    errors: &mut Map<String, Value>,
) -> Map<String, Value> {
    let mut changed = Map::new();
    for field in fields.iter().filter(|field| !field.is_auto) {
        let name = format!("{path}{}", field.name);
        let current = &record[&field.name];
        if let Shape::Record(members) = &field.shape {
            let mut inner = Map::new();
            let part = changed_in(members, form, &format!("{name}."), current, &mut inner);
            if !inner.is_empty() {
                errors.insert(field.name.clone(), Value::Object(inner));
            }
            if !part.is_empty() {
                changed.insert(field.name.clone(), Value::Object(part));
            }
            continue;
        }
        let typed = typed_text(field, form, &name);
        let text = typed.as_deref().unwrap_or_default();
        if field.is_secret && text.trim().is_empty() {
            if form.get(&format!("{REMOVED}{name}")).is_some() {
                changed.insert(field.name.clone(), Value::Null);
            }
            continue;
        }
        // Checkboxes send a set in an order of their own, which is no change.
        let is_kept = is_untouched(field, form, &name);
        // A checkbox shows the default of a field without a value.
        let is_default = field.shape == Shape::Boolean
            && current.is_null()
            && text == written(&field.shape, &field.default);
        if typed.is_none() || is_kept || is_default || text.trim() == written(&field.shape, current).trim() {
            continue;
        }
        match parsed(&field.shape, text.trim()) {
            Ok(_) if field.is_null_when_empty && text.trim().is_empty() => {
                changed.insert(field.name.clone(), Value::Null);
            }
            Ok(value) => drop(changed.insert(field.name.clone(), value)),
            Err(reason) => drop(errors.insert(field.name.clone(), json!(reason))),
        }
    }
    changed
}

/// Numbers that are none stay text: the Admin API says what is wrong with them.
fn parsed(shape: &Shape, text: &str) -> Result<Value, String> {
    if text.is_empty() {
        return Ok(match shape {
            Shape::List(_) | Shape::Scripts => json!([]),
            _ => Value::Null,
        });
    }
    Ok(match shape {
        Shape::Integer | Shape::Number | Shape::Boolean => {
            let value = serde_json::from_str(text).ok();
            value
                .filter(|value: &Value| !value.is_string())
                .unwrap_or_else(|| json!(text))
        }
        Shape::List(element) => {
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            Value::Array(
                lines
                    .map(|line| parsed(element, line))
                    .collect::<Result<_, _>>()?,
            )
        }
        Shape::Scripts => {
            let lines: Vec<&str> = text.lines().collect();
            let scripts = lines.split(|line| line.trim() == BETWEEN_SCRIPTS);
            let scripts = scripts.map(|lines| lines.join("\n"));
            scripts.filter(|script| !script.trim().is_empty()).collect()
        }
        Shape::Foreign(_) if is_uuid(text) => json!({ "id": text }),
        Shape::Foreign(schema) if schema == "consumers" => json!({ "username": text }),
        Shape::Foreign(_) => json!({ "name": text }),
        Shape::Json => serde_json::from_str(text).map_err(|error| format!("not valid JSON: {error}"))?,
        Shape::Text | Shape::Record(_) => json!(text),
    })
}

fn is_uuid(text: &str) -> bool {
    // The crate also takes other forms, which have other lengths.
    text.len() == 36 && Uuid::try_parse(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_fields::{field, secret};

    fn fields() -> Vec<Field> {
        vec![
            field("name", Shape::Text),
            field("paths", Shape::List(Box::new(Shape::Text))),
            field("service", Shape::Foreign("services".into())),
            field("headers", Shape::Json),
            field(
                "config",
                Shape::Record(vec![field("minute", Shape::Integer), secret("secret")]),
            ),
        ]
    }

    #[test]
    fn only_what_was_changed_is_sent() {
        let record = json!({"name": "a", "paths": ["/x"], "service": {"id": "1", "name": "b"}, "config": {"minute": 5, "secret": "s"}});
        let form =
            Form::parse(b"name=a&paths=%2Fx%0D%0A%2Fy&service=b&headers=&config.minute=7&config.secret=");
        let changed = changed(&fields(), &form, &record).unwrap();
        assert_eq!(
            Value::Object(changed),
            json!({"paths": ["/x", "/y"], "config": {"minute": 7}})
        );
    }

    #[test]
    fn a_secret_is_kept_unless_another_is_typed_or_it_is_removed() {
        let record = json!({"config": {"minute": 5, "secret": "s"}});
        for (form, sent) in [
            ("config.secret=", json!({})),
            (
                "config.secret=&removed:config.secret=true",
                json!({"config": {"secret": null}}),
            ),
            (
                "config.secret=new&removed:config.secret=true",
                json!({"config": {"secret": "new"}}),
            ),
        ] {
            let changed = changed(&fields(), &Form::parse(form.as_bytes()), &record).unwrap();
            assert_eq!(Value::Object(changed), sent, "{form}");
        }
    }

    #[test]
    fn a_set_whose_checkboxes_have_another_order_is_not_sent() {
        let protocols = Field {
            choices: vec![json!("http"), json!("https")],
            ..field("protocols", Shape::List(Box::new(Shape::Text)))
        };
        let form = Form::parse(b"opened:protocols=https%0D%0Ahttp&protocols=&protocols=http&protocols=https");
        let changed = changed(&[protocols], &form, &json!({"protocols": ["https", "http"]})).unwrap();
        assert!(changed.is_empty(), "{changed:?}");
    }

    #[test]
    fn a_checkbox_is_sent_only_if_somebody_changed_it() {
        let fields = [Field {
            default: json!(true),
            ..field("on", Shape::Boolean)
        }];
        for (record, form, sent) in [
            (json!(null), "on=false&on=true", json!({})),
            (json!(null), "on=false", json!({"on": false})),
            (json!({"on": false}), "opened:on=false&on=false", json!({})),
            (
                json!({"on": false}),
                "opened:on=false&on=false&on=true",
                json!({"on": true}),
            ),
        ] {
            let changed = changed(&fields, &Form::parse(form.as_bytes()), &record).unwrap();
            assert_eq!(Value::Object(changed), sent, "{form}");
        }
    }

    #[test]
    fn methods_are_chosen_and_rare_ones_typed() {
        let methods = Field {
            choices: vec![json!("GET")],
            takes_others: true,
            ..field("methods", Shape::List(Box::new(Shape::Text)))
        };
        let form = Form::parse(b"methods=&methods=GET&methods=PURGE%2C+LOCK");
        let changed = changed(&[methods], &form, &Value::Null).unwrap();
        assert_eq!(changed["methods"], json!(["GET", "PURGE", "LOCK"]));
    }

    #[test]
    fn the_lines_of_a_script_stay_together() {
        let access = [field("access", Shape::Scripts)];
        let record = json!({"access": ["if a then\n  b()\nend", "c()"]});
        let shown = written(&Shape::Scripts, &record["access"]);
        assert_eq!(shown, "if a then\n  b()\nend\n-- next script\nc()");
        let form = Form::parse(
            b"access=if+a+then%0D%0A++b()%0D%0Aend%0D%0A--+next+script%0D%0A%0D%0A--+next+script%0D%0Ad()",
        );
        assert_eq!(
            Value::Object(changed(&access, &form, &record).unwrap()),
            json!({"access": ["if a then\n  b()\nend", "d()"]})
        );
    }

    #[test]
    fn an_emptied_field_becomes_null() {
        let form = Form::parse(b"name=&paths=&service=b");
        let changed = changed(&fields(), &form, &json!({"name": "a", "paths": ["/x"]})).unwrap();
        assert_eq!(
            Value::Object(changed),
            json!({"name": null, "paths": [], "service": {"name": "b"}})
        );
    }

    #[test]
    fn a_list_that_must_not_be_empty_is_cleared_with_null() {
        let listeners = Field {
            is_null_when_empty: true,
            ..field("listeners", Shape::List(Box::new(Shape::Text)))
        };
        let changed = changed(
            &[listeners],
            &Form::parse(b"listeners="),
            &json!({"listeners": ["a"]}),
        );
        assert_eq!(Value::Object(changed.unwrap()), json!({"listeners": null}));
    }

    #[test]
    fn text_that_is_no_json_is_an_error_of_its_field() {
        let errors = changed(&fields(), &Form::parse(b"headers=%7Bx"), &Value::Null).unwrap_err();
        assert!(
            errors["headers"].as_str().unwrap().starts_with("not valid JSON"),
            "{errors}"
        );
    }
}
