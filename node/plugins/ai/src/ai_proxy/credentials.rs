//! Keeps a client's credentials from the provider, which is a third party.
//! A header is one if a plugin of the route reads credentials there, or if its name says so. What plugins have set is
//! the operator's will and passes, but for the client's cookies and tokens. With `allow_override`, the client's key for
//! the provider passes.

use crate::model::Model;
use http::{HeaderName, header::AUTHORIZATION};
use std::borrow::Cow;
use troop_plugin_api::{Edits, Exchange, is_same_field};
use troop_web::query::{arguments, decode_lossy, split};

/// Parts of the names of headers with credentials, also those that scripts or proxies in front of the gateway read.
/// `Referer` has the query of a page, and keys may be there.
const WORDS: [&str; 18] = [
    "assertion",
    "auth",
    "bearer",
    "cookie",
    "credential",
    "dpop",
    "jwt",
    "key",
    "oidc",
    "passw",
    "referer",
    "secret",
    "session",
    "signature",
    "ticket",
    "token",
    "userinfo",
    "x-ms-client-principal",
];

/// They have one of the words, and are no credentials.
const HARMLESS: [&str; 2] = ["idempotency-key", "x-idempotency-key"];

/// Where `key-auth` and `oauth2` find credentials in a body, also if a route has neither.
const MEMBERS: [&str; 2] = ["apikey", "access_token"];

/// Removes the headers that the provider must not get.
pub(super) fn remove_headers(exchange: &mut Exchange<'_>, model: &Model) {
    // The gateway's key is none for the provider, also with `allow_override`.
    let authorization = exchange.request.header("authorization").unwrap_or_default();
    let authorization = String::from_utf8_lossy(&authorization);
    if authorization
        .split_once(' ')
        .is_some_and(|(_, token)| is_key(token.trim(), exchange))
    {
        exchange.request.remove_header(AUTHORIZATION);
    }
    let is_withheld = |name: &str| {
        let says_so = WORDS.iter().any(|word| name.contains(word)) && !HARMLESS.contains(&name);
        (says_so || is_declared(name, exchange)) && !is_clients_key(name, model)
    };
    let (request, mut edits) = (&exchange.request, Edits::new());
    request.each(&mut |name, _| {
        let name = HeaderName::try_from(name).ok();
        if let Some(name) = name.filter(|name| is_withheld(name.as_str())) {
            edits.remove(name);
        }
    });
    for (name, value) in request.edits().headers.clone().into_headers() {
        // Authentication plugins write the client's cookies and tokens anew, and `append` repeats its values.
        let mut is_clients = name == "cookie" || is_declared(name.as_str(), exchange);
        let mut compare = |sent: &[u8]| is_clients |= sent == value.as_bytes();
        request.arrived().each_of(name.as_str(), &mut compare);
        if is_withheld(name.as_str()) && !is_clients {
            edits.add(name, value);
        }
    }
    exchange.request.change_headers(edits);
}

/// Whether a plugin reads or writes the client's credentials under this name.
fn is_declared(name: &str, exchange: &Exchange<'_>) -> bool {
    let mut names = exchange.secrets.iter().chain(exchange.shared.hidden());
    names.any(|own| is_same_field(own.as_bytes(), name.as_bytes()))
}

/// Whether `allow_override` lets clients send a key in this header: the configured one, or else the provider's.
fn is_clients_key(name: &str, model: &Model) -> bool {
    let auth = &model.auth;
    auth.keeps_clients_key
        && match (&auth.header, &*model.provider) {
            (Some((own, _)), _) => own == name,
            (None, _) if auth.query.is_some() || auth.body.is_some() => false,
            (None, "anthropic") => matches!(name, "authorization" | "x-api-key"),
            (None, "azure") => matches!(name, "authorization" | "api-key"),
            (None, "gemini") => matches!(name, "authorization" | "x-goog-api-key"),
            (None, _) => name == "authorization",
        }
}

/// The model with the key in the client's query, if `allow_override` lets it have one there.
pub(super) fn with_key_in_query<'a>(mut model: Cow<'a, Model>, query: &str) -> Cow<'a, Model> {
    let configured = model.auth.query.as_ref().filter(|_| model.auth.keeps_clients_key);
    let sent = configured.and_then(|(name, _)| arguments(query).find(|argument| argument.name == *name));
    if let Some(key) = sent.and_then(|sent| Some((sent.name, sent.value?))) {
        model.to_mut().auth.query = Some(key);
    }
    model
}

/// The arguments of the client's query that the provider may get, as they were written.
pub(super) fn harmless_query(exchange: &Exchange<'_>, model: &Model) -> String {
    /// Such as `pageToken` and `max_tokens`.
    const HARMLESS_WORDS: [&str; 4] = ["continuation", "next", "page", "tokens"];
    let is_withheld = |argument: &str| {
        let (name, value) = split(argument.as_bytes());
        let name = decode_lossy(name);
        let lower = name.to_ascii_lowercase();
        let has = |words: &[&str]| words.iter().any(|word| lower.contains(word));
        // With `allow_override`, the model has the client's value already.
        let is_providers = model.auth.query.as_ref().is_some_and(|(own, _)| *own == name);
        is_providers
            || (has(&WORDS) && !has(&HARMLESS_WORDS))
            || is_declared(&name, exchange)
            || value.is_some_and(|value| is_key(&decode_lossy(value), exchange))
    };
    let arguments = exchange.request.query().split('&');
    let kept = arguments.filter(|argument| !argument.is_empty() && !is_withheld(argument));
    kept.collect::<Vec<_>>().join("&")
}

/// Whether it is the key with which the client was authenticated.
fn is_key(value: &str, exchange: &Exchange<'_>) -> bool {
    let credential = exchange
        .identity()
        .and_then(|identity| identity.credential.as_ref());
    credential.and_then(|credential| credential.text("key")) == Some(value)
}

/// Whether a member of a request body is a credential for the gateway. `text` is its value.
pub(super) fn is_in_member(name: &str, text: Option<&str>, exchange: &Exchange<'_>, model: &Model) -> bool {
    let is_providers = model.auth.body.as_ref().is_some_and(|(own, _)| own == name);
    // The `key` of a JWT credential is no secret, and may be the name of a user.
    if is_providers || matches!(name, "model" | "prompt" | "user") {
        return false;
    }
    MEMBERS.contains(&name)
        || exchange.secrets.iter().any(|own| own == name)
        || text.is_some_and(|text| is_key(text, exchange))
}
