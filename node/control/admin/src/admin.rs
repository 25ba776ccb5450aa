//! The Admin API as one function from request to response. Before the handler runs, these are checked in order: the
//! `Origin` of browser requests, the path, the method, the caller's role, the body and the request options. This is the
//! only place that adds the common headers to responses and errors.

use crate::{
    access::{
        Caller,
        endpoint_rules::{self, only_reads},
    },
    context::{AdminParts, ApiContext},
    custom,
    endpoint::{ApiRequest, Endpoint, Endpoints},
    entities,
    error::{ApiError, ApiResult},
    guards::GuardChecker,
    impact,
    logged_path::logged_path,
    openapi,
    options::Options,
    parsing::{
        idempotency_key,
        payload::Payload,
        query::{self, Query},
        request_options::RequestOptions,
    },
    response::{self, Response},
    response_headers::{self, Sender},
    server::Service,
    web_pages,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header, request};
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};
use tokio::sync::watch;
use troop_catalog::CurrentCatalog;
use troop_schema::Registry;
use troop_stdx::ClientAddr;
use troop_store::Store;
use troop_writer::AccessCheck;

pub struct Admin {
    catalog: CurrentCatalog,
    options: Options,
    closing: watch::Sender<bool>,
    guard_checker: GuardChecker,
    /// The state derived from the current catalog. The first request after a catalog change rebuilds it.
    latest: Mutex<Arc<Schemas>>,
}

/// The state that depends on the entity and plugin schemas. A request uses the same instance from start to end.
struct Schemas {
    api: ApiContext,
    endpoints: Arc<Endpoints>,
}

/// The maximum number of times that a request is restarted because the cluster's set of plugins has changed.
const PLUGIN_CHANGES_MAX: u32 = 5;

impl Admin {
    pub fn new(parts: AdminParts) -> Arc<Admin> {
        let catalog = parts.catalog.clone();
        let api = ApiContext::new(parts, openapi_text);
        Arc::new(Admin {
            catalog,
            options: api.options.clone(),
            closing: api.closing.clone(),
            guard_checker: GuardChecker::default(),
            latest: Mutex::new(Arc::new(Schemas::new(api))),
        })
    }

    fn schemas(&self) -> Arc<Schemas> {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        // The catalog is loaded under the lock, so that a concurrent request cannot reinstall an older catalog.
        let catalog = self.catalog.load();
        if !Arc::ptr_eq(&latest.api.catalog, &catalog) {
            let api = latest.api.with_catalog(catalog, openapi_text);
            *latest = Arc::new(Schemas::new(api));
        }
        Arc::clone(&latest)
    }

    pub(crate) fn store(&self) -> Arc<dyn Store> {
        self.schemas().api.whole_store.clone()
    }

    /// Returns the check for a file that this node applies by itself. It uses the current schemas, so it must not be kept.
    pub fn access_check(&self) -> Arc<dyn AccessCheck> {
        Arc::new(self.schemas().api.clone())
    }

    /// Checks guarded changes (changes that are rolled back if traffic gets worse) once a second. This runs on every
    /// node, so that a new leader continues where the previous leader stopped. `leads` returns whether this node is a
    /// leader with a quorum, or `None` to end the loop.
    pub async fn keep_checking_guards(self: Arc<Self>, leads: impl Fn() -> Option<bool>) {
        /// Matches the interval at which nodes publish their request counts.
        const INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);
        while let Some(is_leader) = leads() {
            self.check_guards(is_leader).await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Advances the timers of guarded changes (changes that are rolled back if traffic gets worse). The leader also
    /// compares their traffic and finishes each change whose outcome is decided.
    pub async fn check_guards(&self, is_leader: bool) {
        self.guard_checker.check(&self.schemas().api, is_leader).await;
    }

    /// Returns the request path for logs and traces. Path segments that look up an entity by a secret value are masked.
    pub(crate) fn logged_path(&self, path: &str) -> String {
        let schemas = self.schemas();
        let found = schemas.endpoints.find(path);
        logged_path(schemas.api.registry(), found, path)
    }

    /// Handles one request whose body is complete.
    pub async fn respond(&self, request: Request<Bytes>) -> Response {
        let started = Instant::now();
        let (head, body) = request.into_parts();
        let allowed = web_pages::allowed_origin(&head, &self.options);
        let mut sender = Sender::of(allowed.as_ref().ok().cloned());
        sender.set_user_agent(head.headers.get(http::header::USER_AGENT));
        let reply = match allowed {
            Ok(_) => self.reply(&head, &body, &mut sender).await,
            Err(refused) => Err(refused),
        };
        let mut response = reply.unwrap_or_else(ApiError::into_response);
        crate::hint::add_hint(&mut response, self.catalog.load().registry());
        response_headers::add_headers(&mut response, sender, started.elapsed(), &self.options);
        response
    }

    async fn reply(&self, head: &request::Parts, body: &Bytes, sender: &mut Sender) -> ApiResult {
        web_pages::check_host(head, &self.options)?;
        let deadline = Instant::now() + self.options.serve_timeout;
        let mut changes = 0;
        loop {
            let schemas = self.schemas();
            let result = schemas.reply_with_any_role(head, body, sender).await;
            let needed = result.as_ref().err().and_then(ApiError::other_plugins);
            let Some(revision) = needed.filter(|_| changes < PLUGIN_CHANGES_MAX) else {
                return result;
            };
            changes += 1;
            // All restarts share one deadline, because restarting does not help a lagging node to catch up.
            let within = deadline.saturating_duration_since(Instant::now());
            if !schemas.api.served_here(revision, within).await {
                return result;
            }
        }
    }
}

fn openapi_text(registry: &Registry) -> Bytes {
    openapi::document(registry).to_string().into()
}

impl Schemas {
    fn new(api: ApiContext) -> Self {
        Schemas {
            endpoints: Arc::new(endpoints(api.registry())),
            api,
        }
    }

