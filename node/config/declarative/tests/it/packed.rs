//! A packed document is loaded like its text.

use crate::fixture::{NOW_MS, load, load_text, registry, with_context};
use serde_json::json;
use troop_declarative::{Dialect, Loader, PackedDocument, limits::INVALID_RECORDS_MAX};

#[test]
fn records_and_errors_are_the_same() {
    let current = |mut document: serde_json::Value| {
        document["_format_version"] = json!("3.0");
        document
    };
    let unnamed = json!({"host": "a.test", "port": 81.0, "routes": [{"paths": ["/a+"]}, {"paths": ["/b"]}]});
    for (document, is_valid) in [
        (
            current(json!({"services": [unnamed, unnamed], "_ignore": [{}]})),
            true,
        ),
        (
            json!({"_format_version": "2.1", "services": [unnamed], "routes": [{"paths": ["/c+"]}]}),
            true,
        ),
        (
            current(
                json!({"routes": [{"paths": ["/"], "service": "s"}], "services": [{"name": "s", "host": "h"}]}),
            ),
            true,
        ),
        (
            current(json!({
                "consumers": [{"username": "a"}],
                "consumer_groups": [{"name": "g", "consumers": [{"username": "a"}, {"username": "b"}]}],
            })),
            true,
        ),
        (
            current(json!({"workspaces": [{"name": "default"}], "filter_chains": []})),
            true,
        ),
        (
            current(json!({"workspaces": [{"name": "other"}], "filter_chains": [{}]})),
            false,
        ),
        (
            current(json!({"services": [unnamed, 5], "routes": [[], {"a": 1}]})),
            false,
        ),
        (
            current(json!({"routes": [{"paths": ["/"], "service": "none"}]})),
            false,
        ),
    ] {
        let (text, registry) = (document.to_string(), registry());
        let packed = with_context(NOW_MS, |context| {
            Loader::new(&registry).load_packed(PackedDocument::from_text(&text).unwrap(), context)
        });
        assert_eq!(packed.is_ok(), is_valid, "{text}");
        let [packed, whole] = [packed, load_text(&text, Dialect::Kong)].map(|loaded| {
            loaded
                .map(|loaded| loaded.into_records())
                .map_err(|error| error.to_json(true))
        });
        assert_eq!(packed, whole, "{text}");
    }
}

#[test]
fn duplicates_and_other_values_than_records_are_reported_up_to_the_limit() {
    for element in [json!({"username": "a"}), json!(5)] {
        let error = load(json!({"consumers": vec![element; INVALID_RECORDS_MAX + 10]})).unwrap_err();
        let error = error.to_json(false);
        let places = error["fields"]["consumers"].as_array().unwrap();
        assert_eq!(
            places.iter().filter(|place| !place.is_null()).count(),
            INVALID_RECORDS_MAX
        );
    }
}
