//! Finds the API key and its owner.
//! Each configured name is tried in turn: header, then query, then body. The first value found decides. With
//! `hide_credentials` the key is removed from the request.

use crate::authentication::{AuthError, admit_cached, admit_owner, find_credential, finish, is_satisfied};
use http::{HeaderName, HeaderValue, header::WWW_AUTHENTICATE};
use troop_plugin_api::{
    AccessResult, Action, CONSUMER_HEADERS, Exchange, Handler, Misconfigured, Phases, PluginError, Reply,
};
use troop_plugins_shared::{
    config::{Config, wrong},
    form::{Field, FormBody},
    header_names::hyphenated,
};
use troop_schema::Record;
use troop_web::{Arguments, query};

const CREDENTIALS: &str = "keyauth_credentials";

pub(super) struct KeyCheck {
    names: Vec<KeyName>,
    /// The same names, for [`Handler::secrets`].
    secrets: Vec<String>,
    in_header: bool,
    in_query: bool,
    in_body: bool,
    hide: bool,
    on_preflight: bool,
    anonymous: Option<String>,
    challenge: HeaderValue,
}

struct KeyName {
    /// As configured: names in queries and bodies are case-sensitive.
    text: String,
    header: HeaderName,
    /// Counts if the request has no `header`.
    hyphenated: Option<HeaderName>,
}

impl KeyCheck {
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        let config = Config(config);
        let names = config.strings("key_names")?;
        let challenge = match config.text("realm") {
            Some(realm) => format!("Key realm=\"{realm}\""),
            None => "Key".to_owned(),
        };
        let other_spellings = names
            .iter()
            .filter_map(|name| Some(hyphenated(name)?.to_string()));
        Ok(KeyCheck {
            secrets: names.iter().cloned().chain(other_spellings).collect(),
            names: names.into_iter().map(KeyName::new).collect::<Result<_, _>>()?,
            in_header: config.flag("key_in_header")?,
            in_query: config.flag("key_in_query")?,
            in_body: config.flag("key_in_body")?,
            hide: config.flag("hide_credentials")?,
            on_preflight: config.flag("run_on_preflight")?,
            anonymous: config.text("anonymous").map(str::to_owned),
            challenge: HeaderValue::try_from(challenge)
                .map_err(|_| wrong("realm", "not a valid header value"))?,
        })
    }

    /// Whether the first configured name has a key that is cached. Everything else is left to
    /// [`run`](Self::run).
    fn admit_cached(&self, exchange: &mut Exchange<'_>) -> bool {
        let (Some(name), false) = (self.names.first(), self.in_body || self.hide) else {
            return false;
        };
        let (lookup, mut values, mut credential) = (exchange.lookup(), 0, None);
        let mut look_up = |key: &str| credential = lookup.credential(CREDENTIALS, "key", key).cached();
        if self.in_header {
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
            && self.in_query
            && let Field::Text(key) = in_query(exchange.request.query(), &name.text)
        {
            look_up(&key);
        }
        values <= 1 && credential.is_some_and(|credential| admit_cached(exchange, credential, None))
    }

    async fn run(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let outcome = self.authenticate(exchange).await;
        finish(exchange, outcome, self.anonymous.as_deref()).await
    }

    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        let key = self.take_key(exchange).await?;
        let Some(credential) = find_credential(exchange, CREDENTIALS, "key", &key).await? else {
            return Err(self.refused("Unauthorized"));
        };
        let identifier = credential.id_text.clone();
        if admit_owner(exchange, credential, identifier).await? {
            Ok(())
        } else {
            Err(self.refused("Unauthorized"))
        }
    }

    fn refused(&self, message: &'static str) -> AuthError {
        let reply = Reply::error(401, message);
        reply.with_header(WWW_AUTHENTICATE, self.challenge.clone()).into()
    }

    /// The key in the request. It is removed if configured.
    async fn take_key(&self, exchange: &mut Exchange<'_>) -> Result<String, AuthError> {
        let form = if self.in_body {
            // Kong: a body that cannot be parsed has no key, and the request is refused with that message.
            FormBody::of_request(exchange).await
        } else {
            None
        };
        for name in &self.names {
            match self.find_key(name, exchange, form.as_ref()) {
                Field::Absent => {}
                Field::Several => return Err(self.refused("Duplicate API key found")),
                Field::Text(key) => {
                    if self.hide {
                        self.hide(name, exchange, form);
                    }
                    return if key.is_empty() {
                        Err(self.refused(NO_KEY))
                    } else {
                        Ok(key)
                    };
                }
            }
        }
        Err(self.refused(NO_KEY))
    }

    fn find_key(&self, name: &KeyName, exchange: &Exchange<'_>, form: Option<&FormBody>) -> Field {
        let mut found = Field::Absent;
        if self.in_header {
            exchange
                .request
                .each_header(name.header_in(exchange), &mut |value| {
                    found = match found {
                        Field::Absent => Field::Text(String::from_utf8_lossy(value).into_owned()),
                        _ => Field::Several,
                    };
                });
        }
        if found == Field::Absent && self.in_query {
            found = in_query(exchange.request.query(), &name.text);
        }
        match (found, form) {
            (Field::Absent, Some(form)) => form.field(&name.text),
            (found, _) => found,
        }
    }

    /// Removes the key from header, query and body.
    fn hide(&self, name: &KeyName, exchange: &mut Exchange<'_>, form: Option<FormBody>) {
        exchange.request.remove_header(name.header.clone());
        if let Some(hyphenated) = &name.hyphenated {
            exchange.request.remove_header(hyphenated);
        }
        let query = exchange.request.query();
        if in_query(query, &name.text) != Field::Absent {
            let mut arguments = Arguments::read(query.as_bytes());
            arguments.remove(&name.text);
            exchange
                .request
                .set_query(without_needless_escapes(&arguments.write_query()));
        }
        if let Some(form) = form
            && form.field(&name.text) != Field::Absent
        {
            exchange.request.body().replace(form.without(&name.text));
        }
    }
}

