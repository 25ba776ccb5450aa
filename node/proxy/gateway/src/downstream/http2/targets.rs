//! Lets request targets through that nginx and HTTP/1.1 accept, but that h2 rejects because the crate `http` does: those
//! with `<`, `>` or a backtick in the path, with `"`, `<` or `>` in the query, or with bytes that are not UTF-8. Neither
//! crate has an option for this. Such a target is replaced with an alias in its HEADERS frame, and restored when h2
//! returns the request. Percent-encoding the target instead would change what the upstream receives, and the size of the
//! entry in HPACK's dynamic table. The filter also tells how much of an unfinished head has arrived, which h2 does not.

mod aliases;
mod path_field;

use self::{aliases::Aliases, path_field::PathField};
use crate::downstream::{field_coding::huffman::HuffmanDecoder, stream_request::target_text};
use bytes::{Buf, BytesMut};
use http::{Uri, uri::PathAndQuery};
use std::{
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// The size of the client's connection preface (RFC 9113 §3.4).
const PREFACE_BYTES: usize = 24;
/// The size of a frame header, which holds the length, type, flags and stream id (RFC 9113 §4.1).
const FRAME_HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
/// The flag of the last frame of a header block.
const END_HEADERS: u8 = 4;
/// The largest frame payload that the filter buffers. The codec closes the connection on larger frames anyway.
const PAYLOAD_MAX_BYTES: usize = 16 * 1024;

/// Sits between the client's socket and the codec, and replaces the request targets that the codec would reject.
pub(super) struct TargetFilter {
    /// The number of upcoming bytes that are passed to the codec unchanged. They are the rest of the preface, or the
    /// rest of a frame that has already been inspected.
    unchanged_bytes: usize,
    /// Input that has not been passed to the codec yet. The buffer is used only when a read ends inside a frame header
    /// or a frame of a head, when a head has several frames, or when a target is replaced.
    held: BytesMut,
    aliases: Aliases,
    /// The size of the frames of an unfinished head that the codec has been given.
    passed_head_bytes: usize,
    /// The number of request heads whose last frame has passed through `held`. It tells one unfinished head from the next.
    ended_heads: u64,
}

/// The part of a request head, or of trailers, that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PartialHead {
    /// A number that differs between the partial heads of a connection.
    pub number: u64,
    /// The size of the complete frames, which the codec has decoded.
    pub decoded_bytes: usize,
    /// The size of the incomplete frame that follows them.
    pub held_bytes: usize,
}

/// The result of inspecting the frame at the start of the input.
enum Frame<'a> {
    Incomplete,
    /// The frame, whose size in bytes is given, is passed on unchanged.
    Unchanged(usize),
    /// The frame, whose size in bytes is given, is one of several frames of a head, and is passed on unchanged.
    Fragment(usize),
    /// The frame, whose size in bytes is given, has a `:path` field that may need an alias.
    Unusual(usize, PathField<'a>),
}

impl TargetFilter {
    pub fn new() -> Self {
        TargetFilter {
            unchanged_bytes: PREFACE_BYTES,
            held: BytesMut::new(),
            aliases: Aliases::default(),
            passed_head_bytes: 0,
            ended_heads: 0,
        }
    }

    /// Returns the head within which the input has ended, if any. Call this after a read has returned `Pending`.
    #[inline]
    pub fn partial_head(&self) -> Option<PartialHead> {
        let is_in_head = self.passed_head_bytes > 0 || self.held.get(3) == Some(&HEADERS);
        is_in_head.then_some(PartialHead {
            number: self.ended_heads,
            decoded_bytes: self.passed_head_bytes,
            held_bytes: self.held.len(),
        })
    }

    /// Returns the target that the client originally sent, if `uri` holds an alias.
    #[inline]
    pub fn replaced_target(&mut self, uri: &Uri) -> Option<String> {
        if !self.aliases.is_in_use() {
            return None;
        }
        let alias = uri.path_and_query()?.as_str();
        alias.starts_with('?').then(|| self.aliases.resolve(alias))
    }

