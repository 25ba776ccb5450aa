//! A small configuration with every kind of entity: how a release stores it, and how a later version is checked to
//! have all of it.

use super::{level_4, level_5, level_6, level_7, level_8, level_9, read};
use crate::{
    deadline::{DEADLINE, eventually},
    node::Node,
    program,
    wire::Request,
};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Map, Value, json};
use std::{fs, path::Path, process::Command};

/// Lists whose content is compared. Those that a release does not have are not recorded.
pub const LISTS: [&str; 29] = [
    "/services",
    "/routes",
    "/consumers",
    "/plugins",
    "/upstreams",
    "/upstreams/pool/targets",
    "/certificates",
    "/ca_certificates",
    "/snis",
    "/vaults",
    "/key-sets",
    "/keys",
    "/acls",
    "/key-auths",
    "/basic-auths",
    "/hmac-auths",
    "/jwts",
    "/oauth2",
    "/tags/shop",
    "/services?tags=shop",
    "/consumers/j%C3%B6rg/plugins",
    "/troop/admin-roles",
    "/troop/plugins/stamp",
    "/troop/history",
    "/consumer_groups",
    "/consumer_group_consumers",
    "/mtls-auths",
    "/tenants",
    "/caller-blocks",
];

/// The key of the recorded directories whose name starts with `encrypted`.
pub const ENCRYPTION_KEY: (&str, &str) = ("encryption_key", "b2xk/5T5HqVnQ0yC8mZ1pXk7sQe9wRtLcD5nVaHoIuY=");

/// The longest that a release allows. After that, the recorded token is rightly refused, and its check has to go.
const TOKEN_TTL_SECONDS: u64 = 10 * 365 * 86_400;

/// `anna:sesame`
const BASIC: &str = "Basic YW5uYTpzZXNhbWU=";

/// Lets a binary store the configuration, and writes `NAME.tar.gz`, `NAME.json` and `NAME.snapshot`.
pub fn record(binary: &Path, settings: &[(&str, &str)], folder: &Path, name: &str) {
    let mut node = Node::new("released", settings);
    node.set_program(Some(binary.to_owned()));
    node.start();
    node.wait_healthy();
    fill(&node);
    // What was written before the restart is in RocksDB's tables afterwards, and the rest only in its log.
    assert_eq!(node.stop(), Some(0));
    node.start();
    node.wait_healthy();
    let token = fill_further(&node);
    let guard = (name == level_4::NAME).then(|| level_4::fill(&node));
    let rollout = (name == level_5::NAME).then(|| level_5::fill(&node));
    let route = (name == level_6::NAME).then(|| level_6::fill(&node));
    let blocked_key = (name == level_7::NAME).then(|| level_7::fill(&node));
    let self_service_route = (name == level_8::NAME).then(|| level_8::fill(&node));
    let exempt_route = (name == level_9::NAME).then(|| level_9::fill(&node));

    let admin = node.admin();
    let responses = LISTS.map(|path| (path, admin.get(path)));
    let responses = responses.iter().filter(|(_, response)| response.status == 200);
    let lists: Map<_, _> = responses
        .map(|(path, response)| ((*path).to_owned(), response.json()))
        .collect();
    let contents = json!({
        "lists": lists, "admin_token": token, "guard": guard, "rollout": rollout, "route_with_defaults": route,
        "blocked_key": blocked_key, "self_service_route": self_service_route, "exempt_route": exempt_route,
    });
    let text = serde_json::to_string_pretty(&contents).expect("JSON") + "\n";
    fs::write(folder.join(format!("{name}.json")), text).expect("a file");
    let snapshot = admin.get("/troop/snapshot").expecting(200);
    fs::write(folder.join(format!("{name}.snapshot")), snapshot.body).expect("a file");
    assert_eq!(node.stop(), Some(0));
    pack(&node, &folder.join(format!("{name}.tar.gz")));
}

/// Archives the data directory of a node that does not run.
pub(super) fn pack(node: &Node, archive: &Path) {
    // RocksDB's own log names the paths of the machine.
    tar(
        &["--create", "--exclude=LOG*", "--exclude=access.log", "."],
        archive,
        &node.data_dir(),
    );
}

/// Unpacks a recorded data directory for a node that has not started yet.
pub fn unpack(archive: &Path, node: &Node) {
    fs::create_dir_all(node.data_dir()).expect("a directory");
    tar(&["--extract", "--no-same-owner"], archive, &node.data_dir());
}

