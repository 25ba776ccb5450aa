//! Browser logins with the authorization code flow and PKCE: the redirect to the provider, and the callback that brings
//! the code.

use super::{
    browser_session::NO_KEY,
    client::ProviderCalls,
    client_authentication::Client,
    cookie_keys::NoKey,
    cookies::{CookieOptions, SET_COOKIE},
    engine::{Engine, failed, invalid, refusal},
    login::{LoginResult, PendingLogin},
    presented::read_form,
    refusal::Refusal,
    request_facts::public_url,
    session::Session,
    signature::{TokenError, time},
};
use http::{
    HeaderValue, Uri,
    header::{CACHE_CONTROL, LOCATION},
};
use serde_json::json;
use std::{cmp::Reverse, sync::Arc};
use troop_plugin_api::{Exchange, Reply};
use troop_plugins_shared::form::Field;
use troop_stdx::clock::now_s;
use troop_web::query;

/// How many earlier logins a browser keeps cookies for, such as logins in other tabs. Each cookie takes a few hundred
/// bytes, and many services limit request headers to 8 KiB.
const LOGIN_COOKIES_MAX: usize = 8;

/// The length of the random prefix of the `state` parameter.
const RANDOM_CHARACTERS: usize = 43;
/// The longest request target that is embedded in the `state` parameter. It keeps `state` below 256 characters, which
/// is the limit of some providers.
const TARGET_MAX_BYTES: usize = 110;

const CLIENT_HEADERS: [&str; 2] = ["x-client-id", "client-id"];

/// The parameters of the provider's authorization response, which the browser brings to the callback.
#[derive(Default)]
struct AuthorizationResponse {
    state: Option<String>,
    code: Option<String>,
    error: Option<String>,
    description: Option<String>,
    issuer: Option<String>,
}

impl Engine {
    /// Returns the OAuth client that the request selects by id or by 1-based position, or else the first configured
    /// client, together with its index.
    pub fn client_of(&self, exchange: &Exchange<'_>) -> Option<(usize, &Client)> {
        let clients = &self.options.clients;
        if clients.len() > 1 {
            let header = |name: &&str| String::from_utf8(exchange.request.header(name)?).ok();
            let chosen = CLIENT_HEADERS.iter().find_map(header).or_else(|| {
                let name = self.options.client_argument.as_ref()?;
                query::arguments(exchange.request.query())
                    .find(|argument| argument.name == *name)?
                    .value
            });
            let at = chosen.and_then(|chosen| {
                let by_id = clients.iter().position(|client| client.id == chosen);
                by_id.or_else(|| chosen.parse::<usize>().ok()?.checked_sub(1))
            });
            if let Some(at) = at
                && let Some(client) = clients.get(at)
            {
                return Some((at, client));
            }
        }
        clients.first().map(|client| (0, client))
    }

    /// Begins a login by redirecting the browser to the provider.
    pub async fn begin_login(&self, exchange: &mut Exchange<'_>, is_https: bool) -> Result<Reply, Refusal> {
        let (_, metadata) = self.provider().await?;
        let endpoint = metadata.endpoints.authorization.as_deref();
        let endpoint = endpoint.ok_or_else(|| failed("the identity provider has no login page"))?;
        self.cookie_keys.ready().await.map_err(|NoKey| failed(NO_KEY))?;
        let rounds = self.rounds(exchange, is_https)?;
        let options = &self.options.login;
        let (at, client) = self
            .client_of(exchange)
            .ok_or_else(|| failed("no client is configured"))?;
        let redirect_uri = client.redirect_uri.clone().unwrap_or_else(|| {
            let path = exchange.request.raw_path();
            let callback = options.callback_path.as_ref().map(|callback| callback.of(path));
            public_url(exchange, is_https, callback.as_deref().unwrap_or(path))
        });
        let mut login = PendingLogin {
            rounds,
            ..PendingLogin::new(at, redirect_uri, exchange.request.arrived().target())
        };
        login.state += &self.return_state(&login)?;
        let cookies = self.login_cookies(&login, is_https)?;
        exchange.shared.hide(SET_COOKIE.as_str());
        for value in cookies.into_iter().chain(self.forget_logins(exchange, is_https)) {
            exchange.response_headers.add(SET_COOKIE, value);
        }
        redirect(&login.url(endpoint, &client.id, &self.options.scopes, options))
    }

    /// Returns the encrypted suffix of the `state` parameter, which holds the login's start time and the requested
    /// page. It is still available when the login cookie is gone.
    fn return_state(&self, login: &PendingLogin) -> Result<String, Refusal> {
        let path = login.target.split('?').next().unwrap_or_default();
        let target = [&login.target, path]
            .into_iter()
            .find(|target| target.len() <= TARGET_MAX_BYTES);
        let data = format!("{} {}", login.began_s, target.unwrap_or("/"));
        let sealed = self
            .cookie_keys
            .seal(&self.purpose(&login.state), data.as_bytes());
        sealed.map_err(|NoKey| failed(NO_KEY))
    }

