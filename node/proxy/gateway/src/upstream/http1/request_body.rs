//! The request body as it is sent over HTTP/1.1.

use crate::upstream::http1::{connection::UpstreamConnection, request_head::BodyLength};
use http::{Method, Version};
use std::task::{Context, Poll};
use troop_http::{
    RequestBody, RequestBodyError,
    chunked::{write_end, write_size},
};

pub(crate) struct Http1RequestBody {
    body: Option<Box<RequestBody>>,
    position: usize,
    length: BodyLength,
    done: bool,
    /// No attempt follows one that has sent a part of the request.
    is_sent_once: bool,
}

/// Whether an empty body is announced: because the client did (`has_length`, or chunks of nothing), or
/// because the client speaks HTTP/2 or HTTP/3, where it need not, and the method expects a body. RFC 9110 §8.6; strict
/// origins answer 411 without.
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
    /// Announced by its length if that is known; an empty body only if `is_announced`.
    ///
    /// Only chunked bodies can have trailers, so a buffered body with trailers is sent in chunks. One whose
    /// length the client declared is sent with that length: whether trailers follow is not known before all
    /// of it has arrived.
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

    /// Whether all of it was queued.
    pub fn is_done(&self) -> bool {
        self.done
    }

    /// Whether the client's connection can go on if the upstream does not read the rest.
    pub fn can_discard(&self) -> bool {
        self.done || self.body.as_ref().is_none_or(|body| body.can_discard())
    }

    /// What is to be sent while the response arrives; `None` if everything has left.
    #[inline(always)]
    pub fn rest(self, connection: &UpstreamConnection) -> Option<Box<Self>> {
        (!self.done || !connection.is_all_sent()).then(|| Box::new(self))
    }

    /// For a request that must not be repeated. Its body is kept only until the first byte has left.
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

    /// Queues the next chunk. The connection must have room.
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
            request_body.stop_keeping();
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
