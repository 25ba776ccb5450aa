//! Finds the API key and its owner.
//! Each configured name is tried in turn: header, then query, then body. A bearer token comes last. The first value
//! found decides. With `hide_credentials` the key is removed from every place in which the plugin looks for it.

use crate::{
    authentication::{AuthError, admit_cached, admit_owner, find_credential},
    credential_check::{CredentialCheck, refused},
    hidden_credentials::{self, has_jwt, hide_header},
};
use http::{
    HeaderName,
    header::{AUTHORIZATION, InvalidHeaderName},
};
use serde::Deserialize;
use troop_plugin_api::{AccessResult, Action, Exchange, Reason, Refused, keys};
use troop_plugins_shared::{
    body::Unreadable,
    form::{Field, FormBody},
    header_names::hyphenated,
    stop,
};
use troop_web::{Arguments, query};

const CREDENTIALS: &str = "keyauth_credentials";

#[derive(Deserialize)]
pub(super) struct KeyCheck {
    key_names: Vec<KeyName>,
    key_in_header: bool,
    key_in_query: bool,
    key_in_body: bool,
    key_in_bearer: Option<bool>,
    hide_credentials: bool,
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
struct KeyName {
    /// The name exactly as configured, because names in queries and bodies are case-sensitive.
    text: String,
    header: HeaderName,
    /// The header name spelled with hyphens instead of underscores. It is used if the request does not have `header`.
    hyphenated: Option<HeaderName>,
}

impl CredentialCheck for KeyCheck {
    fn scheme(&self) -> Option<&str> {
        Some("Key")
    }

    fn secrets(&self) -> Vec<String> {
        let names = self.key_names.iter().map(|name| name.text.clone());
        let other_spellings = self.key_names.iter().filter_map(|name| name.hyphenated.as_ref());
        let bearer = (self.key_in_bearer == Some(true)).then(|| "authorization".to_owned());
        names
            .chain(other_spellings.map(HeaderName::to_string))
            .chain(bearer)
            .collect()
    }

    /// The fast path: admits the client if it sent a key under the first configured name, and that key's credential is
    /// cached.
    fn admit_cached(&self, exchange: &mut Exchange<'_>) -> bool {
        let (Some(name), false) = (self.key_names.first(), self.key_in_body) else {
            return false;
        };
        let (lookup, mut values, mut credential) = (exchange.lookup(), 0, None);
        let mut look_up = |key: &str| credential = lookup.credential(CREDENTIALS, "key", key).cached();
        if self.key_in_header {
            exchange
                .request
                .each_header(name.header_in(exchange), &mut |value| {
                    values += 1;
                    if let (1, Ok(key)) = (values, std::str::from_utf8(value)) {
                        look_up(key);
                    }
                });
        }
        if values == 0
            && self.key_in_query
            && let Field::Text(key) = in_query(exchange.request.query(), &name.text)
        {
            look_up(&key);
        }
        let Some(credential) = credential.filter(|_| values <= 1) else {
            return false;
        };
        if self.hide_credentials && self.may_have_copy(exchange) {
            return false;
        }
        let is_admitted = admit_cached(exchange, credential, None);
        if is_admitted && self.hide_credentials {
            name.hide(exchange);
        }
        is_admitted
    }

    fn hide_unchecked<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if !self.hide_credentials {
            return AccessResult::CONTINUE;
        }
        AccessResult::later(async move {
            let form = match self.read_form(exchange).await {
                Ok(form) => form,
                Err(reason) => return stop::finish(Err(reason.into()), exchange),
            };
            // The request is admitted already, so it does not matter whether it has a key.
            _ = self.take_key(exchange, form);
            Ok(Action::Continue)
        })
    }

    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        let form = self.read_form(exchange).await.map_err(AuthError::Body)?;
        let key = self.take_key(exchange, form)?;
        let Some(credential) = find_credential(exchange, CREDENTIALS, "key", &key).await? else {
            let Some(consumer) = exchange.lookup().owner_of_expired(CREDENTIALS, "key", &key) else {
                return Err(refused("Unauthorized", Reason::InvalidCredential));
            };
            exchange.shared.set(keys::REFUSED_CONSUMER, consumer);
            return Err(refused("Unauthorized", Reason::Expired));
        };
        let identifier = credential.id_text.clone();
        if admit_owner(exchange, credential, identifier).await? {
            Ok(())
        } else {
            Err(refused("Unauthorized", Reason::UnknownConsumer))
        }
    }
}