    /// Tries the roles of a user who has several, until one may do what the request asks. So no write mixes the rights of two
    /// roles. A refused attempt changes nothing.
    async fn reply_with_any_role(
        &self,
        head: &request::Parts,
        body: &Bytes,
        sender: &mut Sender,
    ) -> ApiResult {
        // A request without a `Caller` extension comes from this process, so it gets full access.
        let caller: Caller = head.extensions.get().cloned().unwrap_or_else(Caller::admin);
        let mut refusal: Option<ApiError> = None;
        for caller in caller.with_each_role(only_reads(head)) {
            match self.reply(head, body, &caller, sender).await {
                // A role that does not see an entity gets 404 for it, and 400 for a reference to it.
                Err(error) if matches!(error.status().as_u16(), 400 | 403 | 404) => {
                    let is_about_request = |error: &ApiError| error.status() == StatusCode::BAD_REQUEST;
                    if refusal
                        .as_ref()
                        .is_none_or(|first| !is_about_request(first) && is_about_request(&error))
                    {
                        refusal = Some(error);
                    }
                }
                result => return result,
            }
        }
        Err(refusal.expect("invariant: a caller has a role"))
    }

    async fn reply(
        &self,
        head: &request::Parts,
        body: &Bytes,
        caller: &Caller,
        sender: &mut Sender,
    ) -> ApiResult {
        let (endpoint, params) = self.endpoints.find(head.uri.path()).ok_or(ApiError::NotFound)?;
        if head.method == Method::OPTIONS {
            return Ok(options_response(endpoint, &head.headers));
        }
        let method = if head.method == Method::HEAD {
            Method::GET
        } else {
            head.method.clone()
        };
        let operation = endpoint.operation(&method).ok_or(ApiError::MethodNotAllowed)?;
        let (handler, takes) = (&operation.handler, operation.takes);
        let pattern = &endpoint.pattern;
        endpoint_rules::check(&caller.role, operation.needs, &method, pattern)?;
        query::check_path(head.uri.path())?;
        let query = Query::parse(head.uri.query().unwrap_or_default(), self.api.options.args_max)?;
        let payload = self.payload(&method, &head.headers, body, takes.yaml)?;
        if matches!(payload, Payload::Text(_)) && !takes.yaml {
            return Err(ApiError::UnsupportedMediaType);
        }
        let mut options = RequestOptions::parse(&query, &head.headers, &self.api.options)?;
        sender.set_any_used(options.any_used);
        if options.dry_run && method != Method::GET && !takes.dry_run {
            return Err(ApiError::without_option("dry_run", &method, pattern));
        }
        if let Some(guard) = &mut options.guard {
            if method == Method::GET || !takes.guard {
                return Err(ApiError::without_option(guard.argument(), &method, pattern));
            }
            guard.role.clone_from(&caller.role.name);
        }
        impact::check_option(&query, &method, endpoint)?;
        endpoint_rules::check_secrets(&caller.role, query.is_on("secrets"))?;
        let actor = actor(caller, head.extensions.get());
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let idempotency_key =
            idempotency_key::parse(&method, (target, options.dry_run), &head.headers, body, caller)?;
        if idempotency_key.is_some() && !takes.idempotency_key {
            return Err(ApiError::without_option("Idempotency-Key", &method, pattern));
        }
        let api_request = ApiRequest {
            method,
            params,
            query,
            payload,
            options,
            headers: head.headers.clone(),
            actor,
            batch: None,
            idempotency_key,
            endpoints: Arc::clone(&self.endpoints),
        };
        let limited = caller.role.limits().map(|_| self.api.of_role(&caller.role));
        let api = limited.as_ref().unwrap_or(&self.api);
        let before = *api.whole_store.applied().borrow();
        let mut response = match &api_request.options.guard {
            None => handler(api, &api_request).await?,
            Some(guard) => custom::guards::guarded(api, &api_request, guard, handler).await?,
        };
        if api_request.method != Method::GET {
            crate::write_warnings::add_warnings(&mut response, api, &api_request, before).await;
        }
        Ok(response)
    }

