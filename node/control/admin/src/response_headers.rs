//! Adds the common headers to every response. Kong: `Server`, `X-Kong-Admin-Latency` and the two CORS headers are
//! always sent, except that a rejected browser origin gets no CORS headers. troop's headers (`X-Troop-Revision`,
//! `ETag`, and which nodes serve a write) go only to clients that opt in ([`RevisionHeaders`]), so that tools which
//! compare responses with Kong's see no difference.

use crate::{
    error::ApiError,
    node::traits::{NodeId, Served},
    options::{Options, RevisionHeaders},
    response::Response,
    web_pages,
};
use http::{HeaderMap, HeaderName, HeaderValue, header, request};
use std::time::Duration;
use troop_api_types::{COMMAND_USER_AGENT, FEATURE_LEVEL_HEADER};
use troop_store::{Revision, feature_level::KNOWN_LEVEL};

/// Kong: the Kong version whose API troop implements. Clients enable features based on this version.
pub const KONG_VERSION: &str = "3.9.1";

const SERVER: HeaderValue = HeaderValue::from_static("kong/3.9.1");
const LATENCY: HeaderName = HeaderName::from_static("x-kong-admin-latency");
const REVISION: HeaderName = HeaderName::from_static("x-troop-revision");
const WAIT: HeaderName = HeaderName::from_static("x-troop-wait");
/// Tells troop's own command the highest feature level of this node, which saves it a request for the node's release.
const FEATURE_LEVEL: HeaderName = HeaderName::from_static(FEATURE_LEVEL_HEADER);
const SERVED_BY: HeaderName = HeaderName::from_static("x-troop-served-by");

/// Revision information that a handler stores in the response's extensions, from which response headers are generated.
#[derive(Clone, Debug, Default)]
pub struct ResponseInfo {
    /// The revision that the request read, or that its write created.
    pub revision: Revision,
    /// The revision at which the returned entity was last changed, if the body is a single entity.
    pub entity: Option<Revision>,
    /// The nodes that serve the write. It is set if the client asked to wait for other nodes, or if the wait timed out.
    pub served: Option<Served>,
}

impl ResponseInfo {
    /// Creates the information for a response at `revision` that does not contain a single entity.
    pub fn at(revision: Revision) -> Self {
        ResponseInfo {
            revision,
            ..ResponseInfo::default()
        }
    }

    /// Attaches this information to `response`.
    pub fn on(self, mut response: Response) -> Response {
        response.extensions_mut().insert(self);
        response
    }
}

/// The properties of a request that determine which response headers are added.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    allowed_origin: Option<HeaderValue>,
    any_used: bool,
    is_command: bool,
}

impl Sender {
    /// Creates the initial value, before the request options are parsed. The allowed origin is needed this early
    /// because browsers hide even error responses that lack CORS headers.
    pub fn of(allowed_origin: Option<HeaderValue>) -> Self {
        Sender {
            allowed_origin,
            any_used: false,
            is_command: false,
        }
    }

    pub fn set_user_agent(&mut self, user_agent: Option<&HeaderValue>) {
        self.is_command = user_agent.is_some_and(|agent| agent == COMMAND_USER_AGENT);
    }

    pub fn set_any_used(&mut self, any_used: bool) {
        self.any_used = any_used;
    }
}

pub fn add_headers(response: &mut Response, sender: Sender, took: Duration, options: &Options) {
    let info = response.extensions().get::<ResponseInfo>().cloned();
    let headers = response.headers_mut();
    if options.server_header {
        headers.insert(header::SERVER, SERVER);
    }
    if options.latency_header {
        let took = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        headers.insert(LATENCY, number(took));
    }
    if sender.is_command {
        headers.insert(FEATURE_LEVEL, KNOWN_LEVEL.into());
    }
    if let Some(origin) = sender.allowed_origin {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(
            header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
            HeaderValue::from_static("true"),
        );
    }
    if let Some(info) = info {
        let wanted = sender.any_used || options.revision_headers == RevisionHeaders::Always;
        add_info(headers, &info, wanted);
    }
}

/// Builds the error response, including the common headers, for a request that was rejected before it was fully read.
pub fn error_response(head: &request::Parts, error: ApiError, options: &Options) -> Response {
    let sender = Sender::of(web_pages::allowed_origin(head, options).ok());
    let mut response = error.into_response();
    add_headers(&mut response, sender, Duration::ZERO, options);
    response
}

