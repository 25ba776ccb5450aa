//! A request as it arrives over HTTP/3, with the checks of RFC 9114 §4.1.2 and §4.2 that the codec leaves out.
//!
//! A service that speaks HTTP/1.1 relies on `Content-Length`, so a body never yields more or fewer bytes than that.

use crate::downstream::{
    http3::{transport::Receiver, windows::Upload},
    lingering::read_in_background,
};
use bytes::{Buf, Bytes};
use h3::server::RequestStream;
use http::{HeaderMap, HeaderName, header};
use std::{
    cell::{OnceCell, RefCell},
    rc::Rc,
    task::{Context, Poll, ready},
};
use troop_http::{BodyReader, RequestBodyError, Trailers};

const CONNECTION_HEADERS: [HeaderName; 5] = [
    header::CONNECTION,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];

/// The head of a request breaks a rule of HTTP/3.
pub(super) struct Malformed;

/// Returns the length of the body if the head declares one.
pub(super) fn check_headers(headers: &HeaderMap) -> Result<Option<u64>, Malformed> {
    let mut length = None;
    for (name, value) in headers {
        let bytes = value.as_bytes();
        let is_valid = match *name {
            header::CONTENT_LENGTH => {
                let own = parse_length(bytes).ok_or(Malformed)?;
                length.replace(own).is_none_or(|earlier| earlier == own)
            }
            header::TE => bytes.eq_ignore_ascii_case(b"trailers"),
            // The codec allows quotes in names, which HTTP/1.1 does not.
            _ => !CONNECTION_HEADERS.contains(name) && !name.as_str().contains('"'),
        };
        if !is_valid {
            return Err(Malformed);
        }
    }
    Ok(length)
}

fn parse_length(digits: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(digits).ok()?;
    digits.iter().all(u8::is_ascii_digit).then(|| text.parse().ok())?
}

type Chunk = Option<Result<Bytes, RequestBodyError>>;

pub(super) struct Http3Body {
    input: RefCell<Input>,
    pub upload: OnceCell<Upload>,
}

struct Input {
    stream: RequestStream<Receiver, Bytes>,
    /// What is left of the declared length.
    left: Option<u64>,
    /// What [`Http3Body::poll_is_empty`] has read.
    peeked: Option<Result<Bytes, RequestBodyError>>,
    part: Part,
    trailers: Option<Box<Trailers>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Data,
    Trailers,
    End,
}

impl Http3Body {
    pub fn new(stream: RequestStream<Receiver, Bytes>, declared: Option<u64>) -> Self {
        Http3Body {
            input: RefCell::new(Input {
                stream,
                left: declared,
                peeked: None,
                part: Part::Data,
                trailers: None,
            }),
            upload: OnceCell::new(),
        }
    }

    /// Whether the stream ends right after the head. Unlike in HTTP/2, the head does not say so.
    pub fn poll_is_empty(&self, cx: &mut Context<'_>) -> Poll<bool> {
        let mut input = self.input.borrow_mut();
        input.peeked = ready!(input.poll_chunk(cx));
        Poll::Ready(input.peeked.is_none() && input.trailers.is_none())
    }
}

impl Input {
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Chunk> {
        if let Some(chunk) = self.peeked.take() {
            return Poll::Ready(Some(chunk));
        }
        if self.part == Part::Data {
            match ready!(self.stream.poll_recv_data(cx)) {
                Ok(Some(mut data)) => {
                    let data = data.copy_to_bytes(data.remaining());
                    return Poll::Ready(Some(self.count(data)));
                }
                Ok(None) if self.left.is_none_or(|left| left == 0) => self.part = Part::Trailers,
                Ok(None) | Err(_) => return Poll::Ready(Some(Err(RequestBodyError::Broken))),
            }
        }
        if self.part == Part::Trailers {
            let fields = ready!(self.stream.poll_recv_trailers(cx));
            if let Some(fields) = fields.map_err(|_| RequestBodyError::Broken)? {
                check_headers(&fields).map_err(|_| RequestBodyError::Broken)?;
                self.trailers = Trailers::from_headers(fields)?;
            }
            self.part = Part::End;
        }
        Poll::Ready(None)
    }

    fn count(&mut self, data: Bytes) -> Result<Bytes, RequestBodyError> {
        if let Some(left) = &mut self.left {
            *left = left
                .checked_sub(data.len() as u64)
                .ok_or(RequestBodyError::Broken)?;
        }
        Ok(data)
    }
}

/// The body as the pipeline reads it.
pub(super) struct Http3Reader {
    pub body: Rc<Http3Body>,
    /// Whether a rest that the pipeline does not need is read and dropped. Otherwise the client is told to stop when
    /// it has the response. RFC 9114 §4.1 allows that, but Chromium then waits for ever for its upload to end.
    pub lingers: bool,
}

impl BodyReader for Http3Reader {
    fn poll_chunk(&self, cx: &mut Context<'_>) -> Poll<Chunk> {
        self.body.input.borrow_mut().poll_chunk(cx)
    }

    fn take_trailers(&self) -> Option<Box<Trailers>> {
        self.body.input.borrow_mut().trailers.take()
    }

    /// No later request depends on the rest of this stream.
    fn discard(&self) {}
}

impl Drop for Http3Reader {
    fn drop(&mut self) {
        if self.lingers && self.body.input.borrow().part != Part::End {
            let body = Rc::clone(&self.body);
            read_in_background(move |cx| body.input.borrow_mut().poll_chunk(cx));
        }
    }
}