const NO_KEY: &str = "No API key found in request";

impl KeyName {
    fn new(text: String) -> Result<Self, Misconfigured> {
        let header =
            HeaderName::try_from(text.as_str()).map_err(|_| wrong("key_names", "not a header name"))?;
        Ok(KeyName {
            hyphenated: hyphenated(&text),
            text,
            header,
        })
    }

    #[inline]
    fn header_in(&self, exchange: &Exchange<'_>) -> &str {
        match &self.hyphenated {
            Some(other) if !exchange.request.has_header(self.header.as_str()) => other.as_str(),
            _ => self.header.as_str(),
        }
    }
}

/// Kong: it writes the query anew, which decodes letters, digits and `-._`. Other bytes stay as the client wrote them.
fn without_needless_escapes(query: &str) -> String {
    let mut pieces = query.split('%');
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let digits = piece
            .get(..2)
            .filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        // After a `%` without its digits, a decoded one would make a new escape.
        let is_safe = !plain.bytes().rev().take(2).any(|before| before == b'%');
        match byte.filter(|byte| is_safe && (byte.is_ascii_alphanumeric() || b"-._".contains(byte))) {
            Some(byte) => plain.extend([char::from(byte)].into_iter().chain(piece[2..].chars())),
            None => plain.extend(['%'].into_iter().chain(piece.chars())),
        }
    }
    plain
}

/// Kong: a bare name in the query is neither a key nor a duplicate.
fn in_query(query: &str, name: &str) -> Field {
    let mut values = query::arguments(query).filter(|a| a.name == name);
    match (values.next(), values.next()) {
        (Some(only), None) => only.value.map_or(Field::Absent, Field::Text),
        (None, _) => Field::Absent,
        (Some(_), Some(_)) => Field::Several,
    }
}

impl Handler for KeyCheck {
    fn secrets(&self) -> &[String] {
        &self.secrets
    }

    fn identity_headers(&self) -> &[HeaderName] {
        &CONSUMER_HEADERS
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let preflight = exchange.request.method() == "OPTIONS";
        if (preflight && !self.on_preflight) || is_satisfied(exchange, self.anonymous.as_deref()) {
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
