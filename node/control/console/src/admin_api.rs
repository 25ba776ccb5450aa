//! The console's in-process client for the Admin API. Each request carries the browser's address, its `Host` header and
//! the session's token, so the API authorizes it as if the browser had sent it directly.

use crate::sessions::Token;
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header, request};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, Ordering},
};
use tokio::runtime::Handle;
/// Percent-encodes a path segment or a query value.
pub(crate) use troop_admin::escape;
use troop_admin::{Body, Caller, Response, ResponseInfo, Role, Service, TentativeRead};
use troop_cli::LocalAdminApi;

/// The maximum size of a streamed Admin API response that the console reads to render a page.
const DOCUMENT_MAX_BYTES: usize = 8 << 20;
/// Kong: the error name for a unique value that another entity already has.
const UNIQUE_VIOLATION: &str = "unique constraint violation";

pub(crate) struct AdminApi {
    service: Arc<dyn Service>,
    headers: HeaderMap,
    extensions: http::Extensions,
    /// The identity and role of the logged-in user. It is set from the first Admin API response.
    caller: OnceLock<Caller>,
    /// The revision of the last successful write through this client, or zero if there was none.
    changed: AtomicU64,
    /// The warnings of the first write that returned any.
    warnings: OnceLock<Vec<String>>,
    began_rollout: AtomicBool,
    needs_login: AtomicBool,
    lacks_quorum: AtomicBool,
}

/// An error response from the Admin API.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) status: StatusCode,
    /// The JSON body of the error. It always has `message`, and a validation error also has `fields`.
    pub(crate) document: Value,
}

impl Refused {
    fn new(status: StatusCode, mut document: Value) -> Self {
        // Some error responses are HTML rather than JSON, and so have no message.
        if !document["message"].is_string() {
            document = json!({ "message": status.canonical_reason().unwrap_or("the request failed") });
        }
        explain_taken(&mut document);
        Refused { status, document }
    }

    pub(crate) fn message(&self) -> &str {
        self.document["message"].as_str().unwrap_or_default()
    }

    /// Returns the error's `reason`, which omits the hints for API clients, or else its `message`.
    pub(crate) fn reason(&self) -> &str {
        self.document["reason"].as_str().unwrap_or_else(|| self.message())
    }

    /// Returns whether the write failed because another entity already has the same name.
    pub(crate) fn has_taken_name(&self) -> bool {
        // In the response to a batch, the failed operation's error is nested under `error`.
        let error = self.document.get("error").unwrap_or(&self.document);
        error["name"] == UNIQUE_VIOLATION && !error["fields"]["name"].is_null()
    }

    /// Returns the message for a failed write. For a 4xx error it is prefixed with `prefix`, a phrase such as "Nothing
    /// was changed". Other errors get no prefix, because the outcome may be unknown and their message says so.
    pub(crate) fn explained(&self, prefix: &str) -> String {
        if self.status.is_client_error() {
            format!("{prefix}: {}", self.reason())
        } else {
            self.reason().to_owned()
        }
    }
}

/// Replaces the `fields` of a unique constraint violation with a readable message. In that error, `fields` holds the
/// duplicate values, whereas in other errors it holds messages.
fn explain_taken(error: &mut Value) {
    if error["name"] == UNIQUE_VIOLATION
        && let Some(Value::Object(fields)) = error.get_mut("fields")
    {
        fields
            .values_mut()
            .for_each(|value| *value = json!("another entity has the same"));
    }
    // A batch error nests the error of the failed operation.
    if let Some(inner) = error.get_mut("error") {
        explain_taken(inner);
    }
}

