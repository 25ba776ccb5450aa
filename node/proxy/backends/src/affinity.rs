//! Computes the hash key of a request for consistent hashing.
//!
//! The operator chooses which part of the request is hashed, and a fallback for requests that lack it. A client without
//! the configured cookie gets one in the response.

use http::{HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use std::{borrow::Cow, sync::Arc};
use troop_balancer::hash_key;
use troop_entities::HashingRecord;
use troop_http::{ClientRequest, HeaderOverlay};
use troop_plugin_api::{Identity, UriCapture, hash_value::HashValue, is_credential};
use troop_stdx::ClientAddr;
use troop_web::{
    cookie,
    query::{decode_lossy, pairs},
};
use uuid::Uuid;

/// An upstream's primary and fallback sources for the hash key (`hash_on` and `hash_fallback`).
#[derive(Debug, PartialEq, Eq)]
pub struct Affinity {
    first: HashSource,
    second: HashSource,
}

#[derive(Debug, PartialEq, Eq)]
enum HashSource {
    Nothing,
    Consumer,
    Ip,
    Header(HeaderName),
    Cookie { name: String, path: String },
    Path,
    QueryArg(String),
    UriCapture(String),
}

/// The parts of a request that can be hashed.
#[derive(Clone, Copy)]
pub struct HashInputs<'a> {
    pub of_scripts: Option<&'a HashValue>,
    pub identity: Option<&'a Identity>,
    pub address: ClientAddr,
    /// The request headers as they are sent to the upstream.
    pub headers: HeaderOverlay<'a>,
    /// The request as it arrived, with the names in which the route's plugins expect credentials. Those plugins may have
    /// removed a credential or a cookie on which the upstream hashes.
    pub arrived: Option<(&'a ClientRequest, &'a Arc<Vec<String>>)>,
    /// The normalized request path.
    pub path: &'a str,
    /// The query string, without the leading question mark.
    pub query: &'a str,
    /// The capture groups of the route's path.
    pub captures: &'a dyn Fn() -> Vec<UriCapture>,
}

/// The hash of a request's key. Kong: a request without any key hashes the empty string, so all such requests share a
/// backend.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct HashKey {
    pub hash: u32,
    /// A new cookie to set in the response.
    pub cookie: Option<HeaderValue>,
}

impl Affinity {
    pub fn of(record: &HashingRecord) -> Self {
        let cookie = || {
            let name = record.hash_on_cookie.clone()?;
            let path = record.hash_on_cookie_path.clone().unwrap_or_else(|| "/".into());
            Some(HashSource::Cookie { name, path })
        };
        let input = |kind: &str, header: &Option<String>, arg: &Option<String>, capture: &Option<String>| {
            let input = match kind {
                "consumer" => Some(HashSource::Consumer),
                "ip" => Some(HashSource::Ip),
                "path" => Some(HashSource::Path),
                "cookie" => cookie(),
                "header" => header
                    .as_ref()
                    .and_then(|name| name.parse().ok())
                    .map(HashSource::Header),
                "query_arg" => arg.clone().map(HashSource::QueryArg),
                "uri_capture" => capture.clone().map(HashSource::UriCapture),
                _ => None,
            };
            input.unwrap_or(HashSource::Nothing)
        };
        Affinity {
            first: input(
                &record.hash_on,
                &record.hash_on_header,
                &record.hash_on_query_arg,
                &record.hash_on_uri_capture,
            ),
            second: input(
                &record.hash_fallback,
                &record.hash_fallback_header,
                &record.hash_fallback_query_arg,
                &record.hash_fallback_uri_capture,
            ),
        }
    }

    pub fn hash_key(&self, hash_inputs: &HashInputs<'_>) -> HashKey {
        let hashed = |key: &[u8], cookie| {
            if let Some(value) = hash_inputs.of_scripts {
                value.used.replace(Some(key.to_vec()));
            }
            let hash = hash_key(key);
            HashKey { hash, cookie }
        };
        if let Some(value) = hash_inputs.of_scripts
            && let Some(key) = value.chosen.borrow().as_deref()
        {
            return hashed(key, None);
        }
        let inputs = [&self.first, &self.second];
        let read = |input: &HashSource| input.read(hash_inputs).or_else(|| input.read_hidden(hash_inputs));
        if let Some(key) = inputs.into_iter().find_map(read) {
            return hashed(&key, None);
        }
        for input in inputs {
            if let HashSource::Cookie { name, path } = input {
                let value = Uuid::new_v4().to_string();
                // Kong: it spells the attribute `Same-Site` like this, so browsers ignore it.
                let line = format!("{name}={value}; Path={path}; Same-Site=Lax; HttpOnly");
                return hashed(value.as_bytes(), troop_stdx::header_value(line).ok());
            }
        }
        hashed(b"", None)
    }
}