impl KeyCheck {
    /// Kong: a body that cannot be parsed is treated as having no key, so the client gets the "No API key found" message.
    async fn read_form(&self, exchange: &mut Exchange<'_>) -> Result<Option<FormBody>, Unreadable> {
        if self.key_in_body {
            FormBody::of_request(exchange).await
        } else {
            Ok(None)
        }
    }

    /// Returns the API key of the request, and removes it from the request if `hide_credentials` is set.
    fn take_key(&self, exchange: &mut Exchange<'_>, form: Option<FormBody>) -> Result<String, AuthError> {
        let found = self.key_names.iter().find_map(|name| {
            let key = self.find_key(name, exchange, form.as_ref());
            (key != Field::Absent).then_some((name, key))
        });
        let (name, key) = match found {
            Some((name, key)) => (Some(name), key),
            None => (None, self.find_bearer(exchange)),
        };
        if self.hide_credentials && key != Field::Absent {
            // Also a request with several keys may reach the service, as that of the anonymous consumer.
            self.hide(name, &key, exchange, form);
        }
        match key {
            Field::Text(key) if !key.is_empty() => Ok(key),
            Field::Several => Err(several_keys()),
            Field::Text(_) | Field::Absent => Err(no_key()),
        }
    }

    fn find_bearer(&self, exchange: &Exchange<'_>) -> Field {
        if self.key_in_bearer != Some(true) {
            return Field::Absent;
        }
        if in_header(exchange, "authorization") == Field::Several {
            return Field::Several;
        }
        let header = hidden_credentials::header(exchange, "authorization").unwrap_or_default();
        let header = String::from_utf8_lossy(&header);
        bearer_token(&header).map_or(Field::Absent, |key| Field::Text(key.to_owned()))
    }

    /// Whether the key under the first name may also be somewhere else in the head of the request.
    fn may_have_copy(&self, exchange: &Exchange<'_>) -> bool {
        let is_sent = |name: &KeyName| self.find_key(name, exchange, None) != Field::Absent;
        self.key_names.iter().skip(1).any(is_sent)
            || (self.key_in_bearer == Some(true) && exchange.request.has_header("authorization"))
    }

    fn find_key(&self, name: &KeyName, exchange: &Exchange<'_>, form: Option<&FormBody>) -> Field {
        let mut found = match self.key_in_header {
            true => in_header(exchange, name.header_in(exchange)),
            false => Field::Absent,
        };
        if found == Field::Absent && self.key_in_query {
            found = in_query(exchange.request.query(), &name.text);
        }
        match (found, form) {
            (Field::Absent, Some(form)) => form.field(&name.text),
            (found, _) => found,
        }
    }

