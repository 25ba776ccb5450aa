//! Decides which responses are compressed and with which coding, and adjusts their headers.
//!
//! Regardless of the options, these are never compressed: event streams, gRPC, partial content, responses that are
//! already encoded or have a digest, and responses with `no-transform`.

use crate::{client_request::ClientRequest, header_table::HeaderTable, known_header::KnownHeader};
use http::{StatusCode, Version};
use std::time::SystemTime;
use troop_settings::{Coding, ProxiedCondition};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompressionOptions {
    /// The enabled codings with their compression levels. Among codings that a client weights equally, the first is
    /// used.
    pub codings: Vec<(Coding, u32)>,
    /// The media types to compress, in lower case. A `*` matches any text, as in `text/*` and `*+json`.
    pub types: Vec<String>,
    /// The response statuses to compress. An empty list means all statuses.
    pub statuses: Vec<u16>,
    /// Bodies that are known to be shorter than this are not compressed.
    pub length_min_bytes: u64,
    /// The response to a request with `Via` is compressed only if one of these conditions holds, as with nginx's
    /// `gzip_proxied`.
    pub proxied: Vec<ProxiedCondition>,
    pub for_http_10: bool,
}

/// Headers that describe the exact bytes that the service sent. A response with one of them is not compressed.
const HEADERS_ABOUT_BYTES: [&str; 5] = [
    "content-range",
    "content-digest",
    "repr-digest",
    "digest",
    "content-md5",
];

impl CompressionOptions {
    /// Chooses the coding and its level, or returns `None` if the response is not to be compressed. Adds `Vary` if
    /// another client could get a different encoding.
    pub fn negotiate(
        &self,
        request: &ClientRequest,
        status: StatusCode,
        headers: &mut HeaderTable,
        length: Option<u64>,
    ) -> Option<(Coding, u32)> {
        if status == StatusCode::NOT_MODIFIED {
            match_compressed(&request.headers, headers);
        }
        if !self.is_compressible(status, headers, length) {
            return None;
        }
        add_vary(headers);
        let is_allowed = (self.for_http_10 || request.version != Version::HTTP_10)
            && !has_directive(&request.headers, "no-transform")
            && (!request.headers.contains(KnownHeader::Via)
                || self.allows_proxied(&request.headers, headers));
        is_allowed.then(|| self.preferred(&request.headers))?
    }

    fn is_compressible(&self, status: StatusCode, headers: &HeaderTable, length: Option<u64>) -> bool {
        let has_whole_body = !matches!(status.as_u16(), ..200 | 204..=206 | 304);
        has_whole_body
            && (self.statuses.is_empty() || self.statuses.contains(&status.as_u16()))
            && length.is_none_or(|length| length >= self.length_min_bytes.max(1))
            && !headers.contains(KnownHeader::ContentEncoding)
            && self.has_type(headers.get(KnownHeader::ContentType).unwrap_or_default())
            && !has_directive(headers, "no-transform")
            && HEADERS_ABOUT_BYTES
                .iter()
                .all(|name| headers.first(name).is_none())
    }

    fn has_type(&self, content_type: &[u8]) -> bool {
        let (media_type, _) = split_at(content_type, b';');
        let is_stream = matches_pattern("text/event-stream", media_type)
            || matches_pattern("application/grpc*", media_type);
        !is_stream
            && self
                .types
                .iter()
                .any(|pattern| matches_pattern(pattern, media_type))
    }

    /// Whether the `proxied` conditions allow compression. As in nginx, only the first of `Expires`, `Cache-Control`
    /// and the validators that the response has is considered.
    fn allows_proxied(&self, request: &HeaderTable, response: &HeaderTable) -> bool {
        use ProxiedCondition::{Any, Auth, Expired, NoCache, NoEtag, NoLastModified, NoStore, Private};
        let has = |condition| self.proxied.contains(&condition);
        if has(Any) || (has(Auth) && request.contains(KnownHeader::Authorization)) {
            return true;
        }
        if let Some(expires) = response.first("expires") {
            let now = response
                .get(KnownHeader::Date)
                .map_or(Some(troop_stdx::clock::now()), date);
            return has(Expired) && date(expires).zip(now).is_some_and(|(expires, now)| expires < now);
        }
        if response.first("cache-control").is_some() {
            let directives = [(NoCache, "no-cache"), (NoStore, "no-store"), (Private, "private")];
            return directives
                .into_iter()
                .any(|(condition, name)| has(condition) && has_directive(response, name));
        }
        let is_missing = |condition, name| !has(condition) || response.first(name).is_none();
        !self.proxied.is_empty() && is_missing(NoLastModified, "last-modified") && is_missing(NoEtag, "etag")
    }