impl HashSource {
    /// Returns this source's value from the request, or `None` if the request lacks it.
    fn read<'a>(&self, hash_inputs: &HashInputs<'a>) -> Option<Cow<'a, [u8]>> {
        let key: Cow<'a, [u8]> = match self {
            HashSource::Nothing => return None,
            // For a client with a credential and no consumer, this is the credential's id.
            HashSource::Consumer => {
                let id = &hash_inputs.identity?.consumer.id_text;
                (!id.is_empty()).then(|| id.as_bytes())?.into()
            }
            HashSource::Ip => hash_inputs.address.to_string().into_bytes().into(),
            HashSource::Header(name) => header_key(hash_inputs.headers, name)?,
            HashSource::Cookie { name, .. } => cookie_key(hash_inputs.headers, name)?.into(),
            HashSource::Path => percent_decode_str(hash_inputs.path).into(),
            HashSource::QueryArg(name) => query_key(hash_inputs.query, name)?.into(),
            HashSource::UriCapture(name) => capture_key((hash_inputs.captures)(), name)?.into(),
        };
        Some(key)
    }

    /// Returns this source's value if it is a credential or a cookie that a plugin has kept from the service.
    #[cold]
    fn read_hidden<'a>(&self, hash_inputs: &HashInputs<'a>) -> Option<Cow<'a, [u8]>> {
        let (request, secrets) = hash_inputs.arrived?;
        let headers = HeaderOverlay::unedited(&request.headers);
        match self {
            HashSource::Header(name) if is_credential(name.as_str(), secrets) => header_key(headers, name),
            HashSource::Cookie { name, .. } => cookie_key(headers, name).map(Cow::from),
            HashSource::QueryArg(name) if is_credential(name, secrets) => {
                query_key(request.target().split_once('?')?.1, name).map(Cow::from)
            }
            _ => None,
        }
    }
}

/// Returns the value of the header as the key. Kong: several headers of the same name are joined with a comma and a
/// space.
fn header_key<'a>(headers: HeaderOverlay<'a>, name: &HeaderName) -> Option<Cow<'a, [u8]>> {
    let values = headers.all(name.as_str());
    match values[..] {
        [] => None,
        [only] => Some(only.into()),
        _ => Some(values.join(&b", "[..]).into()),
    }
}

fn cookie_key<'a>(headers: HeaderOverlay<'a>, name: &str) -> Option<&'a [u8]> {
    let lines = headers.all("cookie").into_iter();
    let (_, value) = lines
        .flat_map(cookie::pairs)
        .find(|(cookie_name, _)| *cookie_name == name.as_bytes())?;
    Some(value)
}

/// Returns the value of the query argument as the key. Kong: several values are sorted and joined with commas, and an
/// argument without a value counts as `true`.
fn query_key(query: &str, name: &str) -> Option<Vec<u8>> {
    let mut values: Vec<_> = pairs(query.as_bytes())
        .filter(|(argument, _)| decode_lossy(argument) == name)
        .map(|(_, value)| value.map_or("true".into(), decode_lossy))
        .collect();
    values.sort_unstable();
    (!values.is_empty()).then(|| values.join(",").into_bytes())
}

/// Returns the capture group called `name`, or the group at that index if `name` is a number.
fn capture_key(captures: Vec<UriCapture>, name: &str) -> Option<Vec<u8>> {
    let index = name.parse::<usize>().ok();
    let is_it = |capture: &UriCapture| capture.name.as_deref() == Some(name) || Some(capture.index) == index;
    let found = captures.into_iter().find(is_it)?;
    Some(found.value.into_bytes())
}

#[cfg(test)]
mod tests;
