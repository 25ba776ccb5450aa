//! A layer that serves the Admin API endpoints that plugins define. All other requests are passed to the inner service.

use crate::{
    access::{Caller, endpoint_rules},
    error::{ApiError, ApiResult},
    options::Options,
    parsing::{
        payload::Payload,
        query::{self, Query},
    },
    response::{self, Body, Response},
    response_headers::{Sender, add_headers, error_response},
    server::Service,
    web_pages, workspace,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Request, StatusCode, Uri, header, request};
use serde_json::Value;
use std::{sync::Arc, time::Instant};
use troop_plugin_api::{AdminEndpoints, AdminRequest};

pub struct WithPluginEndpoints {
    inner: Arc<dyn Service>,
    plugins: Arc<dyn AdminEndpoints>,
}

impl WithPluginEndpoints {
    pub fn new(inner: Arc<dyn Service>, plugins: Arc<dyn AdminEndpoints>) -> Arc<Self> {
        Arc::new(WithPluginEndpoints { inner, plugins })
    }

    /// Strips the workspace prefix from a request target. Returns `None` unless that is needed to reach a plugin's
    /// endpoint.
    fn below_workspace(&self, target: &Uri) -> Option<Uri> {
        let path = workspace::below(target.path())?;
        if self.plugins.methods(target.path()).is_some() || self.plugins.methods(path).is_none() {
            return None;
        }
        let query = target.query().map(|query| format!("?{query}"));
        format!("{path}{}", query.unwrap_or_default()).parse().ok()
    }

    /// Handles a request whose path belongs to a plugin's endpoint, but whose method the plugin does not support. The
    /// inner service may support that method.
    async fn respond_to_other_method(
        &self,
        request: Request<Bytes>,
        plugin_methods: Vec<Method>,
    ) -> Response {
        let (head, body) = request.into_parts();
        let mut options_head = head.clone();
        options_head.method = Method::OPTIONS;
        let options = self
            .inner
            .respond(Request::from_parts(options_head, Bytes::new()))
            .await;
        let is_known = options.status() != StatusCode::NOT_FOUND;
        match head.method {
            Method::OPTIONS => with_methods(options, plugin_methods),
            _ if is_known => self.inner.respond(Request::from_parts(head, body)).await,
            _ => error_response(&head, ApiError::MethodNotAllowed, self.options()),
        }
    }

    /// Handles `GET /endpoints`, and adds the paths of plugin endpoints to the inner service's list.
    async fn list(&self, request: Request<Bytes>) -> Response {
        let (head, body) = self.inner.respond(request).await.into_parts();
        let mut document: Value = body
            .as_bytes()
            .and_then(|bytes| serde_json::from_slice(bytes).ok())
            .unwrap_or_default();
        let Some(known) = document["data"].as_array_mut() else {
            return Response::from_parts(head, body);
        };
        known.extend(self.plugins.paths().into_iter().map(Value::String));
        known.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
        known.dedup();
        Response::from_parts(head, Body::Whole(document.to_string().into()))
    }

    async fn respond_from_plugin(&self, method: Method, request: Request<Bytes>) -> Response {
        let started = Instant::now();
        let (head, body) = request.into_parts();
        let allowed = web_pages::allowed_origin(&head, self.options());
        let sender = Sender::of(allowed.as_ref().ok().cloned());
        let reply = match allowed {
            Ok(_) => self.reply(method, &head, body).await,
            Err(refused) => Err(refused),
        };
        let mut response = reply.unwrap_or_else(ApiError::into_response);
        add_headers(&mut response, sender, started.elapsed(), self.options());
        response
    }

    async fn reply(&self, method: Method, head: &request::Parts, body: Bytes) -> ApiResult {
        web_pages::check_host(head, self.options())?;
        if let Some(caller) = head.extensions.get::<Caller>() {
            endpoint_rules::check_admin(&caller.role)?;
        }
        query::check_path(head.uri.path())?;
        let query = Query::parse_lossy(head.uri.query().unwrap_or_default(), self.options().args_max)?;
        let is_read = matches!(method, Method::GET | Method::HEAD | Method::OPTIONS);
        if query.is_on("dry_run") && !is_read {
            return Err(ApiError::without_option("dry_run", &method, head.uri.path()));
        }
        let payload = match method {
            Method::POST | Method::PUT | Method::PATCH => {
                let content_type = head.headers.get(header::CONTENT_TYPE);
                let content_type = content_type.map(|value| value.to_str().unwrap_or("?"));
                Payload::read_for_plugin(content_type, &body, self.options())?
            }
            _ => Payload::default(),
        };
        let (fields, is_form) = match payload {
            Payload::Json(fields) => (fields, false),
            Payload::Form(fields) => (fields, true),
            Payload::Text(_) | Payload::Document(_) => return Err(ApiError::UnsupportedMediaType),
        };
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let response = self.plugins.respond(AdminRequest {
            method,
            target: target.to_owned(),
            headers: head.headers.clone(),
            body,
            fields,
            is_form,
            client: head.extensions.get().copied(),
        });
        Ok(response.await.map(Body::Whole))
    }
}

/// Adds a plugin's methods to the allowed methods in an `OPTIONS` response.
fn with_methods(options: Response, plugin_methods: Vec<Method>) -> Response {
    let allow = options.headers().get(header::ALLOW);
    let others = allow.and_then(|allow| allow.to_str().ok()).unwrap_or("OPTIONS");
    let mut names: Vec<_> = others
        .split(", ")
        .chain(plugin_methods.iter().map(Method::as_str))
        .collect();
    names.sort_unstable();
    names.dedup();
    let allow = troop_stdx::header_value(names.join(", ")).expect("invariant: method names are tokens");
    let mut response = response::empty(StatusCode::NO_CONTENT);
    *response.headers_mut() = options.headers().clone();
    response.headers_mut().remove(header::CONTENT_TYPE);
    response.headers_mut().insert(header::ALLOW, allow.clone());
    response
        .headers_mut()
        .insert(header::ACCESS_CONTROL_ALLOW_METHODS, allow);
    response
}

impl Service for WithPluginEndpoints {
    fn respond(&self, mut request: Request<Bytes>) -> BoxFuture<'_, Response> {
        if request.method() == Method::GET && workspace::without_prefix(request.uri().path()) == "/endpoints"
        {
            return Box::pin(self.list(request));
        }
        if let Some(target) = self.below_workspace(request.uri()) {
            *request.uri_mut() = target;
        }
        let Some(methods) = self.plugins.methods(request.uri().path()) else {
            return self.inner.respond(request);
        };
        let mut method = request.method().clone();
        if method == Method::HEAD && !methods.contains(&method) {
            method = Method::GET;
        }
        if methods.contains(&method) {
            Box::pin(self.respond_from_plugin(method, request))
        } else {
            Box::pin(self.respond_to_other_method(request, methods))
        }
    }

    fn refuse(&self, head: &request::Parts, error: ApiError) -> Response {
        self.inner.refuse(head, error)
    }

    fn options(&self) -> &Options {
        self.inner.options()
    }

    fn close(&self) {
        self.inner.close();
    }
}
