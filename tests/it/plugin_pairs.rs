//! What must hold for all plugins whose descriptors have a property. A new such plugin fails here until it has a fixture.

mod bodies;
mod callers;
mod invisible_cache;
mod logins;

use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use troop_tests::{node::Node, wire::Request};

/// The key of all signatures, and everybody's password.
const SECRET: &str = "secret";

/// The bundled plugins with this property. They must be those that `fixtures` has members for.
#[track_caller]
fn plugins_with(node: &Node, property: &str, fixtures: &Value) -> BTreeSet<String> {
    let schema = node
        .admin()
        .get("/schemas/plugins?unlisted=1")
        .expecting(200)
        .json();
    let descriptors = schema["descriptors"].as_array().expect("descriptors").iter();
    let described: BTreeSet<String> = descriptors
        .filter(|descriptor| descriptor[property] == true)
        .map(|descriptor| descriptor["name"].as_str().expect("a name").to_owned())
        .collect();
    let tested: BTreeSet<String> = fixtures.as_object().expect("an object").keys().cloned().collect();
    assert_eq!(described, tested, "each plugin with `{property}` needs a fixture");
    described
}

/// Returns the id when the entity is served.
#[track_caller]
fn create(node: &Node, path: &str, entity: Value) -> Value {
    let created = node.admin().post(&format!("{path}?wait=all"), &entity);
    created.expecting(201).json()["id"].take()
}

#[track_caller]
fn add_plugin(node: &Node, route: &str, name: &str, config: &Value) {
    create(
        node,
        &format!("/routes/{route}/plugins"),
        json!({"name": name, "config": config}),
    );
}

fn signature(text: &str) -> hmac::Tag {
    hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()),
        text.as_bytes(),
    )
}

/// Signs for `hmac-auth`. The date is fixed, so `clock_skew` has to be large.
fn with_hmac(request: Request, user: &str) -> Request {
    let date = "Thu, 01 Jan 2026 00:00:00 GMT";
    let signed = STANDARD.encode(signature(&format!("date: {date}")));
    let value =
        format!(r#"hmac username="{user}", algorithm="hmac-sha256", headers="date", signature="{signed}""#);
    request.header("Date", date).header("Authorization", &value)
}