    /// Parses the body of a POST, PUT or PATCH request. Kong: the body of any other method is ignored, even if it is
    /// invalid.
    fn payload(
        &self,
        method: &Method,
        headers: &HeaderMap,
        body: &Bytes,
        is_document: bool,
    ) -> Result<Payload, ApiError> {
        if !matches!(*method, Method::POST | Method::PUT | Method::PATCH) {
            return Ok(Payload::default());
        }
        let content_type = headers
            .get(header::CONTENT_TYPE)
            .map(|value| value.to_str().unwrap_or("?"));
        if is_document {
            return Payload::read_document(content_type, body, &self.api.options);
        }
        Payload::read(content_type, body, &self.api.options)
    }
}

/// Builds the table of all endpoints. Custom endpoints take precedence over the endpoints generated for entities.
fn endpoints(registry: &Registry) -> Endpoints {
    Endpoints::new(entities::endpoints(registry), custom::endpoints())
}

/// Returns the author of a change as the history records it: the caller's name and the client address.
fn actor(caller: &Caller, client_addr: Option<&ClientAddr>) -> String {
    let name = &caller.name;
    match client_addr {
        None => name.clone(),
        Some(ClientAddr::Ip(address)) => format!("{name}@{address}"),
        Some(ClientAddr::Unix) => format!("{name}@unix"),
    }
}

/// Kong: every path responds to `OPTIONS` with its allowed methods, in both `Allow` and `Access-Control-Allow-Methods`.
fn options_response(endpoint: &Endpoint, request: &HeaderMap) -> Response {
    let mut response = response::empty(StatusCode::NO_CONTENT);
    let allow =
        troop_stdx::header_value(endpoint.allow().as_bytes()).expect("invariant: method names are tokens");
    let wanted = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
    let headers = response.headers_mut();
    headers.insert(header::ALLOW, allow.clone());
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, allow);
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_HEADERS,
        wanted.unwrap_or(HeaderValue::from_static("Content-Type")),
    );
    response
}

impl Service for Admin {
    fn respond(&self, request: Request<Bytes>) -> BoxFuture<'_, Response> {
        Box::pin(Admin::respond(self, request))
    }

    fn refuse(&self, head: &request::Parts, error: ApiError) -> Response {
        response_headers::error_response(head, error, &self.options)
    }

    fn options(&self) -> &Options {
        &self.options
    }

    fn close(&self) {
        self.closing.send_replace(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(path: &str, expected: Option<(&str, &[&str])>) {
        let endpoints = endpoints(&Registry::new(Vec::new()).unwrap());
        let found = endpoints.find(path).map(|(endpoint, params)| {
            (
                endpoint.pattern.to_string(),
                params.into_iter().map(|p| p.text).collect::<Vec<_>>(),
            )
        });
        let seen = found.as_ref().map(|(pattern, params)| {
            (
                pattern.as_str(),
                params.iter().map(String::as_str).collect::<Vec<_>>(),
            )
        });
        assert_eq!(
            seen,
            expected.map(|(pattern, params)| (pattern, params.to_vec())),
            "{path}"
        );
    }

    #[test]
    fn paths_find_their_pattern() {
        check("/", Some(("/", &[])));
        check("/services", Some(("/services", &[])));
        check("/services/", Some(("/services", &[])));
        check("/services/a%2Fb", Some(("/services/{services}", &["a/b"])));
        check(
            "/services/s/routes/r",
            Some(("/services/{services}/routes/{routes}", &["s", "r"])),
        );
        check("/routes/r/service", Some(("/routes/{routes}/service", &["r"])));
        check("/plugins/enabled", Some(("/plugins/enabled", &[])));
        check("/plugins/other", Some(("/plugins/{plugins}", &["other"])));
        check(
            "/upstreams/u/targets/all",
            Some(("/upstreams/{upstreams}/targets/all", &["u"])),
        );
        check(
            "/upstreams/u/targets/t",
            Some(("/upstreams/{upstreams}/targets/{targets}", &["u", "t"])),
        );
        check(
            "/default/services/s/routes",
            Some(("/services/{services}/routes", &["s"])),
        );
        check("/default", Some(("/", &[])));
        check("/default/", Some(("/", &[])));
        for unknown in [
            "",
            "/default/default/services",
            "/defaultservices",
            "services",
            "/targets",
            "/services//",
            "/services/s/t",
            "/services/s/routes/r/x",
        ] {
            check(unknown, None);
        }
    }

    #[test]
    fn methods_are_listed_with_head_and_options() {
        let endpoints = endpoints(&Registry::new(Vec::new()).unwrap());
        let allow = |path| endpoints.find(path).unwrap().0.allow();
        assert_eq!(allow("/routes"), "GET, HEAD, OPTIONS, POST");
        assert_eq!(allow("/routes/x"), "DELETE, GET, HEAD, OPTIONS, PATCH, PUT");
        assert_eq!(allow("/"), "GET, HEAD, OPTIONS");
    }
}
