//! Tests of changes to response headers and JSON bodies.

use crate::response_transformer::ResponseTransformer;
use bytes::Bytes;
use flate2::{
    Compression,
    bufread::{GzDecoder, GzEncoder},
};
use http::{HeaderName, HeaderValue};
use serde_json::{Value, json};
use std::{io::Read as _, sync::Arc};
use troop_plugin_api::{Chunk, Edit, Handler, Head, Phases, Response, Shared, Source};
use troop_plugins_testing::{TestExchange, configured};

fn transformer(config: Value) -> Arc<dyn Handler> {
    let mut full = json!({});
    for action in ["remove", "rename", "replace", "add", "append"] {
        full[action] = config.get(action).cloned().unwrap_or_else(|| json!({}));
    }
    configured(&ResponseTransformer, full)
}

/// The chunks that the client receives if the body consists of these chunks.
fn filtered(config: Value, content_type: &'static str, pieces: &[&'static str]) -> Vec<String> {
    let handler = transformer(config);
    assert!(handler.phases().has(Phases::BODY_FILTER));
    let head = TestExchange {
        headers: vec![("content-type", content_type)],
        ..TestExchange::default()
    };
    let mut shared = Shared::default();
    let mut response = Response::new(200, Source::Upstream, &head, &head);
    handler.header_filter(&mut shared, &mut response).expect("a head");
    let mut shared = shared.clone();
    let mut sent = Vec::new();
    for (at, piece) in pieces.iter().enumerate() {
        let mut chunk = Chunk {
            data: Bytes::from_static(piece.as_bytes()),
            last: at + 1 == pieces.len(),
        };
        handler.body_filter(&mut shared, &mut chunk).expect("a piece");
        sent.push(String::from_utf8(chunk.data.to_vec()).expect("text"));
    }
    sent
}

#[test]
fn headers_are_removed_renamed_replaced_added_and_appended() {
    let exchange = TestExchange {
        target: "/x",
        response: vec![
            ("x-rm", "1"),
            ("x-old", "o"),
            ("x-rep", "old"),
            ("x-has", "yes"),
            ("x-app", "one"),
        ],
        ..TestExchange::default()
    };
    let config = json!({
        "remove": {"headers": ["X-Rm"]},
        "rename": {"headers": ["x-old:x-new"]},
        "replace": {"headers": ["x-rep:new", "x-none:zzz"]},
        "add": {"headers": ["x-add:1", "x-has:no", "not a name:1"]},
        "append": {"headers": ["x-app:two"]},
    });
    let result = exchange.run(&*transformer(config));
    let received: Vec<_> = result
        .response_headers
        .iter()
        .map(|(n, v)| (n.as_str(), v.as_str()))
        .collect();
    assert_eq!(
        received,
        [("x-new", "o"), ("x-rep", "new"), ("x-add", "1"), ("x-app", "two")]
    );
}

