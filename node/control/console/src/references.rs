//! Records that others refer to. A reference has an id and sometimes a name. Records without a name are called by
//! what they match, which only the whole record has.

use crate::{admin_api::AdminApi, json::name_of, schema::Kinds};
use serde_json::Value;

/// The whole record. None if it was deleted meanwhile, or if the role of this person does not cover it.
pub(crate) async fn whole(api: &AdminApi, kinds: &Kinds, schema: &str, reference: &Value) -> Option<Value> {
    let path = kinds.by_schema(schema)?.record(reference["id"].as_str()?);
    api.get(&path).await.ok()
}

/// What people call the record.
pub(crate) async fn name(api: &AdminApi, kinds: &Kinds, schema: &str, reference: &Value) -> String {
    if reference["name"].is_null()
        && let Some(record) = whole(api, kinds, schema, reference).await
    {
        return name_of(&record);
    }
    name_of(reference)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        example_api::{ExampleApi, json_response},
        schema::Kind,
    };
    use futures_util::FutureExt as _;
    use http::Request;
    use serde_json::json;

    #[test]
    fn a_record_that_cannot_be_read_is_called_by_its_reference() {
        let respond = |request: &Request<bytes::Bytes>| match request.uri().path() {
            "/routes/0123456789" => json_response(200, &json!({ "id": "0123456789", "paths": ["/x"] })),
            _ => json_response(403, &json!({ "message": "no" })),
        };
        let (browser, ()) = Request::new(()).into_parts();
        let api = AdminApi::new(ExampleApi::new(respond), &browser, None);
        let kind = Kind {
            path: "routes".to_owned(),
            schema: "routes".to_owned(),
        };
        let kinds = Kinds {
            all: vec![kind],
            nested: Vec::new(),
        };
        let called = |reference: Value| {
            let name = name(&api, &kinds, "routes", &reference).now_or_never();
            name.expect("nothing waits")
        };
        assert_eq!(called(json!({ "id": "0123456789" })), "/x");
        assert_eq!(called(json!({ "id": "9876543210" })), "98765432");
        assert_eq!(called(json!({ "id": "9876543210", "name": "cart" })), "cart");
    }
}
