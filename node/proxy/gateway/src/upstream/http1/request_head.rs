//! The request head as it is sent to the upstream: the client's headers except hop-by-hop ones, then those
//! that the gateway adds. Written straight into the connection's buffer; no second header map is built.
//!
//! Anybody can send `X-Forwarded-For: 10.0.0.1`. `X-Forwarded-*` headers are kept only if the connection
//! comes from a trusted address; the list of addresses is continued in any case.

use percent_encoding::{CONTROLS, utf8_percent_encode};
use std::{borrow::Cow, cell::OnceCell};
use troop_http::{HeaderOverlay, HeaderScan, header_parser::is_control, trailers};
use troop_plugin_api::UpstreamEdits;

/// Values of the headers that the gateway adds.
pub(crate) struct ForwardedHeaders<'a> {
    /// The client's address; behind a trusted proxy the one that the proxy reported.
    pub client: &'a str,
    /// The address the connection comes from.
    pub connection: &'a str,
    /// Whether `connection` is trusted.
    pub trusted: bool,
    /// `http` or `https`.
    pub scheme: &'static str,
    /// Lower-case and without port, unless the route has `preserve_port`.
    pub host: &'a str,
    /// The listening port, or the port of `host` if the route has `preserve_port`.
    pub port: &'a str,
    /// As sent.
    pub path: &'a str,
    /// What the route stripped from the path, decoded: it may have line ends.
    pub prefix: &'a str,
    /// `1.1 name/version`
    pub via: &'a str,
    /// 32 hexadecimal digits.
    pub request_id: &'a [u8],
    /// Whether the upstream gets it.
    pub sends_request_id: bool,
    /// Where the lines are kept that are the same for all requests of a connection. The first one writes them.
    pub connection_lines: Option<&'a ConnectionLines>,
    /// May have other values for `X-Forwarded-*`.
    pub edits: Option<&'a UpstreamEdits>,
}

impl<'a> ForwardedHeaders<'a> {
    /// The value that a plugin sends instead of any other. `name` is lower-case.
    fn edited(&self, name: &str) -> Option<&'a [u8]> {
        let edits = &self.edits?.forwarded;
        let (_, value) = edits.iter().rfind(|(own, _)| own.as_str() == name)?;
        Some(value.as_bytes())
    }
}

/// Empty before the first request.
pub(crate) type ConnectionLines = OnceCell<Box<[u8]>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyLength {
    /// There is none, and no header says so.
    None,
    Exactly(u64),
    Chunked,
}

pub(crate) struct RequestHead<'a> {
    pub method: &'a str,
    /// Path and query.
    pub target: &'a str,
    pub host: &'a str,
    /// The client's headers with the plugins' edits.
    pub headers: HeaderOverlay<'a>,
    pub scan: &'a HeaderScan<'a>,
    pub forwarded: &'a ForwardedHeaders<'a>,
    pub length: BodyLength,
    pub websocket: bool,
}

/// Gives header names the case of these. `out` has the beginning of one head, and nothing else.
#[cold]
fn respell(out: &mut [u8], spellings: &[String]) {
    if spellings.is_empty() {
        return;
    }
    for line in out.rsplit_mut(|byte| *byte == b'\n') {
        let Some(colon) = line.iter().position(|byte| *byte == b':') else {
            continue;
        };
        let name = &mut line[..colon];
        if let Some(spelling) = spellings
            .iter()
            .find(|own| own.as_bytes().eq_ignore_ascii_case(name))
        {
            name.copy_from_slice(spelling.as_bytes());
        }
    }
}

/// Receives headers, each value in pieces: as bytes for HTTP/1.1, as a map for HTTP/2.
pub(crate) trait HeaderWriter {
    /// `title` is a name with colon and space.
    fn begin(&mut self, title: &'static str);
    fn put(&mut self, piece: &[u8]);
    fn end(&mut self);

    #[inline(always)]
    fn line(&mut self, title: &'static str, value: &[u8]) {
        self.begin(title);
        self.put(value);
        self.end();
    }
}

/// Inlined, so that titles are constants: copying one takes a few instructions instead of a call.
impl HeaderWriter for Vec<u8> {
    #[inline(always)]
    fn begin(&mut self, title: &'static str) {
        self.extend_from_slice(title.as_bytes());
    }

    #[inline(always)]
    fn put(&mut self, piece: &[u8]) {
        self.extend_from_slice(piece);
    }