impl AdminApi {
    pub(crate) fn new(service: Arc<dyn Service>, browser: &request::Parts, token: Option<&Token>) -> Self {
        let mut headers = HeaderMap::new();
        if let Some(host) = browser.headers.get(header::HOST) {
            headers.insert(header::HOST, host.clone());
        }
        let mut extensions = browser.extensions.clone();
        match token {
            Some(Token::Bearer(bearer)) => _ = headers.insert(header::AUTHORIZATION, bearer.clone()),
            Some(Token::SignedIn(session)) => _ = extensions.insert(session.clone()),
            None => {}
        }
        // Pages stay usable while a large file is committed, so that one can still block a caller or delete a key.
        let path = browser.uri.path();
        if browser.method == Method::GET || path == "/blocks" || path.ends_with("/delete") {
            headers.insert("x-troop-urgent", 1.into());
        }
        AdminApi {
            service,
            headers,
            extensions,
            caller: OnceLock::new(),
            changed: AtomicU64::new(0),
            warnings: OnceLock::new(),
            began_rollout: AtomicBool::new(false),
            needs_login: AtomicBool::new(false),
            lacks_quorum: AtomicBool::new(false),
        }
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value, Refused> {
        document(path, self.read(path, false).await).await
    }

    /// Sends a GET request. Returns `None` if the user's role may not read the resource, or if it does not exist.
    pub(crate) async fn find(&self, path: &str) -> Result<Option<Value>, Refused> {
        let response = self.read(path, true).await;
        match document(path, response).await {
            Err(refused) if matches!(refused.status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) => {
                Ok(None)
            }
            found => found.map(Some),
        }
    }

    /// Reads from this node's local state without waiting for a quorum, for secondary content of a page. Returns `None`
    /// on any error.
    pub(crate) async fn local(&self, path: &str) -> Option<Value> {
        let response = self.get_tentative(&with_query(path, "consistency=local")).await;
        document(path, response).await.ok()
    }

    /// Like [`Self::get`], but deserializes the response into `T`.
    pub(crate) async fn get_as<T: DeserializeOwned>(&self, path: &str) -> Result<T, Refused> {
        typed(self.get(path).await?)
    }

    /// Like [`Self::find`], but deserializes the response into `T`.
    pub(crate) async fn find_as<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Refused> {
        self.find(path).await?.map(typed).transpose()
    }

    /// Like [`Self::send`], but deserializes the response into `T`.
    pub(crate) async fn send_as<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<T, Refused> {
        typed(self.send(method, path, body).await?)
    }

    /// Sends a GET request that the user's role may not permit. It is marked with `TentativeRead`, so that a refusal is
    /// not written to the audit log.
    pub(crate) async fn get_tentative(&self, path: &str) -> Response {
        let mut request = self.request(Method::GET, path, None);
        request.extensions_mut().insert(TentativeRead);
        self.respond(request).await
    }

    async fn read_once(&self, path: &str, is_tentative: bool) -> Response {
        if is_tentative {
            self.get_tentative(path).await
        } else {
            self.response(Method::GET, path, None).await
        }
    }

    /// Sends a GET request, and falls back to this node's local state if there is no quorum. After one fallback, the
    /// page's further reads skip the wait for a leader.
    async fn read(&self, path: &str, is_tentative: bool) -> Response {
        if !self.lacks_quorum() {
            let response = self.read_once(path, is_tentative).await;
            if response.status() != StatusCode::SERVICE_UNAVAILABLE {
                return response;
            }
        }
        let path = with_query(path, "consistency=local");
        let response = self.read_once(&path, is_tentative).await;
        if response.status() != StatusCode::SERVICE_UNAVAILABLE {
            self.lacks_quorum.store(true, Ordering::Relaxed);
        }
        response
    }

    /// Fetches an entity together with the revision that last changed it.
    pub(crate) async fn get_with_revision(&self, path: &str) -> Result<(Value, Option<String>), Refused> {
        let response = self.read(path, false).await;
        let info = response
            .extensions()
            .get::<ResponseInfo>()
            .and_then(|info| info.entity);
        let revision = info.map(|revision| revision.to_string());
        Ok((document(path, response).await?, revision))
    }

    /// Sends a write request with `body` as JSON, or without a body if it is null. An empty response yields null.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, Refused> {
        self.change(method, path, body, HeaderMap::new()).await
    }

    /// Like [`Self::send`], but with additional request headers.
    pub(crate) async fn change(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        headers: HeaderMap,
    ) -> Result<Value, Refused> {
        let response = self.respond_with(method, path, body, headers).await;
        self.note(&response);
        document(path, response).await
    }

    /// Sends a write request as a dry run. The result includes the change's impact on recent requests, and the node's
    /// `warnings`.
    pub(crate) async fn preview(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        headers: HeaderMap,
    ) -> Result<Value, Refused> {
        let path = with_query(path, "dry_run=1&impact=1");
        let response = self.respond_with(method, &path, body, headers).await;
        let warnings = warnings_in(&response);
        let mut planned = document(&path, response).await?;
        if let Some(members) = planned.as_object_mut() {
            members.entry("warnings").or_insert_with(|| json!(warnings));
        }
        Ok(planned)
    }

    /// Sends a `POST` as a dry run, without computing its impact on recent requests.
    pub(crate) async fn dry_run(&self, path: &str, body: &Value) -> Result<Value, Refused> {
        let path = with_query(path, "dry_run=1");
        let request = self.request(Method::POST, &path, Some(body));
        document(&path, self.respond(request).await).await
    }

