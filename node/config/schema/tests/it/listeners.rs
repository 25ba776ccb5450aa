//! Listeners, and routes that are attached to them.

use crate::fixture::{check_message, validate, validate_by};
use serde_json::{Value, json};
use troop_expression::Flavor;
use troop_schema::Registry;

const ID: &str = "0855b320-0dd2-547d-891d-601e9b38647f";

/// `message` is a part of the error message, or empty if a listener with these fields is valid.
#[track_caller]
fn check(protocol: &str, mut fields: Value, message: &str) {
    for (field, value) in [
        ("name", json!("a")),
        ("port", json!(1)),
        ("protocol", json!(protocol)),
    ] {
        fields
            .as_object_mut()
            .expect("an object")
            .entry(field)
            .or_insert(value);
    }
    check_message("listeners", &fields, message);
}

#[test]
fn a_listener_has_only_the_fields_of_its_protocol() {
    for (field, value, good, bad) in [
        ("hostname", json!("a.test"), "tls_passthrough", "tcp"),
        ("public_scheme", json!("https"), "http", "tls"),
        ("certificates", json!([ID]), "tls", "tls_passthrough"),
        ("verify_client", json!("optional_no_ca"), "https", "http"),
        ("proxy_protocol", json!(true), "tcp", "udp"),
    ] {
        check(good, json!({field: value}), "");
        check(
            bad,
            json!({field: value}),
            &format!("cannot set '{field}' when 'protocol' is '{bad}'"),
        );
    }
    check("udp", json!({"port": 0}), "between 1 and 65535");
    check("udp", json!({"name": null}), "required field missing");
    check("https", json!({"certificates": []}), "length must be at least 1");
}

#[test]
fn a_hostname_is_in_lower_case_and_may_begin_with_a_wildcard() {
    for good in ["a", "a.test", "*.test", "*.a-1.test"] {
        check("http", json!({"hostname": good}), "");
    }
    for bad in [
        "*",
        "A.test",
        "a.*",
        "*a.test",
        "a.test.",
        "a.test:80",
        "10.0.0.1",
    ] {
        check("http", json!({"hostname": bad}), "hostname");
    }
}

#[test]
fn authorities_and_the_verification_of_clients_need_each_other() {
    check("https", json!({"ca_certificates": []}), "");
    check(
        "https",
        json!({"verify_client": "on", "ca_certificates": []}),
        "must set 'ca_certificates'",
    );
    for mode in ["on", "optional"] {
        check(
            "https",
            json!({"verify_client": mode}),
            "must set 'ca_certificates'",
        );
        check(
            "https",
            json!({"verify_client": mode, "ca_certificates": [ID]}),
            "",
        );
    }
    check(
        "https",
        json!({"ca_certificates": [ID]}),
        "when 'verify_client' is 'off'",
    );
}

#[test]
fn a_route_of_listeners_needs_no_other_condition() {
    for flavor in [
        Flavor::Traditional,
        Flavor::TraditionalCompatible,
        Flavor::Expressions,
    ] {
        let registry = Registry::of_flavor(flavor, Vec::new()).unwrap();
        for protocol in ["http", "https", "grpc", "tcp", "tls", "tls_passthrough", "udp"] {
            let validate = |listeners: Value| {
                let route = json!({"protocols": [protocol], "listeners": listeners});
                validate_by(&registry, "routes", route).map_err(|error| error.message())
            };
            assert_eq!(validate(json!(["a"])).err(), None, "{flavor:?} {protocol}");
            assert!(validate(json!([])).is_err() && validate(Value::Null).is_err());
        }
    }
    assert!(validate("routes", json!({"paths": ["/"], "listeners": []})).is_err());
}
