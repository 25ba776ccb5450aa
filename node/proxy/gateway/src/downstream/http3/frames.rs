//! Parses and encodes the frames of an HTTP/3 stream (RFC 9114 §7), without doing any I/O.
//!
//! Declared lengths are never trusted. The payload of a DATA frame is returned in pieces, the payload of an unknown
//! frame is discarded as it arrives, and all other frames have a size limit.

use crate::downstream::http3::errors::Violation;
use bytes::{Buf, Bytes, BytesMut};

pub(super) const CONTROL_STREAM: u64 = 0x00;

pub(super) const DATA: u64 = 0x00;
pub(super) const HEADERS: u64 = 0x01;
const CANCEL_PUSH: u64 = 0x03;
pub(super) const SETTINGS: u64 = 0x04;
pub(super) const GOAWAY: u64 = 0x07;
const MAX_PUSH_ID: u64 = 0x0d;
/// The frame types that a client must not send: PUSH_PROMISE, and the types that exist only in HTTP/2.
const FORBIDDEN: [u64; 5] = [0x05, 0x02, 0x06, 0x08, 0x09];

/// The size limit for all frames except DATA and HEADERS. The SETTINGS frames of browsers are smaller than 100 bytes.
const CONTROL_FRAME_MAX_BYTES: usize = 1024;

/// The minimum read size, which is enough for a typical request head. A read is larger only if the current frame needs
/// it, so that unread data keeps counting against the connection's flow-control windows.
const READ_MIN_BYTES: usize = 2 * 1024;
pub(super) const READ_MAX_BYTES: usize = 32 * 1024;

/// Body pieces smaller than this are copied, so that a few bytes do not keep a whole read buffer alive.
const SHARED_MIN_BYTES: usize = READ_MIN_BYTES / 2;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// The stream type that starts a unidirectional stream. It is not a frame on the wire.
    StreamType(u64),
    /// A piece of a body, or of a stream that does not use frames. An empty piece marks the start of a DATA frame.
    Data(Bytes),
    Headers(BytesMut),
    /// A HEADERS frame that exceeds the limit. Its payload is discarded, which fails only its own request.
    HeadersTooLarge,
    /// The identifiers in a SETTINGS frame. The values are dropped, because none of them changes what this server
    /// sends.
    Settings(Vec<u64>),
    CancelPush,
    GoAway(u64),
    MaxPushId(u64),
    Unknown,
}

pub(crate) struct FrameReader {
    input: BytesMut,
    expected: Expected,
    headers_max_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    StreamType,
    Frame,
    /// This many bytes are left of the payload of a DATA frame.
    Data(u64),
    /// This many bytes are left of an unknown frame.
    Skipped(u64),
    /// The stream does not use frames, so its bytes are returned as they are.
    Opaque,
}

impl FrameReader {
    pub fn for_request(headers_max_bytes: usize) -> Self {
        FrameReader {
            input: BytesMut::new(),
            expected: Expected::Frame,
            headers_max_bytes,
        }
    }

    pub fn for_unidirectional() -> Self {
        FrameReader {
            expected: Expected::StreamType,
            ..FrameReader::for_request(CONTROL_FRAME_MAX_BYTES)
        }
    }

    /// Returns the maximum number of bytes that the next call of [`push`](Self::push) should pass.
    pub fn wanted_bytes(&self) -> usize {
        match self.expected {
            Expected::Data(left) | Expected::Skipped(left) => {
                at_most(left, READ_MAX_BYTES).max(READ_MIN_BYTES)
            }
            _ => READ_MIN_BYTES,
        }
    }

    /// Returns the number of buffered bytes, which belong to an incomplete frame.
    pub fn held_bytes(&self) -> usize {
        self.input.len()
    }

    pub fn push(&mut self, bytes: &[u8]) {
        if self.input.is_empty() {
            self.input = BytesMut::from(bytes);
        } else {
            self.input.extend_from_slice(bytes);
        }
    }

    /// Returns the next frame, or `None` if more input is needed.
    pub fn pop(&mut self) -> Result<Option<Frame>, Violation> {
        while !self.input.is_empty() {
            match self.expected {
                Expected::StreamType => return Ok(self.pop_stream_type()),
                Expected::Opaque => return Ok(Some(Frame::Data(self.input.split().freeze()))),
                Expected::Data(left) => return Ok(Some(Frame::Data(self.pop_data(left)))),
                Expected::Frame => return self.pop_frame(),
                Expected::Skipped(left) => {
                    let count = at_most(left, self.input.len());
                    self.input.advance(count);
                    self.expect_rest(Expected::Skipped, left - count as u64);
                }
            }
        }
        Ok(None)
    }

    /// Fails if the stream ended in the middle of a frame. Call this after the stream has ended and [`pop`](Self::pop)
    /// has returned `None`.
    pub fn check_end(&self) -> Result<(), Violation> {
        match self.expected {
            Expected::StreamType | Expected::Opaque => Ok(()),
            Expected::Frame if self.input.is_empty() => Ok(()),
            _ => Err(Violation::MalformedFrame),
        }
    }

