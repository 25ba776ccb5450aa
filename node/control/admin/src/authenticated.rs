//! The outermost layer of the Admin API, which authenticates requests and writes the audit log. Each listener has a
//! [`TokenRule`]. Whatever the rule is, a token that is sent is verified and its role applies. If a required
//! token is missing, only `GET /troop/health` and `OPTIONS` are served, and the request body is not read.

use crate::{
    access::{
        AdminToken, Caller, LOCAL, StoredToken, TokenError, endpoint_rules::only_reads, relayed::Relayed,
    },
    admin::Admin,
    audit_log::AuditLog,
    error::ApiError,
    logged_path::logged_query,
    node::logins::{Login, Logins, SignedIn},
    options::Options,
    parsing::query::Query,
    response::{Body, Response},
    response_headers::ResponseInfo,
    server::Service,
    workspace,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, future::BoxFuture};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header, request};
use serde_json::Value;
use std::sync::Arc;
use troop_settings::TokenRule;
use troop_stdx::{ClientAddr, clock::now_ms};
use troop_store::read;
use troop_telemetry::AuditEntry;
use troop_writer::{
    ChangeError,
    roles::{Members, Role},
};

/// Kong Enterprise: the token header that Kong clients such as decK and Kong Manager can send.
const KONG_ADMIN_TOKEN: HeaderName = HeaderName::from_static("kong-admin-token");
const HEALTH: &str = "/troop/health";
/// The read endpoints that are recorded in the audit log, because they can export all secrets at once.
const EXPORTS: [&str; 3] = ["/config", "/troop/records", "/troop/snapshot"];
/// The maximum length of a rejection reason in the audit log. Reasons only get longer than this by quoting client
/// input.
const REASON_MAX_CHARS: usize = 200;

/// A request extension that marks a read which the web console attempts without knowing whether the role permits it.
/// Rejections of these reads are not audited, because an open page repeats them and their lines would crowd out the
/// rest of the log.
#[derive(Clone, Copy, Debug)]
pub struct TentativeRead;

/// The authentication state that all Admin API listeners of a node share.
pub struct AccessControl {
    admin: Arc<Admin>,
    /// A token that is valid only on this node, until the process exits. Anyone who can read the node's files can
    /// obtain it.
    local_token: AdminToken,
}

impl AccessControl {
    pub fn new(admin: Arc<Admin>, local_token: AdminToken) -> Arc<Self> {
        Arc::new(AccessControl { admin, local_token })
    }

    fn caller(&self, text: &str) -> Result<Caller, ApiError> {
        let options = Service::options(&*self.admin);
        let token = AdminToken::parse(text).map_err(refused)?;
        if token.is_same(&self.local_token) {
            return Ok(Caller {
                name: LOCAL.to_owned(),
                role: Role::admin(),
                token: None,
            });
        }
        let now_ms = now_ms();
        let (stored, role) = read(&*self.admin.store(), |view| {
            let stored = StoredToken::of(view, &token, now_ms)?;
            let role = Role::find(view, &stored.role)?;
            Ok((stored, role))
        })
        .map_err(refused)?;
        options.token_uses.note(token.id(), now_ms);
        let role = role.ok_or_else(|| {
            let text = format!(
                "the Admin token '{}' has the role '{}', which does not exist or needs a newer version of troop",
                stored.name, stored.role
            );
            ApiError::other(StatusCode::FORBIDDEN, text)
        })?;
        Ok(Caller {
            name: stored.name,
            role,
            token: Some(token.id().to_owned()),
        })
    }

    /// Authenticates a user by a token from an identity provider.
    async fn person(&self, logins: &dyn Logins, text: &str) -> Result<Caller, ApiError> {
        let login = logins.login(text).await;
        let login = login.map_err(|reason| {
            let text = format!("the token of the identity provider is not accepted: {reason}");
            ApiError::other(StatusCode::UNAUTHORIZED, text)
        })?;
        self.user(login)
    }

    /// Gives a user the roles that the provider names, and those that list one of the user's groups or the user's address.
    fn user(&self, login: Login) -> Result<Caller, ApiError> {
        let roles = read(&*self.admin.store(), |view| {
            let listing = Members::roles_of(view, &login.roles, login.email.as_deref())?;
            let found = login
                .roles
                .iter()
                .chain(&listing)
                .map(|name| Role::find(view, name));
            found.filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()
        })?;
        let Some(role) = Role::of_several(roles) else {
            let text = format!(
                "the identity provider gives '{}' no role that exists here, and no role lists one of the user's groups or a \
                 verified address",
                login.name
            );
            return Err(ApiError::other(StatusCode::FORBIDDEN, text));
        };
        Ok(Caller {
            name: login.name,
            role,
            token: None,
        })
    }

    fn signed_in(&self, session: &SignedIn) -> Result<Caller, ApiError> {
        let ended = || ApiError::other(StatusCode::UNAUTHORIZED, "the session has ended".to_owned());
        self.user(session.login().ok_or_else(ended)?)
    }

