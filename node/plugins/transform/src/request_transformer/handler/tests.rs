//! Tests of the request that the upstream receives.

use crate::{
    request_transformer::RequestTransformer, request_transformer_advanced::RequestTransformerAdvanced,
};
use serde_json::{Value, json};
use troop_plugins_testing::{TOO_LARGE, TestExchange, TestResult, configured};

fn run(config: Value, exchange: &TestExchange) -> TestResult {
    let mut full = json!({});
    for action in ["remove", "rename", "replace", "add", "append"] {
        full[action] = config.get(action).cloned().unwrap_or_else(|| json!({}));
    }
    full["http_method"] = config.get("http_method").cloned().unwrap_or(Value::Null);
    exchange.run(&*configured(&RequestTransformer::without_lua(), full))
}

/// The values of a header after the edits.
fn values<'a>(result: &'a TestResult, name: &str) -> Vec<&'a str> {
    let edits = result.edits.iter().filter(|(own, _)| own == name);
    edits.filter_map(|(_, value)| value.as_deref()).collect()
}

#[test]
fn headers_are_removed_renamed_replaced_added_and_appended() {
    let config = json!({
        "remove": {"headers": ["X-Rm"]},
        "rename": {"headers": ["x-old:x-new"]},
        "replace": {"headers": ["x-rep:new", "x-none:zzz", "Host:other.test"]},
        "add": {"headers": ["x-add:1", "x-has:no", "host:ignored.test"]},
        "append": {"headers": ["x-app:two"]},
    });
    let exchange = TestExchange {
        target: "/x",
        headers: vec![
            ("host", "gw.test"),
            ("x-rm", "1"),
            ("x-old", "o"),
            ("x-rep", "old"),
            ("x-has", "yes"),
            ("x-app", "one"),
        ],
        ..TestExchange::default()
    };
    let result = run(config, &exchange);
    for (name, expected) in [
        ("x-rm", vec![]),
        ("x-old", vec![]),
        ("x-new", vec!["o"]),
        ("x-rep", vec!["new"]),
        ("x-none", vec![]),
        ("x-add", vec!["1"]),
        ("x-has", vec![]),
        ("x-app", vec!["one", "two"]),
    ] {
        assert_eq!(values(&result, name), expected, "{name}");
    }
    assert_eq!(result.edit("x-has"), None);
    assert_eq!(result.edit("x-rm"), Some(None));
    assert_eq!(result.host.as_deref(), Some("other.test"));
}

#[test]
fn templates_work_in_path_query_and_headers() {
    let config = json!({
        "replace": {"uri": "/users/$(headers.x_in) x"},
        "add": {"headers": ["x-q:$(query_params.q)", "x-e:$(query_params.none)"], "querystring": ["r:$(headers['x-in'])"]},
    });
    let exchange = TestExchange {
        target: "/x?q=7",
        headers: vec![("x-in", "in")],
        ..TestExchange::default()
    };
    let result = run(config, &exchange);
    assert_eq!(result.path.as_deref(), Some("/users/in%20x"));
    assert_eq!(result.query.as_deref(), Some("q=7&r=in"));
    assert_eq!(
        (values(&result, "x-q"), values(&result, "x-e")),
        (vec!["7"], vec![""])
    );
}

#[test]
fn a_path_can_bring_arguments() {
    let config = json!({
        "replace": {"uri": "/new/$(query_params.q)?from=$(headers.x_in) x"},
        "remove": {"querystring": ["q"]},
    });
    for (target, query) in [("/x?q=a?b&r=1", "from=in%20x&r=1"), ("/x", "from=in%20x")] {
        let exchange = TestExchange {
            target,
            headers: vec![("x-in", "in")],
            ..TestExchange::default()
        };
        let result = run(config.clone(), &exchange);
        assert_eq!(result.query.as_deref(), Some(query));
        let path = result.path.expect("a path");
        assert!(["/new/a%3Fb", "/new/"].contains(&&*path), "{path}");
    }
}

