//! The rotation of API keys, by an operator and by the consumers themselves.

use crate::models::{consumer, route};
use serde_json::{Value, json};
use std::thread;
use troop_tests::{cluster::with_cluster, node::Node, wire::Request};

fn keys(node: &Node, name: &str) -> Vec<Value> {
    let page = node.admin().get(&format!("/consumers/{name}/key-auth")).json();
    page["data"].as_array().expect("a list").clone()
}

#[test]
fn one_request_makes_a_key_and_ends_the_others_without_prolonging_any() {
    let node = Node::single(&[]);
    consumer(&node, "ann", &[]);
    let rotate = |body| node.admin().post("/consumers/ann/key-rotations", &body);
    for wrong in [
        json!({}),
        json!({"overlap": -1}),
        json!({"overlap": 1, "key": "a"}),
        json!({"overlap": u64::MAX}),
    ] {
        rotate(wrong).expecting(400);
    }
    assert_eq!(
        rotate(json!({"overlap": 600})).expecting(201).json()["replaced"][0]["ttl"],
        600
    );
    rotate(json!({"overlap": 6_000})).expecting(201);
    let mut left = Vec::from_iter(
        keys(&node, "ann")
            .iter()
            .map(|key| key["ttl"].as_u64().map(|left| (left + 300) / 600)),
    );
    left.sort_unstable();
    assert_eq!(left, [None, Some(1), Some(10)]);
    let last = rotate(json!({"overlap": 0})).expecting(201).json();
    assert_eq!(
        Vec::from_iter(keys(&node, "ann").iter().map(|key| &key["key"])),
        [&last["key"]]
    );
    assert_eq!(
        node.admin().get("/troop/history?size=1").json()["data"][0]["changes"],
        4
    );
}

fn rotation(query: &str, key: &str) -> Request {
    Request::new("POST", &format!("/keys{query}")).header("apikey", key)
}

#[test]
fn a_consumer_sees_and_rotates_only_its_own_keys() {
    let node = Node::single(&[]);
    for name in ["ann", "bob", "guest"] {
        consumer(&node, name, &[]);
    }
    route(
        &node,
        "keys",
        &[
            ("key-auth", json!({"anonymous": "guest"})),
            ("key-self-service", json!({"max_valid": 2})),
        ],
    );
    let others = [keys(&node, "bob"), keys(&node, "guest")];
    let bob = others[0][0]["consumer"]["id"].as_str().unwrap();
    let listed = node
        .proxy(
            &Request::get("/keys/bob")
                .header("apikey", "ann")
                .header("X-Consumer-ID", bob),
        )
        .json();
    let own = &keys(&node, "ann")[0];
    assert_eq!(
        listed["data"],
        json!([{"id": own["id"], "created_at": own["created_at"], "ttl": null, "current": true}])
    );
    node.proxy(&rotation("", "wrong")).expecting(401);
    node.proxy(&rotation("?overlap=86401", "ann")).expecting(400);
    node.proxy(&rotation("", "ann").json(&json!({"overlap": 0})))
        .expecting(400);
    node.proxy(&rotation("", "ann").header("Origin", "https://other.test"))
        .expecting(400);

    let new = node
        .proxy(&rotation("?consumer=bob", "ann"))
        .expecting(201)
        .json();
    assert_eq!(
        node.admin().get("/troop/history?size=1").json()["data"][0]["actor"],
        "consumer:ann"
    );
    node.proxy(&rotation("?overlap=0", "ann")).expecting(403);
    node.proxy(&rotation("?overlap=0", new["key"].as_str().unwrap()))
        .expecting(429);
    assert_eq!([keys(&node, "bob"), keys(&node, "guest")], others);

    node.admin()
        .post("/consumers/bob/key-auth", &json!({}))
        .expecting(201);
    node.proxy(&rotation("", "bob")).expecting(409);
    node.proxy(&rotation("?overlap=0", "bob")).expecting(201);
    node.proxy(&rotation("", "bob")).expecting(401);
}

#[test]
fn a_flood_of_rotations_on_three_nodes_makes_one_key_that_lasts_no_longer() {
    with_cluster(3, |cluster| {
        let first = cluster.node(1);
        consumer(first, "ann", &[]);
        // Once one rotation has succeeded, the others get a 403, because the key has been replaced.
        first
            .admin()
            .patch("/consumers/ann/key-auth/ann", &json!({"ttl": 600}))
            .expecting(200);
        route(
            first,
            "keys",
            &[("key-auth", json!({})), ("key-self-service", json!({}))],
        );
        thread::scope(|scope| {
            for client in 0..24 {
                let node = cluster.node(client % 3 + 1);
                scope.spawn(move || {
                    (0..5).for_each(|_| {
                        assert!([201, 403, 409, 429].contains(&node.proxy(&rotation("", "ann")).status))
                    })
                });
            }
        });
        let left = Vec::from_iter(keys(first, "ann").iter().map(|key| key["ttl"].as_u64().unwrap()));
        assert!(
            left.len() == 2 && left.iter().all(|left| *left <= 600),
            "{left:?}"
        );
    });
}