    /// Handles a callback that arrives without its login cookie. If the cookie has expired or was evicted by newer
    /// logins, the browser is redirected to the page that it first requested, where it either has a session already or
    /// starts a new login.
    fn without_login(
        &self,
        exchange: &mut Exchange<'_>,
        state: &str,
        is_https: bool,
    ) -> Result<Option<Reply>, Refusal> {
        let options = &self.options.login;
        let parts = state.split_at_checked(RANDOM_CHARACTERS);
        let data = parts.and_then(|(random, sealed)| self.cookie_keys.open(&self.purpose(random), sealed));
        let data = data
            .and_then(|data| String::from_utf8(data).ok())
            .unwrap_or_default();
        let return_state = data.split_once(' ');
        let is_forgotten = |began_s: &str| {
            now_s().saturating_sub(began_s.parse().unwrap_or_default()) >= options.time_max.as_secs()
                || options.all_cookies(&exchange.request, is_https).len() >= LOGIN_COOKIES_MAX
        };
        match return_state {
            Some((began_s, target)) if is_forgotten(began_s) => {
                let rounds = self.rounds(exchange, is_https)?;
                self.count_round(exchange, rounds, is_https);
                redirect(target).map(Some)
            }
            // This is not a callback: the service may use arguments named `state` and `code` for its own purposes.
            None if !self.is_callback(exchange.request.raw_path()) => Ok(None),
            _ => Err(Refusal::invalid(
                "this browser has not begun this login, or too long ago",
            )),
        }
    }

    fn login_cookies(&self, login: &PendingLogin, is_https: bool) -> Result<Vec<HeaderValue>, Refusal> {
        let options = &self.options.login;
        let data = serde_json::to_vec(login).map_err(|error| failed(&error.to_string()))?;
        let text = self.cookie_keys.seal(&self.purpose("login"), &data);
        let text = text.map_err(|NoKey| failed(NO_KEY))?;
        let cookie = options.cookie_of(&login.state);
        let cookies = cookie.write(&text, Some(options.time_max), is_https);
        cookies.ok_or_else(|| failed("the URL is too long for a login"))
    }

    fn read_login(
        &self,
        cookie: &CookieOptions,
        exchange: &Exchange<'_>,
        is_https: bool,
    ) -> Option<PendingLogin> {
        let text = cookie.read(&exchange.request, is_https)?;
        let data = self.cookie_keys.open(&self.purpose("login"), &text)?;
        serde_json::from_slice(&data).ok()
    }

    /// Returns `Set-Cookie` headers that remove login cookies beyond `LOGIN_COOKIES_MAX`: finished logins first, and then
    /// the oldest.
    fn forget_logins(&self, exchange: &Exchange<'_>, is_https: bool) -> Vec<HeaderValue> {
        let cookies = self.options.login.all_cookies(&exchange.request, is_https);
        let priority = |cookie: &CookieOptions| {
            let login = self.read_login(cookie, exchange, is_https)?;
            Some((!login.is_finished(), login.began_s))
        };
        let mut logins: Vec<_> = cookies
            .into_iter()
            .filter_map(|cookie| Some((priority(&cookie)?, cookie)))
            .collect();
        logins.sort_by_key(|(priority, _)| Reverse(*priority));
        let oldest = logins.iter().skip(LOGIN_COOKIES_MAX);
        oldest
            .flat_map(|(_, cookie)| cookie.remove(&exchange.request, 0, is_https))
            .collect()
    }

    /// Handles the callback from the provider. Returns `None` if the request is not a callback.
    pub async fn finish_login(
        self: &Arc<Self>,
        exchange: &mut Exchange<'_>,
        is_https: bool,
    ) -> Result<Option<Reply>, Refusal> {
        if !self.options.methods.login {
            return Ok(None);
        }
        let returned = self.returned(exchange).await;
        let (Some(state), true) = (
            &returned.state,
            returned.code.is_some() || returned.error.is_some(),
        ) else {
            return Ok(None);
        };
        let options = &self.options.login;
        let cookie = options.cookie_of(state);
        if cookie.read(&exchange.request, is_https).is_some() {
            self.cookie_keys.ready().await.map_err(|NoKey| failed(NO_KEY))?;
        }
        let login = self.read_login(&cookie, exchange, is_https);
        let login = login.filter(|login| login.belongs_to(state, options));
        if let Some(login) = login.as_ref().filter(|login| login.is_finished()) {
            // The user navigated back to the provider's page, which redirected to the callback again.
            return self.page_after(login).map(Some);
        }
        let result = match &login {
            Some(login) => self.finish(exchange, login, &returned, is_https).await.map(Some),
            None => self.without_login(exchange, state, is_https),
        };
        // A login can be used only once, so its cookie is marked as finished or removed.
        let is_finished = result.is_ok() && options.result != LoginResult::Tokens;
        let finished = login.filter(|_| is_finished).map(|login| login.finished());
        let finished_cookies = finished.and_then(|login| self.login_cookies(&login, is_https).ok());
        let finished_cookies = finished_cookies.unwrap_or_default();
        let removed = cookie.remove(&exchange.request, finished_cookies.len(), is_https);
        for value in finished_cookies.into_iter().chain(removed) {
            exchange.response_headers.add(SET_COOKIE, value);
        }
        result
    }