    /// Removes all that was sent under the name `used`, and any copy of `key` under another name or as a bearer token.
    fn hide(
        &self,
        used: Option<&KeyName>,
        key: &Field,
        exchange: &mut Exchange<'_>,
        mut form: Option<FormBody>,
    ) {
        if self.find_bearer(exchange) == *key && !has_jwt(exchange) {
            hide_header(exchange, &AUTHORIZATION);
        }
        for name in &self.key_names {
            let in_body = form.as_ref().map_or(Field::Absent, |form| form.field(&name.text));
            let has_key = used.is_some_and(|used| used.text == name.text)
                || in_header(exchange, name.header_in(exchange)) == *key
                || in_query(exchange.request.query(), &name.text) == *key
                || in_body == *key;
            if !has_key {
                continue;
            }
            // Later authentication plugins may still need the header, for example if its name is `Authorization`.
            hide_header(exchange, &name.header);
            name.hide(exchange);
            if let Some(sent) = form.take_if(|_| in_body != Field::Absent) {
                let body = sent.without(&name.text);
                let content_type = exchange.request.header("content-type").unwrap_or_default();
                form = FormBody::read(&String::from_utf8_lossy(&content_type), &body);
                exchange.request.body().replace(body);
            }
        }
    }
}

fn several_keys() -> AuthError {
    let reason = Refused::because(Reason::MalformedCredential, "the request has several keys");
    refused("Duplicate API key found", reason)
}

fn no_key() -> AuthError {
    refused("No API key found in request", Reason::MissingCredential)
}

impl TryFrom<String> for KeyName {
    type Error = InvalidHeaderName;

    fn try_from(text: String) -> Result<Self, InvalidHeaderName> {
        Ok(KeyName {
            header: text.parse()?,
            hyphenated: hyphenated(&text),
            text,
        })
    }
}

impl KeyName {
    #[inline]
    fn header_in(&self, exchange: &Exchange<'_>) -> &str {
        match &self.hyphenated {
            Some(other) if !exchange.request.has_header(self.header.as_str()) => other.as_str(),
            _ => self.header.as_str(),
        }
    }

    /// Removes the header and the query argument with this name.
    fn hide(&self, exchange: &mut Exchange<'_>) {
        exchange.request.remove_header(&self.header);
        if let Some(hyphenated) = &self.hyphenated {
            exchange.request.remove_header(hyphenated);
        }
        let query = exchange.request.query();
        if !query.is_empty() && in_query(query, &self.text) != Field::Absent {
            let mut arguments = Arguments::read(query.as_bytes());
            arguments.remove(&self.text);
            exchange
                .request
                .set_query(without_needless_escapes(&arguments.write_query()));
        }
    }
}

/// Decodes percent-escapes of letters, digits and `-._`, and leaves other bytes as the client wrote them. Kong: it
/// re-encodes the query when it removes the key, which has the same effect.
fn without_needless_escapes(query: &str) -> String {
    let mut pieces = query.split('%');
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let digits = piece
            .get(..2)
            .filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        // Do not decode directly after an incomplete escape, because the decoded character could complete it and form a
        // new escape.
        let is_safe = !plain.bytes().rev().take(2).any(|before| before == b'%');
        match byte.filter(|byte| is_safe && (byte.is_ascii_alphanumeric() || b"-._".contains(byte))) {
            Some(byte) => plain.extend([char::from(byte)].into_iter().chain(piece[2..].chars())),
            None => plain.extend(['%'].into_iter().chain(piece.chars())),
        }
    }
    plain
}

fn in_header(exchange: &Exchange<'_>, name: &str) -> Field {
    let mut found = Field::Absent;
    exchange.request.each_header(name, &mut |value| {
        found = match found {
            Field::Absent => Field::Text(String::from_utf8_lossy(value).into_owned()),
            _ => Field::Several,
        };
    });
    found
}

fn bearer_token(header: &str) -> Option<&str> {
    let (scheme, token) = header.trim().split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some(token.trim_start())
}

/// Looks for the key in a query. Kong: an argument without a value counts neither as a key nor as a duplicate.
fn in_query(query: &str, name: &str) -> Field {
    let mut values = query::arguments(query).filter(|a| a.name == name);
    match (values.next(), values.next()) {
        (Some(only), None) => only.value.map_or(Field::Absent, Field::Text),
        (None, _) => Field::Absent,
        (Some(_), Some(_)) => Field::Several,
    }
}

#[cfg(test)]
mod tests;
