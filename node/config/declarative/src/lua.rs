//! Errors as Kong's table printer shows them on one line.
//!
//! `{services={[2]="…",{host="required field missing"}}}`: members sorted, no blanks, elements by number once
//! there was a gap. The multi-line form of the Admin API's messages is in `troop-schema`.

use troop_schema::{FieldError, FieldErrors};

pub(crate) fn table(errors: &FieldErrors) -> String {
    let members = errors
        .iter()
        .map(|(name, error)| format!("{}={}", key(name), value(error)));
    braced(members.collect())
}

fn value(error: &FieldError) -> String {
    match error {
        FieldError::Text(text) => quoted(text),
        FieldError::Fields(errors) => table(errors),
        FieldError::List(list) => braced(elements(list)),
    }
}

fn elements(list: &[Option<FieldError>]) -> Vec<String> {
    let gap = list.iter().position(Option::is_none).unwrap_or(list.len());
    list.iter()
        .enumerate()
        .filter_map(|(at, error)| {
            let value = value(error.as_ref()?);
            Some(if at < gap {
                value
            } else {
                format!("[{}]={value}", at + 1)
            })
        })
        .collect()
}

fn braced(members: Vec<String>) -> String {
    format!("{{{}}}", members.join(","))
}

fn key(name: &str) -> String {
    let letters = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if name.chars().all(letters) && !name.starts_with(|c: char| c.is_ascii_digit()) {
        name.to_owned()
    } else {
        format!("[{}]", quoted(name))
    }
}

/// In quotes, or in long brackets if it has several lines.
fn quoted(text: &str) -> String {
    if text.contains('\n') {
        format!("[[{text}]]")
    } else {
        format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_have_no_blanks_and_number_elements_after_a_gap() {
        let mut errors = FieldErrors::of("a", "x");
        errors.add_entity_error("whole");
        errors.set(
            "c",
            FieldError::List(vec![
                Some("1".into()),
                None,
                Some(FieldErrors::of("d", "3").into()),
            ]),
        );
        assert_eq!(
            table(&errors),
            r#"{["@entity"]={"whole"},a="x",c={"1",[3]={d="3"}}}"#
        );
        assert_eq!(table(&FieldErrors::new()), "{}");
    }
}
