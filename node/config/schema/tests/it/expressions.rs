//! Routes in the flavor `expressions`, with error messages as in Kong 3.9.

use crate::fixture::{record, validate_by};
use serde_json::{Value, json};
use troop_expression::Flavor;
use troop_schema::Registry;

fn registry() -> Registry {
    Registry::of_flavor(Flavor::Expressions, Vec::new()).unwrap()
}

/// `message` is the error message, or empty if the input is valid.
#[track_caller]
fn check(input: Value, message: &str) {
    let got = validate_by(&registry(), "routes", input.clone())
        .err()
        .map(|validation_error| validation_error.message());
    assert_eq!(got.as_deref().unwrap_or_default(), message, "{input}");
}

/// As [`check`], for a single error.
#[track_caller]
fn one(input: Value, inner: &str) {
    check(input, &format!("schema violation ({inner})"));
}

#[test]
fn an_expression_replaces_all_other_match_fields() {
    for protocols in [
        json!(["http", "https"]),
        json!(["http"]),
        json!(["grpc"]),
        json!(["grpcs"]),
    ] {
        let expression = r#"http.path ^= "/a" && http.headers.x_a == "b""#;
        check(json!({"protocols": protocols, "expression": expression}), "");
    }
}

#[test]
fn errors_about_missing_match_fields_list_the_expression() {
    one(
        json!({}),
        "must set one of 'methods', 'hosts', 'headers', 'paths', 'snis', 'expression' when 'protocols' is 'https'",
    );
    one(
        json!({"protocols": ["grpc"]}),
        "must set one of 'hosts', 'headers', 'paths', 'expression' when 'protocols' is 'grpc'",
    );
}

#[test]
fn an_expression_excludes_the_other_match_fields() {
    let prefix = "Router Expression failed validation: cannot set";
    let match_fields = "'methods', 'hosts', 'paths', 'headers', 'snis', 'sources' or 'destinations'";
    let expression = r#"http.path == "/""#;
    one(
        json!({"expression": expression, "hosts": ["a.test"]}),
        &format!("{prefix} 'expression' with {match_fields} simultaneously"),
    );
    one(
        json!({"expression": expression, "regex_priority": 1}),
        &format!("{prefix} 'regex_priority' with 'expression' simultaneously"),
    );
    one(
        json!({"paths": ["/"], "priority": 1}),
        &format!("{prefix} 'priority' with {match_fields} simultaneously"),
    );
    check(
        json!({"expression": expression, "hosts": [], "regex_priority": 0}),
        "",
    );
    check(json!({"paths": ["/"], "priority": 0}), "");
}

#[test]
fn invalid_expressions_are_refused_with_the_reason() {
    let failed = |reason: &str| format!("Router Expression failed validation: {reason}");
    for (expression, reason) in [
        (r#"http.nothing == "a""#, "Unknown LHS field"),
        (
            "http.path == 1",
            "Type mismatch between the LHS and RHS values of predicate",
        ),
        (
            "http.path in 10.0.0.0/8",
            "In/NotIn operators only supports IP in CIDR",
        ),
        (
            r#"http.path.segments.2_1 == "a""#,
            "illformed http.path.segments.* field",
        ),
        (
            "http.path ==",
            " --> 1:13\n  |\n1 | http.path ==\n  |             ^---\n  |\n  = expected rhs",
        ),
    ] {
        one(json!({"expression": expression}), &failed(reason));
    }
}

#[test]
fn the_fields_of_an_expression_depend_on_the_protocols() {
    let failed = |reason: &str| format!("Router Expression failed validation: {reason}");
    let (address, name) = (
        "net.src.ip in 10.0.0.0/8 && net.dst.port == 1",
        r#"tls.sni == "a.test""#,
    );
    for protocol in ["tcp", "tls", "tls_passthrough", "udp"] {
        for expression in [address, name, r#"net.protocol == "tcp""#] {
            check(
                json!({"protocols": [protocol], "expression": expression, "priority": 7}),
                "",
            );
        }
        for expression in [
            r#"http.path == "/""#,
            r#"http.headers.x_a == "b""#,
            "http.path.segments.len > 1",
        ] {
            let route = json!({"protocols": [protocol], "expression": expression});
            one(route, &failed("Unknown LHS field"));
        }
    }
    one(
        json!({"protocols": ["tcp"], "expression": address, "sources": [{"port": 1}]}),
        &failed(
            "cannot set 'expression' with 'methods', 'hosts', 'paths', 'headers', 'snis', 'sources' or 'destinations' simultaneously",
        ),
    );
}

#[test]
fn stream_routes_need_a_match_field() {
    one(
        json!({"protocols": ["udp"]}),
        "must set one of 'sources', 'destinations', 'snis', 'expression' when 'protocols' is 'tcp', 'tls' or 'udp'",
    );
    one(
        json!({"protocols": ["tls_passthrough"]}),
        "must set snis when 'protocols' is 'tls_passthrough'",
    );
}

#[test]
fn priorities_are_whole_numbers_of_46_bits() {
    let expression = r#"http.path == "/""#;
    let range = "priority: value should be between 0 and 70368744177663";
    for (priority, message) in [(-1_i64, range), (1 << 46, range), ((1 << 46) - 1, "")] {
        let route = json!({"expression": expression, "priority": priority});
        match message {
            "" => check(route, ""),
            message => one(route, message),
        }
    }
}

#[test]
fn sources_and_destinations_are_allowed_for_every_protocol() {
    let ends = json!([{"ip": "10.0.0.0/8"}, {"port": 80}]);
    check(json!({"paths": ["/"], "sources": ends}), "");
    check(
        json!({"protocols": ["grpc"], "hosts": ["a.test"], "destinations": ends}),
        "",
    );
}

#[test]
fn expression_and_priority_exist_in_this_flavor_only() {
    let written = validate_by(&registry(), "routes", json!({"paths": ["/"]})).unwrap();
    assert_eq!(written["expression"], Value::Null);
    assert_eq!(written["priority"], json!(0));
    let traditional = record("routes", json!({"paths": ["/"]}));
    assert!(!traditional.contains_key("expression") && !traditional.contains_key("priority"));
}

#[test]
fn only_the_values_of_credentials_are_masked_and_the_masked_route_cannot_be_stored() {
    let registry = registry();
    let entity = registry.entity("routes").unwrap();
    let text = r#"http.headers.x_a == "a" && http.headers.x_api_key ~ "^b" && http.queries.token != """#;
    let stored = validate_by(&registry, "routes", json!({"expression": text})).unwrap();
    let shown = registry.redacted(entity, stored.clone());
    assert_eq!(shown["expression"], text.replace("^b", "******"));
    check(json!({"expression": shown["expression"]}), "");
    let refused = registry.mask_sent_back(entity, &shown, Some(&stored));
    assert_eq!(refused.as_deref(), Some("expression"));
}
