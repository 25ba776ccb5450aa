//! Browser sessions: lookup by cookie, renewal of expired tokens, and logout.

use super::{
    claims::Claims,
    client::{CallError, ProviderCalls},
    cookie_keys::NoKey,
    cookies::{self, SET_COOKIE},
    engine::{Engine, failed},
    presented::read_form,
    refusal::{NotRenewed, Refusal},
    request_facts::{self, crosses_sites},
    session::{OpenSession, Session},
    subject::Subject,
};
use http::{
    HeaderValue,
    header::{CACHE_CONTROL, LOCATION},
};
use serde_json::json;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};
use troop_jose::unverified_claims;
use troop_plugin_api::{Exchange, Reply};
use troop_plugins_shared::form::Field;
use troop_stdx::clock::now_s;

impl Engine {
    /// Returns the purpose string under which a value of this `kind` is encrypted. It includes the provider and the
    /// client, so that cookies of a differently configured plugin are not accepted.
    pub fn purpose(&self, kind: &str) -> String {
        let issuer = self
            .options
            .providers
            .first()
            .map_or("", |provider| &provider.issuer);
        let client = self.options.clients.first().map_or("", |client| &client.id);
        format!("{kind}\n{issuer}\n{client}")
    }

    /// Returns the user of the request's session, or `None` if the request has no valid session.
    pub async fn by_session(
        self: &Arc<Self>,
        exchange: &mut Exchange<'_>,
        is_https: bool,
    ) -> Result<Option<Arc<Subject>>, Refusal> {
        let options = &self.options.session;
        let Some(text) = options.cookie.read(&exchange.request, is_https) else {
            return Ok(None);
        };
        let now_s = now_s();
        let found = self.find_session(exchange, &text).await?;
        let is_valid = |open: &Arc<OpenSession>| match self.session_storage.is_cookie() {
            true => options.is_valid(&open.session, now_s),
            false => options.is_stored_valid(&open.session, now_s),
        };
        let Some(mut open) = found.filter(is_valid) else {
            self.remove_cookie(exchange, is_https);
            return Ok(None);
        };
        if open.needs_tokens(options.expiry, now_s) {
            let next = match self.renewed_tokens(&open.session).await {
                Ok(tokens) => {
                    let session = open.session.renewed(tokens, now_s);
                    self.replace_session(exchange, session, is_https).await?
                }
                Err(NotRenewed::Ended) => None,
                Err(NotRenewed::Rejected) => return Ok(None),
                Err(NotRenewed::Failed(reason)) => return Err(Refusal::Failed(reason)),
            };
            let Some(next) = next else {
                self.end_session(exchange, &open.session, is_https).await;
                return Ok(None);
            };
            open = next;
        } else if options.is_due(open.extended_s.load(Relaxed), now_s) {
            open = self.extend_session(exchange, open, is_https)?;
        }
        self.forget_rounds(exchange, &open.session, now_s, is_https);
        options.cookie.hide(exchange, is_https);
        Ok(Some(Arc::clone(&open.subject)))
    }

    /// Removes the login and session cookies from a request that is forwarded, regardless of how it was authenticated.
    pub fn hide_cookies(&self, exchange: &mut Exchange<'_>) {
        if !exchange.request.has_header("cookie") {
            return;
        }
        let options = &self.options;
        cookies::hide_where(exchange, |name, value| options.login.is_cookie(name, value));
        if !options.methods.login && !options.methods.session {
            return;
        }
        let is_https = request_facts::is_https(exchange);
        for cookie in [&options.session.cookie, &options.login.cookie] {
            // Browsers also send cookies that were set over HTTP on HTTPS requests. There the HTTP cookie name may
            // belong to the service, so that cookie is removed only if this plugin encrypted it.
            for over_https in [true, false] {
                let is_plugin_cookie = if is_https && !over_https {
                    let text = cookie.read(&exchange.request, false);
                    text.is_some_and(|text| self.has_sealed(&text))
                } else {
                    cookie.is_in(&exchange.request, over_https)
                };
                if is_plugin_cookie {
                    cookie.hide(exchange, over_https);
                }
            }
        }
    }

