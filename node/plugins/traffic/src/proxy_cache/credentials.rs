//! The credentials of a request: those that plugins checked, and `Authorization`, which only the service may check.
//! A response that is not `public` is stored for exactly these. They count as the client sent them, because plugins
//! hide and rename them, and as the service gets them, because plugins add them.

use super::{forwarded::lists, key_parts::KeyParts};
use troop_plugin_api::{Caller, Exchange, Request, is_same_field, keys};
use troop_schema::names_a_secret;
use troop_web::query;

const AUTHORIZATION: &str = "authorization";

/// Empty if the request has no credential.
pub(super) fn of(exchange: &Exchange<'_>) -> KeyParts {
    let (mut parts, request) = (KeyParts::default(), &exchange.request);
    if request.has_header(AUTHORIZATION) || request.arrived().first(AUTHORIZATION).is_some() {
        parts = KeyParts::with_room();
        add_authorization(&mut parts, request);
    }
    let caller = exchange.caller();
    if caller.identities().next().is_some() || caller.subjects().next().is_some() {
        add_checked(&mut parts, exchange);
        add_sent_secrets(&mut parts, exchange);
    }
    parts
}

/// Whether a query argument, as written, is one from which a plugin of the route takes a credential.
pub(super) fn is_secret_argument(exchange: &Exchange<'_>, argument: &[u8]) -> bool {
    let name = query::decode(query::split(argument).0);
    exchange.secrets.iter().any(|own| own.as_bytes() == &*name)
}

fn add_authorization(parts: &mut KeyParts, request: &Request<'_>) {
    let sent = request.arrived();
    sent.each_of(AUTHORIZATION, &mut |value| parts.add(value));
    parts.end_list();
    if request.edits().headers.touches(AUTHORIZATION) {
        request.each_header(AUTHORIZATION, &mut |value| parts.add(value));
        parts.end_list();
    }
    // The service does not get a header that `Connection` lists.
    let mut is_listed = false;
    request.each_header("connection", &mut |list| is_listed |= lists(list, AUTHORIZATION));
    parts.add([u8::from(is_listed)]);
}

/// A consumer can have many credentials, and a route can demand several at once.
fn add_checked(parts: &mut KeyParts, exchange: &Exchange<'_>) {
    for identity in exchange.caller().identities() {
        parts.add(&identity.consumer.id_text);
        let credential = identity.credential.as_ref();
        parts.add(credential.map(|own| own.id_text.as_bytes()).unwrap_or_default());
    }
    parts.end_list();
    // It may have come in a cookie, of which nothing else counts.
    if let Some(token) = exchange.shared.value(keys::AUTHENTICATED_JWT) {
        parts.add(token);
    }
    parts.end_list();
}

/// One entity can stand for many tokens, and scripts and authorizers do not say which header they have checked.
fn add_sent_secrets(parts: &mut KeyParts, exchange: &Exchange<'_>) {
    let (sent, caller) = (exchange.request.arrived(), exchange.caller());
    // Other cookies change too often to be part of every key.
    let needs_cookies = has_unnamed_user(caller);
    let has_subject = caller.subjects().next().is_some();
    sent.each(&mut |name, value| {
        let is_named = |own: &String| is_same_field(own.as_bytes(), name.as_bytes());
        if exchange.secrets.iter().any(is_named)
            || (needs_cookies && name == "cookie")
            || ((has_subject || needs_cookies) && names_a_secret(name))
        {
            parts.add(name);
            parts.add(value);
        }
    });
    parts.end_list();
    if let Some((_, query)) = sent.target().split_once('?') {
        let arguments = query.as_bytes().split(|byte| *byte == b'&');
        for argument in arguments.filter(|argument| is_secret_argument(exchange, argument)) {
            parts.add(argument);
        }
    }
}

/// Whether a plugin has checked something, and has not said whose it is.
fn has_unnamed_user(caller: Caller<'_>) -> bool {
    let mut credentials = caller.identities().filter_map(|own| own.credential.as_ref());
    credentials.any(|own| own.id_text.is_empty()) || caller.subjects().any(|own| own.name().is_none())
}