    #[inline]
    pub fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.held.is_empty() {
            let start = buf.filled().len();
            ready!(Pin::new(&mut *stream).poll_read(cx, buf))?;
            let new = &buf.filled()[start..];
            let mut count = self.unchanged_bytes;
            while count < new.len()
                && let Frame::Unchanged(size) = Frame::of(&new[count..])
            {
                count += size;
            }
            self.unchanged_bytes = count.saturating_sub(new.len());
            if count >= new.len() {
                return Poll::Ready(Ok(()));
            }
            self.held.extend_from_slice(&new[count..]);
            buf.set_filled(start + count);
            if count > 0 {
                return Poll::Ready(Ok(()));
            }
        }
        self.poll_held(stream, cx, buf)
    }

    #[cold]
    fn poll_held(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unchanged_bytes == 0 {
            match Frame::of(&self.held) {
                Frame::Unchanged(size) | Frame::Fragment(size) => self.unchanged_bytes = size,
                Frame::Unusual(size, path) => {
                    match with_alias(&self.held[..size], &path, &mut self.aliases) {
                        Some(mut frame) => {
                            self.unchanged_bytes = frame.len();
                            frame.extend_from_slice(&self.held[size..]);
                            self.held = frame;
                        }
                        None => self.unchanged_bytes = size,
                    }
                }
                Frame::Incomplete => {
                    self.held.reserve(FRAME_HEAD_BYTES);
                    if ready!(pin!(stream.read_buf(&mut self.held)).poll(cx))? == 0 {
                        // The connection ended in the middle of a frame. Pass the bytes on and let the codec report the
                        // error.
                        self.unchanged_bytes = self.held.len();
                        break;
                    }
                    continue;
                }
            }
            self.count_head_frame();
        }
        let count = self.unchanged_bytes.min(self.held.len()).min(buf.remaining());
        buf.put_slice(&self.held[..count]);
        self.held.advance(count);
        self.unchanged_bytes -= count;
        if self.held.is_empty() {
            // An idle connection keeps no buffer.
            self.held = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Notes the frame at the start of `held`, whose size is `unchanged_bytes`, if it belongs to a head.
    fn count_head_frame(&mut self) {
        if let [_, _, _, HEADERS | CONTINUATION, flags, ..] = self.held[..] {
            if flags & END_HEADERS == 0 {
                self.passed_head_bytes += self.unchanged_bytes;
            } else {
                self.passed_head_bytes = 0;
                self.ended_heads += 1;
            }
        }
    }
}

impl<'a> Frame<'a> {
    #[inline]
    fn of(input: &'a [u8]) -> Self {
        let Some((&[high, middle, low, kind, flags, ..], rest)) =
            input.split_first_chunk::<FRAME_HEAD_BYTES>()
        else {
            return Frame::Incomplete;
        };
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        let size = FRAME_HEAD_BYTES + length;
        if !matches!(kind, HEADERS | CONTINUATION) || length > PAYLOAD_MAX_BYTES {
            return Frame::Unchanged(size);
        }
        let Some(payload) = rest.get(..length) else {
            return Frame::Incomplete;
        };
        if kind == CONTINUATION {
            return Frame::Fragment(size);
        }
        match path_field::find(flags, payload) {
            Some(path) if path.value.is_huffman && may_need_alias(HuffmanDecoder::new(path.value.bytes)) => {
                Frame::Unusual(size, path)
            }
            Some(path) if !path.value.is_huffman && may_need_alias(path.value.bytes.iter().copied()) => {
                Frame::Unusual(size, path)
            }
            _ if flags & END_HEADERS == 0 => Frame::Fragment(size),
            _ => Frame::Unchanged(size),
        }
    }
}

/// Whether the target has an unusual byte, or starts with a question mark and could be mistaken for an alias. This test
/// runs for every request, and needs no decoded copy of the target.
#[inline(always)]
fn may_need_alias(mut target: impl Iterator<Item = u8>) -> bool {
    match target.next() {
        Some(b'/') => target.any(|byte| matches!(byte, b'"' | b'<' | b'>' | b'`' | 0x80..)),
        first => first == Some(b'?'),
    }
}

/// Returns a copy of the frame with an alias in place of its target. Returns `None` if the codec accepts the target as it
/// is, or if HTTP/1.1 would reject it too.
fn with_alias(frame: &[u8], path: &PathField<'_>, aliases: &mut Aliases) -> Option<BytesMut> {
    let sent = path.value.decode(&mut Vec::new())?.to_vec();
    if sent.starts_with(b"/") && PathAndQuery::try_from(sent.as_slice()).is_ok() {
        return None;
    }
    let indexed_bytes = path.is_indexed.then_some(sent.len());
    let target = target_text(&sent)?.into_owned();
    let alias = aliases.add(target, indexed_bytes);
    let (head, payload) = frame.split_at(FRAME_HEAD_BYTES);
    let (before, after) = (&payload[..path.place.start], &payload[path.place.end..]);
    let payload = [
        before,
        &[u8::try_from(alias.len()).ok()?],
        alias.as_bytes(),
        after,
    ]
    .concat();
    let length = u32::try_from(payload.len()).ok()?.to_be_bytes();
    Some(BytesMut::from(&[&length[1..], &head[3..], &payload].concat()[..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    /// A reader that returns its bytes in pieces of a fixed size.
    struct Pieces<'a>(&'a [u8], usize);

    impl AsyncRead for Pieces<'_> {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            let (piece, rest) = self.0.split_at(self.1.min(self.0.len()).min(buf.remaining()));
            buf.put_slice(piece);
            self.0 = rest;
            Poll::Ready(Ok(()))
        }
    }

    fn filtered(input: &[u8], piece_bytes: usize, room_bytes: usize) -> Vec<u8> {
        let (mut filter, mut stream, mut output) =
            (TargetFilter::new(), Pieces(input, piece_bytes), Vec::new());
        loop {
            let mut room = vec![0; room_bytes];
            let mut buf = ReadBuf::new(&mut room);
            let read = filter.poll_read(&mut stream, &mut Context::from_waker(Waker::noop()), &mut buf);
            assert!(matches!(read, Poll::Ready(Ok(()))));
            if buf.filled().is_empty() {
                return output;
            }
            output.extend_from_slice(buf.filled());
        }
    }

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn only_the_target_changes_however_the_input_is_cut() {
        let unusual = frame(HEADERS, 4, b"\x82\x04\x05/a?b<\x86");
        let connection = |first: &[u8], second: &[u8]| {
            let frames = [
                vec![b'P'; PREFACE_BYTES],
                frame(HEADERS, 4, b"\x82\x04\x04/a?b\x86"),
                frame(HEADERS, 4, &[b"\x82\x04", first, b"\x86"].concat()),
                // The payload of a DATA frame may itself look like a frame.
                frame(0, 0, &unusual),
                // This HEADERS frame has padding, a priority and a dynamic table size update.
                frame(
                    HEADERS,
                    0x2c,
                    &[b"\x02prio.\x3f\xe1\x1f\x44", second, b"\0\0"].concat(),
                ),
                unusual[..12].to_vec(),
            ];
            frames.concat()
        };
        let (input, expected) = (
            connection(b"\x05/a?b<", b"\x03/>a"),
            connection(b"\x02?0", b"\x02?1"),
        );
        for piece_bytes in 1..=input.len() {
            for room_bytes in [1, 10, 1_000] {
                assert_eq!(
                    filtered(&input, piece_bytes, room_bytes),
                    expected,
                    "{piece_bytes}"
                );
            }
        }
    }

    #[tokio::test]
    async fn a_head_is_partial_from_its_first_frame_header_to_its_last_byte() {
        use tokio::io::AsyncWriteExt as _;
        let heads = [
            frame(HEADERS, END_HEADERS, b"\x82\x84\x86"),
            [
                frame(HEADERS, 0, b"\x82\x84"),
                frame(CONTINUATION, 0, b""),
                frame(CONTINUATION, END_HEADERS, b"\x86"),
            ]
            .concat(),
        ];
        let (mut client, mut stream) = tokio::io::duplex(100);
        let mut filter = TargetFilter::new();
        let mut receive = async |bytes: &[u8]| {
            tokio::task::yield_now().await;
            client.write_all(bytes).await.unwrap();
            let (mut cx, mut room) = (Context::from_waker(Waker::noop()), [0; 100]);
            while filter
                .poll_read(&mut stream, &mut cx, &mut ReadBuf::new(&mut room))
                .is_ready()
            {}
            let head = filter.partial_head()?;
            Some((head.number, head.decoded_bytes + head.held_bytes))
        };
        assert_eq!(receive(&[b'P'; PREFACE_BYTES]).await, None);
        for (number, head) in (0..).zip(heads) {
            for (count, byte) in (1..).zip(&head) {
                let expected = (4..head.len()).contains(&count).then_some((number, count));
                assert_eq!(receive(&[*byte]).await, expected);
            }
            for byte in frame(0, 0, b"data") {
                assert_eq!(receive(&[byte]).await, None);
            }
        }
    }

    #[test]
    fn a_target_that_the_codec_accepts_gets_no_alias() {
        for target in ["/é?ü", "/\"a\"", "/a?`"] {
            let payload = [&[0x82, 0x04, target.len() as u8], target.as_bytes()].concat();
            let input = [vec![b'P'; PREFACE_BYTES], frame(HEADERS, 4, &payload)].concat();
            assert_eq!(filtered(&input, 100, 100), input, "{target}");
        }
    }

    #[test]
    fn a_frame_with_any_byte_damaged_is_read_to_its_end() {
        let whole = frame(HEADERS, 0x2c, b"\x01prio.\x00\x84\xb9\x58\xd3\x3f\x03/<a\0");
        for (at, byte) in (3..whole.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut input = [&[b'P'; PREFACE_BYTES][..], &whole, &frame(0, 0, b"end")].concat();
            input[PREFACE_BYTES + at] = byte;
            assert!(
                filtered(&input, 100, 100).ends_with(&frame(0, 0, b"end")),
                "{at} {byte}"
            );
        }
    }
}