    fn pop_stream_type(&mut self) -> Option<Frame> {
        let mut rest = &self.input[..];
        let kind = take_integer(&mut rest)?;
        self.expected = match kind {
            CONTROL_STREAM => Expected::Frame,
            _ => Expected::Opaque,
        };
        self.input.advance(self.input.len() - rest.len());
        Some(Frame::StreamType(kind))
    }

    fn pop_frame(&mut self) -> Result<Option<Frame>, Violation> {
        let mut rest = &self.input[..];
        let (Some(kind), Some(length)) = (take_integer(&mut rest), take_integer(&mut rest)) else {
            return Ok(None);
        };
        let (head_bytes, has_payload) = (self.input.len() - rest.len(), rest.len() as u64 >= length);
        let max_bytes = match kind {
            HEADERS if length <= self.headers_max_bytes as u64 => self.headers_max_bytes,
            SETTINGS | CANCEL_PUSH | GOAWAY | MAX_PUSH_ID => CONTROL_FRAME_MAX_BYTES,
            _ if FORBIDDEN.contains(&kind) => return Err(Violation::UnexpectedFrame),
            _ => {
                let (payload, frame): (fn(u64) -> Expected, _) = match kind {
                    DATA => (Expected::Data, Frame::Data(Bytes::new())),
                    HEADERS => (Expected::Skipped, Frame::HeadersTooLarge),
                    _ => (Expected::Skipped, Frame::Unknown),
                };
                self.input.advance(head_bytes);
                self.expect_rest(payload, length);
                return Ok(Some(frame));
            }
        };
        if length > max_bytes as u64 {
            return Err(Violation::FrameTooLarge);
        }
        if !has_payload {
            return Ok(None);
        }
        self.input.advance(head_bytes);
        let payload = match at_most(length, max_bytes) {
            // Take the whole buffer, because splitting it would allocate. This is the common case, since most requests
            // have no body.
            all if all == self.input.len() => std::mem::take(&mut self.input),
            count => self.input.split_to(count),
        };
        match kind {
            HEADERS => Ok(Some(Frame::Headers(payload))),
            _ => control_frame(kind, &payload)
                .map(Some)
                .ok_or(Violation::MalformedFrame),
        }
    }

    fn pop_data(&mut self, left: u64) -> Bytes {
        let data = self.input.split_to(at_most(left, self.input.len()));
        self.expect_rest(Expected::Data, left - data.len() as u64);
        match data.len() {
            SHARED_MIN_BYTES.. => data.freeze(),
            _ => Bytes::copy_from_slice(&data),
        }
    }

    fn expect_rest(&mut self, payload: fn(u64) -> Expected, left: u64) {
        self.expected = if left == 0 { Expected::Frame } else { payload(left) };
    }
}

/// Parses the payload of a control frame. Returns `None` unless the payload has exactly the fields that its type
/// requires.
fn control_frame(kind: u64, mut payload: &[u8]) -> Option<Frame> {
    let mut integers = Vec::new();
    while !payload.is_empty() {
        integers.push(take_integer(&mut payload)?);
    }
    match (kind, &integers[..]) {
        (SETTINGS, all) if all.len().is_multiple_of(2) => {
            Some(Frame::Settings(all.iter().step_by(2).copied().collect()))
        }
        (CANCEL_PUSH, [_]) => Some(Frame::CancelPush),
        (GOAWAY, [id]) => Some(Frame::GoAway(*id)),
        (MAX_PUSH_ID, [id]) => Some(Frame::MaxPushId(*id)),
        _ => None,
    }
}

fn at_most(count: u64, max: usize) -> usize {
    usize::try_from(count).map_or(max, |count| count.min(max))
}

/// Reads a variable-length integer (RFC 9000 §16) and advances `bytes` past it. Returns `None` if the integer is
/// incomplete.
fn take_integer(bytes: &mut &[u8]) -> Option<u64> {
    let first = *bytes.first()?;
    let (integer, rest) = bytes.split_at_checked(1 << (first >> 6))?;
    *bytes = rest;
    let append = |value: u64, byte: &u8| (value << 8) | u64::from(*byte);
    Some(integer[1..].iter().fold(u64::from(first & 0x3f), append))
}

/// Appends a variable-length integer, which must be below 2^62.
pub(super) fn put_integer(out: &mut Vec<u8>, number: u64) {
    match number {
        ..0x40 => out.push(number as u8),
        0x40..0x4000 => out.extend_from_slice(&(number as u16 | 0x4000).to_be_bytes()),
        0x4000..0x4000_0000 => out.extend_from_slice(&(number as u32 | 0x8000_0000).to_be_bytes()),
        _ => out.extend_from_slice(&(number | (0b11 << 62)).to_be_bytes()),
    }
}

/// Appends a frame to `out`. The closure `write` appends the payload.
pub(super) fn put_frame(out: &mut Vec<u8>, kind: u64, write: impl FnOnce(&mut Vec<u8>)) {
    put_integer(out, kind);
    let start = out.len();
    write(out);
    let end = out.len();
    put_integer(out, (end - start) as u64);
    // The length was appended after the payload, so rotate it to the front.
    let length_bytes = out.len() - end;
    out[start..].rotate_right(length_bytes);
}