    fn has_sealed(&self, text: &str) -> bool {
        let mut kinds = ["session", "session id", "logins"].into_iter();
        kinds.any(|kind| self.cookie_keys.open(&self.purpose(kind), text).is_some())
    }

    /// Returns the session that the cookie value `text` contains, or refers to by id.
    async fn find_session(
        &self,
        exchange: &Exchange<'_>,
        text: &str,
    ) -> Result<Option<Arc<OpenSession>>, Refusal> {
        if self.session_storage.is_cookie() {
            return self.open(text).await;
        }
        self.cookie_keys.ready().await.map_err(|NoKey| failed(NO_KEY))?;
        let id = self.cookie_keys.open(&self.purpose("session id"), text);
        let Some(id) = id.and_then(|id| String::from_utf8(id).ok()) else {
            return Ok(None);
        };
        let stored = self.session_storage.get(exchange.lookup(), &id).await;
        match stored.map_err(|reason| failed(&reason))? {
            Some(stored) => self.open(&stored).await,
            None => Ok(None),
        }
    }

    async fn open(&self, text: &str) -> Result<Option<Arc<OpenSession>>, Refusal> {
        let key = self.sessions.hash("session", &[text]);
        if let Some(found) = self.sessions.get(key) {
            return Ok(Some(Arc::clone(&found.value)));
        }
        self.cookie_keys.ready().await.map_err(|NoKey| failed(NO_KEY))?;
        let data = self.cookie_keys.open(&self.purpose("session"), text);
        let session = data.and_then(|data| serde_json::from_slice(&data).ok());
        Ok(session.map(|session| self.remember(text, session)))
    }

    fn remember(&self, text: &str, session: Session) -> Arc<OpenSession> {
        let open = self.opened(session);
        let key = self.sessions.hash("session", &[text]);
        let life_s = self.options.cache_lifetime.as_secs().max(SESSION_CACHE_MIN_S);
        self.sessions.put(key, Arc::clone(&open), now_s() + life_s);
        open
    }

    fn opened(&self, session: Session) -> Arc<OpenSession> {
        let tokens = &session.tokens;
        // The tokens are not verified again. They were verified when the provider returned them, and only the gateway
        // can encrypt a session.
        let claims = Claims {
            access: unverified_claims(&tokens.access)
                .filter(|_| !tokens.is_opaque)
                .unwrap_or_default(),
            id: tokens
                .id
                .as_deref()
                .and_then(unverified_claims)
                .unwrap_or_default(),
            user: session.user.clone(),
        };
        let issuer = self
            .options
            .providers
            .first()
            .map_or("", |provider| &provider.issuer);
        let subject = Subject::new(&self.options.subject, issuer, claims, tokens.clone());
        Arc::new(OpenSession {
            subject: Arc::new(subject),
            extended_s: AtomicU64::new(session.written_s),
            session,
        })
    }

    fn seal_session(&self, session: &Session) -> Result<String, Refusal> {
        let data = serde_json::to_vec(session).map_err(|error| failed(&error.to_string()))?;
        let text = self.cookie_keys.seal(&self.purpose("session"), &data);
        text.map_err(|NoKey| failed(NO_KEY))
    }