    async fn respond_with(&self, method: Method, path: &str, body: &Value, headers: HeaderMap) -> Response {
        let mut request = self.request(method, path, Some(body));
        request.headers_mut().extend(headers);
        self.respond(request).await
    }

    /// Like [`Self::change`], but reads the response body only if it is an error.
    pub(crate) async fn apply(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        headers: HeaderMap,
    ) -> Result<(), Refused> {
        let response = self.respond_with(method, path, body, headers).await;
        self.note(&response);
        if response.status().is_success() {
            return Ok(());
        }
        document(path, response).await.map(drop)
    }

    /// Sends a GET request and returns the unparsed response, for the browser to save as a file.
    pub(crate) async fn download(&self, path: &str) -> Result<Response, Refused> {
        let response = self.response(Method::GET, path, None).await;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        Err(Refused::new(status, parsed(path, response).await?))
    }

    pub(crate) fn began_rollout(&self) -> bool {
        self.began_rollout.load(Ordering::Relaxed)
    }

    fn note(&self, response: &Response) {
        if response.status() == StatusCode::ACCEPTED && response.headers().contains_key("x-troop-guard") {
            self.began_rollout.store(true, Ordering::Relaxed);
        }
        let info = response.extensions().get::<ResponseInfo>();
        if let Some(info) = info.filter(|_| response.status().is_success()) {
            self.changed.store(info.revision.get(), Ordering::Relaxed);
        }
        let warnings = warnings_in(response);
        if !warnings.is_empty() {
            self.warnings.get_or_init(|| warnings);
        }
    }

    /// Returns the node's warnings about a successful write, such as a secret that this node lacks.
    pub(crate) fn warnings(&self) -> &[String] {
        self.warnings.get().map_or(&[], Vec::as_slice)
    }

    /// Returns the revision that the last successful write created, if there was one.
    pub(crate) fn changed(&self) -> Option<u64> {
        Some(self.changed.load(Ordering::Relaxed)).filter(|revision| *revision > 0)
    }

    /// Returns whether the Admin API has responded with 401 to any request. The console checks this centrally, so pages
    /// do not have to.
    pub(crate) fn needs_login(&self) -> bool {
        self.needs_login.load(Ordering::Relaxed)
    }

    /// Returns the identity of the user. It is `None` until the first Admin API response has arrived.
    pub(crate) fn caller(&self) -> Option<&Caller> {
        self.caller.get()
    }

    /// Returns the user's role, or `None` if it is the unrestricted role `admin`. The role is already known, because
    /// the data for the page layout is fetched first.
    fn limited(&self) -> Option<&Role> {
        let role = &*self.caller()?.role;
        role.limits().map(|_| role)
    }

    /// Returns whether the user has the role `admin`, which is required for rollbacks, test requests, and changes to
    /// nodes and tokens.
    pub(crate) fn is_admin(&self) -> bool {
        self.limited().is_none()
    }

    /// Returns whether the user's role has write permission for at least some entities.
    pub(crate) fn may_write(&self) -> bool {
        self.limited()
            .and_then(Role::limits)
            .is_none_or(|rights| rights.write)
    }

    pub(crate) fn may_configure(&self, plugin: &str, is_privileged: bool) -> bool {
        let rights = self.limited().and_then(Role::limits);
        rights.is_none_or(|rights| {
            rights
                .each()
                .any(|rights| rights.write && rights.may_configure(plugin, is_privileged))
        })
    }

    /// Returns whether the user's role may read all entities. Only such users are shown the nodes, the history and
    /// global plugins.
    pub(crate) fn sees_all(&self) -> bool {
        self.limited()
            .and_then(Role::limits)
            .is_none_or(|rights| rights.all)
    }

    pub(crate) fn sees_secrets(&self) -> bool {
        self.limited()
            .and_then(Role::limits)
            .is_none_or(|rights| rights.each().any(|rights| rights.secrets))
    }

    /// Returns whether any read fell back to this node's local state for lack of a quorum, so that the data may be
    /// stale.
    pub(crate) fn lacks_quorum(&self) -> bool {
        self.lacks_quorum.load(Ordering::Relaxed)
    }

