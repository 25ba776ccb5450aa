//! What the property leaves out: rotated keys, single OAuth tokens, and secrets that are written again unchanged.

use super::client::{KINDS, bearer, cookie_of, ends, oauth, site, websocket, with};
use crate::ended_streams::echoes;
use serde_json::{Value, json};
use troop_tests::{node::Node, origin::Origin, response::Response, wire::Request};

fn node_with(origin: &Origin, plugin: &str, credentials: Value) -> Node {
    let node = Node::single(&[("trusted_ips", "127.0.0.1/32")]);
    load(&node, origin, plugin, credentials);
    node
}

fn load(node: &Node, origin: &Origin, plugin: &str, credentials: Value) -> Response {
    let kind = KINDS.iter().find(|kind| kind.plugin == plugin).expect("a kind");
    let mut file = site(origin, kind);
    let consumers = file["consumers"].as_array_mut().expect("a list");
    consumers.push(json!({"username": "ann", kind.entity: credentials}));
    node.admin().post("/config", &file).expecting(201)
}

fn rotate(node: &Node, key: &str) -> Response {
    node.proxy(&Request::new("POST", "/keys?overlap=0").header("apikey", key))
}

#[test]
fn a_replaced_key_and_its_session_cannot_rotate_however_long_the_successor_lasts() {
    for ttl in [3_600, 86_400] {
        let origin = Origin::start("origin");
        let node = node_with(&origin, "key-auth", json!([{"key": "old"}]));
        let cookie = cookie_of(&node.proxy(&Request::get("/cookie").header("apikey", "old")));
        let rotation = json!({"overlap": 86_400, "ttl": ttl});
        let new = node
            .admin()
            .post("/consumers/ann/key-rotations", &rotation)
            .expecting(201)
            .json();
        rotate(&node, "old").expecting(403);
        node.proxy(&with(Request::new("POST", "/keys"), &cookie))
            .expecting(403);
        let newest = rotate(&node, new["key"].as_str().unwrap()).expecting(201).json();
        rotate(&node, "old").expecting(401);
        assert!(newest["ttl"].as_u64().unwrap() < ttl);
    }
}

#[test]
fn a_key_that_expires_neither_prolongs_itself_nor_ends_a_key_that_lasts_longer() {
    let origin = Origin::start("origin");
    let node = node_with(
        &origin,
        "key-auth",
        json!([{"key": "short", "ttl": 600}, {"key": "long"}]),
    );
    let new = rotate(&node, "short").expecting(201).json();
    assert!(new["ttl"].as_u64().unwrap() < 600);
    node.admin().delete("/consumers/ann/key-auth/short");
    for (key, status) in [("short", 401), ("long", 200), (new["key"].as_str().unwrap(), 200)] {
        node.proxy(&Request::get("/cookie").header("apikey", key))
            .expecting(status);
    }
}

#[test]
fn a_token_keeps_its_streams_when_it_is_refreshed_or_expires_and_loses_them_when_it_is_deleted() {
    let origin = Origin::start("origin");
    let node = node_with(&origin, "oauth2", json!([KINDS[4].record("app", "secret")]));
    let token = |parameters| {
        oauth(&node, "token", ("app", "secret"), parameters)
            .expecting(200)
            .json()
    };
    let path = |tokens: &Value| format!("/oauth2_tokens/{}", tokens["access_token"].as_str().unwrap());
    let [refreshed, expiring, deleted] = [(); 3].map(|()| token(json!({"grant_type": "password"})));
    let mut streams =
        [&refreshed, &expiring, &deleted].map(|tokens| websocket(&node, "/cookie", &bearer(tokens)));
    let cookie = cookie_of(&node.proxy(&with(Request::get("/cookie"), &bearer(&deleted))));
    let next = token(json!({"grant_type": "refresh_token", "refresh_token": refreshed["refresh_token"]}));
    node.admin()
        .patch(&path(&expiring), &json!({"ttl": 1}))
        .expecting(200);
    node.admin().delete(&path(&deleted)).expecting(204);
    assert!(ends(&mut streams[2]) && echoes(&mut streams[0]));
    node.proxy(&with(Request::get("/cookie"), &cookie)).expecting(401);
    node.admin().delete(&path(&next)).expecting(204);
    assert!(ends(&mut streams[0]) && echoes(&mut streams[1]));
}

#[test]
fn tokens_stay_when_a_tool_writes_the_same_hashed_secret_again() {
    let origin = Origin::start("origin");
    let node = node_with(&origin, "oauth2", json!([]));
    let mut application = KINDS[4].record("app", "secret");
    application["hash_secret"] = json!(true);
    let path = "/consumers/ann/oauth2/00000000-0000-4000-8000-000000000001";
    node.admin().put(path, &application).expecting(200);
    let tokens = oauth(
        &node,
        "token",
        ("app", "secret"),
        json!({"grant_type": "password"}),
    )
    .json();
    node.admin().put(path, &application).expecting(200);
    node.admin().patch(path, &application).expecting(200);
    node.proxy(&with(Request::get("/cookie"), &bearer(&tokens)))
        .expecting(200);
}