fn tar(arguments: &[&str], archive: &Path, directory: &Path) {
    let mut tar = Command::new("tar");
    tar.arg("--gzip").arg("--file").arg(archive);
    tar.arg("--directory").arg(directory).args(arguments);
    program::finish(tar).expecting(0);
}

/// Stores the configuration and the data sets of the levels 7 and 8 in a single node, and returns an Admin token of the role `shop`.
pub fn fill_to_level_8(node: &Node) -> String {
    fill(node);
    let token = fill_further(node);
    level_7::fill(node);
    level_8::fill(node);
    token.as_str().expect("an Admin token").to_owned()
}

fn fill(node: &Node) {
    let leaf = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).expect("a certificate");
    let ca_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = ca.self_signed(&ca_key).expect("a certificate");
    let certificate =
        json!({"cert": leaf.cert.pem(), "key": leaf.signing_key.serialize_pem(), "snis": ["shop.test"]});
    let public_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .expect("a key")
        .public_key_pem();
    let answer = json!({"status_code": 200, "message": "stored"});
    for (path, entity) in [
        (
            "/upstreams",
            json!({"name": "pool", "algorithm": "least-connections"}),
        ),
        (
            "/upstreams/pool/targets",
            json!({"target": "127.0.0.1:9", "weight": 7}),
        ),
        (
            "/services",
            json!({"name": "shop", "host": "pool", "tags": ["shop"]}),
        ),
        ("/services", json!({"name": "deleted", "host": "pool"})),
        (
            "/services/shop/routes",
            json!({"name": "key", "paths": ["/key"], "tags": ["shop"]}),
        ),
        (
            "/services/shop/routes",
            json!({"name": "basic", "paths": ["~/basic/\\d+$"]}),
        ),
        (
            "/services/shop/plugins",
            json!({"name": "request-termination", "config": answer}),
        ),
        ("/routes/key/plugins", json!({"name": "key-auth"})),
        (
            "/routes/key/plugins",
            json!({"name": "acl", "config": {"allow": ["buyers"]}}),
        ),
        ("/routes/basic/plugins", json!({"name": "basic-auth"})),
        ("/consumers", json!({"username": "jörg", "custom_id": "7"})),
        ("/consumers/j%C3%B6rg/key-auth", json!({"key": "sesame"})),
        (
            "/consumers/j%C3%B6rg/basic-auth",
            json!({"username": "anna", "password": "sesame"}),
        ),
        (
            "/consumers/j%C3%B6rg/jwt",
            json!({"key": "issuer", "secret": "sesame"}),
        ),
        ("/consumers/j%C3%B6rg/acls", json!({"group": "buyers"})),
        (
            "/consumers/j%C3%B6rg/plugins",
            json!({"name": "rate-limiting", "config": {"hour": 1_000}}),
        ),
        (
            "/consumers/j%C3%B6rg/hmac-auth",
            json!({"username": "anna", "secret": "sesame"}),
        ),
        (
            "/consumers/j%C3%B6rg/oauth2",
            json!({"name": "app", "redirect_uris": ["https://app.test/"]}),
        ),
        ("/key-sets", json!({"name": "signers"})),
        (
            "/key-sets/signers/keys",
            json!({"kid": "1", "pem": {"public_key": public_key}}),
        ),
        ("/certificates", certificate),
        ("/ca_certificates", json!({"cert": ca.pem()})),
        (
            "/vaults",
            json!({"name": "env", "prefix": "shop-env", "config": {"prefix": "SHOP_"}}),
        ),
    ] {
        node.admin().post(path, &entity).expecting(201);
    }
}

/// Changes and deletes entities, and adds an uploaded plugin and a role. Returns an Admin token of that role.
fn fill_further(node: &Node) -> Value {
    let admin = node.admin();
    admin
        .patch("/services/shop", &json!({"retries": 2}))
        .expecting(200);
    admin.delete("/services/deleted").expecting(204);
    let handler = "return { PRIORITY = 9, VERSION = '1.0.0', header_filter = function() \
                   kong.response.set_header('X-Stamp', 'stored') end }";
    let schema = "return { name = 'stamp', fields = { { config = { type = 'record', fields = {} } } } }";
    let files = json!({"files": {"handler.lua": handler, "schema.lua": schema}});
    admin.put("/troop/plugins/stamp", &files).expecting(201);
    admin
        .put("/troop/admin-roles/shop", &json!({"tags": ["shop"]}))
        .expecting(200);
    admin
        .post("/services/shop/plugins", &json!({"name": "stamp"}))
        .expecting(201);
    let token = json!({"name": "shop", "role": "shop", "ttl_seconds": TOKEN_TTL_SECONDS});
    admin.post("/troop/admin-tokens", &token).expecting(201).json()["token"].clone()
}

