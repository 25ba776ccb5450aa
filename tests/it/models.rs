//! Several models behind one route, and limits and budgets for their calls.

mod budget_faults;
pub mod budgets;
mod failover;
pub mod provider;
mod relayed_limits;
mod self_hosted;
mod token_limits;
mod without_auth;

use serde_json::{Value, json};
use troop_tests::{admin::merged, node::Node, wire::Request};

/// A route `/{name}` with these plugins. Its service is never called.
#[track_caller]
pub fn route(node: &Node, name: &str, plugins: &[(&str, Value)]) {
    let admin = node.admin();
    admin.publish(name, ([127, 0, 0, 1], 1).into(), &format!("/{name}"));
    for (plugin, config) in plugins {
        let path = format!("/services/{name}/plugins?wait=all");
        admin
            .post(&path, &json!({"name": plugin, "config": config}))
            .expecting(201);
    }
}

/// A consumer whose key is its name, in these groups.
#[track_caller]
pub fn consumer(node: &Node, name: &str, groups: &[&str]) {
    let admin = node.admin();
    admin
        .post("/consumers", &json!({ "username": name }))
        .expecting(201);
    for group in groups {
        admin
            .put(&format!("/consumer_groups/{group}"), &json!({}))
            .expecting(200);
        let members = format!("/consumer_groups/{group}/consumers");
        admin.post(&members, &json!({ "consumer": name })).expecting(201);
    }
    let keys = format!("/consumers/{name}/key-auth?wait=all");
    admin.post(&keys, &json!({ "key": name })).expecting(201);
}

pub fn chat(route: &str, changes: Value) -> Request {
    let body = json!({"messages": [{"role": "user", "content": "Hi"}]});
    Request::new("POST", &format!("/{route}")).json(&merged(body, changes))
}

/// How many of so many requests are served; the others must be refused by a limit.
#[track_caller]
pub fn served(node: &Node, request: &Request, count: usize) -> usize {
    let responses = (0..count).map(|_| node.proxy(request));
    let responses =
        responses.inspect(|response| assert!([200, 429].contains(&response.status), "{response:?}"));
    responses.filter(|response| response.status == 200).count()
}
