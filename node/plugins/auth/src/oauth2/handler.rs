//! Authenticates clients by their access tokens. Requests whose path ends with `/oauth2/token` or `/oauth2/authorize`
//! are for the endpoints that issue tokens.

use super::{
    authorize::authorize,
    binding,
    grants::issue_token,
    parameters::Parameters,
    reply::{OAuthError, challenge, refused, reply},
    settings::Settings,
    tokens::{TOKENS, TokenStore, is_valid, reference, text},
};
use crate::{
    authentication::{
        AuthError, admit_consumer, consumer_headers_and, find_credential, finish, header_value, is_satisfied,
    },
    hidden_credentials,
    openid::request_facts::forwarded_https,
};
use http::{HeaderName, HeaderValue};
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, Action, Consumer, Credential, Exchange, Handler, Phases, PluginError, Reason, Refused,
    Reply, Scheme, Setup, Subject, keys,
};
use troop_plugins_shared::{
    body::Unreadable,
    form::{Field, FormBody},
    stop,
};
use troop_web::{Arguments, query};
use uuid::Uuid;

const APPLICATIONS: &str = "oauth2_credentials";
const ACCESS_TOKEN: &str = "access_token";

const SCOPE: HeaderName = HeaderName::from_static("x-authenticated-scope");
const USER: HeaderName = HeaderName::from_static("x-authenticated-userid");

/// Parameters whose values are not logged.
const SECRETS: [&str; 6] = [
    ACCESS_TOKEN,
    "client_secret",
    "code",
    "code_verifier",
    "provision_key",
    "refresh_token",
];

pub(super) struct OAuth2Handler {
    settings: Settings,
    tokens: TokenStore,
    secrets: Vec<String>,
    identity_headers: Vec<HeaderName>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Endpoint {
    Token,
    Authorize,
}

impl Endpoint {
    fn of(path: &str) -> Option<Self> {
        let path = path.strip_suffix('/').unwrap_or(path);
        if path.ends_with("/oauth2/token") {
            Some(Endpoint::Token)
        } else if path.ends_with("/oauth2/authorize") {
            Some(Endpoint::Authorize)
        } else {
            None
        }
    }
}

/// The part of the request in which the access token was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Header,
    /// The header holds credentials of another authentication scheme. It is not removed, because another plugin may
    /// need it.
    OtherScheme,
    Parameters,
}

impl OAuth2Handler {
    pub fn new(mut settings: Settings, setup: &Setup<'_>) -> Self {
        settings.id = setup.id;
        let secrets = SECRETS.into_iter().chain([settings.header.as_str()]);
        OAuth2Handler {
            secrets: secrets.map(str::to_owned).collect(),
            identity_headers: consumer_headers_and([SCOPE, USER]),
            tokens: TokenStore {
                records: setup.background_tasks.records(),
            },
            settings,
        }
    }

    async fn respond(&self, endpoint: Endpoint, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let method = exchange.request.method();
        if method != "POST" {
            let name = match endpoint {
                Endpoint::Token => "token",
                Endpoint::Authorize => "authorization",
            };
            let text = format!("The HTTP method {method} is invalid for the {name} endpoint");
            let error = refused("invalid_method", text);
            let reply = challenge(405, &error, self.settings.realm.as_deref(), true);
            return Ok(stop::refuse(
                exchange,
                reply,
                Refused::because(Reason::InvalidRequest, "the endpoint takes only POST"),
            ));
        }
        if !self.is_https(exchange) {
            let error = refused("access_denied", "You must use HTTPS");
            let reason = Refused::because(Reason::InvalidRequest, "the endpoint needs HTTPS");
            return Ok(stop::refuse(exchange, reply(400, error.members()), reason));
        }
        let parameters = match Parameters::read(exchange).await {
            Ok(parameters) => parameters,
            Err(Unreadable::Failed(_)) => {
                let reply = Reply::error(400, "The request body cannot be read");
                return Ok(stop::refuse(exchange, reply, Reason::InvalidRequest));
            }
            Err(reason) => return stop::finish(Err(reason.into()), exchange),
        };
        let responded = match endpoint {
            Endpoint::Token => issue_token(&self.settings, &self.tokens, &parameters, exchange).await,
            Endpoint::Authorize => authorize(&self.settings, &self.tokens, &parameters, exchange).await,
        };
        let reply = responded?;
        let reason = match reply.status {
            ..=399 => return Ok(reply.into()),
            401 => Reason::InvalidCredential,
            _ => Reason::InvalidRequest,
        };
        Ok(stop::refuse(
            exchange,
            reply,
            Refused::because(reason, "the endpoint issues no token or code for it"),
        ))
    }

    fn is_https(&self, exchange: &Exchange<'_>) -> bool {
        exchange.info.scheme == Scheme::Https
            || self.settings.accept_http_if_already_terminated && forwarded_https(exchange) == Some(true)
    }