/// Panics unless the node has everything that the file `NAME.json` lists, serves it, and accepts changes.
#[track_caller]
pub fn check(node: &Node, contents: &Path, is_restored: bool) {
    let context = contents.display();
    let contents: Value = serde_json::from_str(&read(contents)).expect("JSON");
    let lists = contents["lists"].as_object().expect("lists");
    assert!(lists.contains_key("/services"), "{context}");
    for (path, recorded) in lists {
        let found = node.admin().get(path).expecting(200).json();
        let (recorded, found) = match path.as_str() {
            // It grows, and its newest change is first.
            "/troop/history" => (oldest(recorded, recorded), oldest(&found, recorded)),
            _ => (recorded.clone(), found),
        };
        assert!(
            contains(&found, &recorded),
            "{context}: {path} was {recorded}, and is {found}"
        );
    }

    // Nothing that a release has stored keeps the cluster from returning to the latest release.
    assert_eq!(
        node.admin().status().expect("a status")["feature_level"],
        9,
        "{context}"
    );
    node.fetch("/key").expecting(401);
    let response = node.fetch("/key?apikey=sesame").expecting(200);
    assert_eq!(response.json()["message"], "stored", "{context}");
    node.proxy(&Request::get("/basic/1").header("Authorization", BASIC))
        .expecting(200);
    if let Some(token) = contents["admin_token"].as_str() {
        assert_eq!(response.header("X-Stamp"), Some("stored"), "{context}");
        let get = |path| {
            node.admin()
                .send(&Request::get(path).header("Kong-Admin-Token", token))
        };
        get("/services/shop").expecting(200);
        get("/upstreams/pool").expecting(404);
    }

    if let Some(guard) = contents["guard"].as_str() {
        level_4::check(node, guard, is_restored);
    }
    if let Some(rollout) = contents["rollout"].as_str() {
        level_5::check(node, rollout, is_restored);
    }
    if let Some(route) = contents["route_with_defaults"].as_str() {
        level_6::check(node, route);
    }
    if let Some(key) = contents["blocked_key"].as_str() {
        level_7::check(node, key);
    }
    if let Some(route) = contents["self_service_route"].as_str() {
        level_8::check(node, route);
    }
    if let Some(route) = contents["exempt_route"].as_str() {
        level_9::check(node, route);
    }

    // The indexes of unique names and of references are whole, too.
    node.admin()
        .post("/consumers", &json!({"username": "jörg"}))
        .expecting(409);
    node.admin()
        .post("/routes/key/plugins", &json!({"name": "key-auth"}))
        .expecting(409);
    node.admin().delete("/services/shop").expecting(400);
    node.admin().delete("/consumers/j%C3%B6rg").expecting(204);
    eventually(DEADLINE, "the key went with its consumer", || {
        match node.fetch("/key?apikey=sesame").status {
            401 => Ok(()),
            status => Err(status),
        }
    });
}

/// The end of a list, as many items as `recorded` has.
pub fn oldest(list: &Value, recorded: &Value) -> Value {
    let items = list["data"].as_array().expect("a list");
    let count = recorded["data"].as_array().expect("a list").len();
    items[items.len().saturating_sub(count)..].into()
}

/// Whether `found` equals `recorded`, except that its objects may have more members.
pub fn contains(found: &Value, recorded: &Value) -> bool {
    match (found, recorded) {
        (Value::Object(found), Value::Object(recorded)) => recorded
            .iter()
            .all(|(name, member)| found.get(name).is_some_and(|found| contains(found, member))),
        (Value::Array(found), Value::Array(recorded)) => {
            found.len() == recorded.len() && found.iter().zip(recorded).all(|(a, b)| contains(a, b))
        }
        _ => found == recorded,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_members_of_objects_are_no_difference() {
        let recorded = json!({"data": [{"a": 1, "b": null}]});
        assert!(contains(
            &json!({"data": [{"a": 1, "b": null, "c": 2}]}),
            &recorded
        ));
        for found in [json!([]), json!([{"a": 1}]), json!([{"a": 2, "b": null}])] {
            assert!(!contains(&json!({ "data": found }), &recorded), "{found}");
        }
    }
}
