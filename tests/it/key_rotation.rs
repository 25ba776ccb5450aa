//! The rotation of API keys, by an operator and by the consumers themselves.

use crate::models::consumer;
use serde_json::{Value, json};
use troop_tests::node::Node;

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
