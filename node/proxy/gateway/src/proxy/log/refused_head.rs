//! Logs requests whose head was rejected as too large, malformed or too slow. Only the `log` phase runs for them.

use crate::proxy::{RequestState, client::Client};
use http::{Method, StatusCode, Version};
use std::rc::Rc;
use troop_http::{ClientRequest, RequestId};
use troop_plugin_api::Scope;

/// The placeholder that is logged for a method or target that cannot be parsed.
const UNKNOWN: &str = "-";

/// Logs a request whose head was rejected. `input` holds the bytes received, and `sent` is the size of the response
/// body. Kong: nginx and the global plugins also log such requests.
pub(crate) fn log_refused_head(
    client: &Rc<Client>,
    input: &[u8],
    id: RequestId,
    status: StatusCode,
    sent: u64,
) {
    log_request(client, read_first_line(input), id, status, sent);
}

/// Logs input that the HTTP/2 or HTTP/3 codec could not parse. The codec does not say which request it belongs to, so
/// the method and target are unknown.
pub(crate) fn log_unreadable_request(client: &Rc<Client>, version: Version) {
    let id = client.worker.request_ids.next();
    log_request(client, unknown_request(version), id, StatusCode::BAD_REQUEST, 0);
}

/// Logs an HTTP/2 or HTTP/3 request whose head did not arrive in time. The method and target of such a request are
/// unknown.
pub(crate) fn log_unfinished_request(client: &Rc<Client>, version: Version) {
    let id = client.worker.request_ids.next();
    let request = unknown_request(version);
    log_request(client, request, id, StatusCode::REQUEST_TIMEOUT, 0);
}

fn log_request(
    client: &Rc<Client>,
    mut request: ClientRequest,
    id: RequestId,
    status: StatusCode,
    sent: u64,
) {
    let worker = &client.worker;
    worker.metrics.requests.increment();
    client.follow_reload();
    let mut state = RequestState::begin(client);
    state.id = id;
    state.chain = worker
        .plugin_chains
        .get(&worker.config_of(client.number).instances, Scope::GLOBAL);
    if state.client.trusted.get()
        && let Ok(address) = state.reported_address(&request.headers)
    {
        state.address = address;
    }
    state.log_without_filters(&mut request, status, sent);
}

/// Extracts the method and path from the request line. The query is dropped, because without a route it is unknown
/// which arguments are secret.
fn read_first_line(input: &[u8]) -> ClientRequest {
    let line = input
        .split(|byte| *byte == b'\n')
        .next()
        .unwrap_or_default()
        .trim_ascii_end();
    let mut words = line.split(|byte| *byte == b' ');
    let method = words.next().and_then(|word| Method::from_bytes(word).ok());
    let target = words.next().and_then(|word| std::str::from_utf8(word).ok());
    let (Some(method), Some(target)) = (method, target) else {
        return unknown_request(Version::HTTP_11);
    };
    let path = target.split('?').next().unwrap_or_default();
    ClientRequest::new(method, Version::HTTP_11, path)
}

fn unknown_request(version: Version) -> ClientRequest {
    let method = Method::from_bytes(UNKNOWN.as_bytes()).expect("invariant: a hyphen is a valid method");
    ClientRequest::new(method, version, UNKNOWN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_names_method_and_path_as_far_as_they_can_be_read() {
        for (input, method, target) in [
            (&b"GET /a?apikey=x HTTP/1.1\r\nHost: a\r\n"[..], "GET", "/a"),
            (b"POST http://a.test/b?c HTTP/1.1\r\n", "POST", "/b"),
            (b"GET /a", "GET", "/a"),
            (b"GET", "-", "-"),
            (b"\x16\x03\x01 x", "-", "-"),
            (b"", "-", "-"),
        ] {
            let request = read_first_line(input);
            assert_eq!((request.method.as_str(), request.target()), (method, target));
        }
    }
}
