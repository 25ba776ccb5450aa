//! The head of an HTTP/1.1 response: parsed, checked, and freed of hop-by-hop headers.
//!
//! The length of the body follows from the head. If client and gateway disagree about it, responses can be
//! smuggled. So the rules of RFC 9112 §6.3 are applied strictly: two different lengths, a length beside
//! chunks, a coding other than chunks, a negative length are refused. Other mistakes are tolerated
//! (`lenient.rs`). The list for users is in `docs/src/reference/http.md`.

mod lenient;

use bytes::{Buf, BytesMut};
use http::StatusCode;
use std::time::Duration;
use thiserror::Error;
use troop_http::{
    HeaderTable, KnownHeader, SyntaxError,
    header_parser::{is_control, is_cut_off, line_end},
    header_scan::{list_contains, strict_length},
};

/// The size limit of the head says how many there may be.
const FIELDS_MAX: usize = usize::MAX;

/// An origin that says when it closes an idle connection is believed but for a second, or half of it: a
/// request may be on its way for so long.
const IDLE_MARGIN_MAX: Duration = Duration::from_secs(1);

/// RFC 8297
const EARLY_HINTS: StatusCode = StatusCode::EARLY_HINTS;

#[derive(Debug)]
pub(crate) struct ResponseHead {
    pub status: StatusCode,
    /// Length of the reason phrase in front of the headers; 0 if it is the standard one.
    pub reason_length: usize,
    /// For the client.
    pub headers: HeaderTable,
    pub framing: Framing,
    /// How long the connection may be idle after the body; `None` if it cannot be reused.
    pub reusable_for: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    Empty,
    Exactly(u64),
    Chunked,
    /// Until the end of the connection.
    UntilClose,
    /// No body: both sides speak another protocol from here on.
    Tunnel,
}

/// What the request means for the response.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Expected {
    /// It was `HEAD`: there is a length, but no body.
    pub head_only: bool,
    pub websocket: bool,
    /// The client accepts trailers.
    pub trailers: bool,
    /// The client accepts early hints.
    pub hints: bool,
}

#[derive(Debug, Error, PartialEq, Eq)]
pub(crate) enum HeadError {
    #[error("not an HTTP response: {0}")]
    Malformed(#[from] SyntaxError),
    #[error("response head larger than {0} bytes")]
    TooLarge(usize),
    #[error("contradictory or invalid Content-Length")]
    Length,
    #[error("transfer coding other than chunked")]
    Coding,
    #[error("unsolicited protocol switch")]
    Unsolicited,
}

#[derive(Debug)]
pub(crate) enum Parsed {
    Partial,
    /// The final response follows. With the headers of early hints, if the client accepts them.
    Interim(Option<HeaderTable>),
    Final(ResponseHead),
}

/// Headers about the length of the body and about the connection.
#[derive(Default)]
struct FramingHeaders {
    length: Option<u64>,
    /// The client gets the line with the length as it is.
    has_length_line: bool,
    chunked: bool,
    close: bool,
    keep_alive: bool,
    has_trailer: bool,
    idle_timeout: Option<Duration>,
    /// Names that `Connection` lists, separated by commas.
    listed_in_connection: Vec<u8>,
    /// Why the response is refused.
    error: Option<HeadError>,
}

/// Takes a head off the front of `buffer`, if it is complete.
pub(crate) fn parse(
    buffer: &mut BytesMut,
    expected: Expected,
    max_bytes: usize,
) -> Result<Parsed, HeadError> {
    while let Some(length) = line_end(buffer) {
        buffer.advance(length);
    }
    let found = match read(buffer, expected) {
        Err(HeadError::Malformed(error)) => read_leniently(buffer, error, expected)?,
        found => found?,
    };
    match found {
        Some((size, _)) if size > max_bytes => Err(HeadError::TooLarge(max_bytes)),
        Some((size, parsed)) => {
            buffer.advance(size);
            Ok(parsed)
        }
        None if buffer.len() > max_bytes => Err(HeadError::TooLarge(max_bytes)),
        None => Ok(Parsed::Partial),
    }
}

/// For heads that break the rules.
#[cold]
fn read_leniently(
    buffer: &[u8],
    error: SyntaxError,
    expected: Expected,
) -> Result<Option<(usize, Parsed)>, HeadError> {
    let Some(normalized) = lenient::normalize(buffer, error)? else {
        return Ok(None);
    };
    match read(&normalized.text, expected)? {
        Some((_, parsed)) => Ok(Some((normalized.size, parsed))),
        None => Err(error.into()),
    }
}

/// The head at the front of `buffer`, and its size; `None` if it is incomplete.
fn read(buffer: &[u8], expected: Expected) -> Result<Option<(usize, Parsed)>, HeadError> {
    let Some(line) = StatusLine::read(buffer)? else {
        return Ok(None);
    };
    let is_interim = line.status.is_informational() && line.status != StatusCode::SWITCHING_PROTOCOLS;
    let reason = if is_interim { b"" } else { line.reason };
    let mut headers = HeaderTable::with_start(reason);
    let mut framing_headers = FramingHeaders::default();
    let size = headers.read_lines(buffer, line.length, line.length, FIELDS_MAX, |known, value| {
        framing_headers.take(known, value, line.http_11)
    })?;
    let Some(size) = size else {
        return Ok(None);
    };
    let parsed = if is_interim {
        let is_read = expected.hints && line.status == EARLY_HINTS && framing_headers.error.is_none();
        Parsed::Interim(is_read.then_some(headers))
    } else {
        Parsed::Final(finish(&line, headers, framing_headers, expected)?)
    };
    Ok(Some((size, parsed)))
}

struct StatusLine<'a> {
    http_11: bool,
    status: StatusCode,
    /// Empty if it is the standard one.
    reason: &'a [u8],
    /// With its end.
    length: usize,
}

