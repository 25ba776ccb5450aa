//! Builds the request head for HTTP/2, with the same headers as for HTTP/1.1 but as a map for the codec.
//!
//! Clients share a connection to a backend, and with it the table of HPACK, from which one client could guess the secrets of
//! another (RFC 7541 §7.1). A credential can have any name, and the codec does not report which headers a client has marked
//! as never to be indexed. So every header of a request gets that mark, except those in [`PUBLIC_HEADERS`].

use crate::upstream::http1::request_head::{HeaderWriter, RequestHead};
use http::{HeaderMap, HeaderName, HeaderValue, header};

/// An upper bound on the number of headers that the gateway adds to a request.
const GATEWAY_HEADERS: usize = 12;

/// The headers that describe a client's software, and are the same in most of its requests.
const PUBLIC_HEADERS: [&str; 6] = [
    "content-type",
    "user-agent",
    "accept",
    "accept-encoding",
    "grpc-encoding",
    "grpc-accept-encoding",
];

struct HeaderMapWriter {
    map: HeaderMap,
    name: HeaderName,
    value: Vec<u8>,
}

impl HeaderWriter for HeaderMapWriter {
    fn begin(&mut self, title: &'static str) {
        let name = title.trim_end_matches(": ").as_bytes();
        self.name = HeaderName::from_bytes(name).expect("invariant: titles are valid header names");
        self.value.clear();
    }

    fn put(&mut self, piece: &[u8]) {
        self.value.extend_from_slice(piece);
    }

    fn end(&mut self) {
        // This cannot fail, because the value consists of valid header values and of validated addresses, hosts and
        // paths.
        if let Ok(value) = HeaderValue::from_bytes(&self.value) {
            self.map.append(self.name.clone(), value);
        }
    }
}

impl RequestHead<'_> {
    /// Returns the headers as a map. `Host` is left out, because HTTP/2 carries it in `:authority`.
    pub fn to_map(&self) -> HeaderMap {
        let mut map = HeaderMap::with_capacity(self.headers.len() + GATEWAY_HEADERS);
        let keeps = |known, name: &[u8]| !self.scan.is_dropped(known, name);
        self.headers.each_where(keeps, |header| {
            if !header.known.is_gateway_header()
                && let (Ok(name), Ok(mut value)) = (
                    HeaderName::from_bytes(header.name),
                    HeaderValue::from_bytes(header.value),
                )
            {
                value.set_sensitive(!PUBLIC_HEADERS.contains(&name.as_str()));
                map.append(name, value);
            }
        });
        // Always send `TE: trailers`, whatever the client sent, because gRPC responses end with trailers.
        map.insert(header::TE, HeaderValue::from_static("trailers"));
        let mut writer = HeaderMapWriter {
            map,
            name: header::VIA,
            value: Vec::new(),
        };
        self.write_trailer_names(&mut writer);
        self.write_forwarded_connection(&mut writer);
        self.write_forwarded_request(&mut writer);
        writer.map
    }
}