    /// Authenticates the client if its token, application and consumer are all cached, and returns `false` otherwise.
    fn admit_cached(&self, exchange: &mut Exchange<'_>) -> bool {
        let Some(value) = exchange.request.header(self.settings.header.as_str()) else {
            return false;
        };
        let (lookup, service) = (exchange.lookup(), service(exchange));
        let found = lookup
            .credential(TOKENS, ACCESS_TOKEN, &in_header(&value).0)
            .cached();
        let Some(token) = found.filter(|token| is_valid(&self.settings, token, service)) else {
            return false;
        };
        let Some(application) = reference(token.record(), "credential") else {
            return false;
        };
        let application = lookup
            .credential(APPLICATIONS, "id", &application.to_string())
            .cached();
        let Some(application) = application.filter(|found| binding::holds(token.record(), found)) else {
            return false;
        };
        let Some(consumer) = lookup.consumer(application.consumer).cached() else {
            return false;
        };
        let is_admitted = admit(exchange, &token, application, consumer).is_ok();
        if is_admitted && self.settings.hide_credentials {
            self.hide_in_header(exchange);
        }
        is_admitted
    }

    async fn run(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let outcome = self.authenticate(exchange).await;
        if outcome.is_err() {
            // Kong: the user and scope headers are removed for an anonymous client, no matter who set them.
            exchange.request.remove_header(SCOPE);
            exchange.request.remove_header(USER);
        }
        finish(exchange, outcome, self.settings.anonymous.as_deref()).await
    }

    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        let refuse = |error: &OAuthError, with_details, reason: Refused| {
            AuthError::refusal(
                challenge(401, error, self.settings.realm.as_deref(), with_details),
                reason,
            )
        };
        let found = read_token(&self.settings, exchange).await;
        let Some((token, place)) = found.map_err(AuthError::Body)? else {
            let error = refused("invalid_request", "The access token is missing");
            return Err(refuse(&error, false, Reason::MissingCredential.into()));
        };
        if self.settings.hide_credentials {
            self.hide(place, exchange).await.map_err(AuthError::Body)?;
        }
        let invalid = || {
            let detail = "the token is unknown, has expired or is for another service";
            refuse(
                &invalid_token(),
                true,
                Refused::because(Reason::InvalidCredential, detail),
            )
        };
        let service = service(exchange);
        let token = match find_credential(exchange, TOKENS, ACCESS_TOKEN, &token).await? {
            Some(found) => Some(found),
            None => self.tokens.just_issued(&token).await,
        };
        let is_for_all = token
            .as_ref()
            .is_some_and(|token| reference(token.record(), "service").is_none());
        if is_for_all && !self.settings.global_credentials && service.is_some() {
            let reason = Refused::because(
                Reason::WrongAudience,
                "it is global, and global_credentials is off",
            );
            return Err(AuthError::refusal(self.global_token_refused(), reason));
        }
        let token = token
            .filter(|token| is_valid(&self.settings, token, service))
            .ok_or_else(invalid)?;
        let application = reference(token.record(), "credential").ok_or_else(invalid)?;
        let application = find_credential(exchange, APPLICATIONS, "id", &application.to_string()).await?;
        let application = application
            .filter(|found| binding::holds(token.record(), found))
            .ok_or_else(invalid)?;
        let consumer = exchange.lookup().consumer(application.consumer).await;
        let consumer = consumer.map_err(|error| PluginError::caused_by("consumer lookup failed", error))?;
        admit(exchange, &token, application, consumer.ok_or_else(invalid)?)?;
        Ok(())
    }

    /// Builds the 401 for a global token at an instance without `global_credentials`. Kong: the body gives this reason,
    /// but `WWW-Authenticate` has the generic error.
    fn global_token_refused(&self) -> Reply {
        let text =
            "The access token is global, but the current plugin is configured without 'global_credentials'";
        let usual = challenge(401, &invalid_token(), self.settings.realm.as_deref(), true);
        Reply {
            headers: usual.headers,
            ..Reply::json(401, &refused("invalid_token", text).members().into())
        }
    }

    /// Removes the token from the request to the service.
    async fn hide(&self, place: Place, exchange: &mut Exchange<'_>) -> Result<(), Unreadable> {
        match place {
            Place::Header => {
                self.hide_in_header(exchange);
                return Ok(());
            }
            Place::OtherScheme => return Ok(()),
            Place::Parameters => {}
        }
        hide_in_query(exchange);
        if let Some(form) = read_form(exchange).await?
            && form.field(ACCESS_TOKEN) != Field::Absent
        {
            exchange.request.body().replace(form.without(ACCESS_TOKEN));
        }
        Ok(())
    }

    /// Removes the header with the token, and a copy of the token from the query. The body is not searched for a copy,
    /// because the body of every request would have to be buffered.
    fn hide_in_header(&self, exchange: &mut Exchange<'_>) {
        let value = hidden_credentials::header(exchange, self.settings.header.as_str());
        let (token, _) = in_header(&value.unwrap_or_default());
        hidden_credentials::hide_header(exchange, &self.settings.header);
        let is_copy = |argument: query::Argument| {
            argument.name == ACCESS_TOKEN && argument.value.as_ref() == Some(&token)
        };
        if query::arguments(exchange.request.query()).any(is_copy) {
            hide_in_query(exchange);
        }
    }

    /// Hides the token of a request that another plugin has admitted, for example by its session.
    fn hide_unchecked(&self, exchange: &mut Exchange<'_>) {
        let value = exchange.request.header(self.settings.header.as_str());
        let is_token = value.is_some_and(|value| in_header(&value).1 == Place::Header);
        if is_token && !hidden_credentials::has_jwt(exchange) {
            hidden_credentials::hide_header(exchange, &self.settings.header);
        }
        hide_in_query(exchange);
    }
}