impl<'a> StatusLine<'a> {
    fn read(buffer: &'a [u8]) -> Result<Option<Self>, SyntaxError> {
        const USUAL: &[u8] = b"HTTP/1.1 200 OK\r\n";
        if buffer.starts_with(USUAL) {
            return Ok(Some(StatusLine {
                http_11: true,
                status: StatusCode::OK,
                reason: b"",
                length: USUAL.len(),
            }));
        }
        let Some(end) = buffer.iter().position(|byte| *byte == b'\n') else {
            let version = &buffer[..buffer.len().min(b"HTTP/1.".len())];
            return if is_cut_off(buffer) || b"HTTP/1.".starts_with(version) {
                Ok(None)
            } else {
                Err(SyntaxError::StartLine)
            };
        };
        let text = buffer[..end].strip_suffix(b"\r").unwrap_or(&buffer[..end]);
        let (version, rest) = text.split_first_chunk().ok_or(SyntaxError::StartLine)?;
        let http_11 = match version {
            b"HTTP/1.1 " => true,
            b"HTTP/1.0 " => false,
            _ => return Err(SyntaxError::Version),
        };
        let (code, reason) = rest.split_first_chunk::<3>().ok_or(SyntaxError::StartLine)?;
        let status = StatusCode::from_bytes(code).map_err(|_| SyntaxError::StartLine)?;
        if !matches!(reason, [] | [b' ', ..]) || reason.iter().any(is_control) {
            return Err(SyntaxError::StartLine);
        }
        let reason = reason.trim_ascii_start();
        let is_standard = status
            .canonical_reason()
            .is_some_and(|own| own.as_bytes() == reason);
        Ok(Some(StatusLine {
            http_11,
            status,
            reason: if is_standard || !reason.is_ascii() {
                b""
            } else {
                reason
            },
            length: end + 1,
        }))
    }
}

fn finish(
    line: &StatusLine<'_>,
    mut headers: HeaderTable,
    framing_headers: FramingHeaders,
    expected: Expected,
) -> Result<ResponseHead, HeadError> {
    if let Some(error) = framing_headers.error {
        return Err(error);
    }
    let status = line.status;
    let framing = framing(status, &framing_headers, expected)?;
    // Only chunked bodies have trailers, and only clients that asked for them need the announcement.
    if framing_headers.has_trailer && !(expected.trailers && framing_headers.chunked) {
        headers.remove_known(KnownHeader::Trailer);
    }
    let length = framing_headers.length.filter(|_| {
        !framing_headers.chunked && status != StatusCode::NO_CONTENT && framing != Framing::Tunnel
    });
    match length {
        Some(bytes) if !framing_headers.has_length_line => {
            let mut digits = itoa::Buffer::new();
            let value = digits.format(bytes).as_bytes();
            headers.push_known(KnownHeader::ContentLength, "Content-Length: ", value);
        }
        None if framing_headers.has_length_line => headers.remove_known(KnownHeader::ContentLength),
        _ => {}
    }
    if !framing_headers.listed_in_connection.is_empty() {
        let names = framing_headers.listed_in_connection.split(|b| *b == b',');
        headers.remove_all(&names.map(|name| name.trim_ascii().to_ascii_lowercase()).collect());
    }
    // The body would have ended with the connection, and servers close it also when they leave the body out.
    let may_close = expected.head_only && framing_headers.length.is_none() && !framing_headers.chunked;
    let is_reusable = !framing_headers.close
        && !may_close
        && (line.http_11 || framing_headers.keep_alive)
        && framing != Framing::UntilClose;
    let idle_max = framing_headers.idle_timeout.map_or(Duration::MAX, |timeout| {
        timeout - IDLE_MARGIN_MAX.min(timeout / 2)
    });
    Ok(ResponseHead {
        status,
        reason_length: line.reason.len(),
        headers,
        framing,
        reusable_for: is_reusable.then_some(idle_max),
    })
}

