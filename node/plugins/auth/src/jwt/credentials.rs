//! Finds tokens in query arguments, cookies and headers.
//! The same token in several places counts once. Two different tokens are an error.

use http::HeaderName;
use serde::{Deserialize, Deserializer, de::Error as _};
use std::borrow::Cow;
use troop_plugin_api::Request;
use troop_plugins_shared::header_names::hyphenated;
use troop_web::{cookie, query};

#[derive(Deserialize)]
pub(super) struct TokenSources {
    uri_param_names: Vec<String>,
    cookie_names: Vec<String>,
    #[serde(deserialize_with = "with_other_spellings")]
    header_names: Vec<HeaderName>,
}

fn with_other_spellings<'de, D: Deserializer<'de>>(field: D) -> Result<Vec<HeaderName>, D::Error> {
    let names = Vec::<String>::deserialize(field)?;
    let other_spellings = names.iter().filter_map(|name| hyphenated(name));
    let headers = names
        .iter()
        .map(|name| name.parse::<HeaderName>().map_err(D::Error::custom));
    headers.chain(other_spellings.map(Ok)).collect()
}

impl TokenSources {
    /// Returns the names of the query arguments and headers that may hold a token.
    pub fn names(&self) -> Vec<String> {
        let headers = self.header_names.iter().map(HeaderName::to_string);
        let cookie = (!self.cookie_names.is_empty()).then(|| "cookie".to_owned());
        self.uri_param_names
            .iter()
            .cloned()
            .chain(headers)
            .chain(cookie)
            .collect()
    }

    /// Searches the configured query arguments, cookies and headers of the request for a token.
    pub fn find<'r>(&self, request: &'r Request<'_>) -> Found<'r> {
        let mut found = Found::None;
        if !self.uri_param_names.is_empty() {
            for (name, value) in query::pairs(request.query().as_bytes()) {
                let Some(value) = value else { continue };
                let name = query::decode_lossy(name);
                if self.uri_param_names.iter().any(|configured| *configured == name) {
                    found.add(query::decode_lossy(value));
                }
            }
        }
        if !self.cookie_names.is_empty() {
            request.each_header("cookie", &mut |line| {
                cookie::pairs_lossy(line)
                    .filter(|(name, _)| self.cookie_names.iter().any(|configured| configured == name))
                    .for_each(|(_, value)| found.add(Cow::Owned(value.into_owned())));
            });
        }
        for name in &self.header_names {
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
    /// The request has two or more different tokens.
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

/// Extracts the token from a `Bearer` header value. Kong: the scheme may begin with a lower-case letter.
fn bearer(value: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(value).ok()?.trim();
    let rest = text
        .strip_prefix("Bearer")
        .or_else(|| text.strip_prefix("bearer"))?;
    let token = rest.trim_start();
    (token.len() < rest.len()).then_some(token)
}
