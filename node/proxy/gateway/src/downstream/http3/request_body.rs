//! Reads the body and the trailers of an HTTP/3 request.
//!
//! An HTTP/1.1 upstream relies on `Content-Length`, so a body with more or fewer bytes than declared is an error.

use crate::downstream::{
    http3::{
        errors::Violation, frames::Frame, qpack::SectionError, request_head::read_trailers,
        transport::Receiver, windows::Upload,
    },
    stream_request::{Chunk, StreamInput, allowed_trailers},
};
use bytes::Bytes;
use std::task::{Context, Poll, ready};
use troop_http::{RequestBodyError, Trailers};

pub(super) struct Http3Body {
    receiver: Receiver,
    /// The number of bytes still expected according to `Content-Length`, if the request has that header.
    left: Option<u64>,
    /// The chunk that [`Http3Body::poll_is_empty`] has read ahead.
    peeked: Chunk,
    part: Part,
    trailers: Option<Box<Trailers>>,
    pub upload: Option<Upload>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Data,
    AfterTrailers,
    End,
}

impl Http3Body {
    pub fn new(receiver: Receiver, declared: Option<u64>) -> Self {
        Http3Body {
            receiver,
            left: declared,
            peeked: None,
            part: Part::Data,
            trailers: None,
            upload: None,
        }
    }

    /// Whether the stream ends right after the request head. Unlike in HTTP/2, the HEADERS frame has no flag for this.
    pub fn poll_is_empty(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        self.peeked = ready!(self.poll_chunk(cx));
        Poll::Ready(self.peeked.is_none() && self.trailers.is_none())
    }

    /// Processes one frame, where `None` means the end of the stream. Returns the frame's body data, if it has any.
    fn take(&mut self, frame: Option<Frame>) -> Result<Option<Bytes>, RequestBodyError> {
        match frame {
            Some(Frame::Data(data)) if self.part == Part::Data => {
                if let Some(left) = &mut self.left {
                    *left = left
                        .checked_sub(data.len() as u64)
                        .ok_or(RequestBodyError::Broken)?;
                }
                return Ok(Some(data).filter(|data| !data.is_empty()));
            }
            Some(Frame::Headers(section)) if self.part == Part::Data => {
                self.part = Part::AfterTrailers;
                let fields = match read_trailers(&section, self.receiver.transport.section_max_bytes) {
                    Err(SectionError::Undecodable) => return Err(self.refuse(Violation::UndecodableFields)),
                    Err(SectionError::TooLarge) | Ok(None) => return Err(RequestBodyError::Broken),
                    Ok(Some(fields)) => fields,
                };
                self.trailers = allowed_trailers(fields)?;
            }
            Some(Frame::HeadersTooLarge) if self.part == Part::Data => return Err(RequestBodyError::Broken),
            Some(Frame::Unknown) => {}
            Some(_) => return Err(self.refuse(Violation::UnexpectedFrame)),
            None if self.left.is_some_and(|left| left > 0) => return Err(RequestBodyError::Broken),
            None => self.part = Part::End,
        }
        Ok(None)
    }

    fn refuse(&self, violation: Violation) -> RequestBodyError {
        self.receiver.transport.refuse(violation);
        RequestBodyError::Broken
    }
}

impl StreamInput for Http3Body {
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Chunk> {
        if let Some(chunk) = self.peeked.take() {
            return Poll::Ready(Some(chunk));
        }
        while self.part != Part::End {
            let frame = ready!(self.receiver.poll_frame(cx)).map_err(|_| RequestBodyError::Broken)?;
            if let Some(data) = self.take(frame)? {
                return Poll::Ready(Some(Ok(data)));
            }
        }
        Poll::Ready(None)
    }

    fn take_trailers(&mut self) -> Option<Box<Trailers>> {
        self.trailers.take()
    }

    fn has_ended(&self) -> bool {
        self.part == Part::End
    }
}