    /// Returns whether `proof` is still valid and still grants `role`.
    async fn grants_role(&self, proof: &Proof, role: &Role) -> bool {
        let logins = Service::options(&*self.admin).logins.clone();
        let caller = match (proof, logins) {
            (Proof::Session(session), _) => self.signed_in(session),
            (Proof::Token(token), Some(logins)) if !AdminToken::has_troop_prefix(token) => {
                self.person(&*logins, token).await
            }
            (Proof::Token(token), _) => self.caller(token),
        };
        caller.is_ok_and(|caller| *caller.role == *role)
    }
}

/// What has authenticated a request.
#[derive(Clone)]
enum Proof {
    Token(Arc<str>),
    Session(SignedIn),
}

fn refused(error: TokenError) -> ApiError {
    match error {
        TokenError::Storage(error) => error.into(),
        error => ApiError::other(StatusCode::UNAUTHORIZED, error.to_string()),
    }
}

pub struct Authenticated {
    inner: Arc<dyn Service>,
    control: Arc<AccessControl>,
    rule: TokenRule,
}

impl Authenticated {
    /// Wraps `inner` with authentication. `rule` says which requests are rejected without a valid token.
    pub fn new(inner: Arc<dyn Service>, control: &Arc<AccessControl>, rule: TokenRule) -> Arc<Self> {
        Arc::new(Authenticated {
            inner,
            control: Arc::clone(control),
            rule,
        })
    }

    async fn caller(&self, head: &request::Parts) -> Result<Caller, ApiError> {
        if let Some(session) = head.extensions.get() {
            return self.control.signed_in(session);
        }
        let logins = self.options().logins.as_ref();
        let found = match (token(&head.headers), logins) {
            (Some(text), _) if AdminToken::has_troop_prefix(text) => self.control.caller(text),
            (Some(text), Some(logins)) => self.control.person(&**logins, text).await,
            _ if self.rule == TokenRule::IfRelayed && head.extensions.get::<Relayed>().is_some() => {
                Err(needs_token(
                    "a request from a route, a plugin or a script needs an Admin token, unless admin_auth is off",
                ))
            }
            // Other tokens are ignored, because clients that were configured for Kong may send a Kong token.
            _ if self.rule != TokenRule::Always => Ok(Caller::admin()),
            (Some(_), None) => Err(needs_token("this is no Admin token of troop")),
            (None, _) => Err(needs_token("this needs an Admin token")),
        };
        let is_health = workspace::without_prefix(head.uri.path()) == HEALTH;
        let is_open = head.method == Method::OPTIONS
            || (matches!(head.method, Method::GET | Method::HEAD) && is_health);
        found.or_else(|error| {
            if is_open {
                Ok(Caller::unknown())
            } else {
                Err(error)
            }
        })
    }

    /// Returns whether the request is a dry run that needs no audit line. A dry run with `secrets` is still audited,
    /// because it can reveal all secrets at once, like an export.
    fn is_dry_run(&self, head: &request::Parts) -> bool {
        let query = Query::parse(head.uri.query().unwrap_or_default(), self.options().args_max);
        query.is_ok_and(|query| query.is_on("dry_run") && !query.is_on("secrets"))
    }

    fn audit_log(&self) -> Option<&Arc<AuditLog>> {
        self.options().audit_log.as_ref()
    }

    fn entry(&self, head: &request::Parts, caller: Option<&Caller>) -> AuditEntry {
        let client: Option<&ClientAddr> = head.extensions.get();
        AuditEntry {
            who: caller.map(|caller| caller.name.clone()),
            role: caller.map(|caller| caller.role.name.clone()),
            token: caller.and_then(|caller| caller.token.clone()),
            from: client.map_or_else(|| "unknown".to_owned(), ToString::to_string),
            method: shortened(head.method.as_str()),
            path: self.control.admin.logged_path(head.uri.path()) + &logged_query(&head.uri),
            ..AuditEntry::default()
        }
    }

    async fn respond_to(&self, request: Request<Bytes>) -> Response {
        let (mut head, body) = request.into_parts();
        // `admit` has checked the credential before the body was read, but a client can delay its body until after a
        // revocation.
        let caller = match self.caller(&head).await {
            Ok(caller) => caller,
            Err(error) => return self.refuse(&head, error),
        };
        let is_tentative = head.extensions.remove::<TentativeRead>().is_some();
        let path = workspace::without_prefix(head.uri.path());
        // Endpoints also match a path with a trailing slash.
        let path = path.strip_suffix('/').unwrap_or(path);
        let is_export = EXPORTS.contains(&path);
        let writes = !only_reads(&head);
        let audit_log = self.audit_log().filter(|_| writes || !is_tentative);
        let mut line = audit_log.map(|log| AuditLine {
            log: Arc::clone(log),
            entry: self.entry(&head, Some(&caller)),
            is_wanted: if writes {
                !self.is_dry_run(&head)
            } else {
                is_export
            },
        });
        if writes && let Some(Err(error)) = self.audit_log().map(|log| log.check()) {
            let reason = format!("the audit log of this node cannot be written: {error}");
            line.iter_mut().for_each(|line| line.is_wanted = false);
            return self.refuse(&head, ChangeError::Unavailable(reason).into());
        }
        // Remove the token from the headers, because the headers are passed to plugins that define Admin API endpoints.
        let token = token(&head.headers)
            .filter(|text| AdminToken::has_troop_prefix(text) || self.options().logins.is_some())
            .map(|text| Proof::Token(text.into()));
        if token.is_some() {
            head.headers.remove(header::AUTHORIZATION);
            head.headers.remove(KONG_ADMIN_TOKEN);
        }
        let proof = head.extensions.remove().map(Proof::Session).or(token);
        let role = Arc::clone(&caller.role);
        head.extensions.insert(caller.clone());
        let mut response = self.inner.respond(Request::from_parts(head, body)).await;
        if let Some(mut line) = line {
            line.record(&response);
            line.write().await;
        }
        // The console reads this extension to show who is logged in.
        response.extensions_mut().insert(caller);
        match proof {
            Some(proof) => while_allowed(&self.control, proof, &role, response),
            None => response,
        }
    }
}

