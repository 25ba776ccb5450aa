//! Endpoints with constant responses: features of other Kong editions or modes.
//! Kong: clients probe these to learn what kind of node they talk to, and read the messages.

use crate::{
    context::ApiContext,
    endpoint::{ApiRequest, EndpointDef},
    error::{ApiError, ApiResult},
    response,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode};
use serde_json::json;

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    ("/endpoints", Method::GET, |_, request| {
        Box::pin(endpoints(request))
    }),
    ("/openapi.json", Method::GET, openapi),
    ("/robots.txt", Method::GET, robots),
    ("/clustering/status", Method::GET, no_control_plane),
    ("/clustering/data-planes", Method::GET, no_control_plane),
    ("/status/dns", Method::GET, no_new_dns),
    ("/cache", Method::DELETE, cache_cleared),
    ("/cache/{key}", Method::GET, cache_miss),
    ("/cache/{key}", Method::DELETE, cache_cleared),
];

async fn endpoints(request: &ApiRequest) -> ApiResult {
    Ok(response::ok(&json!({ "data": request.endpoints.patterns() })))
}

fn openapi<'a>(api: &'a ApiContext, _: &'a ApiRequest) -> BoxFuture<'a, ApiResult> {
    let content_type = "application/json; charset=utf-8";
    let document = Bytes::clone(&api.openapi);
    Box::pin(async move { Ok(response::text(StatusCode::OK, content_type, document)) })
}

fn robots<'a>(_: &'a ApiContext, _: &'a ApiRequest) -> BoxFuture<'a, ApiResult> {
    let page = "User-agent: *\nDisallow: /";
    Box::pin(async move { Ok(response::text(StatusCode::OK, "text/plain; charset=UTF-8", page)) })
}

fn no_control_plane<'a>(_: &'a ApiContext, _: &'a ApiRequest) -> BoxFuture<'a, ApiResult> {
    refused("this endpoint is only available when Kong is configured to run as Control Plane for the cluster")
}

fn no_new_dns<'a>(_: &'a ApiContext, _: &'a ApiRequest) -> BoxFuture<'a, ApiResult> {
    let text = "not implemented with the legacy DNS client";
    Box::pin(async move { Err(ApiError::other(StatusCode::NOT_IMPLEMENTED, text)) })
}

/// There is no cache of entities, so no key is ever found.
fn cache_miss<'a>(_: &'a ApiContext, _: &'a ApiRequest) -> BoxFuture<'a, ApiResult> {
    Box::pin(async { Err(ApiError::NotFound) })
}

fn cache_cleared<'a>(_: &'a ApiContext, _: &'a ApiRequest) -> BoxFuture<'a, ApiResult> {
    Box::pin(async { Ok(response::empty(StatusCode::NO_CONTENT)) })
}

fn refused<'a>(text: &'static str) -> BoxFuture<'a, ApiResult> {
    Box::pin(async move { Err(ApiError::bad(text)) })
}
