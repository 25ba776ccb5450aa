//! Tests of `key-auth`: where in a request it finds the key, the error messages for a missing key, and what the
//! upstream receives.

use crate::key_auth::KeyAuth;
use serde_json::{Value, json};
use troop_plugins_testing::{TestExchange, TestResult, configured, consumer};

fn exchange() -> TestExchange {
    let bob = consumer(1, "bob");
    TestExchange {
        target: "/x",
        credentials: vec![(
            "keyauth_credentials",
            json!({"key": "secret", "consumer": bob.id.to_string()}),
        )],
        consumers: vec![bob, consumer(3, "anon")],
        ..TestExchange::default()
    }
}

fn run(config: Value, exchange: &TestExchange) -> TestResult {
    exchange.run(&*configured(&KeyAuth, config))
}

fn check_refused(config: Value, exchange: TestExchange, message: &str, challenge: &str) {
    let result = run(config, &exchange);
    assert_eq!(result.refused(), Some((401, message.to_owned())));
    let reply = result.action.expect("no failure").expect("a reply");
    assert_eq!(reply.headers[0].1, challenge);
    assert_eq!(result.consumer, None);
}

fn check_admitted(config: Value, exchange: TestExchange) -> TestResult {
    let result = run(config, &exchange);
    assert!(matches!(result.action, Ok(None)), "{result:?}");
    assert_eq!(result.edit("x-consumer-username"), Some(Some("bob")));
    result
}

#[test]
fn a_request_without_exactly_one_known_key_is_refused() {
    let with = |headers| TestExchange {
        headers,
        ..exchange()
    };
    let none = "No API key found in request";
    check_refused(json!({}), exchange(), none, "Key");
    check_refused(
        json!({"realm": "my realm"}),
        exchange(),
        none,
        "Key realm=\"my realm\"",
    );
    check_refused(json!({}), with(vec![("apikey", "bad")]), "Unauthorized", "Key");
    check_refused(json!({}), with(vec![("apikey", "")]), none, "Key");
    let twice = vec![("apikey", "secret"), ("apikey", "secret")];
    check_refused(json!({}), with(twice), "Duplicate API key found", "Key");
    check_refused(
        json!({"key_in_header": false}),
        with(vec![("apikey", "secret")]),
        none,
        "Key",
    );
    let request_to = |target| TestExchange { target, ..exchange() };
    check_refused(
        json!({"key_in_query": false}),
        request_to("/x?apikey=secret"),
        none,
        "Key",
    );
    check_refused(json!({}), request_to("/x?apikey"), none, "Key");
    check_refused(
        json!({}),
        request_to("/x?apikey=a&apikey=b"),
        "Duplicate API key found",
        "Key",
    );
    check_refused(
        json!({"key_names": []}),
        with(vec![("apikey", "secret")]),
        none,
        "Key",
    );
}

#[test]
fn a_key_is_found_in_header_query_and_body_under_any_name() {
    let header = vec![("apikey", "secret")];
    check_admitted(
        json!({}),
        TestExchange {
            headers: header,
            ..exchange()
        },
    );
    check_admitted(
        json!({"key_names": ["a", "K"]}),
        TestExchange {
            headers: vec![("k", "secret")],
            ..exchange()
        },
    );
    check_admitted(
        json!({}),
        TestExchange {
            target: "/x?a=1&apikey=secret",
            ..exchange()
        },
    );
    let body = TestExchange {
        headers: vec![("content-type", "application/x-www-form-urlencoded")],
        body: "apikey=secret",
        ..exchange()
    };
    check_admitted(json!({"key_in_body": true}), body);
}

#[test]
fn a_body_that_cannot_have_a_key_is_not_read() {
    let call = TestExchange {
        headers: vec![("apikey", "secret"), ("content-type", "application/grpc")],
        body: "without end",
        ..exchange()
    };
    check_admitted(json!({"key_in_body": true}), call);
}

#[test]
fn the_client_cannot_forge_the_identity_headers() {
    let exchange = TestExchange {
        headers: vec![
            ("apikey", "secret"),
            ("x-anonymous-consumer", "true"),
            ("x-consumer-custom-id", "9"),
        ],
        ..exchange()
    };
    let result = check_admitted(json!({}), exchange);
    assert_eq!(
        result.edit("x-consumer-id"),
        Some(Some("00000000-0000-0000-0000-000000000001"))
    );
    assert_eq!(
        result.edit("x-credential-identifier"),
        Some(Some("00000000-0000-0000-0000-000000000063"))
    );
    assert_eq!(result.edit("x-anonymous-consumer"), Some(None));
    assert_eq!(result.edit("x-consumer-custom-id"), Some(None));
    assert_eq!(result.edit("apikey"), Some(None));
}

#[test]
fn a_hidden_key_is_removed_from_header_query_and_body() {
    let hide = || json!({"hide_credentials": true, "key_in_body": true});
    let result = check_admitted(
        hide(),
        TestExchange {
            target: "/x?apikey=secret&a=1",
            ..exchange()
        },
    );
    assert_eq!(result.query.as_deref(), Some("a=1"));
    let result = check_admitted(
        hide(),
        TestExchange {
            headers: vec![("apikey", "secret")],
            ..exchange()
        },
    );
    assert_eq!(result.edit("apikey"), Some(None));
    let body = TestExchange {
        headers: vec![("content-type", "application/json")],
        body: r#"{"apikey":"secret","a":1}"#,
        ..exchange()
    };
    assert_eq!(check_admitted(hide(), body).body.as_deref(), Some(r#"{"a":1}"#));
}

#[test]
fn an_unauthenticated_client_becomes_the_anonymous_consumer() {
    for name in ["anon", "00000000-0000-0000-0000-000000000003"] {
        let result = run(json!({"anonymous": name}), &exchange());
        assert!(matches!(result.action, Ok(None)));
        assert_eq!(result.edit("x-consumer-username"), Some(Some("anon")));
        assert_eq!(result.edit("x-anonymous-consumer"), Some(Some("true")));
        assert_eq!(result.edit("x-credential-identifier"), Some(None));
    }
}

#[test]
fn a_missing_anonymous_consumer_is_an_error() {
    assert!(run(json!({"anonymous": "nobody"}), &exchange()).action.is_err());
}

#[test]
fn preflight_requests_pass_if_configured() {
    let exchange = TestExchange {
        method: Some("OPTIONS"),
        ..exchange()
    };
    assert!(run(json!({}), &exchange).refused().is_some());
    assert!(
        run(json!({"run_on_preflight": false}), &exchange)
            .refused()
            .is_none()
    );
}

#[test]
fn a_bearer_token_is_a_key_only_by_configuration_and_after_the_names() {
    let with = |headers| TestExchange {
        headers,
        ..exchange()
    };
    let config = || json!({"key_in_bearer": true, "hide_credentials": true});
    let (bearer, none) = (("authorization", "BEARER  secret"), "No API key found in request");
    let result = check_admitted(config(), with(vec![bearer]));
    assert_eq!(result.edit("authorization"), Some(None));
    let result = check_admitted(
        config(),
        with(vec![("apikey", "secret"), ("authorization", "Bearer other")]),
    );
    assert_eq!(result.edit("authorization"), None);
    check_refused(json!({}), with(vec![bearer]), none, "Key");
    for (headers, message) in [
        (vec![("authorization", "Basic secret")], none),
        (vec![("authorization", "Bearer ")], none),
        (vec![("authorization", "Bearer other")], "Unauthorized"),
        (vec![bearer, bearer], "Duplicate API key found"),
    ] {
        check_refused(config(), with(headers), message, "Key");
    }
}