impl FramingHeaders {
    /// Returns whether the client gets the header as it is.
    #[inline(always)]
    fn take(&mut self, known: KnownHeader, value: &[u8], http_11: bool) -> bool {
        match known {
            KnownHeader::ContentLength => return self.take_length(value),
            KnownHeader::TransferEncoding => self.take_coding(value, http_11),
            KnownHeader::Connection if value == b"keep-alive" => self.keep_alive = true,
            KnownHeader::Connection => self.take_connection(value),
            KnownHeader::KeepAlive => self.idle_timeout = idle_timeout(value),
            KnownHeader::ProxyConnection | KnownHeader::Upgrade | KnownHeader::Te => {}
            KnownHeader::Trailer => {
                self.has_trailer = true;
                return true;
            }
            _ => return true,
        }
        false
    }

    fn take_length(&mut self, value: &[u8]) -> bool {
        let (length, is_plain) = match strict_length(value) {
            Some(length) => (Some(length), value == b"0" || !value.starts_with(b"0")),
            None => (repeated_length(value), false),
        };
        if length.is_none() || self.length.is_some_and(|before| Some(before) != length) {
            self.error.get_or_insert(HeadError::Length);
        }
        self.length = length;
        let is_kept = is_plain && !self.has_length_line;
        self.has_length_line |= is_kept;
        is_kept
    }

    fn take_coding(&mut self, value: &[u8], http_11: bool) {
        for coding in value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
            match coding {
                b"" => {}
                // Some origins say it twice. The body ends at the same place.
                _ if coding.eq_ignore_ascii_case(b"chunked") => self.chunked = true,
                // From RFC 2616: no coding at all.
                _ if !self.chunked && coding.eq_ignore_ascii_case(b"identity") => {}
                _ => _ = self.error.get_or_insert(HeadError::Coding),
            }
        }
        // RFC 9112 §6.1: an HTTP/1.0 origin may not know what this header means, so the connection is not reused.
        self.close |= !http_11;
    }

    fn take_connection(&mut self, value: &[u8]) {
        self.close |= list_contains(value, "close");
        self.keep_alive |= list_contains(value, "keep-alive");
        let is_one_option = [b"close".as_slice(), b"keep-alive"]
            .iter()
            .any(|option| value.eq_ignore_ascii_case(option));
        if !is_one_option {
            self.listed_in_connection.extend_from_slice(value);
            self.listed_in_connection.push(b',');
        }
    }
}

/// RFC 9112 §6.3, but a length beside chunks is refused.
fn framing(
    status: StatusCode,
    framing_headers: &FramingHeaders,
    expected: Expected,
) -> Result<Framing, HeadError> {
    if status == StatusCode::SWITCHING_PROTOCOLS {
        return if expected.websocket {
            Ok(Framing::Tunnel)
        } else {
            Err(HeadError::Unsolicited)
        };
    }
    let bodiless = matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if expected.head_only || bodiless {
        return Ok(Framing::Empty);
    }
    if framing_headers.chunked && framing_headers.length.is_some() {
        return Err(HeadError::Length);
    }
    Ok(match (framing_headers.chunked, framing_headers.length) {
        (true, _) => Framing::Chunked,
        (_, Some(0)) => Framing::Empty,
        (_, Some(length)) => Framing::Exactly(length),
        (_, None) => Framing::UntilClose,
    })
}

/// RFC 9110 §8.6: the same length may be repeated.
fn repeated_length(value: &[u8]) -> Option<u64> {
    let lengths = value.split(|byte| *byte == b',');
    let mut lengths = lengths.map(|length| strict_length(length.trim_ascii()));
    let first = lengths.next()??;
    lengths.all(|other| other == Some(first)).then_some(first)
}

/// `timeout=5, max=100`
fn idle_timeout(value: &[u8]) -> Option<Duration> {
    let mut members = std::str::from_utf8(value).ok()?.split(',');
    let seconds = members.find_map(|member| member.trim().strip_prefix("timeout="))?;
    seconds.parse().ok().map(Duration::from_secs)
}

#[cfg(test)]
mod tests;
