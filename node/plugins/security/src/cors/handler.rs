//! Responds to preflight requests and adds CORS headers to all other responses.
//! A preflight request goes to the upstream only if `preflight_continue` is set. The gateway's own error
//! responses get CORS headers too.

use super::origin::{Entry, Origins, RequestOrigin};
use http::{HeaderName, HeaderValue, header};
use serde::Deserialize;
use troop_plugin_api::{
    AccessResult, Action, Edits, Exchange, Handler, Head, Misconfigured, Phases, PluginError, Reply,
    Response, Shared, keys,
};
use troop_plugins_shared::config::wrong;

const PRIVATE_NETWORK: HeaderName = HeaderName::from_static("access-control-allow-private-network");

static ANY: HeaderValue = HeaderValue::from_static("*");
static ORIGIN: HeaderValue = HeaderValue::from_static("Origin");
static TRUE: HeaderValue = HeaderValue::from_static("true");

/// The key of the shared value that marks a preflight request, whose response `header_filter` leaves unchanged.
const PREFLIGHT: &str = "cors preflight";

#[derive(Deserialize)]
pub(super) struct Options {
    origins: Option<Vec<String>>,
    headers: Vec<String>,
    exposed_headers: Vec<String>,
    methods: Vec<String>,
    max_age: Option<f64>,
    credentials: bool,
    private_network: bool,
    preflight_continue: bool,
}

pub(super) struct CorsHandler {
    origins: Origins,
    credentials: bool,
    exposed: Option<HeaderValue>,
    preflight: Preflight,
}

/// Options for preflight responses.
struct Preflight {
    /// Whether preflight requests are forwarded to the upstream (`preflight_continue`).
    pass_on: bool,
    headers: Option<HeaderValue>,
    methods: HeaderValue,
    max_age: Option<HeaderValue>,
    private_network: bool,
}

impl CorsHandler {
    pub fn configure(config: Options) -> Result<Self, Misconfigured> {
        let origins = Origins::read(config.origins)?;
        Ok(CorsHandler {
            credentials: config.credentials && origins.are_stated(),
            origins,
            exposed: joined(&config.exposed_headers, "exposed_headers")?,
            preflight: Preflight {
                pass_on: config.preflight_continue,
                headers: joined(&config.headers, "headers")?,
                methods: joined(&config.methods, "methods")?.unwrap_or(HeaderValue::from_static("")),
                max_age: config.max_age.map(age).transpose()?,
                private_network: config.private_network,
            },
        })
    }

    /// Sets the headers that allow an origin to read the response.
    fn allow_origin(&self, request: &dyn Head, headers: &mut Edits) -> Result<(), PluginError> {
        match &self.origins {
            Origins::Unstated | Origins::Any => {
                // `*` is not allowed together with credentials, so the request's origin is echoed instead.
                let named = if self.credentials {
                    request.first("origin")
                } else {
                    None
                };
                let Some(origin) = named else {
                    headers.set(header::ACCESS_CONTROL_ALLOW_ORIGIN, &ANY);
                    return Ok(());
                };
                headers.set(header::ACCESS_CONTROL_ALLOW_ORIGIN, value(origin)?);
            }
            Origins::Fixed(origin) => headers.set(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin),
            Origins::Listed(list) => match request.first("origin").and_then(|origin| allowed(list, origin)) {
                Some(origin) => headers.set(header::ACCESS_CONTROL_ALLOW_ORIGIN, value(origin.as_bytes())?),
                None => headers.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN),
            },
        }
        headers.add(header::VARY, &ORIGIN);
        if self.credentials {
            // Kong: this header is sent even if the origin is not allowed. It has no effect without
            // `Access-Control-Allow-Origin`.
            headers.set(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, &TRUE);
        }
        Ok(())
    }

    /// Whether the request's origin is allowed explicitly, and not just by an entry that allows every host.
    #[cold]
    fn lists_origin(&self, request: &dyn Head) -> bool {
        request.first("origin").is_some_and(|origin| {
            self.origins.include(&String::from_utf8_lossy(origin)) && !self.origins.include_all()
        })
    }

    fn respond_to_preflight(&self, request: &dyn Head) -> Result<Action, PluginError> {
        let preflight = &self.preflight;
        let mut headers = Edits::new();
        self.allow_origin(request, &mut headers)?;
        if let Some(allowed) = &preflight.headers {
            headers.set(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
        } else if let Some(requested) = request.first("access-control-request-headers") {
            headers.set(header::ACCESS_CONTROL_ALLOW_HEADERS, value(requested)?);
        }
        headers.set(header::ACCESS_CONTROL_ALLOW_METHODS, &preflight.methods);
        if let Some(max_age) = &preflight.max_age {
            headers.set(header::ACCESS_CONTROL_MAX_AGE, max_age);
        }
        let private = request.first("access-control-request-private-network") == Some(b"true");
        if preflight.private_network && private {
            headers.set(PRIVATE_NETWORK, &TRUE);
        }
        let mut reply = Reply::empty(200);
        reply.headers = headers.into_headers();
        Ok(reply.into())
    }
}

/// The requested origin, if an entry of the list matches it.
fn allowed(list: &[Entry], origin: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(origin);
    let requested = RequestOrigin::read(&text);
    let allowed = list.iter().any(|entry| entry.matches(&requested));
    allowed.then(|| requested.origin.to_owned())
}

fn value(bytes: &[u8]) -> Result<HeaderValue, PluginError> {
    HeaderValue::from_bytes(bytes)
        .map_err(|e| PluginError::caused_by("request header cannot be copied to the CORS response", e))
}

fn joined(list: &[String], field: &'static str) -> Result<Option<HeaderValue>, Misconfigured> {
    let value = (!list.is_empty()).then(|| troop_stdx::header_value(list.join(",")));
    value
        .transpose()
        .map_err(|_| wrong(field, "not a valid header value"))
}

fn age(seconds: f64) -> Result<HeaderValue, Misconfigured> {
    troop_stdx::header_value(seconds.to_string()).map_err(|_| wrong("max_age", "not a valid header value"))
}

fn is_preflight(request: &dyn Head) -> bool {
    request.method() == "OPTIONS"
        && request.first("origin").is_some()
        && request.first("access-control-request-method").is_some()
}

impl Handler for CorsHandler {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::HEADER_FILTER
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let request = exchange.request.edited();
        if !is_preflight(&request) {
            let is_asked = exchange.shared.has(keys::PROTECTED_RESOURCE);
            if is_asked && self.lists_origin(&request) {
                exchange.shared.set(keys::LISTED_ORIGIN, ());
            }
            return AccessResult::CONTINUE;
        }
        exchange.shared.put(PREFLIGHT, ());
        if self.preflight.pass_on {
            return AccessResult::CONTINUE;
        }
        AccessResult::Done(self.respond_to_preflight(&request))
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        if shared.get::<()>(PREFLIGHT).is_some() {
            return Ok(());
        }
        let mut headers = Edits::new();
        self.allow_origin(&response.edited_request(), &mut headers)?;
        if let Some(exposed) = &self.exposed {
            headers.set(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
        response.change_headers(headers);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