    /// Returns the host name or address from the browser's `Host` header, without the port.
    pub(crate) fn host(&self) -> &str {
        let host = self.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let host = host.unwrap_or("localhost");
        match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
            _ => host,
        }
    }

    pub(crate) async fn response(&self, method: Method, path: &str, body: Option<&Value>) -> Response {
        self.respond(self.request(method, path, body)).await
    }

    async fn respond(&self, request: Request<Bytes>) -> Response {
        let response = self.service.respond(request).await;
        if response.status() == StatusCode::UNAUTHORIZED {
            self.needs_login.store(true, Ordering::Relaxed);
        }
        if let Some(caller) = response.extensions().get::<Caller>() {
            // Only the first `set` succeeds, which is fine because all requests of a page have the same caller.
            let _ = self.caller.set(caller.clone());
        }
        response
    }

    /// Returns a blocking function that calls the Admin API with the same credentials, for use by synchronous code.
    pub(crate) fn blocking(&self) -> LocalAdminApi {
        let api = AdminApi {
            began_rollout: AtomicBool::new(false),
            service: Arc::clone(&self.service),
            headers: self.headers.clone(),
            extensions: self.extensions.clone(),
            caller: OnceLock::new(),
            changed: AtomicU64::new(0),
            warnings: OnceLock::new(),
            needs_login: AtomicBool::new(false),
            lacks_quorum: AtomicBool::new(false),
        };
        let runtime = Handle::current();
        Box::new(move |method, path, body| {
            let method = Method::from_bytes(method.as_bytes()).unwrap_or_default();
            let body = body.map(|body| Bytes::from(body.to_owned()));
            let request = api.request_with(method, path, body);
            runtime.block_on(async {
                let response = api.service.respond(request).await;
                let status = response.status().as_u16();
                read_body(response)
                    .await
                    .map_or_else(|| too_long_to_import(path), |body| (status, body))
            })
        })
    }

    fn request(&self, method: Method, path: &str, body: Option<&Value>) -> Request<Bytes> {
        if method == Method::GET && is_consumer_group_path(path) {
            return self.request_with(method, &with_query(path, "list_consumers=false"), None);
        }
        // The Admin API refuses `null` as a body.
        let body = body.filter(|body| !body.is_null());
        self.request_with(method, path, body.map(|body| body.to_string().into()))
    }

    fn request_with(&self, method: Method, path: &str, body: Option<Bytes>) -> Request<Bytes> {
        let is_json = body.is_some();
        let mut request = Request::new(body.unwrap_or_default());
        *request.method_mut() = method;
        // User input can make the path exceed the 64 KiB limit of a URI. No entity has such a name, so a path that does
        // not exist is substituted.
        let uri = path.parse::<Uri>();
        *request.uri_mut() = uri.unwrap_or_else(|_| Uri::from_static("/too-long"));
        *request.headers_mut() = self.headers.clone();
        *request.extensions_mut() = self.extensions.clone();
        if is_json {
            let json = HeaderValue::from_static("application/json");
            request.headers_mut().insert(header::CONTENT_TYPE, json);
        }
        request
    }
}

fn warnings_in(response: &Response) -> Vec<String> {
    let warnings = response.headers().get_all("x-troop-warning").iter();
    warnings
        .map(|text| String::from_utf8_lossy(text.as_bytes()).into_owned())
        .collect()
}

/// Appends query parameters to a path or URL that may already have a query.
pub(crate) fn with_query(path: &str, query: &str) -> String {
    let sign = if path.contains('?') { '&' } else { '?' };
    format!("{path}{sign}{query}")
}

pub(crate) fn typed<T: DeserializeOwned>(document: Value) -> Result<T, Refused> {
    serde_json::from_value(document).map_err(|error| {
        let message = format!("the response of the Admin API is not understood: {error}");
        Refused::new(StatusCode::INTERNAL_SERVER_ERROR, json!({ "message": message }))
    })
}

/// Returns whether the path addresses a single consumer group. Kong: that response wraps the group in an object
/// together with all its consumers, so the console unwraps it.
fn is_consumer_group_path(path: &str) -> bool {
    path.strip_prefix("/consumer_groups/")
        .is_some_and(|rest| !rest.contains('/'))
}

async fn document(path: &str, response: Response) -> Result<Value, Refused> {
    let status = response.status();
    let mut document = parsed(path, response).await?;
    if is_consumer_group_path(path) && document["consumer_group"].is_object() {
        document = document["consumer_group"].take();
    }
    if status.is_success() {
        Ok(document)
    } else {
        Err(Refused::new(status, document))
    }
}

async fn parsed(path: &str, response: Response) -> Result<Value, Refused> {
    let bytes = read_body(response).await.ok_or_else(|| too_long(path))?;
    Ok(serde_json::from_slice(&bytes).unwrap_or(Value::Null))
}

/// Reads the whole response body. Returns `None` if it is too large.
async fn read_body(response: Response) -> Option<Vec<u8>> {
    match response.into_body() {
        Body::Whole(bytes) => Some(bytes.into()),
        Body::Stream(mut pieces) => {
            let mut bytes = Vec::new();
            while let Some(piece) = pieces.next().await {
                bytes.extend_from_slice(&piece);
                if bytes.len() > DOCUMENT_MAX_BYTES {
                    return None;
                }
            }
            Some(bytes)
        }
        // No page renders a file response.
        Body::File(_) => None,
    }
}

