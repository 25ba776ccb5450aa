//! Reads the body and the trailers of an HTTP/2 request. The codec checks the body's length against `Content-Length`.

use crate::downstream::{
    http2::uploads::Upload,
    stream_request::{Chunk, StreamInput, allowed_trailers},
};
use std::task::{Context, Poll, ready};
use troop_http::{RequestBodyError, Trailers};

pub(super) struct Http2Body {
    upload: Upload,
    has_data_ended: bool,
    trailers: Option<Box<Trailers>>,
}

impl Http2Body {
    pub fn new(upload: Upload) -> Self {
        Http2Body {
            upload,
            has_data_ended: false,
            trailers: None,
        }
    }
}

impl StreamInput for Http2Body {
    /// Any stream reset is an error, whatever its code, because the upstream must not mistake a partial body for a
    /// complete one.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Chunk> {
        if !self.has_data_ended {
            match ready!(self.upload.poll_data(cx)).map_err(|_| RequestBodyError::Broken)? {
                Some(data) => return Poll::Ready(Some(Ok(data))),
                None => self.has_data_ended = true,
            }
        }
        if let Some(fields) =
            ready!(self.upload.stream.poll_trailers(cx)).map_err(|_| RequestBodyError::Broken)?
        {
            self.trailers = allowed_trailers(fields.iter().collect())?;
        }
        Poll::Ready(None)
    }

    fn take_trailers(&mut self) -> Option<Box<Trailers>> {
        self.trailers.take()
    }

    fn has_ended(&self) -> bool {
        self.upload.stream.is_end_stream()
    }
}
