//! The request body as it is sent over HTTP/1.1.

use crate::upstream::{
    http1::{connection::UpstreamConnection, request_head::BodyLength},
    upload_counter::UploadCounter,
};
use http::{Method, Version};
use std::{
    rc::Rc,
    task::{Context, Poll},
};
use troop_http::{
    RequestBody, RequestBodyError,
    chunked::{write_end, write_size},
};

pub(crate) struct Http1RequestBody {
    body: Option<Box<RequestBody>>,
    position: usize,
    length: BodyLength,
    done: bool,
    /// Whether the request must not be retried once any part of it has been sent.
    is_sent_once: bool,
}

/// The part of a request that is sent while the response is being read.
pub(crate) struct RestOfRequest {
    pub body: Http1RequestBody,
    /// `None` for the copy of a request that goes to a mirror.
    pub counter: Option<Rc<dyn UploadCounter>>,
}

/// Whether an empty request body is sent with `Content-Length: 0`. That is the case if the client declared a body
/// (`has_length`, or an empty chunked body). It is also the case if the method expects a body and the client uses
/// HTTP/2 or HTTP/3, where a length is optional. Strict upstreams would otherwise respond with 411 (RFC 9110 §8.6).
pub(crate) fn announces_empty_body(
    method: &Method,
    version: Version,
    has_length: bool,
    length: Option<u64>,
) -> bool {
    let is_implied = match version {
        Version::HTTP_2 | Version::HTTP_3 => matches!(*method, Method::POST | Method::PUT | Method::PATCH),
        _ => length.is_none(),
    };
    has_length || is_implied
}

impl Http1RequestBody {
    /// Chooses the framing of the body. It gets a `Content-Length` if its length is known, but an empty body gets one
    /// only if `is_announced` is true.
    ///
    /// Only chunked bodies can carry trailers, so a buffered body with trailers is sent chunked. A streamed body whose
    /// length the client declared is sent with that length, because it is unknown whether trailers follow until all of
    /// it has arrived.
    pub fn new_announced(request_body: Option<Box<RequestBody>>, is_announced: bool) -> Http1RequestBody {
        let length = match request_body.as_ref().map_or(Some(0), |body| body.length()) {
            _ if request_body
                .as_ref()
                .is_some_and(|body| body.trailers().is_some()) =>
            {
                BodyLength::Chunked
            }
            Some(0) if !is_announced => BodyLength::None,
            Some(bytes) => BodyLength::Exactly(bytes),
            None => BodyLength::Chunked,
        };
        Http1RequestBody {
            done: request_body.as_ref().is_none_or(|body| body.is_empty()),
            body: request_body,
            position: 0,
            length,
            is_sent_once: false,
        }
    }

    #[cfg(test)]
    pub fn none() -> Self {
        Http1RequestBody {
            body: None,
            position: 0,
            length: BodyLength::None,
            done: true,
            is_sent_once: false,
        }
    }

    pub fn length(&self) -> BodyLength {
        self.length
    }

    /// Whether the whole body has been queued for sending.
    pub fn is_done(&self) -> bool {
        self.done
    }

    /// Whether the client's connection can be kept alive if the upstream does not read the rest of the body.
    pub fn can_discard(&self) -> bool {
        self.done || self.body.as_ref().is_none_or(|body| body.can_discard())
    }

    /// Returns the body if some of it still has to be sent while the response is being read, and `None` otherwise.
    /// `begin_count` gets the number of bytes that have been received so far.
    #[inline(always)]
    pub fn rest(
        self,
        connection: &UpstreamConnection,
        begin_count: impl FnOnce(u64) -> Option<Rc<dyn UploadCounter>>,
    ) -> Option<Box<RestOfRequest>> {
        (!self.done || !connection.is_all_sent()).then(|| {
            Box::new(RestOfRequest {
                counter: begin_count(self.received()),
                body: self,
            })
        })
    }

    /// Marks the request as one that must not be repeated. Its body is then kept for replay only until the first byte
    /// has been sent.
    pub fn send_once(&mut self) {
        self.is_sent_once = true;
    }

    pub fn can_replay(&self) -> bool {
        self.position == 0 || self.body.as_ref().is_some_and(|body| body.can_replay())
    }

    pub fn rewind(&mut self) {
        self.position = 0;
        self.done = self.body.as_ref().is_none_or(|body| body.is_empty());
    }

    /// Gives the body back for another attempt.
    pub fn into_inner(self) -> Option<Box<RequestBody>> {
        self.body
    }

    /// Bytes received from the client.
    pub fn received(&self) -> u64 {
        self.body.as_ref().map_or(0, |body| body.received())
    }

    /// Queues the next chunk of the body on `connection`, which must have room for it.
    pub fn poll_queue(
        &mut self,
        cx: &mut Context<'_>,
        connection: &mut UpstreamConnection,
    ) -> Poll<Result<(), RequestBodyError>> {
        let Some(request_body) = &mut self.body else {
            self.done = true;
            return Poll::Ready(Ok(()));
        };
        if self.is_sent_once && connection.request_sent {
            request_body.disable_replay();
        }
        let chunk = match request_body.poll_chunk(cx, &mut self.position) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
            Poll::Ready(Some(Ok(chunk))) => Some(chunk),
            Poll::Ready(None) => None,
        };
        let chunked = self.length == BodyLength::Chunked;
        match chunk {
            None => {
                self.done = true;
                match request_body.trailers() {
                    trailers if chunked => write_end(connection.write_buffer(), trailers),
                    Some(_) => tracing::debug!("request trailers dropped: fixed-length body"),
                    None => {}
                }
            }
            Some(chunk) if chunk.is_empty() => {}
            Some(chunk) if chunked => connection.queue_chunk(chunk, write_size),
            Some(chunk) => connection.queue(chunk),
        }
        Poll::Ready(Ok(()))
    }
}