#[test]
fn tokens_outlast_every_change_of_hash_secret_and_end_with_a_new_secret() {
    for (way, is_hashed_at_first) in ["PATCH", "PUT", "file"]
        .into_iter()
        .flat_map(|way| [(way, false), (way, true)])
    {
        let origin = Origin::start("origin");
        let application = |secret: &str, is_hashed: bool| {
            let mut application = KINDS[4].record("app", secret);
            application["hash_secret"] = json!(is_hashed);
            application
        };
        let node = node_with(
            &origin,
            "oauth2",
            json!([application("secret", is_hashed_at_first)]),
        );
        let write = |application: Value| {
            let path = "/consumers/ann/oauth2/app";
            let written = match way {
                "PATCH" => node.admin().patch(path, &application).expecting(200),
                "PUT" => node.admin().put(path, &application).expecting(200),
                _ => load(&node, &origin, "oauth2", json!([application])),
            };
            assert!(written.json().get("kept_fingerprint").is_none());
        };
        let issue = || {
            oauth(
                &node,
                "token",
                ("app", "secret"),
                json!({"grant_type": "password"}),
            )
            .json()
        };
        let status = |tokens: &Value| node.proxy(&with(Request::get("/keys"), &bearer(tokens))).status;
        let mut issued = vec![issue()];
        for is_changed in [true, true, false, true] {
            write(application("secret", is_hashed_at_first != is_changed));
            issued.push(issue());
            assert!(issued.iter().all(|tokens| status(tokens) == 200), "{way}");
        }
        let export = tempfile::NamedTempFile::new().expect("a file");
        let export = export.path().to_str().expect("a path");
        node.run_command(&["config", "export", "-o", export]).expecting(0);
        write(application("other", is_hashed_at_first));
        assert!(issued.iter().all(|tokens| status(tokens) == 401), "{way}");
        node.run_command(&["config", "apply", export, "--yes"])
            .expecting(0);
        assert!(issued.iter().all(|tokens| status(tokens) == 200), "{way}");
    }
}

#[test]
fn commands_change_hash_secret_back_and_forth_without_a_question() {
    let origin = Origin::start("origin");
    let node = node_with(&origin, "oauth2", json!([KINDS[4].record("app", "sesame")]));
    let tokens = oauth(
        &node,
        "token",
        ("app", "sesame"),
        json!({"grant_type": "password"}),
    )
    .json();
    let folder = tempfile::tempdir().expect("a folder");
    let plain = folder.path().join("plain.yaml");
    let plain = plain.to_str().expect("a path");
    node.run_command(&["config", "export", "-o", plain]).expecting(0);
    let set = "credential set ann oauth2 app hash_secret=true --read-secret";
    for _ in 0..2 {
        crate::entity_commands::credentials::with_secret(&node, set, "sesame", 0);
        assert_eq!(node.admin().get("/oauth2/app").json()["hash_secret"], true);
        node.run_command(&["config", "apply", plain]).expecting(0);
        node.proxy(&with(Request::get("/keys"), &bearer(&tokens)))
            .expecting(200);
    }
}

#[test]
fn no_edit_of_its_tags_lets_a_replaced_key_rotate() {
    let origin = Origin::start("origin");
    let node = node_with(&origin, "key-auth", json!([{"key": "old", "tags": ["team"]}]));
    let rotation = json!({"overlap": 600});
    node.admin()
        .post("/consumers/ann/key-rotations", &rotation)
        .expecting(201);
    let path = "/consumers/ann/key-auth/old";
    let key = node.admin().get(path).json();
    assert_eq!(
        (&key["tags"], &key["is_replaced"]),
        (&json!(["team"]), &json!(true))
    );
    for tags in [json!(["other"]), json!([]), Value::Null] {
        node.admin().patch(path, &json!({"tags": tags})).expecting(200);
        rotate(&node, "old").expecting(403);
        node.admin()
            .put(path, &json!({"tags": tags, "ttl": 500}))
            .expecting(200);
        rotate(&node, "old").expecting(403);
    }
}

#[test]
fn tokens_end_when_their_application_moves_to_another_consumer() {
    let origin = Origin::start("origin");
    let node = node_with(&origin, "oauth2", json!([KINDS[4].record("app", "secret")]));
    let tokens = oauth(
        &node,
        "token",
        ("app", "secret"),
        json!({"grant_type": "password"}),
    )
    .json();
    let request = with(Request::get("/cookie"), &bearer(&tokens));
    node.proxy(&request).expecting(200);
    let other = node
        .admin()
        .post("/consumers", &json!({"username": "bob"}))
        .json();
    node.admin()
        .patch("/oauth2/app", &json!({"consumer": {"id": other["id"]}}))
        .expecting(200);
    node.proxy(&request).expecting(401);
}
