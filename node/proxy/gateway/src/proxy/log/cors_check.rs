//! Determines whether a browser would reject the response to a cross-origin request, according to the Fetch standard.
//!
//! No status code reveals such a failure, so it is counted as a signal for roll-outs. Only the final response headers
//! are examined, whether a plugin, a filter or the service set them.

use crate::proxy::RequestState;
use http::{Method, StatusCode};
use troop_api_types::signals::{CorsFault, Signal};
use troop_http::{ClientRequest, HeaderTable, KnownHeader};

/// The CORS-safelisted methods, which a preflight response does not need to list.
const SAFELISTED_METHODS: [&[u8]; 3] = [b"GET", b"HEAD", b"POST"];

impl RequestState<'_> {
    /// Counts a successful response that a browser would reject because of CORS. Error responses are counted elsewhere,
    /// and WebSockets are not subject to CORS.
    #[cold]
    pub fn count_cors_refusal(&self, request: &ClientRequest, status: StatusCode, response: &HeaderTable) {
        if let Some(fault) = fault_of(request, response).filter(|_| status.is_success()) {
            self.client.worker.traffic.count(&self.routing, &None, |tally| {
                tally.signals.count(Signal::CorsRefused);
                tally.signals.count(Signal::CorsFault(fault as u8));
            });
        }
    }
}

/// Returns why a browser would refuse the response, if it would.
fn fault_of(request: &ClientRequest, response: &HeaderTable) -> Option<CorsFault> {
    let sent = &request.headers;
    let origin = sent.get(KnownHeader::Origin)?;
    let host = sent.get(KnownHeader::Host).unwrap_or(request.target_host_bytes());
    let is_same_origin = origin
        .strip_suffix(host)
        .is_some_and(|scheme| scheme.ends_with(b"://"));
    if is_same_origin
        || sent
            .get(KnownHeader::SecFetchMode)
            .is_some_and(|mode| mode != b"cors")
    {
        return None;
    }
    let mut origins = response.all("access-control-allow-origin");
    let Some(allowed) = origins.next() else {
        return Some(CorsFault::MissingOrigin);
    };
    // A browser joins repeated headers with commas, so both forms are the same to it.
    if origins.next().is_some() || allowed.contains(&b',') {
        return Some(CorsFault::RepeatedOrigin);
    }
    if allowed != origin && allowed != b"*" {
        return Some(CorsFault::OtherOrigin);
    }
    let allows_cookies =
        || allowed == origin && response.all("access-control-allow-credentials").eq([b"true"]);
    if sent.first("cookie").is_some() && !allows_cookies() {
        return Some(CorsFault::Credentials);
    }
    preflight_fault(sent, response).filter(|_| request.method == Method::OPTIONS)
}

fn preflight_fault(sent: &HeaderTable, response: &HeaderTable) -> Option<CorsFault> {
    let method = sent.first("access-control-request-method")?;
    let has_method =
        items(response, "access-control-allow-methods").any(|item| item == method || item == b"*");
    let has_header = |name: &[u8]| {
        let is_covered_by_wildcard = !name.eq_ignore_ascii_case(b"authorization");
        items(response, "access-control-allow-headers")
            .any(|item| item.eq_ignore_ascii_case(name) || (item == b"*" && is_covered_by_wildcard))
    };
    if !has_method && !SAFELISTED_METHODS.contains(&method) {
        return Some(CorsFault::Method);
    }
    (!items(sent, "access-control-request-headers").all(has_header)).then_some(CorsFault::Header)
}

/// Iterates over the items of a header whose value is a comma-separated list.
fn items<'h>(headers: &'h HeaderTable, name: &'h str) -> impl Iterator<Item = &'h [u8]> {
    let all = headers
        .all(name)
        .flat_map(|value| value.split(|byte| *byte == b','));
    all.map(<[u8]>::trim_ascii).filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::{CorsFault::*, *};
    use http::Method;
    use http::Version;

    /// Returns why a browser would reject the response. `sent` and `responded` list headers as `name=value` separated by
    /// `;`, with `~` as short for `access-control-`.
    fn fault(method: Method, sent: &str, responded: &str) -> Option<CorsFault> {
        let fill = |table: &mut HeaderTable, text: &str| {
            let text = text.replace('~', "access-control-");
            for (name, value) in text.split(';').filter_map(|line| line.split_once('=')) {
                table.push(name.as_bytes(), value.as_bytes());
            }
        };
        let (mut request, mut response) = (
            ClientRequest::new(method, Version::HTTP_11, "/"),
            HeaderTable::default(),
        );
        fill(&mut request.headers, &format!("host=api.test;{sent}"));
        fill(&mut response, responded);
        fault_of(&request, &response)
    }

    #[test]
    fn a_response_must_allow_the_origin_and_its_cookies() {
        for (sent, responded, expected) in [
            ("", "", None),
            ("origin=https://api.test", "", None),
            ("origin=https://my-api.test", "", Some(MissingOrigin)),
            ("origin=https://a;sec-fetch-mode=navigate", "", None),
            ("origin=https://a", "~allow-origin=*", None),
            ("origin=https://a", "~allow-origin=https://b", Some(OtherOrigin)),
            (
                "origin=https://a",
                "~allow-origin=*;~allow-origin=*",
                Some(RepeatedOrigin),
            ),
            (
                "origin=https://a;cookie=c",
                "~allow-origin=*;~allow-credentials=true",
                Some(Credentials),
            ),
            (
                "origin=https://a",
                "~allow-origin=*, https://a",
                Some(RepeatedOrigin),
            ),
            (
                "origin=https://a;cookie=c",
                "~allow-origin=https://a;~allow-credentials=true;~allow-credentials=true",
                Some(Credentials),
            ),
            (
                "origin=https://a;cookie=c",
                "~allow-origin=https://a",
                Some(Credentials),
            ),
            (
                "origin=https://a;cookie=c",
                "~allow-origin=https://a;~allow-credentials=true",
                None,
            ),
        ] {
            assert_eq!(
                fault(Method::GET, sent, responded),
                expected,
                "{sent}: {responded}"
            );
        }
    }

    #[test]
    fn a_preflight_must_get_its_method_and_all_its_headers() {
        for (method, headers, responded, expected) in [
            ("POST", "", "", None),
            ("PUT", "", "~allow-methods=GET,POST", Some(Method)),
            ("PUT", "", "~allow-methods=GET, PUT", None),
            ("GET", "x-a,x-b", "~allow-headers=X-B, X-A", None),
            ("GET", "x-a,x-b", "~allow-headers=x-a", Some(Header)),
            ("GET", "x-a", "~allow-headers=*", None),
            ("GET", "authorization", "~allow-headers=*", Some(Header)),
        ] {
            let sent = format!("origin=https://a;~request-method={method};~request-headers={headers}");
            let responded = format!("~allow-origin=*;{responded}");
            assert_eq!(
                fault(Method::OPTIONS, &sent, &responded),
                expected,
                "{sent}: {responded}"
            );
        }
    }
}
