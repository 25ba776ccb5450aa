//! Certificates and consumer credentials written at one node and read at another.

use serde_json::{Value, json};
use troop_tests::{cluster::with_cluster, node::Node};

const CERT: &str = include_str!("../../node/config/schema/tests/pem/ec.crt");
const KEY: &str = include_str!("../../node/config/schema/tests/pem/ec.key");

/// The credentials of a consumer: where one is created, its body, and where all are listed.
fn kinds() -> Vec<(&'static str, Value, &'static str)> {
    vec![
        ("key-auth", json!({"key": "k"}), "/key-auths"),
        (
            "basic-auth",
            json!({"username": "u", "password": "p"}),
            "/basic-auths",
        ),
        ("hmac-auth", json!({"username": "u"}), "/hmac-auths"),
        ("jwt", json!({"key": "j"}), "/jwts"),
        ("acls", json!({"group": "g"}), "/acls"),
        ("oauth2", json!({"name": "app", "client_id": "c"}), "/oauth2"),
    ]
}

fn count(node: &Node, path: &str) -> usize {
    let page = node.admin().get(path).expecting(200).json();
    page["data"].as_array().map_or(0, Vec::len)
}

#[test]
fn a_certificate_is_found_by_its_sni_on_other_nodes() {
    with_cluster(3, |cluster| {
        let body = json!({"cert": CERT, "key": KEY, "snis": ["a.test", "*.b.test"]});
        let created = cluster
            .node(1)
            .admin()
            .post("/certificates", &body)
            .expecting(201)
            .json();
        assert_eq!(created["snis"], json!(["*.b.test", "a.test"]));
        for n in [2, 3] {
            let admin = cluster.node(n).admin();
            assert_eq!(admin.get("/certificates/a.test").expecting(200).json(), created);
            let sni = admin.get("/snis/*.b.test").expecting(200).json();
            assert_eq!(sni["certificate"]["id"], created["id"]);
        }
        cluster
            .node(2)
            .admin()
            .delete("/certificates/a.test")
            .expecting(204);
        assert_eq!(count(cluster.node(3), "/snis"), 0);
        cluster.wait_same_state();
    });
}

#[test]
fn deleting_a_consumer_deletes_its_credentials_on_every_node() {
    with_cluster(3, |cluster| {
        let admin = cluster.node(1).admin();
        admin
            .post("/consumers", &json!({"username": "bob"}))
            .expecting(201);
        for (path, body, _) in kinds() {
            admin
                .post(&format!("/consumers/bob/{path}"), &body)
                .expecting(201);
        }
        let token = json!({"credential": {"client_id": "c"}, "expires_in": 3600, "access_token": "t"});
        admin.post("/oauth2_tokens", &token).expecting(201);
        let all = || {
            kinds()
                .into_iter()
                .map(|(.., path)| path)
                .chain(["/oauth2_tokens"])
        };
        for path in all() {
            assert_eq!(count(cluster.node(2), path), 1, "{path}");
        }
        cluster.node(2).admin().delete("/consumers/bob").expecting(204);
        for path in all() {
            assert_eq!(count(cluster.node(3), path), 0, "{path}");
        }
        cluster.wait_same_state();
    });
}
