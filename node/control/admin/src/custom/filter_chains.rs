//! `/filter-chains` and its nested forms: filters in WebAssembly, which this gateway does not run.
//! Kong: with its WebAssembly switched off, which is the default, each of these paths exists and says so.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, Undescribed},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
};
use futures_util::future::BoxFuture;

/// A collection and its members, and what a member refers to.
macro_rules! chains {
    ($($collection:literal),* ; $($parent:literal),*) => {
        &[
            $(
                refused(EndpointDef::get($collection, Needs::AnyRole, off)),
                refused(EndpointDef::post($collection, Needs::AnyRole, off)),
                refused(EndpointDef::get(concat!($collection, "/{filter_chains}"), Needs::AnyRole, off)),
                refused(EndpointDef::put(concat!($collection, "/{filter_chains}"), Needs::AnyRole, off)),
                refused(EndpointDef::patch(concat!($collection, "/{filter_chains}"), Needs::AnyRole, off)),
                refused(EndpointDef::delete(concat!($collection, "/{filter_chains}"), Needs::AnyRole, off)),
            )*
            $(
                refused(EndpointDef::get($parent, Needs::AnyRole, off)),
                refused(EndpointDef::put($parent, Needs::AnyRole, off)),
                refused(EndpointDef::patch($parent, Needs::AnyRole, off)),
                refused(EndpointDef::delete($parent, Needs::AnyRole, off)),
            )*
            refused(EndpointDef::get("/routes/{routes}/filters/all", Needs::AnyRole, off)),
            refused(EndpointDef::get("/routes/{routes}/filters/enabled", Needs::AnyRole, off)),
            refused(EndpointDef::get("/routes/{routes}/filters/disabled", Needs::AnyRole, off)),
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

const fn refused(row: Undescribed) -> EndpointDef {
    row.summary("Refused: WebAssembly is not supported")
        .never_succeeds()
        .takes_dry_run()
        .takes_idempotency_key()
}

fn off<'a>(_: &'a ApiContext, _: &'a ApiRequest) -> BoxFuture<'a, ApiResult> {
    let text = "this endpoint is only available when wasm is enabled";
    Box::pin(async move { Err(ApiError::bad(text)) })
}
