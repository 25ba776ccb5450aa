//! `/tags`: which record has which tag. Read only; tags are written with their records.

use crate::{
    context::ApiContext,
    endpoint::{ApiRequest, EndpointDef},
    entities::read_response,
    error::ApiResult,
    page::PageLink,
};
use futures_util::future::BoxFuture;
use http::Method;
use troop_catalog::{CatalogError, page_size};
use troop_schema::ValidationError;

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    ("/tags", Method::GET, |api, request| {
        Box::pin(list(api, request, None))
    }),
    ("/tags/{tags}", Method::GET, |api, request| {
        Box::pin(list(api, request, Some(request.param(0))))
    }),
    ("/tags", Method::POST, |_, _| read_only()),
    ("/tags/{tags}", Method::PUT, |_, _| read_only()),
    ("/tags/{tags}", Method::PATCH, |_, _| read_only()),
    ("/tags/{tags}", Method::DELETE, |_, _| read_only()),
];

fn read_only<'a>() -> BoxFuture<'a, ApiResult> {
    let text = "does not support insert/upsert/update/delete operations";
    Box::pin(async move { Err(CatalogError::Schema(ValidationError::of("tags", text)).into()) })
}

async fn list(api: &ApiContext, request: &ApiRequest, tag: Option<&str>) -> ApiResult {
    let size = page_size(request.query.get("size"))?;
    let offset = request.query.get("offset");
    let (revision, page) = api
        .reading(request, |view, now_ms| {
            Ok(api.catalog.tags(view, tag, size, offset, now_ms)?)
        })
        .await?;
    let link = match tag {
        None => PageLink::to("/tags".into()).with("size", request.query.get("size")),
        // Kong: the size is not carried over, as in lists below a parent.
        Some(_) => PageLink::to(format!("/tags/{}", request.raw_param(0))),
    };
    Ok(read_response(&link.document(page), revision))
}
