//! Finds credentials in a request: in headers, in the query, in the body and in cookies.

use super::cookies;
use crate::{credential_check::name_and_password, hidden_credentials};
use http::HeaderName;
use serde::Deserialize;
use troop_plugin_api::Exchange;
use troop_plugins_shared::{
    body,
    form::{Field, FormBody},
};
use troop_web::{Arguments, query};

/// The largest body in which credentials are looked for. Forms with credentials are small.
const BODY_MAX_BYTES: u64 = 64 * 1024;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Vec<String>")]
pub(crate) struct Places {
    pub header: bool,
    pub query: bool,
    pub body: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct CredentialPlaces {
    pub bearer: Places,
    pub bearer_cookies: Vec<String>,
    /// The names of the query arguments and form fields that may hold an access token.
    pub bearer_arguments: Vec<String>,
    /// Whether a request with several different access tokens is refused.
    pub refuses_several: bool,
    /// The headers that may hold a token in the form `Bearer TOKEN`.
    pub bearer_headers: Vec<HeaderName>,
    /// Whether the `DPoP` scheme is accepted in addition to `Bearer`.
    pub accepts_dpop: bool,
    /// The headers that may hold a bare token, without a scheme.
    pub token_headers: Vec<HeaderName>,
    pub refresh: Places,
    pub password: Places,
    pub client_credentials: Places,
}

/// A credential that was found in a request. The type does not implement `Debug`, so that secrets cannot be logged.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Presented {
    /// An access token.
    Token(String),
    Refresh(String),
    /// The request has several different access tokens.
    Several,
    /// A user name and a password, or the id and the secret of a client.
    Pair {
        name: String,
        secret: String,
        is_client: bool,
    },
}

/// The standard name of the argument that holds an access token (RFC 6750).
pub(crate) const ACCESS_TOKEN: &str = "access_token";
/// The name of both the authentication scheme for key-bound tokens and the header that carries the proof (RFC 9449).
pub(crate) const DPOP: &str = "dpop";
const REFRESH_TOKEN: &str = "refresh_token";
const REFRESH_HEADERS: [&str; 2] = ["refresh-token", "x-refresh-token"];
const PASSWORD: [&str; 2] = ["username", "password"];
const CLIENT: [&str; 2] = ["client_id", "client_secret"];

/// Names of arguments and headers whose values are not logged.
pub(crate) const SECRETS: [&str; 12] = [
    "access_token",
    "refresh_token",
    "id_token",
    "password",
    "client_secret",
    "code",
    "state",
    "authorization",
    "access-token",
    "x-access-token",
    "refresh-token",
    "x-refresh-token",
];

/// Which kinds of credentials are accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Accepted {
    pub tokens: bool,
    pub refresh_tokens: bool,
    pub passwords: bool,
    pub client_credentials: bool,
}

impl CredentialPlaces {
    /// Accepts bearer tokens only in the `Authorization` header.
    pub fn in_header() -> Self {
        CredentialPlaces {
            bearer: Places {
                header: true,
                ..Places::default()
            },
            bearer_headers: vec![http::header::AUTHORIZATION],
            ..CredentialPlaces::default()
        }
    }

    /// Returns the access token from the configured headers, which is where nearly all requests have it.
    pub fn token_in_header(&self, exchange: &Exchange<'_>) -> Option<String> {
        let text =
            |name: &HeaderName| String::from_utf8(hidden_credentials::header(exchange, name.as_str())?).ok();
        let bearer = self.bearer_headers.iter().find_map(|name| {
            let text = text(name)?;
            let bound = || after_word(&text, DPOP).filter(|_| self.accepts_dpop);
            after_word(&text, "Bearer").or_else(bound)
        });
        bearer.or_else(|| {
            self.token_headers
                .iter()
                .find_map(text)
                .filter(|token| !token.is_empty())
        })
    }

    /// Returns the first credential in the request whose kind is in `accepted`.
    pub async fn find(&self, accepted: Accepted, exchange: &mut Exchange<'_>) -> Option<Presented> {
        let form = self.read_form(exchange).await;
        let in_query = |name: &str| {
            let mut arguments = query::arguments(exchange.request.query());
            let found = arguments.find(|argument| argument.name == name)?.value;
            found.filter(|value| !value.is_empty())
        };
        let in_body = |name: &str| match form.as_ref()?.field(name) {
            Field::Text(text) => Some(text).filter(|text| !text.is_empty()),
            Field::Absent | Field::Several => None,
        };
        let argument = |places: Places, name: &str| {
            let found = in_query(name).filter(|_| places.query);
            found.or_else(|| in_body(name).filter(|_| places.body))
        };
        if accepted.tokens {
            let header = self.token_in_header(exchange).filter(|_| self.bearer.header);
            let arguments = self
                .bearer_arguments
                .iter()
                .filter_map(|name| argument(self.bearer, name));
            let mut found: Vec<String> = header.into_iter().chain(arguments).collect();
            found.extend(self.tokens_in_cookies(exchange));
            found.dedup();
            if self.refuses_several && found.len() > 1 {
                return Some(Presented::Several);
            }
            if !found.is_empty() {
                return Some(Presented::Token(found.swap_remove(0)));
            }
        }
        if accepted.refresh_tokens {
            let header = |name: &&str| String::from_utf8(exchange.request.header(name)?).ok();
            let token = REFRESH_HEADERS
                .iter()
                .find_map(header)
                .filter(|_| self.refresh.header);
            if let Some(token) = token.or_else(|| argument(self.refresh, REFRESH_TOKEN)) {
                return Some(Presented::Refresh(token));
            }
        }
        let pair = |places: Places, names: [&str; 2], is_client: bool| {
            let basic = basic(exchange).filter(|_| places.header);
            let (name, secret) =
                basic.or_else(|| argument(places, names[0]).zip(argument(places, names[1])))?;
            Some(Presented::Pair {
                name,
                secret,
                is_client,
            })
        };
        let password = || {
            accepted
                .passwords
                .then(|| pair(self.password, PASSWORD, false))
                .flatten()
        };
        let client = || {
            accepted
                .client_credentials
                .then(|| pair(self.client_credentials, CLIENT, true))
                .flatten()
        };
        password().or_else(client)
    }