#[test]
fn an_upstream_path_without_a_slash_is_an_error() {
    let exchange = TestExchange {
        target: "/x",
        ..TestExchange::default()
    };
    assert!(
        run(json!({"replace": {"uri": "$(headers.none)"}}), &exchange)
            .action
            .is_err()
    );
}

#[test]
fn a_form_goes_into_the_query_when_the_method_has_no_body() {
    let form = TestExchange {
        target: "/x?a=0&z=1",
        headers: vec![("content-type", "application/x-www-form-urlencoded")],
        body: "a=1&b=2",
        ..TestExchange::default()
    };
    let result = run(json!({"http_method": "GET"}), &form);
    assert_eq!(result.method.as_deref(), Some("GET"));
    assert_eq!(result.query.as_deref(), Some("z=1&a=1&b=2"));
    let result = run(json!({"http_method": "PUT"}), &form);
    assert_eq!((result.method.as_deref(), result.query), (Some("PUT"), None));
}

#[test]
fn a_body_is_changed_by_name() {
    let exchange = TestExchange {
        target: "/x",
        headers: vec![("content-type", "application/json")],
        body: r#"{"rm":1,"has":4}"#,
        ..TestExchange::default()
    };
    let config = json!({"remove": {"body": ["rm"]}, "add": {"body": ["add:1", "has:no"]}});
    assert_eq!(
        run(config, &exchange).body.as_deref(),
        Some(r#"{"has":4,"add":"1"}"#)
    );
}

#[test]
fn data_that_is_not_changed_keeps_its_bytes() {
    let form = |target: &'static str, kind, body| TestExchange {
        target,
        headers: vec![("content-type", kind)],
        body,
        ..TestExchange::default()
    };
    let web = "application/x-www-form-urlencoded";
    let add = |place: &str| json!({"add": {place: ["a:1"]}, "remove": {place: ["b"]}});
    let result = run(add("querystring"), &form("/x?v=caf%E9&b=2&w=%c3%bc+", web, ""));
    assert_eq!(result.query.as_deref(), Some("v=caf%E9&w=%c3%bc+&a=1"));
    for (kind, body, changed) in [
        (web, "v=caf%E9&b=2&w=x+y", "v=caf%E9&w=x+y&a=1"),
        (
            "application/json",
            r#"{"id": 12345678901234567890123, "b": 2, "price": 1.10}"#,
            r#"{"id": 12345678901234567890123, "price": 1.10,"a":"1"}"#,
        ),
    ] {
        let result = run(add("body"), &form("/x", kind, body));
        assert_eq!(result.body.as_deref(), Some(changed));
    }
    let moved = run(json!({"http_method": "GET"}), &form("/x", web, "v=caf%E9"));
    assert_eq!(moved.query.as_deref(), Some("v=caf%E9"));
}

#[test]
fn a_value_that_is_copied_keeps_its_bytes() {
    let exchange = TestExchange {
        target: "/x?v=caf%E9",
        ..TestExchange::default()
    };
    let config = json!({
        "replace": {"uri": "/p/$(query_params.v)\\"},
        "add": {"querystring": ["w:$(query_params.v)"]},
    });
    let result = run(config, &exchange);
    assert_eq!(result.path.as_deref(), Some("/p/caf%E9%5C"));
    assert_eq!(result.query.as_deref(), Some("v=caf%E9&w=caf%E9"));
}

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";
const PARTS: &str = "multipart/form-data; boundary=b";

fn posted(content_type: &'static str, body: &'static str) -> TestExchange {
    TestExchange {
        target: "/x",
        headers: vec![("content-type", content_type)],
        body,
        ..TestExchange::default()
    }
}

