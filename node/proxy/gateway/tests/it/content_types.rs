//! `Content-Type` of responses made by plugins.

use crate::{
    harness::{TestGateway, options},
    origin::Origin,
    raw_client::get,
};
use bytes::Bytes;
use http::HeaderValue;
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, Action, Exchange, Handler, Misconfigured, Phases, Plugin, PluginError, Reply, ReplyBody,
    Response, Setup, Shared,
};
use troop_schema::{Field, PluginSchema};

/// Responds with a status and a body, or replaces the upstream's response.
struct ResponsePlugin;

struct ResponseHandler {
    status: Option<u16>,
    content_type: Option<HeaderValue>,
}

impl Plugin for ResponsePlugin {
    fn name(&self) -> &'static str {
        "response"
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new(
            "response",
            vec![("status", Field::integer()), ("content_type", Field::string())],
        )
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let status = setup.config.get("status").and_then(Value::as_u64);
        let content_type = setup.config.get("content_type").and_then(Value::as_str);
        Ok(Arc::new(ResponseHandler {
            status: status.map(|status| status.try_into().expect("a status")),
            content_type: content_type.map(|content_type| content_type.parse().expect("a type")),
        }))
    }
}

impl Handler for ResponseHandler {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::HEADER_FILTER
    }

    fn access<'a>(&'a self, _: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let Some(status) = self.status else {
            return AccessResult::CONTINUE;
        };
        let mut reply = Reply::empty(status);
        if let Some(content_type) = &self.content_type {
            reply.body = ReplyBody::Exact {
                content_type: Some(content_type.clone()),
                bytes: Bytes::from_static(b"text"),
            };
        }
        AccessResult::Done(Ok(Action::from(reply)))
    }

    fn header_filter(&self, _: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        if self.status.is_none() {
            response.replace_with(429);
        }
        Ok(())
    }
}

/// Checks status, content type and body of the response with this plugin configuration.
async fn check(config: Value, status: u16, content_type: Option<&str>, body: &str) {
    let harness = TestGateway::build(options(), vec![Arc::new(ResponsePlugin)]).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    harness
        .insert("plugins", json!({"name": "response", "config": config}))
        .await;
    let response = get(harness.address(), "/x/plain", "").await;
    assert_eq!(
        (response.status, response.header("content-type")),
        (status, content_type)
    );
    assert!(response.text().starts_with(body), "{}", response.text());
    assert_eq!(response.text().is_empty(), body.is_empty());
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn text_responses_of_plugins_have_a_charset() {
    let content_type = Some("text/plain; charset=UTF-8");
    check(
        json!({"status": 200, "content_type": "text/plain"}),
        200,
        content_type,
        "text",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_error_response_gets_the_same_page_as_in_nginx() {
    let page = Some("text/plain; charset=utf-8");
    check(json!({"status": 400}), 400, page, "Bad request\nrequest_id: ").await;
    check(json!({"status": 418}), 418, None, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_response_keeps_its_content_type() {
    check(json!({}), 429, Some("text/plain; charset=UTF-8"), "").await;
}
