//! Tests how the hash key of a request is computed.

use super::*;
use serde_json::{Value, json};
use std::sync::Arc;
use troop_http::HeaderTable;
use troop_plugin_api::Consumer;

/// A request that has every kind of key.
struct TestRequest {
    identity: Option<Identity>,
    headers: HeaderTable,
    query: &'static str,
}

impl TestRequest {
    fn new() -> Self {
        let headers = [
            ("X-A", "1"),
            ("x-two", "1"),
            ("x-two", "2"),
            ("Cookie", "z=9; sid=abc"),
        ];
        let id = Uuid::from_u128(7);
        let consumer = Consumer {
            id,
            id_text: troop_stdx::header_value(id.to_string()).expect("a value"),
            username: None,
            custom_id: None,
            tags: Vec::new(),
        };
        TestRequest {
            identity: Some(Identity {
                consumer: Arc::new(consumer),
                credential: None,
            }),
            headers: headers.into_iter().collect(),
            query: "id=b&x=1&id=a%20c&flag&p=1+2",
        }
    }

    fn key(&self, upstream: Value) -> HashKey {
        let record = serde_json::from_value(upstream).expect("a record");
        let captures = || {
            vec![UriCapture {
                index: 1,
                name: Some("uid".into()),
                value: "alice".into(),
            }]
        };
        Affinity::of(&record).hash_key(&HashInputs {
            of_scripts: None,
            identity: self.identity.as_ref(),
            address: ClientAddr::Ip([10, 1, 2, 3].into()),
            headers: HeaderOverlay::unedited(&self.headers),
            arrived: None,
            path: "/a%2Fb/c",
            query: self.query,
            captures: &captures,
        })
    }
}

fn check(upstream: Value, key: &str) {
    let found = TestRequest::new().key(upstream.clone());
    let expected = HashKey {
        hash: hash_key(key.as_bytes()),
        cookie: None,
    };
    assert_eq!(found, expected, "{upstream}");
}

#[test]
fn every_kind_of_hash_key_is_read() {
    check(json!({"hash_on": "none"}), "");
    check(
        json!({"hash_on": "consumer"}),
        "00000000-0000-0000-0000-000000000007",
    );
    check(json!({"hash_on": "ip"}), "10.1.2.3");
    check(json!({"hash_on": "header", "hash_on_header": "X-A"}), "1");
    check(json!({"hash_on": "header", "hash_on_header": "x-two"}), "1, 2");
    check(json!({"hash_on": "cookie", "hash_on_cookie": "sid"}), "abc");
    check(json!({"hash_on": "path"}), "/a/b/c");
    check(
        json!({"hash_on": "query_arg", "hash_on_query_arg": "id"}),
        "a c,b",
    );
    check(
        json!({"hash_on": "query_arg", "hash_on_query_arg": "flag"}),
        "true",
    );
    check(json!({"hash_on": "query_arg", "hash_on_query_arg": "p"}), "1 2");
    check(
        json!({"hash_on": "uri_capture", "hash_on_uri_capture": "uid"}),
        "alice",
    );
    check(
        json!({"hash_on": "uri_capture", "hash_on_uri_capture": "1"}),
        "alice",
    );
}

#[test]
fn a_client_without_a_consumer_is_hashed_by_its_credential() {
    let consumer = Consumer {
        id: Uuid::nil(),
        id_text: HeaderValue::from_static("credential"),
        username: None,
        custom_id: None,
        tags: Vec::new(),
    };
    let mut request = TestRequest::new();
    request.identity = Some(Identity {
        consumer: Arc::new(consumer),
        credential: None,
    });
    let found = request.key(json!({"hash_on": "consumer"}));
    assert_eq!(found.hash, hash_key(b"credential"));
}

#[test]
fn a_request_without_the_first_key_is_hashed_by_the_fallback() {
    let missing = json!({"hash_on": "header", "hash_on_header": "x-none", "hash_fallback": "ip"});
    check(missing, "10.1.2.3");
    let both = json!({
        "hash_on": "query_arg", "hash_on_query_arg": "none",
        "hash_fallback": "uri_capture", "hash_fallback_uri_capture": "none",
    });
    check(both, "");
}

#[test]
fn a_client_without_the_cookie_gets_one_and_is_hashed_by_it() {
    let upstream = json!({"hash_on": "cookie", "hash_on_cookie": "new", "hash_on_cookie_path": "/p"});
    let found = TestRequest::new().key(upstream);
    let cookie = found.cookie.expect("a cookie");
    let line = cookie.to_str().expect("text");
    let (value, attributes) = line
        .strip_prefix("new=")
        .and_then(|rest| rest.split_once("; "))
        .expect("a value");
    assert_eq!(attributes, "Path=/p; Same-Site=Lax; HttpOnly");
    assert_eq!(found.hash, hash_key(value.as_bytes()));
}

#[test]
fn a_fallback_cookie_is_set_only_when_it_is_used() {
    let by = |header: &str| {
        json!({
            "hash_on": "header", "hash_on_header": header, "hash_fallback": "cookie", "hash_on_cookie": "new",
        })
    };
    assert!(TestRequest::new().key(by("x-a")).cookie.is_none());
    assert!(TestRequest::new().key(by("x-none")).cookie.is_some());
}