/// Ends an event stream once its token or session no longer grants the role that the stream was opened with. Other bodies are left
/// alone: they are finite, and a client could mistake a truncated body for a complete one.
fn while_allowed(
    control: &Arc<AccessControl>,
    proof: Proof,
    role: &Arc<Role>,
    response: Response,
) -> Response {
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let is_events = content_type.is_some_and(|kind| kind == "text/event-stream");
    let (head, body) = response.into_parts();
    let body = match body {
        Body::Stream(events) if is_events => {
            let (control, role) = (Arc::clone(control), Arc::clone(role));
            let is_allowed = move |_: &Bytes| {
                let (control, proof, role) = (Arc::clone(&control), proof.clone(), Arc::clone(&role));
                async move { control.grants_role(&proof, &role).await }
            };
            Body::Stream(events.take_while(is_allowed).boxed())
        }
        body => body,
    };
    Response::from_parts(head, body)
}

/// The audit line of a request in progress. The line is also written on drop, because a client may disconnect while its
/// change is being committed.
struct AuditLine {
    log: Arc<AuditLog>,
    entry: AuditEntry,
    is_wanted: bool,
}

impl AuditLine {
    /// Copies the outcome of the response into the audit entry. An ordinary read is audited only if it was rejected.
    fn record(&mut self, response: &Response) {
        let status = response.status();
        let is_refused = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        self.entry.status = Some(status.as_u16());
        if is_refused {
            let body: Option<Value> = response
                .body()
                .as_bytes()
                .and_then(|bytes| serde_json::from_slice(bytes).ok());
            let message = body.as_ref().and_then(|body| body["message"].as_str());
            self.entry.refused = message.map(shortened);
        } else if status.is_success() {
            let info: Option<&ResponseInfo> = response.extensions().get();
            let revision = info.map(|info| info.revision.get());
            self.entry.revision = revision.filter(|revision| *revision > 0);
        }
        self.is_wanted |= is_refused;
    }

    async fn write(mut self) {
        if std::mem::take(&mut self.is_wanted) {
            let entry = std::mem::take(&mut self.entry);
            self.log.add_batched(now_ms(), entry).await;
        }
    }
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        if self.is_wanted {
            self.log.add(now_ms(), &self.entry);
        }
    }
}

/// Returns the token from the `Authorization: Bearer` header, or else from `Kong-Admin-Token`.
fn token(headers: &HeaderMap) -> Option<&str> {
    let bearer = headers.get(header::AUTHORIZATION).and_then(|value| {
        let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
    });
    let kong_token = headers.get(KONG_ADMIN_TOKEN);
    bearer.or_else(|| kong_token.and_then(|value| value.to_str().ok()).map(str::trim))
}

fn needs_token(what: &str) -> ApiError {
    let text = format!(
        "{what}: send one in the header `Authorization: Bearer TOKEN` or `Kong-Admin-Token`. `troop admin-token create` \
         makes one; on the machine of the node, the file `admin-token` in its data directory has one"
    );
    ApiError::other(StatusCode::UNAUTHORIZED, text)
}

fn shortened(text: &str) -> String {
    text.chars().take(REASON_MAX_CHARS).collect()
}

impl Service for Authenticated {
    fn respond(&self, request: Request<Bytes>) -> BoxFuture<'_, Response> {
        Box::pin(self.respond_to(request))
    }

    fn admit<'a>(&'a self, head: &'a request::Parts) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move { self.caller(head).await.map(drop) })
    }

    fn refuse(&self, head: &request::Parts, error: ApiError) -> Response {
        let reason = error.to_string();
        let mut response = self.inner.refuse(head, error);
        let status = response.status();
        if status == StatusCode::UNAUTHORIZED {
            let scheme = HeaderValue::from_static("Bearer realm=\"troop\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
        }
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
            && let Some(log) = self.audit_log()
        {
            let entry = AuditEntry {
                status: Some(status.as_u16()),
                refused: Some(shortened(&reason)),
                ..self.entry(head, None)
            };
            log.add_unauthenticated(now_ms(), entry);
        }
        response
    }

    fn options(&self) -> &Options {
        self.inner.options()
    }

    fn close(&self) {
        self.inner.close();
    }
}