fn hide_in_query(exchange: &mut Exchange<'_>) {
    let mut arguments = Arguments::read(exchange.request.query().as_bytes());
    if arguments.has(ACCESS_TOKEN) {
        arguments.remove(ACCESS_TOKEN);
        exchange.request.set_query(arguments.write_query());
    }
}

fn invalid_token() -> OAuthError {
    refused("invalid_token", "The access token is invalid or has expired")
}

fn service(exchange: &Exchange<'_>) -> Option<Uuid> {
    exchange.info.service.map(|service| service.id)
}

/// Extracts the token from a header value. Kong: a value without a `Bearer` or `Token` prefix is used as the token in
/// full.
fn in_header(value: &[u8]) -> (String, Place) {
    let text = String::from_utf8_lossy(value);
    let words: Vec<_> = text.split_whitespace().collect();
    match words[..] {
        [scheme, token] if ["bearer", "token"].contains(&scheme.to_ascii_lowercase().as_str()) => {
            (token.to_owned(), Place::Header)
        }
        [_, _, ..] => (text.into_owned(), Place::OtherScheme),
        _ => (text.into_owned(), Place::Header),
    }
}

/// Finds the access token in the header, the query or the body. The body is read only if neither the header nor the
/// query has a token.
async fn read_token(
    settings: &Settings,
    exchange: &mut Exchange<'_>,
) -> Result<Option<(String, Place)>, Unreadable> {
    if let Some(value) = hidden_credentials::header(exchange, settings.header.as_str()) {
        return Ok(Some(in_header(&value)).filter(|(token, _)| !token.is_empty()));
    }
    let mut in_query =
        query::arguments(exchange.request.query()).filter(|argument| argument.name == ACCESS_TOKEN);
    let found = in_query.next().and_then(|argument| argument.value);
    drop(in_query);
    let found = match found {
        Some(token) => Some(token),
        None => match read_form(exchange).await?.map(|form| form.field(ACCESS_TOKEN)) {
            Some(Field::Text(token)) => Some(token),
            _ => None,
        },
    };
    Ok(found
        .filter(|token| !token.is_empty())
        .map(|token| (token, Place::Parameters)))
}

async fn read_form(exchange: &mut Exchange<'_>) -> Result<Option<FormBody>, Unreadable> {
    if matches!(exchange.request.method(), "GET" | "HEAD") {
        return Ok(None);
    }
    FormBody::of_request(exchange).await
}

fn admit(
    exchange: &mut Exchange<'_>,
    token: &Credential,
    application: Arc<Credential>,
    consumer: Arc<Consumer>,
) -> Result<(), PluginError> {
    let identifier = header_value(&application, "client_id")?;
    admit_consumer(exchange, consumer, application, Some(identifier));
    if let Some(grant) = token.grant() {
        exchange.shared.set(keys::ACCESS_TOKEN, grant);
    }
    let user = Subject::new("oauth2", token.text("authenticated_userid").unwrap_or_default());
    exchange.vouch_for(user.with_detail("scope", token.text("scope").unwrap_or_default()));
    for (name, field) in [(SCOPE, "scope"), (USER, "authenticated_userid")] {
        let value = text(token.record(), field).filter(|text| !text.is_empty());
        match value.and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok()) {
            Some(value) => exchange.request.set_header(name, value),
            None => exchange.request.remove_header(name),
        }
    }
    Ok(())
}

impl Handler for OAuth2Handler {
    fn secrets(&self) -> &[String] {
        &self.secrets
    }

    fn identity_headers(&self) -> &[HeaderName] {
        &self.identity_headers
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if let Some(endpoint) = Endpoint::of(exchange.request.raw_path()) {
            return AccessResult::later(self.respond(endpoint, exchange));
        }
        if is_satisfied(exchange, self.settings.anonymous.as_deref()) {
            if self.settings.hide_credentials {
                self.hide_unchecked(exchange);
            }
            return AccessResult::CONTINUE;
        }
        if self.admit_cached(exchange) {
            return AccessResult::CONTINUE;
        }
        AccessResult::later(self.run(exchange))
    }
}

#[cfg(test)]
mod tests;
