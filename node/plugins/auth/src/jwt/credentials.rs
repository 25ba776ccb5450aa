//! Finds tokens in query arguments, cookies and headers.
//! The same token in several places counts once. Two different tokens are an error.

use http::HeaderName;
use std::borrow::Cow;
use troop_plugin_api::{Misconfigured, Request};
use troop_plugins_shared::{
    config::{Config, wrong},
    header_names::hyphenated,
};
use troop_web::{cookie, query};

pub(super) struct TokenSources {
    arguments: Vec<String>,
    cookies: Vec<String>,
    headers: Vec<HeaderName>,
}

impl TokenSources {
    pub fn configure(config: &Config<'_>) -> Result<Self, Misconfigured> {
        let headers = config.optional_strings("header_names")?.unwrap_or_default();
        let other_spellings = headers.iter().filter_map(|name| hyphenated(name));
        let headers = headers
            .iter()
            .map(|name| HeaderName::try_from(name.as_str()))
            .chain(other_spellings.map(Ok));
        Ok(TokenSources {
            arguments: config.optional_strings("uri_param_names")?.unwrap_or_default(),
            cookies: config.optional_strings("cookie_names")?.unwrap_or_default(),
            headers: headers
                .collect::<Result<_, _>>()
                .map_err(|_| wrong("header_names", "not a header name"))?,
        })
    }

    /// Those of the query arguments and headers.
    pub fn names(&self) -> Vec<String> {
        let headers = self.headers.iter().map(HeaderName::to_string);
        self.arguments.iter().cloned().chain(headers).collect()
    }

    /// The token in the request.
    pub fn find<'r>(&self, request: &'r Request<'_>) -> Found<'r> {
        let mut found = Found::None;
        if !self.arguments.is_empty() {
            for (name, value) in query::pairs(request.query().as_bytes()) {
                let Some(value) = value else { continue };
                let name = query::decode_lossy(name);
                if self.arguments.iter().any(|own| *own == name) {
                    found.add(query::decode_lossy(value));
                }
            }
        }
        if !self.cookies.is_empty() {
            request.each_header("cookie", &mut |line| {
                cookie::pairs_lossy(line)
                    .filter(|(name, _)| self.cookies.iter().any(|own| own == name))
                    .for_each(|(_, value)| found.add(Cow::Owned(value.into_owned())));
            });
        }
        for name in &self.headers {
            if let Some(token) = request.first_header(name.as_str()).and_then(bearer) {
                found.add(Cow::Borrowed(token));
            }
        }
        found
    }
}

pub(super) enum Found<'r> {
    None,
    One(Cow<'r, str>),
    /// They differ.
    Several,
}

impl<'r> Found<'r> {
    fn add(&mut self, token: Cow<'r, str>) {
        match self {
            _ if token.is_empty() => {}
            Found::None => *self = Found::One(token),
            Found::One(first) if *first == token => {}
            Found::One(_) | Found::Several => *self = Found::Several,
        }
    }
}

/// Kong: the scheme may begin with a lower-case letter.
fn bearer(value: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(value).ok()?.trim();
    let rest = text
        .strip_prefix("Bearer")
        .or_else(|| text.strip_prefix("bearer"))?;
    let token = rest.trim_start();
    (token.len() < rest.len()).then_some(token)
}