    async fn read_form(&self, exchange: &mut Exchange<'_>) -> Option<FormBody> {
        let places = [self.bearer, self.refresh, self.password, self.client_credentials];
        if !places.iter().any(|places| places.body) {
            return None;
        }
        read_form(exchange).await
    }

    fn tokens_in_cookies(&self, exchange: &Exchange<'_>) -> Vec<String> {
        let mut found = Vec::new();
        if !self.bearer_cookies.is_empty() {
            cookies::each(&exchange.request, &mut |cookie_name, value| {
                if self.bearer_cookies.iter().any(|name| name == cookie_name) && !value.is_empty() {
                    found.push(value.to_owned());
                }
            });
        }
        found
    }

    /// Removes all credentials from the request to the service.
    pub async fn hide(&self, exchange: &mut Exchange<'_>) {
        self.hide_headers(exchange);
        self.hide_arguments(exchange).await;
    }

    /// Like `hide`, after a password, a client secret or a refresh token was exchanged for tokens. If those are accepted
    /// only in headers, arguments such as `username` belong to the service.
    pub async fn hide_exchanged(&self, exchange: &mut Exchange<'_>) {
        self.hide_headers(exchange);
        let places = [self.refresh, self.password, self.client_credentials];
        if places.iter().any(|places| places.query || places.body) {
            self.hide_arguments(exchange).await;
        }
    }

    fn hide_headers(&self, exchange: &mut Exchange<'_>) {
        let headers = self.bearer_headers.iter().chain(&self.token_headers).cloned();
        let headers = headers.chain(REFRESH_HEADERS.map(HeaderName::from_static));
        let headers: Vec<_> = headers
            .chain([http::header::AUTHORIZATION, HeaderName::from_static(DPOP)])
            .collect();
        for name in headers {
            if exchange.request.has_header(name.as_str()) {
                exchange.request.remove_header(name);
            }
        }
        if !self.bearer_cookies.is_empty() {
            let has_token = |cookie_name: &str| self.bearer_cookies.iter().any(|name| name == cookie_name);
            cookies::hide(exchange, has_token);
        }
    }

    async fn hide_arguments(&self, exchange: &mut Exchange<'_>) {
        let mut names = vec![REFRESH_TOKEN, PASSWORD[0], PASSWORD[1], CLIENT[0], CLIENT[1]];
        names.extend(self.bearer_arguments.iter().map(String::as_str));
        let mut arguments = Arguments::read(exchange.request.query().as_bytes());
        if names.iter().any(|name| arguments.has(name)) {
            names.iter().for_each(|name| arguments.remove(name));
            exchange.request.set_query(arguments.write_query());
        }
        let Some(mut form) = self.read_form(exchange).await else {
            return;
        };
        names.retain(|name| form.field(name) != Field::Absent);
        for name in names {
            let body = form.without(name);
            exchange.request.body().replace(body.clone());
            let kind = exchange.request.header("content-type").unwrap_or_default();
            match FormBody::read(&String::from_utf8_lossy(&kind), &body) {
                Some(rest) => form = rest,
                None => return,
            }
        }
    }
}

/// Parses the request body as a form, unless it is larger than `BODY_MAX_BYTES` or of unknown length.
pub(crate) async fn read_form(exchange: &mut Exchange<'_>) -> Option<FormBody> {
    let kind = exchange.request.header("content-type")?;
    let kind = String::from_utf8_lossy(&kind).into_owned();
    let length = exchange.request.header("content-length")?;
    let length: u64 = std::str::from_utf8(&length).ok()?.parse().ok()?;
    if length == 0 || length > BODY_MAX_BYTES {
        return None;
    }
    let body = body::whole(exchange).await.ok()?;
    FormBody::read(&kind, &body)
}

fn basic(exchange: &Exchange<'_>) -> Option<(String, String)> {
    let header = String::from_utf8(hidden_credentials::header(exchange, "authorization")?).ok()?;
    name_and_password(&after_word(&header, "Basic")?)
}

/// Returns the rest of `text` if its first word is `word`, compared case-insensitively.
pub(crate) fn after_word(text: &str, word: &str) -> Option<String> {
    let (first, rest) = text.trim().split_once(' ')?;
    let rest = rest.trim_start();
    (first.eq_ignore_ascii_case(word) && !rest.is_empty()).then(|| rest.to_owned())
}
