//! Requests to the Admin API within the process. They carry the browser's address, the name it called and the
//! session's token, so the API decides as if the browser had sent them.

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
/// For one segment of a path, or a value in a query.
pub(crate) use troop_admin::escape;
use troop_admin::{Body, Caller, Response, ResponseInfo, Role, Service, TentativeRead};
use troop_cli::OwnAdminApi;

/// Longer documents are not made into a page.
const DOCUMENT_MAX_BYTES: usize = 8 << 20;
/// Kong: the name of the error for a value that another record has.
const TAKEN: &str = "unique constraint violation";

pub(crate) struct AdminApi {
    service: Arc<dyn Service>,
    headers: HeaderMap,
    extensions: http::Extensions,
    /// Known after the first response.
    caller: OnceLock<Caller>,
    /// Revision of the last change, or zero.
    changed: AtomicU64,
    /// Of the first change that had some.
    warnings: OnceLock<Vec<String>>,
    began_rollout: AtomicBool,
    needs_login: AtomicBool,
    lacks_quorum: AtomicBool,
}

/// An answer other than success.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) status: StatusCode,
    /// It has a `message`, and for invalid records `fields`.
    pub(crate) document: Value,
}

impl Refused {
    fn new(status: StatusCode, mut document: Value) -> Self {
        // Some errors are web pages.
        if !document["message"].is_string() {
            document = json!({ "message": status.canonical_reason().unwrap_or("the request failed") });
        }
        explain_taken(&mut document);
        Refused { status, document }
    }

    pub(crate) fn message(&self) -> &str {
        self.document["message"].as_str().unwrap_or_default()
    }

    /// The message without advice for programs, where the Admin API tells them apart.
    pub(crate) fn reason(&self) -> &str {
        self.document["reason"].as_str().unwrap_or_else(|| self.message())
    }

    /// Whether another record has the name that a new one was to get.
    pub(crate) fn has_taken_name(&self) -> bool {
        // In a batch, the error of the operation is a part of the document.
        let error = self.document.get("error").unwrap_or(&self.document);
        error["name"] == TAKEN && !error["fields"]["name"].is_null()
    }

    /// Why a change failed. An error that is not the person's says by itself what became of the change, which may be
    /// unknown.
    pub(crate) fn explained(&self, nothing: &str) -> String {
        if self.status.is_client_error() {
            format!("{nothing}: {}", self.reason())
        } else {
            self.reason().to_owned()
        }
    }
}

