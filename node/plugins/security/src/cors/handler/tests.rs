//! Tests of the `cors` plugin: responses to preflight requests, and the CORS headers of other responses.

use crate::cors::Cors;
use serde_json::{Value, json};
use troop_plugin_api::Plugin as _;
use troop_plugins_testing::{TestExchange, TestResult, configured};
use troop_schema::{Code, Registry, Sent, WriteContext};

fn preflight() -> TestExchange {
    TestExchange {
        method: Some("OPTIONS"),
        target: "/x",
        headers: vec![
            ("origin", "http://a.test"),
            ("access-control-request-method", "PUT"),
            ("access-control-request-headers", "X-A, X-B"),
            ("access-control-request-private-network", "true"),
        ],
        ..TestExchange::default()
    }
}

fn from(origin: Option<&'static str>) -> TestExchange {
    TestExchange {
        target: "/x",
        headers: origin.map(|origin| ("origin", origin)).into_iter().collect(),
        ..TestExchange::default()
    }
}

fn run(config: Value, exchange: &TestExchange) -> TestResult {
    exchange.run(&*configured(&Cors, config))
}

fn preflight_headers(result: &TestResult) -> Vec<(&str, &str)> {
    let reply = result
        .action
        .as_ref()
        .expect("no failure")
        .as_ref()
        .expect("a response");
    assert_eq!(reply.status, 200);
    reply
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.to_str().expect("text")))
        .collect()
}

const ALL: &str = "GET,HEAD,PUT,PATCH,POST,DELETE,OPTIONS,TRACE,CONNECT";

#[test]
fn a_preflight_response_gets_its_headers_once() {
    let result = run(
        json!({"max_age": 5, "methods": ["GET", "PUT"], "headers": ["x", "y"]}),
        &preflight(),
    );
    assert_eq!(
        preflight_headers(&result),
        [
            ("access-control-allow-origin", "*"),
            ("access-control-allow-headers", "x,y"),
            ("access-control-allow-methods", "GET,PUT"),
            ("access-control-max-age", "5"),
        ]
    );
    assert_eq!(result.response_headers, []);
}

#[test]
fn requested_headers_are_allowed_if_none_are_configured() {
    let result = run(json!({"private_network": true}), &preflight());
    assert_eq!(
        preflight_headers(&result),
        [
            ("access-control-allow-origin", "*"),
            ("access-control-allow-headers", "X-A, X-B"),
            ("access-control-allow-methods", ALL),
            ("access-control-allow-private-network", "true"),
        ]
    );
}

#[test]
fn a_preflight_may_be_forwarded_to_the_upstream() {
    let result = run(json!({"preflight_continue": true}), &preflight());
    assert!(matches!(result.action, Ok(None)));
    assert_eq!(result.response_headers, []);
}

fn check(config: Value, origin: Option<&'static str>, expected: &[(&str, &str)]) {
    let result = run(config, &from(origin));
    assert!(matches!(result.action, Ok(None)));
    let received: Vec<_> = result
        .response_headers
        .iter()
        .map(|(n, v)| (n.as_str(), v.as_str()))
        .collect();
    assert_eq!(received, expected, "{origin:?}");
}

#[test]
fn a_response_names_the_origin_that_may_read_it() {
    const ORIGIN: &str = "access-control-allow-origin";
    const CREDENTIALS: (&str, &str) = ("access-control-allow-credentials", "true");
    const VARY: (&str, &str) = ("vary", "Origin");
    let two = || json!({"origins": ["http://a.test", "http://b.test"], "credentials": true});
    check(json!({}), None, &[(ORIGIN, "*")]);
    check(json!({"credentials": true}), None, &[(ORIGIN, "*")]);
    for origins in [Value::Null, json!([])] {
        let stored = json!({"credentials": true, "origins": origins});
        check(stored, Some("http://a.test"), &[(ORIGIN, "*")]);
    }
    for all in ["*", ".*"] {
        check(
            json!({"credentials": true, "origins": [all]}),
            Some("http://a.test"),
            &[(ORIGIN, "http://a.test"), VARY, CREDENTIALS],
        );
    }
    check(
        json!({"origins": ["http://a.test"]}),
        Some("http://z.test"),
        &[(ORIGIN, "http://a.test"), VARY],
    );
    check(
        two(),
        Some("http://b.test"),
        &[(ORIGIN, "http://b.test"), VARY, CREDENTIALS],
    );
    check(two(), Some("http://z.test"), &[VARY, CREDENTIALS]);
    check(
        json!({"exposed_headers": ["x", "y"]}),
        None,
        &[(ORIGIN, "*"), ("access-control-expose-headers", "x,y")],
    );
}

#[test]
fn credentials_without_origins_are_refused_when_written_and_valid_when_stored() {
    let registry = Registry::new(vec![Cors.schema()]).expect("a registry");
    let plugins = registry.entity("plugins").expect("an entity");
    let mut random = || [7; 16];
    let mut context = WriteContext::new(1_000, &mut random);
    for origins in [Value::Null, json!([])] {
        let sent = json!({"name": "cors", "config": {"credentials": true, "origins": origins}});
        let sent = sent.as_object().expect("an object");
        let record = registry.new_record(plugins, sent.clone(), &mut context);
        let record = record.expect("a record");
        let written =
            registry.validated_as_sent(plugins, record.clone(), &Sent::whole(sent), false, &mut context);
        let error = written.expect_err("a refusal").to_string();
        assert!(error.contains("origins"), "{error}");
        assert!(registry.check_input(plugins, &record, Some(&record)).is_ok());
        assert!(registry.check_stored(plugins, &record).is_ok());
        assert!(registry.validated(plugins, record, false).is_ok());
    }
}

#[test]
fn the_lint_finds_every_way_to_write_all_origins() {
    for (origins, expected) in [
        (json!(["*"]), Some(Code::AnyOrigin)),
        (json!([".*"]), Some(Code::AnyOrigin)),
        (json!(["https://a.test", "https://.+"]), Some(Code::AnyOrigin)),
        (json!([r".*\.a\.test"]), None),
        (json!(["https://a.test"]), None),
        (Value::Null, Some(Code::NoEffect)),
    ] {
        let lint = crate::cors::lint(&json!({"config": {"credentials": true, "origins": origins}}));
        assert_eq!(lint.warning.map(|(code, ..)| code), expected, "{origins}");
    }
}