fn add_info(headers: &mut HeaderMap, info: &ResponseInfo, wanted: bool) {
    if let Some(served) = info.served.as_ref().filter(|served| wanted || !served.complete) {
        let word = if served.complete { "complete" } else { "partial" };
        headers.insert(WAIT, HeaderValue::from_static(word));
        headers.insert(SERVED_BY, ids(&served.by));
    }
    if wanted {
        headers.insert(REVISION, number(info.revision.get()));
        if let Some(entity) = info.entity {
            headers.insert(header::ETAG, quoted(entity));
        }
    }
}

fn number(n: u64) -> HeaderValue {
    HeaderValue::from(n)
}

fn quoted(revision: Revision) -> HeaderValue {
    troop_stdx::header_value(format!("\"{revision}\"")).expect("invariant: digits and quotes are header text")
}

fn ids(ids: &[NodeId]) -> HeaderValue {
    let text = ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    troop_stdx::header_value(text.as_bytes()).expect("invariant: digits and commas are header text")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_command_is_told_the_feature_level() {
        for (user_agent, is_told) in [(Some("troop-cli"), true), (Some("decK"), false), (None, false)] {
            let mut sender = Sender::default();
            sender.set_user_agent(user_agent.map(HeaderValue::from_static).as_ref());
            let mut response = crate::response::ok(&serde_json::Value::Null);
            add_headers(&mut response, sender, Duration::ZERO, &Options::default());
            assert_eq!(response.headers().contains_key("x-troop-feature-level"), is_told);
        }
    }
    use crate::response;
    use http::StatusCode;

    fn with_headers(info: ResponseInfo, any_used: bool) -> HeaderMap {
        let mut response = response::empty(StatusCode::OK);
        response.extensions_mut().insert(info);
        let mut sender = Sender::default();
        sender.set_any_used(any_used);
        add_headers(
            &mut response,
            sender,
            Duration::from_millis(3),
            &Options::default(),
        );
        response.headers().clone()
    }

    #[test]
    fn our_headers_are_there_only_when_asked_for() {
        let info = ResponseInfo {
            revision: Revision::new(5),
            entity: Some(Revision::new(4)),
            served: None,
        };
        let plain = with_headers(info.clone(), false);
        assert_eq!(plain["x-kong-admin-latency"], "3");
        assert!(!plain.contains_key("x-troop-revision") && !plain.contains_key("etag"));
        let any_used = with_headers(info, true);
        assert_eq!(
            (&any_used["x-troop-revision"], &any_used["etag"]),
            (&"5".parse().unwrap(), &"\"4\"".parse().unwrap())
        );
    }

    #[test]
    fn a_partial_wait_is_always_reported() {
        let served = Served {
            complete: false,
            by: vec![1, 3],
            missing: vec![2],
        };
        let headers = with_headers(
            ResponseInfo {
                served: Some(served),
                ..ResponseInfo::default()
            },
            false,
        );
        assert_eq!(
            (&headers["x-troop-wait"], &headers["x-troop-served-by"]),
            (&"partial".parse().unwrap(), &"1, 3".parse().unwrap())
        );
    }

    #[test]
    fn only_an_allowed_page_gets_a_cors_header() {
        let with_headers = |origin: Option<HeaderValue>| {
            let mut response = response::empty(StatusCode::OK);
            add_headers(
                &mut response,
                Sender::of(origin),
                Duration::ZERO,
                &Options::default(),
            );
            response.headers().clone()
        };
        let allowed = with_headers(Some(HeaderValue::from_static("http://ui.test")));
        assert_eq!(allowed["access-control-allow-origin"], "http://ui.test");
        assert_eq!(allowed["access-control-allow-credentials"], "true");
        let refused = with_headers(None);
        assert!(
            !refused
                .keys()
                .any(|name| name.as_str().starts_with("access-control"))
        );
    }

    #[test]
    fn server_headers_can_be_switched_off() {
        let options = Options {
            server_header: false,
            latency_header: false,
            ..Options::default()
        };
        let mut response = response::empty(StatusCode::OK);
        add_headers(&mut response, Sender::default(), Duration::ZERO, &options);
        assert!(!response.headers().contains_key("server"));
        assert!(!response.headers().contains_key("x-kong-admin-latency"));
    }
}