/// The fields of this error hold the values that are taken, where others hold what is wrong.
fn explain_taken(error: &mut Value) {
    if error["name"] == TAKEN
        && let Some(Value::Object(fields)) = error.get_mut("fields")
    {
        fields
            .values_mut()
            .for_each(|value| *value = json!("another entity has the same"));
    }
    // One operation of several.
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
        if let Some(token) = token {
            headers.insert(header::AUTHORIZATION, token.bearer());
        }
        AdminApi {
            service,
            headers,
            extensions: browser.extensions.clone(),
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

    /// None if the role of this person does not cover it, or if it was deleted meanwhile.
    pub(crate) async fn find(&self, path: &str) -> Result<Option<Value>, Refused> {
        let response = self.read(path, true).await;
        match document(path, response).await {
            Err(refused) if matches!(refused.status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) => {
                Ok(None)
            }
            found => found.map(Some),
        }
    }

    /// What this node has stored, for what is only shown beside the subject of a page. None after any error.
    pub(crate) async fn local(&self, path: &str) -> Option<Value> {
        let response = self.tried(&with_query(path, "consistency=local")).await;
        document(path, response).await.ok()
    }

    /// [`Self::get`] of a document that is no entity.
    pub(crate) async fn get_as<T: DeserializeOwned>(&self, path: &str) -> Result<T, Refused> {
        typed(self.get(path).await?)
    }

    /// [`Self::find`] of a document that is no entity.
    pub(crate) async fn find_as<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Refused> {
        self.find(path).await?.map(typed).transpose()
    }

    /// [`Self::send`] with a response that is no entity.
    pub(crate) async fn send_as<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<T, Refused> {
        typed(self.send(method, path, body).await?)
    }

    /// A read that the role of this person may not cover.
    pub(crate) async fn tried(&self, path: &str) -> Response {
        let mut request = self.request(Method::GET, path, None);
        request.extensions_mut().insert(TentativeRead);
        self.respond(request).await
    }

    async fn read_once(&self, path: &str, is_tried: bool) -> Response {
        if is_tried {
            self.tried(path).await
        } else {
            self.response(Method::GET, path, None).await
        }
    }

    /// Without a quorum, pages show what this node has stored. Only the first request of a page waits for a leader.
    async fn read(&self, path: &str, is_tried: bool) -> Response {
        if !self.lacks_quorum() {
            let response = self.read_once(path, is_tried).await;
            if response.status() != StatusCode::SERVICE_UNAVAILABLE {
                return response;
            }
        }
        let path = with_query(path, "consistency=local");
        let response = self.read_once(&path, is_tried).await;
        if response.status() != StatusCode::SERVICE_UNAVAILABLE {
            self.lacks_quorum.store(true, Ordering::Relaxed);
        }
        response
    }

    /// A record, and the revision that last changed it.
    pub(crate) async fn get_with_revision(&self, path: &str) -> Result<(Value, Option<String>), Refused> {
        let response = self.read(path, false).await;
        let info = response
            .extensions()
            .get::<ResponseInfo>()
            .and_then(|info| info.entity);
        let revision = info.map(|revision| revision.to_string());
        Ok((document(path, response).await?, revision))
    }

    /// `body` is sent as JSON, unless it is null. An answer without a body is null.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, Refused> {
        self.change(method, path, body, HeaderMap::new()).await
    }

    /// The same with further headers.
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

    /// The same as a dry run. The response has the impact on recent requests, and the node's `warnings`.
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

    /// A `POST` as a dry run without the impact.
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

    /// [`Self::change`] without reading the response, unless it is an error.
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

    /// The response as it is, for the browser to save.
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

    /// What is wrong with a change that was made, such as a secret that this node lacks.
    pub(crate) fn warnings(&self) -> &[String] {
        self.warnings.get().map_or(&[], Vec::as_slice)
    }

    /// The revision that the last change made.
    pub(crate) fn changed(&self) -> Option<u64> {
        Some(self.changed.load(Ordering::Relaxed)).filter(|revision| *revision > 0)
    }

    /// Whether the Admin API has refused a request because nobody is logged in. No page has to look at that.
    pub(crate) fn needs_login(&self) -> bool {
        self.needs_login.load(Ordering::Relaxed)
    }

    /// Who is at the browser, once a page has sent a request.
    pub(crate) fn caller(&self) -> Option<&Caller> {
        self.caller.get()
    }

    /// The role of this person, unless it is `admin`. The frame of a page is read first, so it is known.
    fn limited(&self) -> Option<&Role> {
        let role = &*self.caller()?.role;
        role.limits().map(|_| role)
    }

    /// Undoing changes, test requests, and changes of nodes and tokens need this role.
    pub(crate) fn is_admin(&self) -> bool {
        self.limited().is_none()
    }

    /// Whether this person may change any entity.
    pub(crate) fn may_write(&self) -> bool {
        self.limited()
            .and_then(Role::limits)
            .is_none_or(|rights| rights.write)
    }

    pub(crate) fn may_configure(&self, plugin: &str, is_privileged: bool) -> bool {
        let rights = self.limited().and_then(Role::limits);
        rights.is_none_or(|rights| rights.write && rights.may_configure(plugin, is_privileged))
    }

    /// Nodes, history and global plugins are shown to those who see all entities.
    pub(crate) fn sees_all(&self) -> bool {
        self.limited()
            .and_then(Role::limits)
            .is_none_or(|rights| rights.all)
    }

    pub(crate) fn sees_secrets(&self) -> bool {
        self.limited()
            .and_then(Role::limits)
            .is_none_or(|rights| rights.secrets)
    }

    /// Whether something was read without a quorum, so that it may be old.
    pub(crate) fn lacks_quorum(&self) -> bool {
        self.lacks_quorum.load(Ordering::Relaxed)
    }

    /// The name or address under which the browser knows this node, without the port.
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
            // It is the same for all requests of a page.
            let _ = self.caller.set(caller.clone());
        }
        response
    }

    /// The same API for code that blocks its thread.
    pub(crate) fn blocking(&self) -> OwnAdminApi {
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
                whole(response)
                    .await
                    .map_or_else(|| too_long_to_import(path), |body| (status, body))
            })
        })
    }

    fn request(&self, method: Method, path: &str, body: Option<&Value>) -> Request<Bytes> {
        if method == Method::GET && is_of_a_group(path) {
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
        // What somebody typed can make it longer than the 64 KiB of a URI. No record has such a name.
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

/// A path or an address with further arguments.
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

/// Kong: a single consumer group is wrapped in an object, with all its consumers beside it. Pages get the group alone.
fn is_of_a_group(path: &str) -> bool {
    path.strip_prefix("/consumer_groups/")
        .is_some_and(|rest| !rest.contains('/'))
}

async fn document(path: &str, response: Response) -> Result<Value, Refused> {
    let status = response.status();
    let mut document = parsed(path, response).await?;
    if is_of_a_group(path) && document["consumer_group"].is_object() {
        document = document["consumer_group"].take();
    }
    if status.is_success() {
        Ok(document)
    } else {
        Err(Refused::new(status, document))
    }
}

async fn parsed(path: &str, response: Response) -> Result<Value, Refused> {
    let bytes = whole(response).await.ok_or_else(|| too_long(path))?;
    Ok(serde_json::from_slice(&bytes).unwrap_or(Value::Null))
}

/// None if the body is too long.
async fn whole(response: Response) -> Option<Vec<u8>> {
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
        // No page shows files.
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

/// Status and body in place of a body that is too long.
fn too_long_to_import(path: &str) -> (u16, Vec<u8>) {
    // The import cuts off long errors, and the place of a page is long.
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
        let taken = json!({ "name": TAKEN, "message": "m", "fields": { "username": "ann" } });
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
