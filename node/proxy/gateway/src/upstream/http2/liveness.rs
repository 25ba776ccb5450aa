//! Tells a dead HTTP/2 connection from a slow backend. If nothing has arrived since a request was sent, the connection is
//! probed. If the probe gets no answer either, the connection takes no more requests, and its open streams go on.
//!
//! The probe is an empty `SETTINGS` frame, which every server must acknowledge (RFC 9113 §6.5.3). A `PING` would not do,
//! because gRPC servers close a connection after three of them.

use std::{
    cell::{Cell, RefCell},
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// How long a connection may be silent after a request before it is probed. Most responses come sooner.
const PROBE_AFTER_MS: u64 = 1_000;

/// How long the answer to a probe may take. That is enough for several retransmissions on a usual network.
const PROBE_TIMEOUT_MS: u64 = 2_000;

const HEADER_BYTES: usize = 9;
const TYPE_AT: usize = 3;
const SETTINGS: u8 = 4;
const ACK: u8 = 1;
/// A frame type that is reserved for experiments, and which the codec therefore ignores.
const IGNORED: u8 = 0xff;
const PROBE: [u8; HEADER_BYTES] = [0, 0, 0, SETTINGS, 0, 0, 0, 0, 0];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// Something has arrived since the last request was sent.
    #[default]
    Heard,
    Waiting {
        since_ms: u64,
    },
    Probing {
        since_ms: u64,
    },
    Silent,
}

/// The state that a connection's pool shares with its [`ProbedIo`].
#[derive(Default)]
pub(super) struct Liveness {
    state: Cell<State>,
    wants_probe: Cell<bool>,
    /// Wakes the codec's task, which then flushes the connection.
    codec: RefCell<Option<Waker>>,
}

impl Liveness {
    pub fn request_sent(&self, now_ms: u64) {
        if self.state.get() == State::Heard {
            self.state.set(State::Waiting { since_ms: now_ms });
        }
    }

    pub fn tick(&self, now_ms: u64) {
        match self.state.get() {
            State::Waiting { since_ms } if now_ms >= since_ms + PROBE_AFTER_MS => {
                self.state.set(State::Probing { since_ms: now_ms });
                self.wants_probe.set(true);
                self.codec.borrow().iter().for_each(Waker::wake_by_ref);
            }
            State::Probing { since_ms } if now_ms >= since_ms + PROBE_TIMEOUT_MS => {
                self.state.set(State::Silent)
            }
            _ => {}
        }
    }

    pub fn is_silent(&self) -> bool {
        self.state.get() == State::Silent
    }
}

/// The byte stream below the codec. The codec has no call to send `SETTINGS`, and would reject an acknowledgement that it
/// does not expect. So this stream writes the probes between the codec's frames, and hides their acknowledgements.
pub(super) struct ProbedIo<S> {
    stream: S,
    liveness: Rc<Liveness>,
    frames: IncomingFrames,
    /// The part of a probe that the stream has not accepted yet.
    unwritten: &'static [u8],
}

/// Follows the boundaries of the frames that the backend sends.
#[derive(Default)]
struct IncomingFrames {
    header: [u8; HEADER_BYTES],
    header_filled: usize,
    payload_left: usize,
    /// Whether the backend has acknowledged the codec's own settings. Until then, those serve as the probe.
    is_established: bool,
    unacknowledged_probes: usize,
}

impl IncomingFrames {
    /// Turns each acknowledgement of a probe in `bytes` into a frame that the codec ignores.
    fn hide_acknowledgements(&mut self, bytes: &mut [u8]) {
        let mut at = self.payload_left;
        while let Some(rest @ [_, ..]) = bytes.get_mut(at..) {
            let before = self.header_filled;
            let count = rest.len().min(HEADER_BYTES - before);
            self.header[before..before + count].copy_from_slice(&rest[..count]);
            (self.header_filled, at) = (before + count, at + count);
            let header = &self.header[..self.header_filled];
            // If a read ends just before the flags, the frame is taken for the acknowledgement that is due.
            let is_acknowledgement = matches!(header, [0, 0, 0, SETTINGS] | [0, 0, 0, SETTINGS, ACK, ..]);
            if is_acknowledgement && self.unacknowledged_probes > 0 && before <= TYPE_AT {
                rest[TYPE_AT - before] = IGNORED;
            }
            if let [high, middle, low, _, _, _, _, _, _] = *header {
                self.is_established |= is_acknowledgement;
                self.unacknowledged_probes = self
                    .unacknowledged_probes
                    .saturating_sub(is_acknowledgement.into());
                self.header_filled = 0;
                at += u32::from_be_bytes([0, high, middle, low]) as usize;
            }
        }
        self.payload_left = at - bytes.len();
    }
}

impl<S: AsyncWrite + Unpin> ProbedIo<S> {
    pub fn new(stream: S, liveness: Rc<Liveness>) -> Self {
        ProbedIo {
            stream,
            liveness,
            frames: IncomingFrames::default(),
            unwritten: &[],
        }
    }

    #[inline]
    fn poll_finish_probe(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unwritten.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, self.unwritten))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.unwritten = &self.unwritten[count..],
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ProbedIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // The codec reads only in the one task that drives the connection.
        self.liveness
            .codec
            .borrow_mut()
            .get_or_insert_with(|| cx.waker().clone());
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.liveness.state.set(State::Heard);
        self.frames
            .hide_acknowledgements(&mut buffer.filled_mut()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ProbedIo<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_finish_probe(cx))?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    /// The codec flushes only after whole frames and header blocks, so a probe can be inserted here.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.liveness.wants_probe.take() && self.frames.is_established && self.unwritten.is_empty() {
            self.unwritten = &PROBE;
            self.frames.unacknowledged_probes += 1;
        }
        ready!(self.poll_finish_probe(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_acknowledgements_of_probes_are_hidden_however_the_bytes_are_split() {
        let frame = |kind: u8, flags: u8, payload: &[u8]| {
            [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 0], payload].concat()
        };
        let ack = frame(SETTINGS, ACK, &[]);
        let (data, settings) = (frame(0, 0, &ack), frame(SETTINGS, 0, &[0, 3, 0, 0, 0, 9]));
        let stream = |answer: &[u8]| [&data, answer, &settings, &data, answer, &ack].concat();
        for size in 1..=stream(&ack).len() {
            let (mut bytes, mut frames) = (
                stream(&ack),
                IncomingFrames {
                    unacknowledged_probes: 2,
                    ..IncomingFrames::default()
                },
            );
            bytes
                .chunks_mut(size)
                .for_each(|chunk| frames.hide_acknowledgements(chunk));
            assert_eq!(bytes, stream(&frame(IGNORED, ACK, &[])), "{size}");
        }
    }
}
