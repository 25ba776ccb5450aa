//! Tests of gRPC messages as JSON, and a service for the tests of plugins.

use super::{
    messages::{from_json, to_json},
    *,
};
use bytes::Bytes;
use serde_json::json;

/// A service for tests, in a file.
pub fn proto_file() -> tempfile::NamedTempFile {
    let mut file = tempfile::Builder::new()
        .suffix(".proto")
        .tempfile()
        .expect("a file");
    let text = r#"
            syntax = "proto3";
            package shop;
            import "google/api/annotations.proto";
            service Shop {
                rpc Find(Query) returns (Item) {
                    option (google.api.http) = {
                        get: "/v1/{kind}/items/{id}"
                        additional_bindings { post: "/v1/search" body: "*" }
                    };
                }
                rpc Add(New) returns (Item) {
                    option (google.api.http) = { post: "/v1/{parent=shops/*}/items:add" body: "item" };
                }
            }
            message Query { string kind = 1; int64 id = 2; bool all = 3; repeated string tags = 4; Range range = 5; }
            message Range { int32 from = 1; }
            message New { string parent = 1; Item item = 2; }
            message Item { int64 id = 1; string display_name = 2; }
        "#;
    std::io::Write::write_all(&mut file, text.as_bytes()).expect("written");
    file
}

#[test]
fn messages_are_converted_both_ways() {
    let file = proto_file();
    let schema = GrpcSchema::load(file.path().to_str())
        .expect("a name")
        .expect("a schema");
    let method = schema.method("/shop.Shop/Add").expect("a method");
    let item = json!({"display_name": "x", "unknown": 1});
    let message = from_json(&method.output(), &item).expect("a message");
    assert_eq!(&*message, b"\x12\x01x");
    let back = to_json(&method.output(), message).expect("JSON");
    assert_eq!(back, br#"{"id":0,"display_name":"x"}"#);
    assert!(from_json(&method.output(), &json!({"id": "x"})).is_err());
    assert!(to_json(&method.output(), Bytes::from_static(b"\xff")).is_err());
    assert!(schema.method("/shop.Shop/Other").is_none());
}

#[test]
fn a_missing_file_is_an_error_and_no_file_is_none() {
    assert!(GrpcSchema::load(None).is_none());
    for path in ["/nonexistent.proto", "/dev/null"] {
        assert!(GrpcSchema::load(Some(path)).is_some_and(|loaded| loaded.is_err()));
    }
}
