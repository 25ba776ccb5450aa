//! What the plugins of one request see of each other's work, and what the service gets of it.

mod cache_validation;
mod cached_responses;
pub mod callers;
mod edited_requests;
mod identity_headers;
mod identity_of_scripts;
mod rewritten_routes;

use serde_json::{Value, json};
use std::net::SocketAddr;
use troop_tests::{admin::merged, node::Node, origin::Origin, response::Response, wire::Request};

/// A node with the consumers `ann`, whose API key is `key-of-ann`, and `guest`.
struct Gateway {
    node: Node,
    origin: Origin,
    ann: String,
}

impl Gateway {
    fn start() -> Self {
        Gateway::with(&[])
    }

    fn with(settings: &[(&str, &str)]) -> Self {
        let mut gateway = Gateway {
            node: Node::single(settings),
            origin: Origin::start("echo"),
            ann: String::new(),
        };
        gateway.ann = gateway.create("/consumers", &json!({"username": "ann"}));
        gateway.create("/consumers", &json!({"username": "guest"}));
        gateway.create("/consumers/ann/key-auth", &json!({"key": "key-of-ann"}));
        gateway
    }

    /// Returns the id when the entity is served.
    #[track_caller]
    fn create(&self, path: &str, entity: &Value) -> String {
        let created = self.node.admin().post(&format!("{path}?wait=all"), entity);
        created.expecting(201).json()["id"]
            .as_str()
            .expect("an id")
            .to_owned()
    }

    /// A route `/{name}` to the origin. `plugins` has configurations by name.
    #[track_caller]
    fn route(&self, name: &str, plugins: &Value) {
        self.route_to(self.origin.address(), name, plugins);
    }

    #[track_caller]
    fn route_to(&self, address: SocketAddr, name: &str, plugins: &Value) {
        self.node.admin().publish(name, address, &format!("/{name}"));
        self.plugins(&format!("/routes/{name}/plugins"), plugins);
    }

    #[track_caller]
    fn plugins(&self, path: &str, plugins: &Value) {
        for (name, config) in plugins.as_object().expect("an object") {
            self.create(path, &json!({"name": name, "config": config}));
        }
    }

    /// An application of `ann` with the tokens `token-of-{user}`.
    fn oauth2_tokens(&self, users: &[&str]) {
        let application = self.create("/consumers/ann/oauth2", &json!({"name": "app"}));
        for user in users {
            let token = json!({
                "credential": {"id": application}, "access_token": format!("token-of-{user}"),
                "authenticated_userid": user, "scope": "read", "expires_in": 7200,
            });
            self.create("/oauth2_tokens", &token);
        }
    }

    fn get(&self, target: &str, headers: &[(&str, &str)]) -> Response {
        self.send("GET", target, headers)
    }

    fn send(&self, method: &str, target: &str, headers: &[(&str, &str)]) -> Response {
        let add = |request: Request, (name, value): &(&str, &str)| request.header(name, value);
        self.node
            .proxy(&headers.iter().fold(Request::new(method, target), add))
    }
}

fn oauth2(changes: Value) -> Value {
    merged(
        json!({"enable_client_credentials": true, "global_credentials": true}),
        changes,
    )
}

/// The configuration of `pre-function` or `post-function`.
fn in_access(script: &str) -> Value {
    json!({"access": [script]})
}
