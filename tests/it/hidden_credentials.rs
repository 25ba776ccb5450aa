//! A credential that is kept from the service still tells callers apart.

use crate::one_route::{add_consumer, add_plugin, node_with};
use serde_json::json;
use troop_tests::{
    origin::{Origin, echoed},
    wire::Request,
};

#[test]
fn a_limit_by_header_counts_each_hidden_key_separately() {
    let origin = Origin::start("origin");
    let node = node_with(&[], origin.address());
    add_consumer(&node, "key-auth", json!({"key": "one"}));
    node.admin()
        .post("/consumers/ann/key-auth", &json!({"key": "two"}))
        .expecting(201);
    add_plugin(&node, "key-auth", json!({}));
    add_plugin(
        &node,
        "rate-limiting",
        json!({"year": 1, "limit_by": "header", "header_name": "apikey"}),
    );
    for key in ["one", "two"] {
        let request = Request::get("/").header("apikey", key);
        assert!(echoed(&node.proxy(&request).expecting(200).json(), "apikey").is_empty());
        node.proxy(&request).expecting(429);
    }
}

#[test]
fn an_upstream_hashes_on_a_hidden_key_as_on_a_forwarded_one() {
    let origins = [Origin::start("a"), Origin::start("b")];
    let node = node_with(&[], origins[0].address());
    let admin = node.admin();
    let upstream = json!({
        "name": "pool", "algorithm": "consistent-hashing", "hash_on": "header", "hash_on_header": "apikey",
        "hash_fallback": "query_arg", "hash_fallback_query_arg": "apikey",
    });
    admin.post("/upstreams", &upstream).expecting(201);
    for origin in &origins {
        admin
            .post(
                "/upstreams/pool/targets",
                &json!({"target": origin.address().to_string()}),
            )
            .expecting(201);
    }
    admin
        .patch("/services/r", &json!({"host": "pool"}))
        .expecting(200);
    add_consumer(&node, "key-auth", json!({}));
    let keys: Vec<String> = (0..32).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        admin
            .post("/consumers/ann/key-auth", &json!({"key": key}))
            .expecting(201);
    }
    let goes_to_first = |request: Request| {
        let before = origins[0].hits();
        node.proxy(&request).expecting(200);
        origins[0].hits() > before
    };
    let targets = || {
        let in_header = keys.iter().map(|key| Request::get("/").header("apikey", key));
        let in_query = keys.iter().map(|key| Request::get(&format!("/?apikey={key}")));
        in_header.chain(in_query).map(goes_to_first).collect::<Vec<_>>()
    };
    let forwarded = targets();
    assert!(forwarded.contains(&true) && forwarded.contains(&false));
    add_plugin(&node, "key-auth", json!({}));
    assert_eq!(targets(), forwarded);
}
