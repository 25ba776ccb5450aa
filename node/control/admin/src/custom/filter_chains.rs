//! `/filter-chains` and its nested forms: filters in WebAssembly, which this gateway does not run.
//! Kong: with its WebAssembly switched off, which is the default, each of these paths exists and says so.

use crate::{
    context::ApiContext,
    endpoint::{ApiRequest, EndpointDef},
    error::{ApiError, ApiResult},
};
use futures_util::future::BoxFuture;
use http::Method;

/// A collection and its members, and what a member refers to.
macro_rules! chains {
    ($($collection:literal),* ; $($parent:literal),*) => {
        &[
            $(
                ($collection, Method::GET, off),
                ($collection, Method::POST, off),
                (concat!($collection, "/{filter_chains}"), Method::GET, off),
                (concat!($collection, "/{filter_chains}"), Method::PUT, off),
                (concat!($collection, "/{filter_chains}"), Method::PATCH, off),
                (concat!($collection, "/{filter_chains}"), Method::DELETE, off),
            )*
            $(
                ($parent, Method::GET, off),
                ($parent, Method::PUT, off),
                ($parent, Method::PATCH, off),
                ($parent, Method::DELETE, off),
            )*
            ("/routes/{routes}/filters/all", Method::GET, off),
            ("/routes/{routes}/filters/enabled", Method::GET, off),
            ("/routes/{routes}/filters/disabled", Method::GET, off),
        ]
    };
}

pub(super) const ENDPOINTS: &[EndpointDef] = chains!(
    "/filter-chains",
    "/routes/{routes}/filter-chains",
    "/services/{services}/filter-chains";
    "/filter-chains/{filter_chains}/route",
    "/filter-chains/{filter_chains}/service"
);

fn off<'a>(_: &'a ApiContext, _: &'a ApiRequest) -> BoxFuture<'a, ApiResult> {
    let text = "this endpoint is only available when wasm is enabled";
    Box::pin(async move { Err(ApiError::bad(text)) })
}
