//! The route filter `cors`, which sets the headers that let pages from other origins read responses.
//!
//! Where the configuration has `*`, the response echoes what the browser asked for, which is valid both with and
//! without credentials.

use http::{HeaderValue, Method, header, header::InvalidHeaderValue};
use troop_entities::CorsRecord;
use troop_http::{HeaderTable, host::split_host};
use troop_plugin_api::Edits;

const REQUEST_METHOD: &str = "access-control-request-method";
const REQUEST_HEADERS: &str = "access-control-request-headers";

#[derive(Debug)]
pub struct Cors {
    /// The allowed origins, in lower case.
    origins: Vec<String>,
    methods: Allowed,
    headers: Allowed,
    exposed_headers: Option<HeaderValue>,
    credentials: bool,
    max_age: u64,
}

#[derive(Debug)]
enum Allowed {
    All,
    /// The allowed names joined into a header value, or `None` if the list is empty.
    Listed(Option<HeaderValue>),
}

impl Cors {
    pub(super) fn compile(record: &CorsRecord) -> Result<Self, InvalidHeaderValue> {
        let joined = |names: Vec<String>| {
            (!names.is_empty())
                .then(|| troop_stdx::header_value(names.join(", ")))
                .transpose()
        };
        let allowed = |names: Option<Vec<String>>| match names.unwrap_or_default() {
            names if names.iter().any(|name| name == "*") => Ok(Allowed::All),
            names => joined(names).map(Allowed::Listed),
        };
        let mut exposed = record.exposed_headers.clone().unwrap_or_default();
        // With credentials, browsers treat `*` as a literal header name, so drop it.
        exposed.retain(|name| !(record.credentials && name == "*"));
        Ok(Cors {
            origins: record
                .origins
                .iter()
                .flatten()
                .map(|origin| origin.to_ascii_lowercase())
                .collect(),
            methods: allowed(record.methods.clone())?,
            headers: allowed(record.headers.clone())?,
            exposed_headers: joined(exposed)?,
            credentials: record.credentials,
            max_age: record.max_age,
        })
    }

    /// Adds the CORS response headers for a request. Returns whether the request is a preflight, which is not
    /// forwarded.
    pub fn apply(&self, method: &Method, request: &HeaderTable, response: &mut Edits) -> bool {
        let sent = |name: &str| {
            request
                .first(name)
                .and_then(|value| HeaderValue::from_bytes(value).ok())
        };
        let origin = sent("origin");
        let is_preflight = *method == Method::OPTIONS && origin.is_some() && sent(REQUEST_METHOD).is_some();
        let varies = match is_preflight {
            true => "Origin, Access-Control-Request-Method, Access-Control-Request-Headers",
            false => "Origin",
        };
        response.add(header::VARY, HeaderValue::from_static(varies));
        // Remove the upstream's CORS headers, so that the upstream cannot allow more than the route does.
        response.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
        response.remove(header::ACCESS_CONTROL_ALLOW_CREDENTIALS);
        let Some(origin) = origin.filter(|origin| origin.to_str().is_ok_and(|origin| self.allows(origin)))
        else {
            return is_preflight;
        };
        response.set(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        if self.credentials {
            response.set(
                header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
                HeaderValue::from_static("true"),
            );
        }
        if let Some(exposed) = &self.exposed_headers {
            response.set(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
        if is_preflight {
            response.set_number(header::ACCESS_CONTROL_MAX_AGE, self.max_age);
            for (name, allowed, asked) in [
                (
                    header::ACCESS_CONTROL_ALLOW_METHODS,
                    &self.methods,
                    REQUEST_METHOD,
                ),
                (
                    header::ACCESS_CONTROL_ALLOW_HEADERS,
                    &self.headers,
                    REQUEST_HEADERS,
                ),
            ] {
                let value = match allowed {
                    Allowed::All => sent(asked),
                    Allowed::Listed(value) => value.clone(),
                };
                if let Some(value) = value {
                    response.set(name, value);
                }
            }
        }
        is_preflight
    }

    /// Returns whether the request's origin is allowed by a list that has no wildcard for all hosts.
    pub fn lists_origin(&self, request: &HeaderTable) -> bool {
        let is_any = |allowed: &String| parts(allowed).is_none_or(|(_, host, _)| host == "*");
        request.first("origin").is_some_and(|origin| {
            !self.origins.iter().any(is_any) && self.allows(&String::from_utf8_lossy(origin))
        })
    }

    fn allows(&self, origin: &str) -> bool {
        let origin = origin.to_ascii_lowercase();
        let sent = parts(&origin);
        self.origins.iter().any(|allowed| {
            let both = parts(allowed).zip(sent);
            allowed == "*"
                || both.is_some_and(|((scheme, host, port), sent)| {
                    let has_end = |end: &str| sent.1.len() > end.len() && sent.1.ends_with(end);
                    (scheme, port) == (sent.0, sent.2)
                        && host.strip_prefix('*').map_or(host == sent.1, has_end)
                })
        })
    }
}

/// Splits an origin into scheme, host and port.
fn parts(origin: &str) -> Option<(&str, &str, u16)> {
    let (scheme, rest) = origin.split_once("://")?;
    let (host, port) = split_host(rest);
    let port = match (port, scheme) {
        ("", "https") => 443,
        ("", _) => 80,
        (port, _) => port.strip_prefix(':')?.parse().ok()?,
    };
    (!host.contains(['/', '@', '?', '#'])).then_some((scheme, host, port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_origin_is_compared_by_scheme_host_and_port() {
        for (own, sent, expected) in [
            ("*", "null", true),
            ("https://A.test", "https://a.test:443", true),
            ("https://a.test", "http://a.test", false),
            ("https://a.test", "https://a.test:8443", false),
            ("https://a.test", "https://a.test.other.test", false),
            ("https://*.a.test", "https://x.y.a.test", true),
            ("https://*.a.test", "https://a.test", false),
            ("https://*.a.test", "https://xa.test", false),
            ("https://*.a.test", "https://other.test/.a.test", false),
            ("http://*:8080", "http://b.test:8080", true),
            ("http://*:8080", "null", false),
        ] {
            let fields = json!({"origins": [own], "credentials": false, "max_age": 5});
            let cors = Cors::compile(&serde_json::from_value(fields).unwrap()).unwrap();
            assert_eq!(cors.allows(sent), expected, "{own} {sent}");
        }
    }
}