#[test]
fn fields_are_changed_in_each_body_format() {
    let config =
        json!({"remove": {"body": ["rm"]}, "rename": {"body": ["old:new"]}, "append": {"body": ["app:2"]}});
    for (content_type, body, expected) in [
        (FORM, "rm=1&old=2&app=1", "new=2&app=1&app=2"),
        (FORM, "", "app=2"),
        (
            JSON,
            r#"{"rm":1,"old":2,"app":"1"}"#,
            r#"{"new":2,"app":["1","2"]}"#,
        ),
        (JSON, "", r#"{"app":["2"]}"#),
        (JSON, r#"{"old":null}"#, r#"{"new":null,"app":["2"]}"#),
        ("application/vnd.api+json", r#"{"rm":1,"old":2}"#, r#"{"old":2}"#),
        (
            "application/json; a=application/x-www-form-urlencoded",
            r#"{"rm":1}"#,
            r#"{"app":["2"]}"#,
        ),
        (
            PARTS,
            "--b\r\nContent-Disposition: form-data; name=\"old\"\r\n\r\n1\r\n--b--\r\n",
            "--b\r\nContent-Disposition: form-data; name=\"new\"\r\n\r\n1\r\n--b--\r\n",
        ),
        (JSON, "[1]", "[1]"),
        (JSON, r#"[{"rm":1,"old":2},[{"rm":1}]]"#, r#"[{"new":2},[{}]]"#),
        ("text/json", r#"{"rm":1,"old":2}"#, r#"{"old":2}"#),
        ("text/plain", r#"{"rm":1,"old":2}"#, r#"{"old":2}"#),
        ("", r#"[{"rm":1}]"#, "[{}]"),
        ("text/plain", "[info] rm", "[info] rm"),
        ("image/png", TOO_LARGE, TOO_LARGE),
        (FORM, r#"{"rm":1}"#, "{}&app=2"),
        (JSON, "{bad", "{bad"),
        (JSON, "malformed json body", "malformed json body"),
        ("text/plain", "rm=1", "rm=1"),
    ] {
        let result = run(config.clone(), &posted(content_type, body));
        assert!(matches!(result.action, Ok(None)), "{body}");
        assert_eq!(result.body.as_deref().unwrap_or(body), expected);
    }
}

#[test]
fn a_body_from_which_a_field_cannot_be_removed_is_refused() {
    let basic = RequestTransformer::without_lua();
    let advanced = RequestTransformerAdvanced::with(&basic.scripts);
    let config = json!({"remove": {"body": ["role"]}});
    let handlers = [configured(&basic, config.clone()), configured(&advanced, config)];
    for (content_type, header, body, status) in [
        (JSON, None, r#"{"role":1,"a":NaN}"#, 400),
        (JSON, None, "\u{feff}{\"r\\u006fle\":1}", 400),
        (JSON, None, TOO_LARGE, 413),
        (PARTS, None, "no parts", 400),
        (FORM, Some(("content-encoding", "br")), "packed", 415),
        ("text/plain", Some(("content-type", JSON)), r#"{"role":1}"#, 400),
    ] {
        let mut exchange = posted(content_type, body);
        exchange.headers.extend(header);
        for handler in &handlers {
            let refused = exchange.run(&**handler).refused();
            assert_eq!(refused.map(|(status, _)| status), Some(status), "{body}");
        }
        let added = run(json!({"add": {"body": ["role:a"]}}), &exchange);
        assert_eq!(added.refused().is_some(), status != 400, "{body}");
    }
}

#[test]
fn removed_and_replaced_values_of_a_form_do_not_reach_the_query() {
    let form = TestExchange {
        target: "/x",
        headers: vec![("content-type", "application/x-www-form-urlencoded")],
        body: "a=1&secret=2&role=admin",
        ..TestExchange::default()
    };
    let config = json!({
        "http_method": "GET",
        "remove": {"body": ["secret"]},
        "replace": {"body": ["role:user"]},
    });
    assert_eq!(run(config, &form).query.as_deref(), Some("a=1&role=user"));
}
