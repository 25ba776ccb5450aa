//! An Admin API that needs tokens, called without sockets.

use crate::test_admin::TestAdmin;
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt as _};
use http::Request;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;
use troop_admin::{AccessControl, AdminToken, Authenticated, Body, Options, Service as _, TentativeRead};
use troop_store::MemoryStore;

/// An event stream does not end; its first part comes at once.
const EVENTS_PAUSE: Duration = Duration::from_secs(1);

pub struct Guarded {
    service: Arc<Authenticated>,
    pub test_admin: TestAdmin,
    /// The token in the data directory of the node.
    pub local: String,
}

#[derive(Debug)]
pub struct Seen {
    pub status: u16,
    /// The whole body, also of a stream.
    pub text: String,
}

impl Seen {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    pub fn message(&self) -> String {
        self.json()["message"].as_str().unwrap_or_default().to_owned()
    }
}

impl Guarded {
    pub fn new(options: Options) -> Guarded {
        Guarded::of(TestAdmin::with(Arc::new(MemoryStore::new()), options))
    }

    pub fn of(test_admin: TestAdmin) -> Guarded {
        let token = AdminToken::generate();
        let local = token.to_text();
        let control = AccessControl::new(Arc::clone(&test_admin.admin), token);
        let service = Authenticated::new(
            Arc::clone(&test_admin.admin) as _,
            &control,
            troop_admin::TokenRule::Always,
        );
        Guarded {
            service,
            test_admin,
            local,
        }
    }

    pub async fn send(&self, token: Option<&str>, method: &str, path: &str, body: Option<&Value>) -> Seen {
        let authorization = token.map(|token| format!("Bearer {token}"));
        let headers = authorization
            .iter()
            .map(|value| ("authorization", value.as_str()));
        self.send_with(&headers.collect::<Vec<_>>(), method, path, body)
            .await
    }

    pub async fn send_with(
        &self,
        headers: &[(&str, &str)],
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Seen {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if body.is_some() {
            request = request.header("content-type", "application/json");
        }
        let body = body.map(Value::to_string).unwrap_or_default();
        let response = self.service.respond(request.body(body.into()).unwrap()).await;
        let status = response.status().as_u16();
        let text = match response.into_body() {
            Body::Whole(bytes) => bytes.to_vec(),
            Body::Stream(mut stream) if path.starts_with("/events") => {
                let mut all = Vec::new();
                while let Ok(Some(part)) = timeout(EVENTS_PAUSE, stream.next()).await {
                    all.extend_from_slice(&part);
                }
                all
            }
            Body::Stream(stream) => stream.collect::<Vec<_>>().await.concat(),
            Body::File(parts) => parts.map(Result::unwrap).collect::<Vec<_>>().await.concat(),
        };
        Seen {
            status,
            text: String::from_utf8_lossy(&text).into_owned(),
        }
    }

    /// The status alone, since some bodies do not end. A write has an empty object as its body.
    pub async fn status(&self, authorization: &str, method: &str, path: &str) -> u16 {
        let request = Request::builder().method(method).uri(path);
        let request = request.header("authorization", authorization);
        let request = request.header("content-type", "application/json");
        let response = self.service.respond(request.body("{}".into()).unwrap()).await;
        response.status().as_u16()
    }

    /// All events, also later ones.
    pub async fn events(&self, token: &str) -> BoxStream<'static, Bytes> {
        let request = Request::get("/events?since=0").header("kong-admin-token", token);
        let request = request.body(Bytes::new()).unwrap();
        match self.service.respond(request).await.into_body() {
            Body::Stream(events) => events,
            other => panic!("{other:?}"),
        }
    }

    /// A read that a page of the console tries.
    pub async fn try_read(&self, token: &str, path: &str) -> u16 {
        let request = Request::get(path)
            .header("kong-admin-token", token)
            .extension(TentativeRead);
        let request = request.body(String::new().into()).unwrap();
        self.service.respond(request).await.status().as_u16()
    }

    /// Sends a request as an administrator.
    pub async fn prepare(&self, method: &str, path: &str, body: Value) -> Value {
        let seen = self.send(Some(&self.local), method, path, Some(&body)).await;
        assert!((200..300).contains(&seen.status), "{method} {path}: {seen:?}");
        seen.json()
    }

    /// A new token with a new role.
    pub async fn token_of(&self, role: Value) -> String {
        self.prepare("PUT", "/troop/admin-roles/team", role).await;
        self.token("team").await
    }

    pub async fn token(&self, role: &str) -> String {
        let body = json!({ "name": "tester", "role": role });
        let created = self.prepare("POST", "/troop/admin-tokens", body).await;
        created["token"].as_str().unwrap().to_owned()
    }

    /// Every path with its methods.
    pub async fn endpoints(&self) -> Vec<(String, String)> {
        let listed = self
            .send(Some(&self.local), "GET", "/endpoints", None)
            .await
            .json();
        let mut found = Vec::new();
        for path in listed["data"].as_array().unwrap() {
            let path = path.as_str().unwrap();
            let options = self
                .test_admin
                .send("OPTIONS", &path.replace(['{', '}'], ""), None)
                .await;
            let methods = options
                .header("allow")
                .split(", ")
                .filter(|method| *method != "OPTIONS");
            found.extend(methods.map(|method| (method.to_owned(), path.to_owned())));
        }
        assert!(found.len() > 200, "{}", found.len());
        found
    }
}