    #[inline(always)]
    fn end(&mut self) {
        self.extend_from_slice(b"\r\n");
    }
}

impl RequestHead<'_> {
    /// Appends the head with the empty line at its end.
    pub fn write_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.method.as_bytes());
        out.extend_from_slice(b" ");
        out.extend_from_slice(self.target.as_bytes());
        out.extend_from_slice(b" HTTP/1.1\r\nHost: ");
        out.extend_from_slice(self.host.as_bytes());
        out.extend_from_slice(b"\r\n");
        self.write_connection(out);
        if self.scan.lists_headers() {
            self.write_unlisted(out);
        } else {
            self.headers
                .write_where(out, |known, _| !known.is_gateway_header());
        }
        self.write_length(out);
        self.write_connection_lines(out);
        self.write_forwarded_request(out);
        out.extend_from_slice(b"\r\n");
    }

    #[inline(never)]
    fn write_unlisted(&self, out: &mut Vec<u8>) {
        self.headers
            .write_where(out, |known, name| !self.scan.is_dropped(known, name));
    }

    /// Copies the lines if an earlier request of the connection wrote them. Those of a trusted client, lists that
    /// the client began, and what plugins change can differ from request to request.
    fn write_connection_lines(&self, out: &mut Vec<u8>) {
        let forwarded = self.forwarded;
        let can_differ = forwarded.trusted || self.scan.has_forwarded_lists || forwarded.edits.is_some();
        let lines = forwarded.connection_lines.filter(|_| !can_differ);
        if let Some(written) = lines.and_then(OnceCell::get) {
            return out.extend_from_slice(written);
        }
        if let Some(edits) = forwarded.edits {
            respell(out, &edits.spellings);
        }
        let start = out.len();
        self.write_forwarded_connection(out);
        if let Some(lines) = lines {
            lines.get_or_init(|| out[start..].into());
        }
    }

    fn write_connection(&self, out: &mut Vec<u8>) {
        let line: &[u8] = if self.websocket {
            b"Connection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n"
        } else {
            b"Connection: keep-alive\r\n"
        };
        out.extend_from_slice(line);
        if self.scan.wants_trailers {
            out.extend_from_slice(b"TE: trailers\r\n");
        }
    }

    fn write_length(&self, out: &mut Vec<u8>) {
        match self.length {
            BodyLength::None => {}
            BodyLength::Chunked => {
                out.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
                self.write_trailer_names(out);
            }
            BodyLength::Exactly(bytes) => {
                out.line("Content-Length: ", itoa::Buffer::new().format(bytes).as_bytes());
            }
        }
    }

    /// Announces the trailers that the client announced.
    pub fn write_trailer_names(&self, out: &mut impl HeaderWriter) {
        if self.scan.is_listed(b"trailer") {
            return;
        }
        let mut names = trailers::announced_names(self.headers);
        let Some(first) = names.next() else {
            return;
        };
        out.begin("Trailer: ");
        out.put(first.as_str().as_bytes());
        for name in names {
            out.put(b", ");
            out.put(name.as_str().as_bytes());
        }
        out.end();
    }

    /// Headers about the client's connection.
    pub fn write_forwarded_connection(&self, out: &mut impl HeaderWriter) {
        let forwarded = self.forwarded;
        match forwarded.edited("x-forwarded-for") {
            // Kong: an existing list goes on with the connection's address; a new one starts with the client's.
            None => self.write_list(
                out,
                "X-Forwarded-For: ",
                "x-forwarded-for",
                forwarded.connection,
                forwarded.client,
            ),
            Some(b"") => {}
            Some(list) => out.line("X-Forwarded-For: ", list),
        }
        self.write_trusted(out, "X-Forwarded-Proto: ", "x-forwarded-proto", forwarded.scheme);
        self.write_trusted(out, "X-Forwarded-Port: ", "x-forwarded-port", forwarded.port);
        out.line("X-Real-IP: ", forwarded.client.as_bytes());
        self.write_list(out, "Via: ", "via", forwarded.via, forwarded.via);
    }

    /// Headers about the request as the client sent it.
    pub fn write_forwarded_request(&self, out: &mut impl HeaderWriter) {
        let forwarded = self.forwarded;
        self.write_trusted(out, "X-Forwarded-Host: ", "x-forwarded-host", forwarded.host);
        self.write_trusted(out, "X-Forwarded-Path: ", "x-forwarded-path", forwarded.path);
        // Only decoding makes control characters, and the path is written as it was sent.
        let prefix = if forwarded.path.starts_with(forwarded.prefix) {
            Cow::Borrowed(forwarded.prefix)
        } else {
            without_controls(forwarded.prefix)
        };
        self.write_trusted(out, "X-Forwarded-Prefix: ", "x-forwarded-prefix", &prefix);
        if forwarded.sends_request_id {
            out.line("X-Kong-Request-Id: ", forwarded.request_id);
        }
    }

    /// The gateway's value, unless a plugin set another or a trusted proxy sent one. Empty ones are not written.
    #[inline(always)]
    fn write_trusted(&self, out: &mut impl HeaderWriter, title: &'static str, name: &str, ours: &str) {
        let trusted = if self.forwarded.trusted {
            self.headers.first(name)
        } else {
            None
        };
        let edited = self.forwarded.edited(name);
        let value = edited.or(trusted).unwrap_or(ours.as_bytes());
        if !value.is_empty() {
            out.line(title, value);
        }
    }

    /// Continues the client's list with `next`, or starts one with `only`.
    #[inline(always)]
    fn write_list(
        &self,
        out: &mut impl HeaderWriter,
        title: &'static str,
        name: &str,
        next: &str,
        only: &str,
    ) {
        out.begin(title);
        let mut ours = only;
        if self.scan.has_forwarded_lists {
            self.headers.each_of(name, |value| {
                out.put(value);
                out.put(b", ");
                ours = next;
            });
        }
        out.put(ours.as_bytes());
        out.end();
    }
}

/// With escapes again if a client could add headers by it, or a whole request.
#[cold]
fn without_controls(decoded: &str) -> Cow<'_, str> {
    if decoded.as_bytes().iter().any(is_control) {
        Cow::Owned(utf8_percent_encode(decoded, CONTROLS).to_string())
    } else {
        Cow::Borrowed(decoded)
    }
}

#[cfg(test)]
mod tests;
