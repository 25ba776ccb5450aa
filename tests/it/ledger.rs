//! Quotas and usage outlive the nodes that counted them.

mod customers;
mod disks;
mod gaps;
mod quotas;
mod usage;

use crate::models::consumer;
use serde_json::{Value, json};
use std::{net::SocketAddr, time::Duration};
use troop_tests::{
    deadline::{DEADLINE, eventually, wait_for_time_left},
    node::Node,
    wire::Request,
};

/// Publishes `/shop` for the consumers anna and ben, each with a monthly quota.
#[track_caller]
pub fn shop(node: &Node, origin: SocketAddr, quota: u64) {
    wait_for_time_left(Duration::from_secs(86_400));
    let admin = node.admin();
    admin.publish("shop", origin, "/shop");
    admin.create("/plugins", &json!({"name": "key-auth"}));
    let config = json!({"policy": "cluster", "month": quota});
    admin.create(
        "/services/shop/plugins",
        &json!({"name": "rate-limiting", "config": config}),
    );
    ["anna", "ben"]
        .into_iter()
        .for_each(|name| consumer(node, name, &[]));
}

pub fn by(consumer: &str) -> Request {
    Request::get("/shop").header("apikey", consumer)
}

#[track_caller]
fn restart(node: &mut Node) {
    assert_eq!(node.stop(), Some(0), "{}", node.log());
    node.start();
    node.wait_healthy();
}

/// Waits until the value at a JSON pointer in the response to a path is as wanted, and returns the response.
#[track_caller]
fn wait_for(node: &Node, path: &str, pointer: &str, wanted: impl Into<Value>) -> Value {
    let wanted = wanted.into();
    eventually(
        DEADLINE,
        &format!("{pointer} of {path} is {wanted} on {}", node.name()),
        || {
            let found = node.admin().get(path).json();
            if found.pointer(pointer) == Some(&wanted) {
                Ok(found)
            } else {
                Err(found)
            }
        },
    )
}

#[track_caller]
fn wait_for_quota(node: &Node, consumer: &str, used: u64) {
    wait_for(
        node,
        &format!("/troop/quotas?consumer={consumer}"),
        "/data/0/used",
        used,
    );
}

#[track_caller]
fn wait_for_usage(node: &Node, consumer: &str, succeeded: u64) -> Value {
    wait_for(
        node,
        &format!("/troop/usage?consumer={consumer}"),
        "/data/0/succeeded",
        succeeded,
    )
}