    /// Returns the enabled coding that `Accept-Encoding` prefers (RFC 9110 §12.5.3). As in nginx, `*` is ignored,
    /// because clients that send it rarely support all codings.
    fn preferred(&self, request: &HeaderTable) -> Option<(Coding, u32)> {
        let weight_of = |name: &str| {
            let mut accepted = items(request, "accept-encoding").map(|item| split_at(item, b';'));
            let found =
                accepted.find(|(accepted_name, _)| accepted_name.eq_ignore_ascii_case(name.as_bytes()));
            found.map_or(0.0, |(_, parameter)| weight(parameter))
        };
        let (mut best, mut best_weight) = (None, 0.0);
        for &(coding, level) in &self.codings {
            let weight = weight_of(coding.name());
            if weight > best_weight {
                (best, best_weight) = (Some((coding, level)), weight);
            }
        }
        best.filter(|_| best_weight >= weight_of("identity"))
    }
}

/// Adjusts the headers for a response that is compressed with `coding`.
pub fn mark_encoded(headers: &mut HeaderTable, coding: Coding) {
    let name = coding.name().as_bytes();
    headers.push_known(KnownHeader::ContentEncoding, "Content-Encoding: ", name);
    headers.remove_known(KnownHeader::ContentLength);
    headers.remove(b"accept-ranges");
    // Weaken the `ETag`, because a strong validator promises identical bytes (RFC 9110 §8.8.1). As in nginx, an
    // unquoted one is removed.
    match headers.first("etag") {
        None | Some([b'W', b'/', ..]) => {}
        Some(strong @ [b'"', ..]) => {
            let weak = [&b"W/"[..], strong].concat();
            headers.set(b"ETag", &weak);
        }
        Some(_) => headers.remove(b"etag"),
    }
}

/// Adjusts a service's 304 to match a compressed response that the client has cached, because the 304's headers replace
/// the cached ones (RFC 9111 §4.3.4). A 304 has no type or length to decide by, but a client that sends the weak form
/// of a strong `ETag` must have received the response compressed.
fn match_compressed(request: &HeaderTable, headers: &mut HeaderTable) {
    let weakened = headers
        .first("etag")
        .and_then(|etag| items(request, "if-none-match").find(|tag| tag.strip_prefix(b"W/") == Some(etag)));
    if let Some(weak) = weakened {
        headers.set(b"ETag", weak);
    }
    if weakened.is_some() || headers.first("vary").is_some() {
        add_vary(headers);
    }
}

/// Adds `Accept-Encoding` to `Vary`. All names are put on one header line, because some caches read only one line.
fn add_vary(headers: &mut HeaderTable) {
    if items(headers, "vary").any(|name| name == b"*" || name.eq_ignore_ascii_case(b"accept-encoding")) {
        return;
    }
    let mut names: Vec<&[u8]> = items(headers, "vary").collect();
    names.push(b"Accept-Encoding");
    let value = names.join(&b", "[..]);
    headers.set(b"Vary", &value);
}

/// Iterates over the comma-separated items of all headers with this name.
fn items<'a>(headers: &'a HeaderTable, name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    let items = headers
        .all(name)
        .flat_map(|line| line.split(|byte| *byte == b','));
    items.map(<[u8]>::trim_ascii).filter(|item| !item.is_empty())
}

fn has_directive(headers: &HeaderTable, name: &str) -> bool {
    items(headers, "cache-control").any(|item| split_at(item, b'=').0.eq_ignore_ascii_case(name.as_bytes()))
}

/// Returns the trimmed parts before and after the first `mark`.
fn split_at(text: &[u8], mark: u8) -> (&[u8], &[u8]) {
    let mut parts = text.splitn(2, |byte| *byte == mark).map(<[u8]>::trim_ascii);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

/// Parses a `q` parameter. An invalid one gives the weight 0, which rules the coding out.
fn weight(parameter: &[u8]) -> f32 {
    match split_at(parameter, b'=') {
        (b"", _) => 1.0,
        (b"q" | b"Q", number) => {
            let number = std::str::from_utf8(number)
                .ok()
                .and_then(|text| text.parse::<f32>().ok());
            number
                .filter(|number| (0.0..=1.0).contains(number))
                .unwrap_or(0.0)
        }
        _ => 0.0,
    }
}

fn matches_pattern(pattern: &str, text: &[u8]) -> bool {
    let Some((start, end)) = pattern.split_once('*') else {
        return text.eq_ignore_ascii_case(pattern.as_bytes());
    };
    text.len() >= start.len() + end.len()
        && text[..start.len()].eq_ignore_ascii_case(start.as_bytes())
        && text[text.len() - end.len()..].eq_ignore_ascii_case(end.as_bytes())
}

fn date(text: &[u8]) -> Option<SystemTime> {
    httpdate::parse_http_date(std::str::from_utf8(text).ok()?).ok()
}