#[test]
fn a_value_behind_a_name_to_remove_has_no_meaning() {
    let head = TestExchange {
        headers: vec![("x-a", "1"), ("x-b", "1")],
        ..TestExchange::default()
    };
    let handler = transformer(json!({"remove": {"headers": ["X-A:", "x-b:2"]}}));
    let mut response = Response::new(200, Source::Upstream, &head, &head);
    let filtering = handler.header_filter(&mut Shared::default(), &mut response);
    filtering.expect("a head");
    for name in ["x-a", "x-b"] {
        response.each_header(name, &mut |_| panic!("{name} is left"));
    }
    let config = json!({"remove": {"json": ["a:"]}});
    let sent = filtered(config, "application/json", &[r#"{"a":1,"b":2}"#]);
    let document: Value = serde_json::from_str(&sent[0]).expect("JSON");
    assert_eq!(document, json!({"b": 2}));
}

fn members() -> Value {
    json!({
        "remove": {"json": ["rm"]},
        "rename": {"json": ["old:new"]},
        "replace": {"json": ["rep:5", "none:1"], "json_types": ["number", "string"]},
        "add": {"json": ["n:1.5", "b:true", "s:1", "bad:x"], "json_types": ["number", "boolean", "string", "number"]},
        "append": {"json": ["app:two"]},
    })
}

#[test]
fn members_are_changed_when_the_whole_body_has_arrived() {
    let pieces = [r#"{"rm":1,"old":2,"#, r#""rep":3,"app":["one"]}"#, ""];
    let sent = filtered(members(), "application/json; charset=utf-8", &pieces);
    assert_eq!(sent[..2], ["", ""]);
    let document: Value = serde_json::from_str(&sent[2]).expect("JSON");
    assert_eq!(
        document,
        json!({"new": 2, "rep": 5, "app": ["one", "two"], "n": 1.5, "b": true, "s": "1"})
    );
}

#[test]
fn services_do_not_compress_bodies_that_are_changed() {
    let exchange = TestExchange {
        target: "/x",
        headers: vec![("accept-encoding", "gzip")],
        ..TestExchange::default()
    };
    let result = exchange.run(&*transformer(json!({"remove": {"json": ["a"]}})));
    assert_eq!(result.edit("accept-encoding"), Some(Some("identity")));
    assert!(!transformer(json!({})).phases().has(Phases::ACCESS));
}

#[test]
fn a_member_that_is_null_exists() {
    let config = json!({
        "rename": {"json": ["old:new"]}, "replace": {"json": ["rep:x"]}, "add": {"json": ["has:no"]},
    });
    let body = r#"{"old":null,"rep":null,"has":null}"#;
    let sent = filtered(config, "application/json", &[body]);
    assert_eq!(sent, [r#"{"new":null,"rep":"x","has":null}"#]);
}

#[test]
fn a_body_that_is_not_a_json_object_is_sent_unchanged() {
    assert_eq!(
        filtered(members(), "application/json", &["not ", "json"]),
        ["", "not json"]
    );
    assert_eq!(filtered(members(), "application/json", &["[1,2]"]), ["[1,2]"]);
    assert_eq!(
        filtered(members(), "text/plain", &["{\"rm\":", "1}"]),
        ["{\"rm\":", "1}"]
    );
}

#[test]
fn a_json_body_too_large_to_buffer_is_sent_unchanged() {
    let large: &'static str = Box::leak(" ".repeat(super::DOCUMENT_MAX_BYTES).into_boxed_str());
    for first in ["{", "["] {
        let sent = filtered(
            json!({"add": {"json": ["a:1"]}}),
            "application/json",
            &[first, large, "}"],
        );
        assert_eq!(
            sent.iter().map(String::len).collect::<Vec<_>>(),
            [0, large.len() + 1, 1]
        );
    }
}

#[test]
fn bodies_are_not_read_unless_members_are_changed() {
    assert!(!transformer(json!({})).phases().has(Phases::BODY_FILTER));
}

#[test]
fn members_that_are_not_changed_keep_their_bytes() {
    let document = r#"{ "id": 12345678901234567890123, "rm": 1, "price": 1.10 }"#;
    let config = json!({"remove": {"json": ["rm"]}});
    assert_eq!(
        filtered(config, "application/json", &[document]),
        [r#"{ "id": 12345678901234567890123, "price": 1.10 }"#]
    );
}

/// A header whose value is not valid UTF-8.
struct Latin;

impl Head for Latin {
    fn method(&self) -> &str {
        ""
    }

    fn target(&self) -> &str {
        ""
    }

    fn first(&self, name: &str) -> Option<&[u8]> {
        (name == "x-old").then_some(b"caf\xe9")
    }

    fn each_of(&self, name: &str, visit: &mut dyn FnMut(&[u8])) {
        self.first(name).into_iter().for_each(visit);
    }

    fn each(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        visit("x-old", b"caf\xe9");
    }
}

#[test]
fn a_renamed_field_keeps_its_bytes() {
    let handler = transformer(json!({"rename": {"headers": ["x-old:x-new"]}}));
    let mut response = Response::new(200, Source::Upstream, &Latin, &Latin);
    handler
        .header_filter(&mut Shared::default(), &mut response)
        .expect("a head");
    let edits = response.into_edits().headers.take();
    let value = HeaderValue::from_bytes(b"caf\xe9").expect("a value");
    assert!(
        edits.contains(&Edit::Add(HeaderName::from_static("x-new"), value)),
        "{edits:?}"
    );
}

const JSON: (&str, &str) = ("content-type", "application/json");
const SECRET: &str = r#"{"secret":1,"a":2}"#;

/// Returns the body that the client receives when the field `secret` is removed, or `None` if the response fails.
fn without_secret(status: u16, headers: &[(&'static str, &'static str)], body: &[u8]) -> Option<Bytes> {
    let handler = transformer(json!({"remove": {"json": ["secret"]}}));
    let head = TestExchange {
        headers: headers.to_vec(),
        ..TestExchange::default()
    };
    let mut shared = Shared::default();
    let mut response = Response::new(status, Source::Upstream, &head, &head);
    handler.header_filter(&mut shared, &mut response).ok()?;
    let mut chunk = Chunk {
        data: Bytes::copy_from_slice(body),
        last: true,
    };
    handler.body_filter(&mut shared, &mut chunk).ok()?;
    Some(chunk.data)
}

#[test]
fn services_get_no_range_of_bytes_if_members_are_hidden() {
    for (operation, name, range, edit) in [
        ("remove", "range", "bytes=1-", Some(None)),
        ("replace", "request-range", "Bytes=1-", Some(None)),
        ("remove", "range", "items=0-9", None),
        ("add", "range", "bytes=1-", None),
    ] {
        let exchange = TestExchange {
            target: "/x",
            headers: vec![(name, range)],
            ..TestExchange::default()
        };
        let result = exchange.run(&*transformer(json!({operation: {"json": ["a:1"]}})));
        assert_eq!(result.edit(name), edit, "{operation} {range}");
    }
}

#[test]
fn a_removed_member_leaves_in_no_form_of_the_response() {
    let edited = Some(r#"{"a":2}"#);
    for (status, headers, body, expected) in [
        (206, vec![JSON, ("content-range", "bytes 10-10/18")], "1", None),
        (
            206,
            vec![("content-type", "multipart/byteranges; boundary=b")],
            SECRET,
            None,
        ),
        (206, vec![JSON], ":1,", None),
        (206, vec![JSON, ("content-range", "items 0-0/2")], SECRET, edited),
        (200, vec![JSON, ("content-encoding", "br")], "packed", None),
        (200, vec![JSON, ("content-encoding", "gzip")], "damaged", None),
        (
            200,
            vec![("content-type", "application/hal+json")],
            SECRET,
            edited,
        ),
        (200, vec![JSON], "\u{feff}{\"secret\":1,\"a\":2}", edited),
        (200, vec![JSON], r#"{"secret":1,"a":NaN}"#, None),
        (200, vec![("content-type", "text/json")], SECRET, edited),
        (
            200,
            vec![JSON],
            r#"[{"secret":1},[{"secret":1,"a":2}]]"#,
            Some(r#"[{},[{"a":2}]]"#),
        ),
        (200, vec![JSON], "{\"a\":2}\n{\"secret\":1}\n", None),
        (200, vec![JSON], r#"callback({"\u0073ecret":1})"#, None),
        (200, vec![JSON], r#"{"a":NaN}"#, Some(r#"{"a":NaN}"#)),
    ] {
        let sent = without_secret(status, &headers, body.as_bytes());
        assert_eq!(sent, expected.map(Bytes::from), "{headers:?} {body}");
    }
}

#[test]
fn a_list_that_is_too_large_to_edit_is_not_sent() {
    let list = format!("[{SECRET}{}]", " ".repeat(super::DOCUMENT_MAX_BYTES));
    assert_eq!(without_secret(200, &[JSON], list.as_bytes()), None);
}

#[test]
fn each_line_of_a_stream_is_edited_when_it_is_complete() {
    let pieces = ["{\"rm\":1}\r\n\n{\"rm\"", ":2,\"a\":1", "}\n{\"rm\":3}"];
    let sent = filtered(members(), "application/x-ndjson", &pieces);
    assert_eq!(sent, ["{}\r\n\n", "", "{\"a\":1}\n{}"]);
}

#[test]
fn a_member_is_removed_inside_gzip() {
    let (mut packed, mut text) = (Vec::new(), String::new());
    let mut encoder = GzEncoder::new(SECRET.as_bytes(), Compression::fast());
    encoder.read_to_end(&mut packed).expect("gzip");
    let sent = without_secret(200, &[JSON, ("content-encoding", "gzip")], &packed).expect("a body");
    GzDecoder::new(&sent[..]).read_to_string(&mut text).expect("gzip");
    assert_eq!(text, r#"{"a":2}"#);
}
