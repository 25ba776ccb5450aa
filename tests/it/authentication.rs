//! Credentials authenticate, whichever way they were written: file, export, Admin API, import.

use serde_json::{Value, json};
use std::io::Write;
use tempfile::NamedTempFile;
use troop_tests::{admin::Admin, node::Node, wire::Request};

/// `{"iss": "key-of-ann"}`, signed with `secret-of-ann` by HS256.
const TOKEN: &str = "Bearer eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJrZXktb2YtYW5uIn0.\
                     4Obg5D0BTun_LYHfsc4SUC5MnisvEflYNodvI-mTUF8";
const DATE: &str = "Thu, 22 Jun 2017 17:15:21 GMT";
/// The header `date` as above, signed with `secret-of-ann`.
const SIGNATURE: &str = r#"hmac username="ann", algorithm="hmac-sha256", headers="date", signature="6mpeA1gVV60mz0IsjdSnzXswwef0Ng6D0GQJVr7AeHs=""#;
/// `ann:password-of-ann`.
const PASSWORD: &str = "Basic YW5uOnBhc3N3b3JkLW9mLWFubg==";
/// A clock skew in seconds that accepts the constant date.
const ANY_DATE: u64 = 10_000_000_000;

/// An authentication plugin, its collection in a declarative file, and a credential.
struct Kind {
    plugin: &'static str,
    config: Value,
    collection: &'static str,
    credential: Value,
    /// Headers that a client sends.
    headers: &'static [(&'static str, &'static str)],
}

fn kinds() -> Vec<Kind> {
    vec![
        Kind {
            plugin: "key-auth",
            config: json!({}),
            collection: "keyauth_credentials",
            credential: json!({"key": "key-of-ann", "ttl": 4000}),
            headers: &[("apikey", "key-of-ann")],
        },
        Kind {
            plugin: "basic-auth",
            config: json!({}),
            collection: "basicauth_credentials",
            credential: json!({"username": "ann", "password": "password-of-ann"}),
            headers: &[("Authorization", PASSWORD)],
        },
        Kind {
            plugin: "hmac-auth",
            config: json!({"clock_skew": ANY_DATE}),
            collection: "hmacauth_credentials",
            credential: json!({"username": "ann", "secret": "secret-of-ann"}),
            headers: &[("Authorization", SIGNATURE), ("Date", DATE)],
        },
        Kind {
            plugin: "jwt",
            config: json!({}),
            collection: "jwt_secrets",
            credential: json!({"key": "key-of-ann", "secret": "secret-of-ann"}),
            headers: &[("Authorization", TOKEN)],
        },
    ]
}

/// A route for each plugin, and a consumer with all credentials.
fn document() -> Value {
    let plugins = |kind: &Kind| {
        json!([
            {"name": kind.plugin, "config": kind.config},
            {"name": "acl", "config": {"allow": ["readers"]}},
            {"name": "request-termination", "config": {"status_code": 200}},
        ])
    };
    let route = |kind: &Kind| {
        let path = format!("/{}", kind.plugin);
        json!({"name": kind.plugin, "paths": [path], "plugins": plugins(kind)})
    };
    let routes: Vec<_> = kinds().iter().map(route).collect();
    let mut ann = json!({"username": "ann", "acls": [{"group": "readers"}]});
    for kind in kinds() {
        ann[kind.collection] = json!([kind.credential]);
    }
    json!({"_format_version": "3.0", "routes": routes, "consumers": [ann]})
}

#[track_caller]
fn check(node: &Node, source: &str) {
    for kind in kinds() {
        let target = format!("/{}", kind.plugin);
        let request = Request::get(&target);
        let request = kind
            .headers
            .iter()
            .fold(request, |request, (name, value)| request.header(name, value));
        let status = node.proxy(&request).status;
        assert_eq!(status, 200, "{} by {source}", kind.plugin);
        assert_eq!(node.fetch(&target).status, 401, "{} by {source}", kind.plugin);
    }
}

fn file(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("a temporary file");
    file.write_all(text.as_bytes()).expect("a temporary file");
    file
}

/// Applies a file twice. The second time must change nothing.
#[track_caller]
fn apply(node: &Node, text: &str) {
    let file = file(text);
    let path = file.path().display().to_string();
    node.run_command(&["config", "apply", &path, "--yes"])
        .expecting(0);
    let again = node.run_command(&["config", "apply", &path]).expecting(0);
    assert_eq!(again.stdout, "nothing to change\n");
}

#[track_caller]
fn empty(node: &Node) {
    apply(node, "_format_version: '3.0'\n");
}

/// Replaces the credentials by equal ones with other ids, as tools write them through the Admin API.
#[track_caller]
fn write_one_by_one(admin: &Admin) {
    admin.delete("/consumers/ann").expecting(204);
    admin
        .post("/consumers", &json!({"username": "ann"}))
        .expecting(201);
    admin
        .post("/consumers/ann/acls", &json!({"group": "readers"}))
        .expecting(201);
    for (at, kind) in kinds().iter().enumerate() {
        let collection = format!("/consumers/ann/{}", kind.plugin);
        if at % 2 == 0 {
            admin.post(&collection, &kind.credential).expecting(201);
        } else {
            let member = format!("{collection}/0000000{at}-1111-4111-8111-111111111111");
            admin.put(&member, &kind.credential).expecting(200);
        }
    }
}

#[test]
fn a_known_token_ends_with_its_secret_and_its_credential() {
    let node = Node::single(&[("workers", "1")]);
    apply(&node, &document().to_string());
    let check = |expected| {
        // The later ones find the token, its credential and its consumer in the caches.
        for _ in 0..3 {
            let request = Request::get("/jwt").header("Authorization", TOKEN);
            assert_eq!(node.proxy(&request).status, expected);
        }
    };
    check(200);
    let (admin, credential) = (node.admin(), "/consumers/ann/jwt/key-of-ann");
    for (secret, expected) in [("another", 401), ("secret-of-ann", 200)] {
        admin
            .patch(credential, &json!({ "secret": secret }))
            .expecting(200);
        check(expected);
    }
    admin.delete(credential).expecting(204);
    check(401);
}

#[test]
fn credentials_work_after_apply_api_write_and_import() {
    let node = Node::single(&[]);
    apply(&node, &document().to_string());
    check(&node, "config apply");

    let exported = node.run_command(&["config", "export"]).expecting(0).stdout;
    empty(&node);
    apply(&node, &exported);
    check(&node, "an export");

    empty(&node);
    node.admin().post("/config", &document()).expecting(201);
    check(&node, "POST /config");
    let before = node.admin().digest().expect("a digest");
    node.admin().post("/config", &document()).expecting(201);
    assert_eq!(node.admin().digest().expect("a digest"), before);

    write_one_by_one(&node.admin());
    check(&node, "the Admin API");
    // The consumer now has another id, and the password hash depends on it.
    apply(&node, &document().to_string());
    check(&node, "config apply over the Admin API");

    let new = Node::single(&[]);
    let from = format!("http://{}", node.admin().address());
    new.run_command(&["import", "--from", &from]).expecting(0);
    check(&new, "import");
}
