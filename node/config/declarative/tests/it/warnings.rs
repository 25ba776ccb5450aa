//! Warnings about valid documents.

use crate::fixture::load_text;
use troop_declarative::Dialect;

#[track_caller]
fn check(text: &str, expected: &[&str]) {
    let text = format!("_format_version: '3.0'\n{text}");
    let document = load_text(&text, Dialect::Deck).unwrap();
    let warnings: Vec<_> = document.warnings().iter().map(ToString::to_string).collect();
    assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
    for (warning, expected) in warnings.iter().zip(expected) {
        assert!(warning.starts_with(expected), "{warning}");
    }
}

#[test]
fn a_literal_path_that_looks_like_a_regular_expression_is_a_warning() {
    check(
        "routes:\n- paths: [/plain, '/users/\\d+', '~/users/\\d+', /a:b@c]\n",
        &["routes[0].paths[1]: looks like a regular expression"],
    );
    check("routes:\n- paths: ['/users/{id}']\n", &["routes[0].paths[0]"]);
    check(
        "routes:\n- paths: ['/map?layer=roads']\n",
        &["routes[0].paths[0]: matches no request, because the query"],
    );
}

#[test]
fn a_path_handling_without_effect_is_one_warning() {
    check(
        "routes:\n- {paths: [/a]}\n- {paths: [/b], path_handling: v1}\n- {paths: [/c], path_handling: v1}\n",
        &["routes[1].path_handling: has no effect"],
    );
}

#[test]
fn cors_that_helps_no_browser_is_a_warning() {
    check(
        "plugins:\n- name: cors\n  config: {origins: ['https://a.test', b.test, '.*\\.c\\.test', '*', 'null']}\n",
        &["plugins[0].config.origins[1]: is the origin of no page"],
    );
    let route = |methods: &str| format!("routes:\n- paths: [/a]\n{methods}  plugins: [{{name: cors}}]\n");
    check(
        &route("  methods: [GET, POST]\n"),
        &["routes[0].plugins[0]: does not get the preflight requests"],
    );
    check(&route("  methods: [GET, OPTIONS]\n"), &[]);
    check(&route(""), &[]);
}

#[test]
fn a_vault_reference_in_an_unsupported_field_is_a_warning() {
    let reference = "'{vault://env/x}'";
    check(
        &format!("consumers:\n- username: {reference}\n"),
        &["consumers[0].username: is not looked up in a vault"],
    );
    check(
        "plugins:\n- name: key-auth\n  config: {key_names: ['x-{vault://env/x}']}\n",
        &["plugins[0].config.key_names[0]"],
    );
    // This field accepts a reference.
    check(&format!("keys:\n- {{kid: k, jwk: {reference}}}\n"), &[]);
}

#[test]
fn a_hash_that_would_be_hashed_again_is_a_warning() {
    let hash = "d9831041b9af733dcb0d418cd0cd77e6b7c0c6c6";
    let consumer = |header: &str| {
        format!(
            "{header}consumers:\n- username: c\n  basicauth_credentials:\n  - {{username: u, password: {hash}}}\n"
        )
    };
    check(
        &consumer(""),
        &["consumers[0].basicauth_credentials[0]: looks like a hash"],
    );
    check(&consumer("_transform: false\n"), &[]);
}

#[test]
fn the_error_about_an_unquoted_version_asks_for_quotes() {
    let error = load_text("_format_version: 3.0\n", Dialect::Deck).unwrap_err();
    let lines = error.lines();
    assert!(lines[0].contains("write it in quotes, \"3.0\""), "{lines:?}");
    // The Kong dialect keeps Kong's message.
    let error = load_text("_format_version: 3.0\n", Dialect::Kong).unwrap_err();
    assert_eq!(
        error.to_json(false)["fields"]["_format_version"],
        "expected a string"
    );
}

#[test]
fn a_wildcard_in_an_origin_is_a_warning() {
    check(
        "plugins:\n- name: cors\n  config: {origins: ['https://[^.]+[.]a[.]test', 'https://*.a.test']}\n",
        &["plugins[0].config.origins[1]: is a regular expression"],
    );
}
