//! Fuzzes the code that interprets header values. The request's headers are also used as the response's headers.

use http::StatusCode;
use std::net::IpAddr;
use troop_http::{
    ClientRequest, CompressionOptions, RealIp,
    conditions::{is_unmodified, range},
};
use troop_settings::{Coding, ProxiedCondition};

pub(super) fn check(request: &ClientRequest) {
    let headers = &request.headers;
    is_unmodified(headers, headers);
    for length in [0, 1, 100, usize::MAX] {
        if let Some(part) = range(headers, headers, length) {
            assert!(
                part.start <= part.end && part.end <= length,
                "{part:?} of {length}"
            );
        }
    }
    client_address(request);
    coding(request);
}

/// Checks that no header from the client can override the address that a trusted proxy appends.
fn client_address(request: &ClientRequest) {
    let real_ip = RealIp {
        recursive: true,
        ..RealIp::default()
    };
    let trusted = ["10.0.0.0/8".parse().expect("a network")];
    let mut headers = request.headers.clone();
    _ = real_ip.client_address(&headers, None, &trusted);
    headers.push(b"X-Real-IP", b"192.0.2.1, 10.0.0.1");
    if let Ok(address) = real_ip.client_address(&headers, None, &trusted) {
        assert_eq!(address, Some(IpAddr::from([192, 0, 2, 1])));
    }
    headers.push(b"X-Forwarded-For", b"192.0.2.1");
    assert_eq!(
        real_ip.client_address(&headers, None, &trusted),
        Ok(Some(IpAddr::from([192, 0, 2, 1])))
    );
}

/// Checks that a response is compressed only with a coding that the client listed in `Accept-Encoding`.
fn coding(request: &ClientRequest) {
    let options = CompressionOptions {
        codings: vec![(Coding::Gzip, 1)],
        types: vec!["text/*".to_owned()],
        statuses: Vec::new(),
        length_min_bytes: 0,
        proxied: vec![ProxiedCondition::Expired, ProxiedCondition::Private],
        for_http_10: true,
    };
    let names_it = |line: &[u8]| line.windows(4).any(|word| word.eq_ignore_ascii_case(b"gzip"));
    for status in [StatusCode::OK, StatusCode::NOT_MODIFIED] {
        let chosen = options.negotiate(request, status, &mut request.headers.clone(), None);
        assert!(chosen.is_none() || request.headers.all("accept-encoding").any(names_it));
    }
}
