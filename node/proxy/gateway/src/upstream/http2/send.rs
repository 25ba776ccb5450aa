//! Sends a request over HTTP/2, usually for gRPC. Retries follow `retry.rs`. gRPC uses `POST`, so once the head has
//! been sent, a request is resent only if the backend refused it without processing it.
//!
//! Kong: the gateway does not enforce a call's deadline and only forwards it. A client that gives up resets its stream,
//! which resets the upstream stream too.

use crate::upstream::{
    connect::Dial,
    context::{UpstreamContext, UpstreamRequest},
    http1::{
        request_head::BodyLength,
        response_head::{Framing, ResponseHead},
        send::{FailedAttempt, UpstreamError},
    },
    http2::{
        pool::StreamPermit,
        request_body::{Http2RequestBody, SharedRequestBody},
    },
    pool::ConnectionKey,
};
use http::{Request, Response, header::CONTENT_LENGTH};
use hyper::{body::Incoming, client::conn::TrySendError};
use std::{
    borrow::Cow,
    error::Error as _,
    future::{Future, poll_fn},
    io,
    pin::pin,
    rc::Rc,
    task::Poll,
};
use troop_compiled::Service;
use troop_http::ConnectionState;
use troop_plugin_api::Scheme;

/// The ALPN identifier of HTTP/2.
const HTTP_2: &[u8] = b"h2";

pub(crate) fn split_response(response: Response<Incoming>) -> (ResponseHead, Incoming) {
    let (parts, body) = response.into_parts();
    let head = ResponseHead {
        status: parts.status,
        reason_length: 0,
        headers: parts.headers.iter().collect(),
        // This value is unused, because HTTP/2 frames delimit the body.
        framing: Framing::Empty,
        reusable_for: None,
    };
    (head, body)
}

/// Sends the request on a pooled connection if one has a free stream, and otherwise on a new connection.
pub(crate) async fn try_http2(
    key: &ConnectionKey,
    host: &str,
    dial: Dial<'_>,
    upstream_request: &UpstreamRequest<'_>,
    shared_body: &Rc<SharedRequestBody>,
) -> Result<(Response<Incoming>, StreamPermit), FailedAttempt> {
    let Dial { service, context, .. } = dial;
    let http2_pool = context.http2_pool;
    if let Some(permit) = http2_pool.take(key, context.timer.now_ms()) {
        match send_on_stream(&permit, host, service, upstream_request, shared_body, context).await {
            Ok(response) => return Ok((response, permit)),
            // The backend has not processed the request, so it is resent on a new connection without counting as an
            // attempt.
            Err(failed)
                if !failed.sent
                    && matches!(failed.error, UpstreamError::Broken(_))
                    && shared_body.can_replay() =>
            {
                permit.mark_broken()
            }
            Err(failed) => {
                // Stop using the connection. If the backend vanished without closing it, all later requests on it would
                // time out too.
                if matches!(failed.error, UpstreamError::TimedOut) {
                    permit.mark_broken();
                }
                return Err(failed);
            }
        }
    }
    let not_sent = |error| FailedAttempt { error, sent: false };
    // The future is boxed, so that requests on pooled connections do not reserve its memory.
    let connecting = Box::pin(dial.stream(key, Some(HTTP_2)));
    let stream = connecting.await.map_err(not_sent)?;
    context.metrics.upstream_connects.increment();
    let permit = http2_pool.connect(key, stream, context.timer.now_ms()).await;
    let permit = permit.map_err(|error| not_sent(UpstreamError::Broken(io::Error::other(error))))?;
    match send_on_stream(&permit, host, service, upstream_request, shared_body, context).await {
        Ok(response) => Ok((response, permit)),
        Err(failed) => {
            permit.mark_broken();
            Err(failed)
        }
    }
}

async fn send_on_stream(
    permit: &StreamPermit,
    host: &str,
    service: &Service,
    upstream_request: &UpstreamRequest<'_>,
    shared_body: &Rc<SharedRequestBody>,
    context: &UpstreamContext<'_>,
) -> Result<Response<Incoming>, FailedAttempt> {
    let (length, body) = (shared_body.length(), shared_body.for_attempt());
    let request = build_request(host, service, upstream_request, length, body).map_err(|error| {
        FailedAttempt {
            error: UpstreamError::Broken(io::Error::new(io::ErrorKind::InvalidInput, error)),
            // Marking the request as sent prevents a retry, because another backend would not help.
            sent: true,
        }
    })?;
    let timer = context.timer;
    timer.wait(ConnectionState::Exchange, service.timeouts.read);
    let mut sender = permit.sender();
    let mut response = pin!(sender.try_send_request(request));
    let responded = poll_fn(|cx| match response.as_mut().poll(cx) {
        Poll::Ready(responded) => Poll::Ready(responded.map_err(|error| {
            permit.failed(error.error());
            failed_attempt(error, shared_body)
        })),
        Poll::Pending if timer.is_stream_overdue(service.timeouts.read) => Poll::Ready(Err(FailedAttempt {
            error: UpstreamError::TimedOut,
            sent: true,
        })),
        Poll::Pending => Poll::Pending,
    });
    responded.await
}

fn failed_attempt(
    mut error: TrySendError<Request<Http2RequestBody>>,
    shared_body: &SharedRequestBody,
) -> FailedAttempt {
    let not_sent = error.take_message().is_some();
    let error = error.into_error();
    let sent = !not_sent && !was_refused(&error);
    let error = match shared_body.client_error() {
        Some(error) => UpstreamError::Client(error),
        None => UpstreamError::Broken(io::Error::other(error)),
    };
    FailedAttempt { error, sent }
}

/// Whether the backend reported that it did not process the request (RFC 9113 §8.7). It either refused the stream, or
/// sent a `GOAWAY` that names an earlier stream as the last processed one.
fn was_refused(error: &hyper::Error) -> bool {
    let cause = error
        .source()
        .and_then(|source| source.downcast_ref::<h2::Error>());
    cause.is_some_and(|cause| {
        cause.reason() == Some(h2::Reason::REFUSED_STREAM) || (cause.is_go_away() && cause.is_remote())
    })
}

/// Percent-encodes the characters that clients may send in a target but that the HTTP/2 codec rejects in a URI.
pub(crate) fn escaped(target: &str) -> Cow<'_, str> {
    if !target
        .bytes()
        .any(|byte| matches!(byte, b'"' | b'<' | b'>' | b'`'))
    {
        return Cow::Borrowed(target);
    }
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let both = path.replace('`', "%60") + &query.replace('"', "%22");
    Cow::Owned(both.replace('<', "%3C").replace('>', "%3E"))
}

pub(crate) fn build_request<B>(
    host: &str,
    service: &Service,
    upstream_request: &UpstreamRequest<'_>,
    length: Option<u64>,
    body: B,
) -> Result<Request<B>, http::Error> {
    let scheme = match service.scheme {
        Scheme::Http => "http",
        Scheme::Https => "https",
    };
    let head = upstream_request.head(host, BodyLength::None);
    let is_declared = |bytes: &u64| service.declares_length && (*bytes > 0 || head.scan.has_length);
    let length = length.filter(is_declared);
    let mut request = Request::builder()
        .method(upstream_request.method)
        .uri(format!("{scheme}://{host}{}", escaped(upstream_request.target)))
        .body(body)?;
    *request.headers_mut() = head.to_map();
    if let Some(bytes) = length {
        request.headers_mut().insert(CONTENT_LENGTH, bytes.into());
    }
    Ok(request)
}
