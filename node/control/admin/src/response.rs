//! Response types and constructors. Handlers build a [`Response`], and [`crate::response_headers`] adds the common
//! headers. Most bodies are fully buffered. Streamed bodies, such as event streams, are produced only as fast as the
//! client reads, so a slow client needs no buffer.

use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt as _};
use http::{HeaderValue, StatusCode, header};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use serde_json::{Value, json};
use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll, ready},
};

/// Kong: the exact content type of every JSON response.
const JSON: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");

/// A response as handlers return it, before the common headers are added.
pub type Response = http::Response<Body>;

pub enum Body {
    Whole(Bytes),
    /// A streamed body that cannot fail. The response ends when the stream ends.
    Stream(BoxStream<'static, Bytes>),
    /// A streamed file. An error closes the connection, so that the client cannot mistake a truncated file for a
    /// complete one.
    File(BoxStream<'static, io::Result<Bytes>>),
}

impl Body {
    pub fn as_bytes(&self) -> Option<&Bytes> {
        match self {
            Body::Whole(bytes) => Some(bytes),
            Body::Stream(_) | Body::File(_) => None,
        }
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Bodies contain credentials, so only sizes are logged.
        match self {
            Body::Whole(bytes) => write!(f, "Whole({} bytes)", bytes.len()),
            Body::Stream(_) => f.write_str("Stream"),
            Body::File(_) => f.write_str("File"),
        }
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let piece = match &mut *self {
            Body::Whole(bytes) if bytes.is_empty() => None,
            Body::Whole(bytes) => Some(Ok(std::mem::take(bytes))),
            Body::Stream(stream) => ready!(stream.poll_next_unpin(cx)).map(Ok),
            Body::File(stream) => ready!(stream.poll_next_unpin(cx)),
        };
        Poll::Ready(piece.map(|piece| piece.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Body::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Body::Stream(_) | Body::File(_) => SizeHint::default(),
        }
    }
}

pub fn json(status: StatusCode, document: &Value) -> Response {
    // Most entities fit, which spares the steps in which the buffer would grow.
    let mut bytes = Vec::with_capacity(1_024);
    serde_json::to_writer(&mut bytes, document).expect("invariant: a JSON value has string keys only");
    with_type(status, JSON, bytes.into())
}

pub fn ok(document: &Value) -> Response {
    json(StatusCode::OK, document)
}

/// Builds a 200 response from JSON that is already serialized.
pub fn json_text(text: Bytes) -> Response {
    with_type(StatusCode::OK, JSON, text)
}

pub fn json_stream(stream: BoxStream<'static, Bytes>) -> Response {
    let mut response = Response::new(Body::Stream(stream));
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}

/// Kong: builds the `{"message": …}` body that is used for simple errors and confirmations.
pub fn message(status: StatusCode, text: &str) -> Response {
    json(status, &json!({ "message": text }))
}

pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::Whole(Bytes::new()));
    *response.status_mut() = status;
    response
}

pub fn text(status: StatusCode, content_type: &'static str, text: impl Into<Bytes>) -> Response {
    with_type(status, HeaderValue::from_static(content_type), text.into())
}

pub fn events(stream: BoxStream<'static, Bytes>) -> Response {
    let mut response = Response::new(Body::Stream(stream));
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/event-stream"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

pub fn lines(stream: BoxStream<'static, io::Result<Bytes>>) -> Response {
    let mut response = Response::new(Body::File(stream));
    let lines = HeaderValue::from_static("application/x-ndjson");
    response.headers_mut().insert(header::CONTENT_TYPE, lines);
    response
}

pub fn file(stream: BoxStream<'static, io::Result<Bytes>>) -> Response {
    let mut response = Response::new(Body::File(stream));
    let headers = response.headers_mut();
    let bytes = HeaderValue::from_static("application/octet-stream");
    headers.insert(header::CONTENT_TYPE, bytes);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn with_type(status: StatusCode, content_type: HeaderValue, bytes: Bytes) -> Response {
    let mut response = Response::new(Body::Whole(bytes));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt as _;

    #[tokio::test]
    async fn a_stream_ends_when_its_source_ends() {
        let pieces = futures_util::stream::iter(["a", "b"].map(Bytes::from));
        let body = events(pieces.boxed()).into_body();
        assert_eq!(body.collect().await.unwrap().to_bytes(), "ab");
    }

    #[tokio::test]
    async fn a_file_that_is_cut_ends_with_an_error() {
        let pieces = [Ok(Bytes::from("a")), Err(io::ErrorKind::UnexpectedEof.into())];
        let body = file(futures_util::stream::iter(pieces).boxed()).into_body();
        assert!(body.collect().await.is_err());
    }

    #[test]
    fn a_json_response_has_its_length_and_type() {
        let response = message(StatusCode::NOT_FOUND, "Not found");
        assert_eq!(
            response.headers()[header::CONTENT_TYPE],
            "application/json; charset=utf-8"
        );
        assert_eq!(response.body().size_hint().exact(), Some(23));
    }

    #[test]
    fn debug_of_a_body_shows_no_content() {
        assert_eq!(format!("{:?}", Body::Whole("secret".into())), "Whole(6 bytes)");
    }
}