fn too_long(path: &str) -> Refused {
    let commands = [
        ("/config", "troop config diff FILE"),
        ("/troop/history/rollback", "troop config rollback --dry-run"),
        ("/troop/history/", "troop config history show REVISION"),
        ("/troop/history", "troop config history"),
    ];
    let found = commands.iter().find(|(start, _)| path.starts_with(start));
    let command = found.map_or("troop config export", |(_, command)| command);
    let text = format!("This is too long for a page. The command line shows it: {command}");
    Refused::new(StatusCode::PAYLOAD_TOO_LARGE, json!({ "message": text }))
}

/// Builds the status and the body of the 413 error that the import gets instead of an oversized response.
fn too_long_to_import(path: &str) -> (u16, Vec<u8>) {
    // The query is dropped, because the pagination offset is long and the import truncates long errors.
    let path = path.split('?').next().unwrap_or_default();
    let text = format!(
        "the Admin API's response to GET {path} has more than {} MiB, which is the limit of the console; run `troop import`",
        DOCUMENT_MAX_BYTES >> 20
    );
    let body = json!({ "message": text }).to_string();
    (StatusCode::PAYLOAD_TOO_LARGE.as_u16(), body.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_api::{ExampleApi, json_response};
    use futures_util::{FutureExt as _, stream};
    use tokio::runtime::Builder;

    fn api(respond: fn(&Request<Bytes>) -> Response) -> AdminApi {
        let (browser, ()) = Request::new(()).into_parts();
        AdminApi::new(ExampleApi::new(respond), &browser, None)
    }

    #[test]
    fn an_import_is_told_that_a_response_is_too_long() {
        let api = api(|_| {
            let pieces = stream::repeat(Bytes::from_static(&[b' '; 1 << 20])).take(9);
            Response::new(Body::Stream(pieces.boxed()))
        });
        let runtime = Builder::new_current_thread().build().unwrap();
        let own = {
            let _entered = runtime.enter();
            api.blocking()
        };
        let (status, body) = own("GET", "/services?size=500", None);
        let body = String::from_utf8(body).unwrap();
        assert_eq!(status, 413);
        assert!(body.contains("GET /services has more than 8 MiB"), "{body}");
    }

    #[test]
    fn without_a_quorum_pages_read_what_this_node_has() {
        let api = api(|request| match request.uri().query() {
            Some("size=1&consistency=local") => json_response(200, &json!({ "data": [] })),
            Some("consistency=local") => json_response(503, &json!({ "message": "the node stops" })),
            _ => json_response(503, &json!({ "message": "this read needs a quorum" })),
        });
        let refused = api.get("/services").now_or_never().unwrap();
        assert_eq!(refused.unwrap_err().message(), "the node stops");
        assert!(!api.lacks_quorum());
        let found = api.get("/services?size=1").now_or_never().unwrap();
        assert_eq!(found.unwrap(), json!({ "data": [] }));
        assert!(api.lacks_quorum());
    }

    #[test]
    fn only_reads_that_nobody_asked_for_are_marked() {
        let api = api(|request| {
            let is_marked = request.extensions().get::<TentativeRead>().is_some();
            json_response(200, &json!(is_marked))
        });
        assert_eq!(api.get("/services").now_or_never().unwrap().unwrap(), false);
        assert_eq!(
            api.find("/services").now_or_never().unwrap().unwrap(),
            Some(json!(true))
        );
    }

    #[test]
    fn a_value_that_another_record_has_is_an_error_in_words() {
        let taken = json!({ "name": UNIQUE_VIOLATION, "message": "m", "fields": { "username": "ann" } });
        let refused = Refused::new(
            StatusCode::CONFLICT,
            json!({ "message": "operation 0: m", "error": taken }),
        );
        let fields = &refused.document["error"]["fields"];
        assert_eq!(*fields, json!({ "username": "another entity has the same" }));
    }

    #[test]
    fn a_document_that_is_too_long_names_the_command_that_shows_it() {
        for (path, command) in [
            ("/config?dry_run=1", "config diff"),
            ("/troop/history/rollback?dry_run=1", "config rollback --dry-run"),
            ("/troop/history/7", "config history show"),
            ("/troop/history?size=50", "config history"),
            ("/routes?size=100", "config export"),
        ] {
            let refused = too_long(path);
            assert!(
                refused.message().contains(command),
                "{path}: {}",
                refused.message()
            );
        }
    }
}