    /// Sends the browser to the page that follows a login.
    fn page_after(&self, login: &PendingLogin) -> Result<Reply, Refusal> {
        match &self.options.login.result {
            LoginResult::Redirect(url) => redirect(url),
            LoginResult::Page | LoginResult::Tokens => redirect(&login.target),
        }
    }

    async fn finish(
        self: &Arc<Self>,
        exchange: &mut Exchange<'_>,
        login: &PendingLogin,
        returned: &AuthorizationResponse,
        is_https: bool,
    ) -> Result<Reply, Refusal> {
        let (provider, metadata) = self.provider().await?;
        let is_issuer = match &returned.issuer {
            Some(issuer) => provider.issues(&metadata, issuer),
            None => !metadata.names_issuer,
        };
        if !is_issuer {
            return Err(Refusal::invalid("the login is from another identity provider"));
        }
        // Keycloak reports `authentication_expired` if its login session has expired or was used in another tab, and
        // expects a new login.
        if returned.code.is_none() && returned.description.as_deref() == Some("authentication_expired") {
            self.count_round(exchange, login.rounds, is_https);
            return redirect(&login.target);
        }
        let Some(code) = &returned.code else {
            let error: String = returned
                .error
                .iter()
                .flat_map(|error| error.chars())
                .take(100)
                .collect();
            return Err(Refusal::invalid(format!(
                "the identity provider refused the login: {error}"
            )));
        };
        let client = self.options.clients.get(login.client);
        let calls = ProviderCalls {
            provider: &provider,
            metadata: &metadata,
            client: client.ok_or_else(|| Refusal::invalid("the client was removed"))?,
        };
        let mut grant = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &login.redirect_uri),
        ];
        if self.options.login.uses_pkce {
            grant.push(("code_verifier", &login.verifier));
        }
        let mut tokens = calls.tokens(grant).await.map_err(refusal)?;
        let claims = self.claims(&calls, &mut tokens, Some(&login.nonce)).await?;
        if let Some(max_age_s) = self.options.login.max_age_s {
            // `auth_time` has to be checked here, because the browser could have removed `max_age` from the
            // authorization URL.
            let limit_s = max_age_s + self.options.token_rules.leeway_s;
            let is_recent = |since_s: u64| since_s.saturating_add(limit_s) >= login.began_s;
            if !time(&claims.id, "auth_time").is_some_and(is_recent) {
                return Err(invalid(&TokenError::claim(
                    "auth_time",
                    "the login is older than max_age",
                )));
            }
        }
        let user = self.user_info(&calls, &tokens, &claims).await?;
        let access = Some(&tokens.access).filter(|token| !token.is_empty());
        let token_response = json!({
            "access_token": access, "refresh_token": tokens.refresh, "id_token": tokens.id,
            "expires_in": tokens.ends_s.map(|ends_s| ends_s.saturating_sub(now_s())),
        });
        let session = Session::new(login.client, tokens, user, now_s());
        self.begin_session(exchange, session, is_https).await?;
        if self.options.login.result != LoginResult::Tokens {
            self.count_round(exchange, login.rounds, is_https);
            return self.page_after(login);
        }
        Ok(
            Reply::json(200, &token_response)
                .with_header(CACHE_CONTROL, HeaderValue::from_static("no-store")),
        )
    }

    async fn returned(&self, exchange: &mut Exchange<'_>) -> AuthorizationResponse {
        let mut returned = AuthorizationResponse::default();
        if !self.options.login.by_form {
            for argument in query::arguments(exchange.request.query()) {
                let place = match argument.name.as_str() {
                    "state" => &mut returned.state,
                    "code" => &mut returned.code,
                    "error" => &mut returned.error,
                    "error_description" => &mut returned.description,
                    "iss" => &mut returned.issuer,
                    _ => continue,
                };
                *place = argument.value;
            }
        } else if exchange.request.method() == "POST"
            && let Some(form) = read_form(exchange).await
        {
            let text = |name: &str| match form.field(name) {
                Field::Text(text) => Some(text),
                Field::Absent | Field::Several => None,
            };
            returned = AuthorizationResponse {
                state: text("state"),
                code: text("code"),
                error: text("error"),
                description: text("error_description"),
                issuer: text("iss"),
            };
        }
        returned
    }

    /// Whether this is the path of a configured `redirect_uri`.
    fn is_callback(&self, path: &str) -> bool {
        let urls = self
            .options
            .clients
            .iter()
            .filter_map(|client| client.redirect_uri.as_ref());
        let mut paths = urls.filter_map(|url| Some(url.parse::<Uri>().ok()?.path().to_owned()));
        paths.any(|callback_path| callback_path == path)
    }
}

fn redirect(url: &str) -> Result<Reply, Refusal> {
    let location = troop_stdx::header_value(url).map_err(|_| failed("the URL is not valid in a header"))?;
    let reply = Reply::empty(302).with_header(LOCATION, location);
    Ok(reply.with_header(CACHE_CONTROL, HeaderValue::from_static("no-store")))
}
