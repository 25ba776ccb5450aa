//! Tests of `request-termination`: statuses, messages, triggers, and echoing the request.

use crate::request_termination::RequestTermination;
use http::HeaderValue;
use serde_json::{Value, json};
use troop_plugin_api::ReplyBody;
use troop_plugins_testing::{TestExchange, configured};

fn check(config: Value, expected: Option<(u16, &str)>) {
    check_on(config, &TestExchange::default(), expected);
}

fn check_on(config: Value, exchange: &TestExchange, expected: Option<(u16, &str)>) {
    let result = exchange.run(&*configured(&RequestTermination, config));
    assert_eq!(
        result.refused(),
        expected.map(|(status, body)| (status, body.to_owned()))
    );
}

#[test]
fn some_statuses_have_a_default_message() {
    check(json!({}), Some((503, r#"{"message":"Service unavailable"}"#)));
    check(
        json!({"status_code": 401}),
        Some((401, r#"{"message":"Unauthorized"}"#)),
    );
    check(
        json!({"status_code": 404, "message": "custom"}),
        Some((404, r#"{"message":"custom"}"#)),
    );
    check(json!({"status_code": 418}), Some((418, "")));
    check(
        json!({"status_code": 200, "body": "b", "content_type": "text/plain"}),
        Some((200, "b")),
    );
}

#[test]
fn a_body_has_the_configured_content_type_or_none() {
    for (set, expected) in [(Value::Null, None), (json!("text/plain"), Some("text/plain"))] {
        let config = json!({"body": "b", "content_type": set});
        let result = TestExchange::default().run(&*configured(&RequestTermination, config));
        let reply = result.action.expect("an action").expect("a response");
        let ReplyBody::Exact { content_type, .. } = reply.body else {
            panic!("{reply:?}");
        };
        assert_eq!(content_type, expected.map(HeaderValue::from_static));
    }
}

#[test]
fn with_a_trigger_only_matching_requests_are_answered() {
    let armed = || json!({"trigger": "X-Stop"});
    check(armed(), None);
    let headed = TestExchange {
        headers: vec![("x-stop", "")],
        ..TestExchange::default()
    };
    check_on(
        armed(),
        &headed,
        Some((503, r#"{"message":"Service unavailable"}"#)),
    );
    let requested = TestExchange {
        target: "/?X-Stop",
        ..TestExchange::default()
    };
    check_on(
        armed(),
        &requested,
        Some((503, r#"{"message":"Service unavailable"}"#)),
    );
}

#[test]
fn the_echo_shows_what_the_gateway_saw() {
    let exchange = TestExchange {
        target: "/x/y?a=1&b",
        headers: vec![("content-type", "application/json"), ("x-a", "1")],
        body: r#"{"k": "v"}"#,
        ..TestExchange::default()
    };
    let result = exchange.run(&*configured(
        &RequestTermination,
        json!({"status_code": 200, "echo": true}),
    ));
    let (status, body) = result.refused().expect("a response");
    let seen: Value = serde_json::from_str(&body).expect("json");
    assert_eq!(status, 200);
    assert_eq!(seen["request"]["query"], json!({"a": "1", "b": true}));
    assert_eq!(seen["request"]["path"], "/x/y");
    assert_eq!(seen["request"]["headers"]["x-a"], "1");
    assert_eq!(seen["request"]["body"], json!({"k": "v"}));
    assert_eq!(seen["request"]["raw_body"], r#"{"k": "v"}"#);
    assert_eq!(seen.get("message"), None);
}

#[test]
fn clients_from_an_excepted_network_pass() {
    let handler = configured(
        &RequestTermination,
        json!({"except_addresses": ["10.1.0.0/16", "2001:db8::1"]}),
    );
    for (address, passes) in [
        ("10.1.2.3", true),
        ("::ffff:10.1.2.3", true),
        ("2001:db8::1", true),
        ("10.2.0.1", false),
    ] {
        let exchange = TestExchange {
            address: Some(address.parse().unwrap()),
            ..TestExchange::default()
        };
        assert_eq!(exchange.run(&*handler).refused().is_none(), passes, "{address}");
    }
}
