//! `POST /status/ready`, which takes the node out of rotation until it is restarted. The request must come from a
//! [`Caller`] with the role `admin`, like `POST /troop/stop`.

use crate::{
    access::{
        Caller,
        endpoint_rules::{self, Needs},
    },
    error::{ApiError, ApiResult, builtin_page},
    options::Options,
    parsing::{payload::Payload, query::Query},
    response::{self, Response},
    server::Service,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, StatusCode, header, request};
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) struct Drain {
    options: Options,
    is_draining: AtomicBool,
}

impl Drain {
    pub(super) fn new(options: Options) -> Self {
        Drain {
            options,
            is_draining: AtomicBool::new(false),
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    fn begin(&self, request: &Request<Bytes>) -> ApiResult {
        let caller = request
            .extensions()
            .get()
            .cloned()
            .unwrap_or_else(Caller::unknown);
        endpoint_rules::check(&caller.role, Needs::Admin, request.method(), "/status/ready")?;
        let content_type = request
            .headers()
            .get(header::CONTENT_TYPE)
            .map(|value| value.to_str().unwrap_or("?"));
        let payload = Payload::read(content_type, request.body(), &self.options)?;
        let query = Query::parse(request.uri().query().unwrap_or_default(), self.options.args_max)?;
        let fields = payload.fields();
        let status = fields.get("status").and_then(|status| status.as_str());
        if status.or(query.get("status")) != Some("draining") {
            // Kong: it returns a 400 without a body, which nginx replaces with its built-in error page.
            return Ok(builtin_page(StatusCode::BAD_REQUEST));
        }
        self.is_draining.store(true, Ordering::Relaxed);
        Ok(response::empty(StatusCode::NO_CONTENT))
    }
}

/// The responses lack the common headers, which the Status API adds.
impl Service for Drain {
    fn respond(&self, request: Request<Bytes>) -> BoxFuture<'_, Response> {
        let response = self.begin(&request).unwrap_or_else(ApiError::into_response);
        Box::pin(std::future::ready(response))
    }

    fn refuse(&self, _head: &request::Parts, error: ApiError) -> Response {
        if error.status() != StatusCode::UNAUTHORIZED {
            return error.into_response();
        }
        let text = format!(
            "a node is drained only from loopback or a Unix socket, or with an Admin token of the role 'admin'; {error}"
        );
        ApiError::other(StatusCode::UNAUTHORIZED, text).into_response()
    }

    fn options(&self) -> &Options {
        &self.options
    }

    fn close(&self) {}
}
