//! Budgets, rate limits and request samples of edges that reach a member only at the address in `join`.

use super::{
    budgets::{budget, spending, wait_for},
    chat,
    provider::{Behaviour, CALL_TOKENS, Provider},
    route, served,
};
use serde_json::{Value, json};
use troop_tests::{
    cluster::token,
    deadline::{DEADLINE, eventually},
    node::Node,
    ports,
    wire::Request,
};

#[test]
fn edges_that_reach_only_their_source_share_budgets_rate_limits_and_samples() {
    let provider = Provider::start(Behaviour::Answers);
    let member = Node::single(&[("advertise", &ports::free().to_string())]);
    route(
        &member,
        "a",
        &[provider.proxy(), budget("a", 4 * CALL_TOKENS, json!({}))],
    );
    let limit = json!({"year": 1_000_000, "limit_by": "service", "policy": "cluster"});
    route(&member, "b", &[provider.proxy(), ("rate-limiting", limit)]);
    let mut edges = ["first", "second"].map(|name| {
        let mut edge = Node::new(name, &[]);
        let token = token(&member, &json!({"role": "edge"}));
        edge.set_join(&member.addresses().peer.to_string(), &token);
        edge.start();
        edge.wait_answering();
        edge
    });

    let call = chat("a", json!({}));
    assert_eq!(served(&edges[0], &call, 5), 4);
    for node in [&member, &edges[1]] {
        wait_for(node, "a", 4 * CALL_TOKENS, 0);
        assert_eq!(served(node, &call, 1), 0);
        wait_for_unsynchronized(node, &json!([]));
    }

    let (call, mut sent) = (chat("b", json!({})), 3);
    assert_eq!(served(&edges[0], &call, sent), sent);
    eventually(DEADLINE, "one edge counts the requests of the other", || {
        let response = edges[1].proxy(&call).expecting(200);
        sent += 1;
        let left = (1_000_000 - sent).to_string();
        let is_so = response.header("X-RateLimit-Remaining-Year") == Some(left.as_str());
        is_so.then_some(()).ok_or_else(|| format!("{response:?}"))
    });

    let request = Request::new("DELETE", "/routes/a?dry_run=1&impact=1");
    eventually(DEADLINE, "the sample is of all nodes", || {
        let found = member.admin().send(&request).expecting(200).json();
        let is_whole = found["impact"]["sample"]["nodes"] == 3;
        is_whole.then_some(()).ok_or(found)
    });

    edges[0].kill();
    wait_for_unsynchronized(&edges[1], &json!(["first"]));
}

fn wait_for_unsynchronized(node: &Node, names: &Value) {
    eventually(DEADLINE, &format!("{names} are not synchronized"), || {
        let (found, are_none) = (spending(node, ""), names[0].is_null());
        let is_so = found["unsynchronized_nodes"] == *names && found["synchronized"] == are_none;
        is_so.then_some(()).ok_or(found)
    });
}
