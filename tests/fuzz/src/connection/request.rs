//! A request of the input, and the response that it must get.
//!
//! A line is `FLAGS PIECES BODY`. Each byte of `PIECES` is the length of one write, and `|` in `BODY` is CRLF.

use super::{message::Message, servers::NEVER_FORWARDED};

const HEAD: u8 = b'H';
const POST: u8 = b'P';
const HTTP_10: u8 = b'0';
const KEEP_ALIVE: u8 = b'k';
const CLOSE: u8 = b'x';
const EMPTY_LINE_FIRST: u8 = b'b';
const NO_ROUTE: u8 = b'n';
const CHUNKED: u8 = b'c';
const TRAILER: u8 = b't';
const LARGE: u8 = b'L';
const EXPECT: u8 = b'e';
const EXPECT_AND_WAIT: u8 = b'w';
const WAIT_FOR_RESPONSE: u8 = b's';
const TWO_LENGTHS: u8 = b'm';
const BAD_CHUNK: u8 = b'M';
const RESPONSE_CHUNKED: u8 = b'r';
const RESPONSE_UNTIL_CLOSE: u8 = b'u';

/// Follows every input. Its response shows that the connection was still in step.
pub const LAST: &[u8] = &[CLOSE, WAIT_FOR_RESPONSE];

/// More than the gateway reads at once, and than it discards to keep a connection.
const LARGE_BYTES: usize = 66_000;

/// Each costs a round trip.
const PIECES_MAX: usize = 6;

pub struct Request {
    flags: Vec<u8>,
    pub pieces: Vec<usize>,
    body: Vec<u8>,
    number: usize,
    is_after_end: bool,
}

impl Request {
    pub fn parse(number: usize, line: &[u8], is_after_end: bool) -> Request {
        let mut words = line.splitn(3, |byte| *byte == b' ');
        let [flags, pieces, body] = [(); 3].map(|()| words.next().unwrap_or_default());
        let mut body = body
            .split(|byte| *byte == b'|')
            .collect::<Vec<_>>()
            .join(&b"\r\n"[..]);
        if flags.contains(&LARGE) {
            body.resize(LARGE_BYTES, b'.');
        }
        Request {
            flags: flags.to_vec(),
            pieces: pieces
                .iter()
                .take(PIECES_MAX)
                .map(|byte| usize::from(byte % 64))
                .collect(),
            body,
            number,
            is_after_end,
        }
    }

    /// Returns whether the response is the last one.
    pub fn check(&self, response: &Message) -> bool {
        let context = format!("{} got {:?}", self.head().escape_ascii(), response.head);
        if self.is_malformed() {
            assert_eq!(response.status(), "400", "{context}");
        } else if self.has(NO_ROUTE) {
            assert_eq!(response.status(), "404", "{context}");
        } else {
            assert_eq!(response.status(), "200", "{context}");
            let echo = format!("{} {} HTTP/1.1, {}", self.method(), self.path(), self.body.len());
            assert_eq!(response.header("x-request"), Some(echo.as_str()), "{context}");
            assert!(self.method() == "HEAD" || response.body == self.body, "{context}");
        }
        assert!(
            !self.has(HTTP_10) || response.header("transfer-encoding").is_none(),
            "{context}"
        );
        let closes = response.header("connection") == Some("close");
        assert!(
            closes == self.must_close() || (closes && self.may_close()),
            "{context}"
        );
        closes
    }

    pub fn must_close(&self) -> bool {
        let is_old = self.has(HTTP_10) && !self.has(KEEP_ALIVE);
        self.has(CLOSE) || is_old || self.is_malformed() || self.has_bad_chunk()
    }

    /// The gateway need not read a body that may be long or never come, and HTTP/1.0 has no chunks.
    fn may_close(&self) -> bool {
        let is_uncertain = self.is_chunked() || self.has(LARGE) || self.expects_continue();
        let has_no_length = self.has(RESPONSE_CHUNKED) || self.has(RESPONSE_UNTIL_CLOSE);
        (self.has(NO_ROUTE) && is_uncertain) || (self.has(HTTP_10) && has_no_length)
    }

    pub fn expects_continue(&self) -> bool {
        (self.has(EXPECT) || self.has(EXPECT_AND_WAIT)) && !self.has(HTTP_10)
    }

    pub fn waits_for_continue(&self) -> bool {
        self.has(EXPECT_AND_WAIT) && self.expects_continue() && !self.body.is_empty()
    }

    /// Several large requests would not fit into the socket's buffer.
    pub fn waits_for_response(&self) -> bool {
        self.has(WAIT_FOR_RESPONSE) || self.has(LARGE)
    }

    pub fn method(&self) -> &'static str {
        // The error for a head that cannot be parsed has a body, whatever the method.
        if self.has(HEAD) && !self.has(TWO_LENGTHS) {
            "HEAD"
        } else if self.has(POST) {
            "POST"
        } else {
            "GET"
        }
    }

    pub fn head(&self) -> Vec<u8> {
        let start = format!(
            "{} {} HTTP/1.{}",
            self.method(),
            self.path(),
            u8::from(!self.has(HTTP_10))
        );
        let length = format!("Content-Length: {}", self.body.len());
        let lines = [
            (self.has(EMPTY_LINE_FIRST), ""),
            (true, start.as_str()),
            (true, "Host: a"),
            (self.has(CLOSE), "Connection: close"),
            (self.has(KEEP_ALIVE) && !self.has(CLOSE), "Connection: keep-alive"),
            (
                self.has(EXPECT) || self.has(EXPECT_AND_WAIT),
                "Expect: 100-continue",
            ),
            (self.has(TWO_LENGTHS), "Content-Length: 1\r\nContent-Length: 2"),
            (self.is_chunked(), "Transfer-Encoding: chunked"),
            (self.is_chunked() && self.has(TRAILER), "Trailer: X-Sum"),
            (!self.is_chunked() && !self.body.is_empty(), length.as_str()),
            (true, "\r\n"),
        ];
        let lines: Vec<_> = lines.iter().filter(|line| line.0).map(|line| line.1).collect();
        lines.join("\r\n").into_bytes()
    }

    pub fn framed_body(&self) -> Vec<u8> {
        if !self.is_chunked() {
            return self.body.clone();
        }
        let end = match (self.has_bad_chunk(), self.has(TRAILER)) {
            (true, _) => "1\r\nab\r\n0\r\n\r\n",
            (false, true) => "0;a=b\r\nX-Sum: 1\r\n\r\n",
            (false, false) => "0\r\n\r\n",
        };
        Message::chunks(&self.body, end)
    }

    fn path(&self) -> String {
        let route = if self.has(NO_ROUTE) { "none" } else { "echo" };
        let order = if self.is_after_end || self.is_malformed() {
            NEVER_FORWARDED
        } else if self.has(RESPONSE_CHUNKED) {
            "chunked"
        } else if self.has(RESPONSE_UNTIL_CLOSE) {
            "close"
        } else {
            "length"
        };
        format!("/{route}/{}/{order}", self.number)
    }

    /// As far as the gateway reads it.
    fn is_malformed(&self) -> bool {
        self.has(TWO_LENGTHS) || (self.has_bad_chunk() && !self.has(NO_ROUTE))
    }

    fn has_bad_chunk(&self) -> bool {
        self.is_chunked() && self.has(BAD_CHUNK)
    }

    fn is_chunked(&self) -> bool {
        self.has(CHUNKED) && !self.has(HTTP_10)
    }

    fn has(&self, flag: u8) -> bool {
        self.flags.contains(&flag)
    }
}
