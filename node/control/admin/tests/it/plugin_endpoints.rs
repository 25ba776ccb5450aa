//! Endpoints that plugins add, and events for plugins.

use crate::test_admin::TestAdmin;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Request, Response, StatusCode, header};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_admin::{Service, WithPluginEndpoints};
use troop_plugin_api::{AdminEndpoints, AdminRequest};

/// `POST /services` and `GET /own`, which return what they got.
struct Echo;

impl AdminEndpoints for Echo {
    fn paths(&self) -> Vec<String> {
        vec!["/services".to_owned(), "/own".to_owned()]
    }

    fn methods(&self, path: &str) -> Option<Vec<Method>> {
        match path {
            "/services" => Some(vec![Method::POST]),
            "/own" => Some(vec![Method::GET]),
            _ => None,
        }
    }

    fn respond(&self, request: AdminRequest) -> BoxFuture<'_, Response<Bytes>> {
        let seen = json!({ "target": request.target, "fields": request.fields, "is_form": request.is_form });
        Box::pin(async move { Response::new(seen.to_string().into()) })
    }
}

async fn send(service: &dyn Service, request: http::request::Builder, body: &'static str) -> Response<Value> {
    let response = service.respond(request.body(body.into()).unwrap()).await;
    response.map(|body| {
        let bytes = body.as_bytes().cloned().unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or(Value::Null)
    })
}

#[tokio::test]
async fn a_plugin_replaces_single_methods_of_a_path() {
    let service = WithPluginEndpoints::new(TestAdmin::new().admin, Arc::new(Echo));
    let request = |method: &str, path: &str| Request::builder().method(method).uri(path);
    let form = request("POST", "/services?a=1").header("content-type", "application/x-www-form-urlencoded");
    let created = send(&*service, form, "a.b=1").await;
    let seen = json!({ "target": "/services?a=1", "fields": { "a": { "b": "1" } }, "is_form": true });
    assert_eq!(created.body(), &seen);
    assert!(created.headers().contains_key("x-kong-admin-latency"));
    let listed = send(&*service, request("GET", "/services"), "").await;
    assert_eq!(listed.body()["data"], json!([]));

    let paths = send(&*service, request("GET", "/endpoints"), "").await;
    let paths = paths.body()["data"].as_array().unwrap();
    assert!(paths.contains(&json!("/own")) && paths.contains(&json!("/routes")));

    let check = async |method, path, status, allow: Option<&str>| {
        let response = send(&*service, request(method, path), "").await;
        let allowed = response
            .headers()
            .get(header::ALLOW)
            .map(|allow| allow.to_str().unwrap());
        assert_eq!(
            (response.status().as_u16(), allowed),
            (status, allow),
            "{method} {path}"
        );
    };
    check("HEAD", "/own", 200, None).await;
    check("DELETE", "/own", 405, None).await;
    check("OPTIONS", "/own", 204, Some("GET, OPTIONS")).await;
    check("OPTIONS", "/services", 204, Some("GET, HEAD, OPTIONS, POST")).await;
    check("GET", "/other", 404, None).await;
}

#[tokio::test]
async fn a_plugin_gets_requests_below_default_without_that_prefix() {
    let service = WithPluginEndpoints::new(TestAdmin::new().admin, Arc::new(Echo));
    for (method, target) in [("POST", "/services"), ("GET", "/own?a=1")] {
        let request = Request::builder().method(method).uri(format!("/default{target}"));
        assert_eq!(send(&*service, request, "").await.body()["target"], target);
    }
    let paths = send(&*service, Request::get("/default/endpoints"), "").await;
    assert!(paths.body()["data"].as_array().unwrap().contains(&json!("/own")));
}

#[tokio::test]
async fn a_plugin_gets_no_write_that_should_be_a_dry_run() {
    let service = WithPluginEndpoints::new(TestAdmin::new().admin, Arc::new(Echo));
    let request = |method: &str, path: &str| Request::builder().method(method).uri(path);
    let refused = send(&*service, request("POST", "/services?dry_run=1"), "").await;
    let text = "invalid option (dry_run: POST /services does not have it; nothing was done)";
    assert_eq!(
        (refused.status().as_u16(), &refused.body()["message"]),
        (400, &json!(text))
    );
    let read = send(&*service, request("GET", "/own?dry_run=1"), "").await;
    assert_eq!(read.status(), StatusCode::OK);
}

#[tokio::test]
async fn a_foreign_web_page_cannot_call_a_plugin() {
    let service = WithPluginEndpoints::new(TestAdmin::new().admin, Arc::new(Echo));
    let request = Request::builder()
        .uri("/own")
        .header("origin", "https://evil.test");
    let refused = send(&*service, request, "").await;
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn an_event_is_sent_to_a_channel_and_listed() {
    let test_admin = TestAdmin::new();
    let event = json!({ "data": "v2", "not_before": 1_900_000_000.5 });
    let sent = test_admin.post("/events/deploy", event).await;
    let expected = json!({ "channel": "deploy", "data": "v2", "not_before": 1_900_000_000.5, "revision": 1 });
    assert_eq!((sent.status, sent.body), (201, expected));
    let listed = test_admin.first_piece("/events?since=0").await;
    for part in [
        "event: broadcast\n",
        "\"channel\":\"deploy\"",
        "\"data\":\"v2\"",
        "\"not_before_ms\":1900000000500",
    ] {
        assert!(listed.contains(part), "{listed}");
    }
    for (body, message) in [
        (
            json!({ "not_before": "soon" }),
            "not_before must be a time in seconds since 1970",
        ),
        (
            json!({ "data": "x".repeat(70_000) }),
            "data has at most 65535 bytes",
        ),
    ] {
        let refused = test_admin.post("/events/deploy", body).await;
        assert_eq!(refused.message(), (400, message));
    }
}