    /// Sets the session cookie. It contains `text`, the encrypted session, if sessions are stored in cookies, and the
    /// encrypted session id otherwise.
    fn send_cookie(
        &self,
        exchange: &mut Exchange<'_>,
        session: &Session,
        text: &str,
        is_https: bool,
    ) -> Result<(), Refusal> {
        let id;
        let text = if self.session_storage.is_cookie() {
            text
        } else {
            let sealed = self
                .cookie_keys
                .seal(&self.purpose("session id"), session.id.as_bytes());
            id = sealed.map_err(|NoKey| failed(NO_KEY))?;
            &id
        };
        let cookie = &self.options.session.cookie;
        let values = cookie.write(text, None, is_https);
        let values = values.ok_or_else(|| {
            failed("the tokens are too long for cookies; a session_storage has room for them")
        })?;
        let unused = cookie.remove(&exchange.request, values.len(), is_https);
        exchange.shared.hide(SET_COOKIE.as_str());
        for value in values.into_iter().chain(unused) {
            exchange.response_headers.add(SET_COOKIE, value);
        }
        Ok(())
    }

    /// Begins a session after a login.
    pub async fn begin_session(
        &self,
        exchange: &mut Exchange<'_>,
        session: Session,
        is_https: bool,
    ) -> Result<(), Refusal> {
        let text = self.seal_session(&session)?;
        let life_s = self.options.session.stored_life_s(&session, now_s());
        let stored = self.session_storage.create(&session.id, &text, life_s).await;
        stored.map_err(|reason| failed(&reason))?;
        self.send_cookie(exchange, &session, &text, is_https)
    }

    /// Stores a session whose tokens were renewed. Returns `None` if the session was ended in the meantime.
    async fn replace_session(
        &self,
        exchange: &mut Exchange<'_>,
        session: Session,
        is_https: bool,
    ) -> Result<Option<Arc<OpenSession>>, Refusal> {
        let text = self.seal_session(&session)?;
        let life_s = self.options.session.stored_life_s(&session, now_s());
        match self.session_storage.replace(&session.id, &text, life_s).await {
            Ok(true) => {
                self.send_cookie(exchange, &session, &text, is_https)?;
                Ok(Some(self.remember(&text, session)))
            }
            Ok(false) => Ok(None),
            Err(reason) => {
                // The session can continue for a while, because the result of the renewal is cached under the old
                // tokens.
                tracing::warn!(reason, "new tokens of a session are not stored");
                Ok(Some(self.opened(session)))
            }
        }
    }

    /// Extends the lifetime of a session that is in use, in its cookie or in the session storage.
    fn extend_session(
        self: &Arc<Self>,
        exchange: &mut Exchange<'_>,
        open: Arc<OpenSession>,
        is_https: bool,
    ) -> Result<Arc<OpenSession>, Refusal> {
        let now_s = now_s();
        if self.session_storage.is_cookie() {
            let session = open.session.rewritten(now_s);
            let text = self.seal_session(&session)?;
            self.send_cookie(exchange, &session, &text, is_https)?;
            return Ok(self.remember(&text, session));
        }
        open.extended_s.store(now_s, Relaxed);
        self.send_cookie(exchange, &open.session, "", is_https)?;
        let life_s = self.options.session.stored_life_s(&open.session, now_s);
        let (engine, id) = (Arc::clone(self), open.session.id.clone());
        let work = async move {
            if let Err(reason) = engine.session_storage.extend(&id, life_s).await {
                tracing::warn!(reason, "a session in use may end too early");
            }
        };
        self.tasks.spawn("keep a session", Box::pin(work));
        Ok(open)
    }

    async fn end_session(&self, exchange: &mut Exchange<'_>, session: &Session, is_https: bool) {
        self.remove_cookie(exchange, is_https);
        if let Err(reason) = self.session_storage.remove(&session.id).await {
            tracing::warn!(reason, "an ended session is still stored");
        }
    }

    fn remove_cookie(&self, exchange: &mut Exchange<'_>, is_https: bool) {
        for value in self.options.session.cookie.remove(&exchange.request, 0, is_https) {
            exchange.response_headers.add(SET_COOKIE, value);
        }
    }

