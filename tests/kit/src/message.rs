//! Reads the parts of HTTP/1.1 messages, for clients and servers alike. Lines must end with CRLF.

use crate::response::Response;
use futures_util::FutureExt as _;
use std::{
    io::{Error, ErrorKind, Read, Result},
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};

pub(crate) type Headers = Vec<(String, String)>;

/// A stream, and what was read from it and not used yet.
pub(crate) struct Input<'a, S> {
    pub stream: S,
    pub buffer: &'a mut Vec<u8>,
}

impl<S: AsyncRead + Unpin> Input<'_, S> {
    /// An error at the end of the stream.
    pub async fn fill(&mut self) -> Result<()> {
        self.buffer.reserve(16 * 1024);
        match self.stream.read_buf(self.buffer).await? {
            0 => Err(Error::new(ErrorKind::UnexpectedEof, "the connection ended")),
            _ => Ok(()),
        }
    }

    pub async fn exactly(&mut self, count: usize) -> Result<Vec<u8>> {
        while self.buffer.len() < count {
            self.fill().await?;
        }
        // `collect` would copy byte by byte in a debug build.
        Ok(self.buffer.drain(..count).as_slice().to_vec())
    }

    /// The text before `end`. Nothing is taken from the buffer until all of it is there.
    async fn text_until(&mut self, end: &[u8]) -> Result<String> {
        loop {
            if let Some(at) = self.buffer.windows(end.len()).position(|window| window == end) {
                let text = self.exactly(at + end.len()).await?;
                return Ok(String::from_utf8_lossy(&text[..at]).into_owned());
            }
            self.fill().await?;
        }
    }

    /// The first line and the headers.
    pub async fn head(&mut self) -> Result<(String, Headers)> {
        let head = self.text_until(b"\r\n\r\n").await?;
        let mut lines = head.split("\r\n");
        let first = lines.next().unwrap_or_default().to_owned();
        let headers = lines.map(|line| {
            let (name, value) = line.split_once(':').ok_or_else(|| malformed(line))?;
            Ok((name.to_owned(), value.trim().to_owned()))
        });
        Ok((first, headers.collect::<Result<_>>()?))
    }

    /// The next chunk; `None` after the last, whose trailers are added to `trailers`.
    pub async fn chunk(&mut self, trailers: &mut Vec<String>) -> Result<Option<Vec<u8>>> {
        let line = self.text_until(b"\r\n").await?;
        let digits = line.split(';').next().unwrap_or_default();
        let size = usize::from_str_radix(digits.trim(), 16).map_err(|_| malformed(&line))?;
        if size > 0 {
            let chunk = self.exactly(size).await?;
            self.exactly(2).await?;
            return Ok(Some(chunk));
        }
        loop {
            match self.text_until(b"\r\n").await? {
                end if end.is_empty() => return Ok(None),
                trailer => trailers.push(trailer),
            }
        }
    }

    /// The body that the headers announce; `None` if they do not.
    pub async fn body(&mut self, headers: &Headers, trailers: &mut Vec<String>) -> Result<Option<Vec<u8>>> {
        if header(headers, "Transfer-Encoding").is_some_and(|coding| coding.contains("chunked")) {
            let mut body = Vec::new();
            while let Some(chunk) = self.chunk(trailers).await? {
                body.extend(chunk);
            }
            return Ok(Some(body));
        }
        match header(headers, "Content-Length") {
            Some(length) => self
                .exactly(length.parse().map_err(|_| malformed(length))?)
                .await
                .map(Some),
            None => Ok(None),
        }
    }

    /// One response, also an interim one. Only its head unless `has_body`.
    pub async fn response(&mut self, has_body: bool) -> Result<Response> {
        let (line, headers) = self.head().await?;
        let status = line.split(' ').nth(1).and_then(|code| code.parse().ok());
        let status = status.ok_or_else(|| malformed(&line))?;
        let (mut body, mut trailers) = (Vec::new(), Vec::new());
        if has_body && !matches!(status, 100..=199 | 204 | 304) {
            body = match self.body(&headers, &mut trailers).await? {
                Some(body) => body,
                None => {
                    while self.fill().await.is_ok() {}
                    std::mem::take(self.buffer)
                }
            };
        }
        Ok(Response {
            status,
            headers,
            body,
            trailers,
        })
    }
}

/// The first header of this name, ignoring case.
pub(crate) fn header<'a>(headers: &'a Headers, name: &str) -> Option<&'a str> {
    let found = headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value.as_str())
}

fn malformed(what: &str) -> Error {
    Error::new(ErrorKind::InvalidData, format!("no HTTP: {what:?}"))
}

/// A blocking stream as an async one that is always ready.
pub(crate) struct Blocking<'a, R>(pub &'a mut R);

impl<R: Read> AsyncRead for Blocking<'_, R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        // The room may be as large as a whole body, and would be zeroed for each read.
        let room = buffer.remaining().min(64 * 1024);
        loop {
            match self.0.read(buffer.initialize_unfilled_to(room)) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => return Poll::Ready(read.map(|count| buffer.advance(count))),
            }
        }
    }
}

/// Finishes reading from a [`Blocking`] stream.
pub(crate) fn now<T>(reading: impl Future<Output = T>) -> T {
    reading.now_or_never().expect("a blocking stream is always ready")
}
