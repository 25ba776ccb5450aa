//! Formats JSON values from the Admin API for display.

use serde_json::Value;
use troop_api_types::lists::label;
pub(crate) use troop_stdx::counted;

pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Null => "–".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(values) if values.is_empty() => "–".to_owned(),
        Value::Array(values) if !values.iter().any(|value| value.is_object() || value.is_array()) => {
            values.iter().map(text).collect::<Vec<_>>().join(", ")
        }
        other => other.to_string(),
    }
}

/// Returns the array in the field `name` of a response, or an empty slice if there is none.
pub(crate) fn rows<'a>(document: &'a Value, name: &str) -> &'a [Value] {
    document[name].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Sorts a list response by display name, provided that it fits on one page. The Admin API itself sorts by id.
pub(crate) fn sorted(mut list: Value) -> Value {
    if list["offset"].is_null()
        && let Some(records) = list.get_mut("data").and_then(Value::as_array_mut)
    {
        records.sort_by_cached_key(|record| name_of(record).to_lowercase());
    }
    list
}

/// Returns the display name of an entity, which is its name or else the first field that identifies it.
pub(crate) fn name_of(record: &Value) -> String {
    let name = record.as_object().and_then(label);
    name.unwrap_or_else(|| "–".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_are_shown_as_words() {
        assert_eq!(text(&json!(["a", "b"])), "a, b");
        assert_eq!(text(&json!([])), "–");
        assert_eq!(text(&json!({"a": 1})), r#"{"a":1}"#);
        assert_eq!(text(&json!(null)), "–");
    }

    #[test]
    fn only_a_whole_list_is_sorted_by_name() {
        let records = json!([{"name": "b"}, {"name": "C"}, {"id": "1", "paths": ["/x"]}]);
        assert_eq!(
            sorted(json!({ "data": records }))["data"],
            json!([{"id": "1", "paths": ["/x"]}, {"name": "b"}, {"name": "C"}])
        );
        let page = json!({ "data": records, "offset": "o" });
        assert_eq!(sorted(page.clone()), page);
    }

    #[test]
    fn a_record_without_a_name_is_called_by_what_it_matches_or_its_id() {
        assert_eq!(name_of(&json!({"id": "0123456789", "name": "a"})), "a");
        assert_eq!(
            name_of(&json!({"id": "0123456789", "name": null, "paths": ["/x"]})),
            "/x"
        );
        assert_eq!(
            name_of(&json!({"id": "0123456789", "name": null, "host": "a.test", "port": 80})),
            "a.test:80"
        );
        assert_eq!(name_of(&json!({"id": "0123456789"})), "01234567");
    }
}