    /// Handles a logout. Returns `None` if the request is not a logout.
    pub async fn logout(
        self: &Arc<Self>,
        exchange: &mut Exchange<'_>,
        is_https: bool,
    ) -> Result<Option<Reply>, Refusal> {
        let Some(options) = &self.options.logout else {
            return Ok(None);
        };
        let crosses_sites = crosses_sites(exchange);
        let request = &exchange.request;
        let mut is_asked = options.matches_request(
            request.method(),
            request.raw_path(),
            request.query(),
            crosses_sites,
        );
        if let Some(name) = &options.form_argument
            && request.method() == "POST"
            && !crosses_sites
        {
            let form = read_form(exchange).await;
            is_asked |= form.is_some_and(|form| form.field(name) != Field::Absent);
        }
        if !is_asked {
            return Ok(None);
        }
        let text = self.options.session.cookie.read(&exchange.request, is_https);
        let open = match text {
            Some(text) => self.find_session(exchange, &text).await?,
            None => None,
        };
        if let Some(open) = &open {
            let removed = self.session_storage.remove(&open.session.id).await;
            removed.map_err(|reason| failed(&reason))?;
            self.forget_rounds(exchange, &open.session, now_s(), is_https);
        }
        self.remove_cookie(exchange, is_https);
        let position = open.as_ref().map_or(0, |open| open.session.client);
        let client = self
            .options
            .clients
            .get(position)
            .or(self.options.clients.first());
        let id_token = open.as_ref().and_then(|open| open.session.tokens.id.as_deref());
        // If the provider is unavailable, the session still ends at the gateway.
        let metadata = self.provider().await.ok().map(|(_, metadata)| metadata);
        let endpoint = metadata
            .as_ref()
            .and_then(|metadata| metadata.endpoints.end_session.as_deref());
        let client_id = client.map_or("", |client| &client.id);
        let location = metadata
            .as_ref()
            .and_then(|metadata| options.location_at_cognito(&metadata.issuer, endpoint?, client_id))
            .or_else(|| options.location(endpoint, client_id, id_token));
        if options.revokes
            && let Some(open) = &open
        {
            self.revoke_later(open);
        }
        let reply = match location.and_then(|url| troop_stdx::header_value(url).ok()) {
            Some(location) => Reply::empty(302).with_header(LOCATION, location),
            None => Reply::json(200, &json!({ "message": "logged out" })),
        };
        Ok(Some(reply.with_header(
            CACHE_CONTROL,
            HeaderValue::from_static("no-store"),
        )))
    }

    /// Revokes the session's tokens in the background. The logout does not wait for that, because the session has
    /// already ended.
    fn revoke_later(self: &Arc<Self>, open: &Arc<OpenSession>) {
        let (engine, open) = (Arc::clone(self), Arc::clone(open));
        let work = async move {
            if let Err(error) = engine.revoke(&open.session).await {
                tracing::warn!(%error, "tokens of a logged-out user are still valid");
            }
        };
        self.tasks.spawn("revoke tokens", Box::pin(work));
    }

    async fn revoke(&self, session: &Session) -> Result<(), CallError> {
        let provider = self.provider().await;
        let (provider, metadata) = provider.map_err(|refusal| CallError::Failed(refusal.to_string()))?;
        let Some(client) = self.options.clients.get(session.client) else {
            return Ok(());
        };
        let calls = ProviderCalls {
            provider: &provider,
            metadata: &metadata,
            client,
        };
        let refresh = match &session.tokens.refresh {
            Some(refresh) => calls.revoke(refresh, "refresh_token").await,
            None => Ok(()),
        };
        if session.tokens.access.is_empty() {
            return refresh;
        }
        refresh.and(calls.revoke(&session.tokens.access, "access_token").await)
    }
}

/// The minimum time for which a decrypted session is cached. The cached session records when its lifetime was last
/// extended, so with `cache_ttl` 0 every request would otherwise write to the session storage.
const SESSION_CACHE_MIN_S: u64 = 60;

pub(crate) const NO_KEY: &str = "there is no key for cookies yet";
