//! The credentials of a request as part of its cache key: those that plugins verified, and those that only the service
//! may verify, which are `Authorization`, cookies and the application's own keys. A response that does not allow sharing
//! is cached for exactly these credentials. Both the client's values and the forwarded values are included, because
//! plugins can hide, rename and add credentials.

use super::{forwarded::lists, key_parts::KeyParts};
use troop_plugin_api::{Exchange, Head, Request, is_same_field, keys};
use troop_schema::names_a_secret;
use troop_web::query;

const AUTHORIZATION: &str = "authorization";

/// Parts of a name that may identify a user, besides the names that are masked as secrets. The cache can afford this
/// wider guess, because a wrong one only costs hits.
const IDENTIFYING_WORDS: [&str; 7] = ["auth", "cookie", "jwt", "passw", "secret", "sess", "token"];
const IDENTIFYING_ENDINGS: [&str; 3] = ["key", "sid", "sig"];

/// Returns the key parts for `Authorization` and for the credentials that plugins have checked, which are empty if the
/// request has neither.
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

/// Adds the cookies and the headers that may hold a key of the application. They count for a known consumer too, because
/// one consumer can be an application with many users.
pub(super) fn add_application_headers(parts: &mut KeyParts, exchange: &Exchange<'_>) {
    let request = &exchange.request;
    let sent = identifying_headers(request.arrived());
    let is_edited = !request.edits().headers.is_empty();
    let forwarded = is_edited.then(|| identifying_headers(&request.edited()));
    let forwarded = forwarded.as_ref().unwrap_or(&sent);
    if sent.is_empty() && forwarded.is_empty() {
        return;
    }
    parts.add(&sent);
    if *forwarded != sent {
        parts.add(forwarded);
    }
    parts.end_list();
    // The service does not get the headers that `Connection` lists.
    request.each_header("connection", &mut |list| {
        let names = list.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
        names
            .filter(|name| may_identify(&String::from_utf8_lossy(name).to_ascii_lowercase()))
            .for_each(|name| parts.add(name));
    });
    parts.end_list();
}

/// Adds the query arguments that may hold a key of the application. Some services also split arguments at semicolons.
pub(super) fn add_application_arguments(parts: &mut KeyParts, exchange: &Exchange<'_>) {
    let request = &exchange.request;
    let sent = request.arrived().target().split_once('?').map(|(_, query)| query);
    for query in sent.into_iter().chain(request.edits().query.as_deref()) {
        let arguments = query.as_bytes().split(|byte| *byte == b'&');
        for argument in arguments {
            if argument.split(|byte| *byte == b';').any(is_identifying_argument) {
                parts.add(argument);
            }
        }
    }
}

/// Whether a plugin on this route reads a credential from this query argument. `argument` is the raw `name=value` text.
pub(super) fn is_secret_argument(exchange: &Exchange<'_>, argument: &[u8]) -> bool {
    let name = query::decode(query::split(argument).0);
    exchange
        .secrets
        .iter()
        .any(|secret_name| secret_name.as_bytes() == &*name)
}

fn add_authorization(parts: &mut KeyParts, request: &Request<'_>) {
    let sent = request.arrived();
    sent.each_of(AUTHORIZATION, &mut |value| parts.add(value));
    parts.end_list();
    if request.edits().headers.touches(AUTHORIZATION) {
        request.each_header(AUTHORIZATION, &mut |value| parts.add(value));
        parts.end_list();
    }
    // Whether `Connection` lists `Authorization` is part of the key, because the service then does not get that header.
    let mut is_listed = false;
    request.each_header("connection", &mut |list| is_listed |= lists(list, AUTHORIZATION));
    parts.add([u8::from(is_listed)]);
}

/// Adds the consumer and credential of every identity that a plugin has verified. A consumer can have many credentials,
/// and a route can require several at once.
fn add_checked(parts: &mut KeyParts, exchange: &Exchange<'_>) {
    for identity in exchange.caller().identities() {
        parts.add(&identity.consumer.id_text);
        let credential = identity.credential.as_ref();
        parts.add(
            credential
                .map(|stored| stored.id_text.as_bytes())
                .unwrap_or_default(),
        );
    }
    parts.end_list();
    // The JWT itself is added, because it may have come in a cookie, and cookies are usually not part of the key.
    if let Some(token) = exchange.shared.value(keys::AUTHENTICATED_JWT) {
        parts.add(token);
    }
    parts.end_list();
}

/// Adds the headers and query arguments from which the route's plugins read credentials. One stored credential can stand
/// for many tokens.
fn add_sent_secrets(parts: &mut KeyParts, exchange: &Exchange<'_>) {
    let sent = exchange.request.arrived();
    sent.each(&mut |name, value| {
        let is_named = |secret_name: &String| is_same_field(secret_name.as_bytes(), name.as_bytes());
        if exchange.secrets.iter().any(is_named) {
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
    parts.end_list();
}

/// Returns the encoded names and values of the headers that may identify a user.
fn identifying_headers(head: &dyn Head) -> Vec<u8> {
    let mut parts = KeyParts::default();
    head.each(&mut |name, value| {
        if !is_common(name) && may_identify(name) {
            parts.add(name);
            parts.add(value);
        }
    });
    parts.into_bytes()
}

fn is_identifying_argument(argument: &[u8]) -> bool {
    let name = query::decode(query::split(argument).0);
    may_identify(
        String::from_utf8_lossy(&name)
            .to_ascii_lowercase()
            .trim_end_matches("[]"),
    )
}

/// Whether a header or an argument with this name, in lower case, may tell the service who the user is.
fn may_identify(name: &str) -> bool {
    IDENTIFYING_WORDS.iter().any(|word| name.contains(word))
        || IDENTIFYING_ENDINGS.iter().any(|ending| name.ends_with(ending))
        || names_a_secret(name)
}

/// Whether this header is in most requests and holds no credential. The check spares each hit the search in these names.
fn is_common(name: &str) -> bool {
    matches!(
        name,
        "host" | "user-agent" | "connection" | "referer" | "origin" | "priority"
    ) || ["accept", "sec-", "if-"]
        .iter()
        .any(|start| name.starts_with(start))
}
