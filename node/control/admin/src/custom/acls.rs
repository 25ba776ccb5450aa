//! `/consumers/{c}/acls/{group}`: a group membership by the name of the group. Only the error for a missing
//! group differs from other entities.
//! Kong: it carries a number. By id it does not.

use crate::{
    context::ApiContext,
    endpoint::{ApiRequest, EndpointDef},
    entities::{EntityEndpoint, Subject},
    error::{ApiError, ApiResult},
};
use futures_util::future::BoxFuture;
use http::Method;
use uuid::Uuid;

const PATTERN: &str = "/consumers/{consumers}/acls/{acls}";

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    (PATTERN, Method::GET, one),
    (PATTERN, Method::PUT, one),
    (PATTERN, Method::PATCH, one),
    (PATTERN, Method::DELETE, one),
];

const MEMBERSHIP: EntityEndpoint = EntityEndpoint {
    entity: "acls",
    subject: Subject::Child {
        parent: "consumers",
        field: "consumer",
    },
};

fn one<'a>(api: &'a ApiContext, request: &'a ApiRequest) -> BoxFuture<'a, ApiResult> {
    Box::pin(async move {
        let reply = MEMBERSHIP.respond(api, request).await;
        match reply {
            Err(ApiError::NotFound) if request.param(1).parse::<Uuid>().is_err() => {
                Err(ApiError::NotFoundNumbered(rand::random()))
            }
            reply => reply,
        }
    })
}
