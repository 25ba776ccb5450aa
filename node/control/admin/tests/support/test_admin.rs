//! An Admin API that tests call without sockets.

use crate::{follower::Follower, single_node::SingleNode};
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{HeaderMap, Request};
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use troop_admin::{Admin, AdminParts, Body, ConfigStore, Options, PluginInfo};
use troop_catalog::Catalog;
use troop_schema::{Flavor, PluginSchema, Registry};
use troop_store::{MemoryStore, WritableStore};

pub struct TestAdmin {
    pub admin: Arc<Admin>,
    pub node: Arc<SingleNode>,
}

#[derive(Debug)]
pub struct TestResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Value,
}

impl TestResponse {
    /// The value as text; empty when the header is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// The status, and the `message` of the body.
    pub fn message(&self) -> (u16, &str) {
        (self.status, self.body["message"].as_str().unwrap_or_default())
    }
}

pub fn fields(document: &Value) -> Vec<&str> {
    document.as_object().unwrap().keys().map(String::as_str).collect()
}

impl TestAdmin {
    pub fn new() -> TestAdmin {
        TestAdmin::on(Arc::new(MemoryStore::new()))
    }

    /// On a follower's local copy, and the follower.
    pub fn behind() -> (TestAdmin, Arc<Follower>) {
        let store = Follower::new();
        (TestAdmin::on(store.clone()), store)
    }

    pub fn on(store: Arc<dyn WritableStore>) -> TestAdmin {
        TestAdmin::with(store, Options::default())
    }

    pub fn with(store: Arc<dyn WritableStore>, options: Options) -> TestAdmin {
        TestAdmin::of_flavor(Flavor::default(), store, options)
    }

    pub fn of_flavor(flavor: Flavor, store: Arc<dyn WritableStore>, options: Options) -> TestAdmin {
        TestAdmin::with_plugins(flavor, Vec::new(), store, options)
    }

    /// It knows the plugins of `schemas` beside the bundled ones.
    pub fn with_plugins(
        flavor: Flavor,
        mut schemas: Vec<PluginSchema>,
        store: Arc<dyn WritableStore>,
        options: Options,
    ) -> TestAdmin {
        let plugins = troop_plugins::bundled();
        schemas.extend(plugins.iter().map(|plugin| plugin.schema()));
        let registry = Registry::of_flavor(flavor, schemas).unwrap();
        let node_info = plugins.iter().map(|plugin| PluginInfo {
            name: plugin.name().into(),
            version: plugin.version().into(),
            priority: i64::from(plugin.priority()),
        });
        let node = SingleNode::new(store.clone(), node_info.collect());
        let admin = Admin::new(AdminParts {
            store: ConfigStore::alone(store),
            catalog: Arc::new(Catalog::new(Arc::new(registry))).into(),
            serving: node.clone(),
            cluster: node.clone(),
            node_info: node.clone(),
            options,
        });
        TestAdmin { admin, node }
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        self.send("GET", path, None).await
    }

    pub async fn post(&self, path: &str, body: Value) -> TestResponse {
        self.send("POST", path, Some(body)).await
    }

    pub async fn send(&self, method: &str, path: &str, body: Option<Value>) -> TestResponse {
        self.send_with(method, path, &[], body).await
    }

    pub async fn send_with(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<Value>,
    ) -> TestResponse {
        let mut headers = headers.to_vec();
        let text = body.map(|body| body.to_string());
        if text.is_some() {
            headers.push(("content-type", "application/json"));
        }
        self.raw(method, path, &headers, &text.unwrap_or_default()).await
    }

    /// Sends the body unchanged.
    pub async fn raw(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        let request = request.body(Bytes::copy_from_slice(body.as_bytes())).unwrap();
        let (head, body) = self.admin.respond(request).await.into_parts();
        let bytes = body.as_bytes().cloned().unwrap_or_default();
        let body = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
        TestResponse {
            status: head.status.as_u16(),
            headers: head.headers,
            body,
        }
    }

    /// The body, also of a stream that ends.
    pub async fn whole(&self, path: &str) -> String {
        let request = Request::builder().uri(path).body(Bytes::new()).unwrap();
        let bytes = match self.admin.respond(request).await.into_body() {
            Body::Whole(bytes) => bytes.to_vec(),
            Body::Stream(stream) => stream.collect::<Vec<_>>().await.concat(),
            Body::File(parts) => parts.map(Result::unwrap).collect::<Vec<_>>().await.concat(),
        };
        String::from_utf8(bytes).unwrap()
    }

    pub async fn first_piece(&self, path: &str) -> String {
        let request = Request::builder().uri(path).body(Bytes::new()).unwrap();
        let Body::Stream(mut stream) = self.admin.respond(request).await.into_body() else {
            panic!("{path} is no stream");
        };
        let piece = tokio::time::timeout(Duration::from_secs(60), stream.next())
            .await
            .unwrap()
            .unwrap();
        String::from_utf8(piece.to_vec()).unwrap()
    }
}
