//! Fuzzes the HTTP/3 frame reader and the QPACK decoder. The frames are compared with the output of a reference parser
//! that sees the whole stream at once, and every accepted request head must parse the same way when written as
//! HTTP/1.1.

use crate::downstream::http3::{
    frames::{Frame, FrameReader},
    qpack,
    request_head::read_head,
};
use bytes::{Buf, Bytes};

const MAX_BYTES: usize = 1024;
const SECTION_MAX_BYTES: usize = 4 * 1024;

/// Parses `bytes` as a request stream and as a control stream, feeding them in pieces of several sizes.
pub fn http3_frames(bytes: &[u8]) {
    let (control, wanted) = ([&[0], bytes].concat(), expected(bytes));
    for piece_bytes in [1, 7, usize::MAX] {
        let request = read(FrameReader::for_request(MAX_BYTES), bytes, piece_bytes);
        assert_eq!(request, wanted, "in pieces of {piece_bytes}");
        let (mut frames, is_valid) = read(FrameReader::for_unidirectional(), &control, piece_bytes);
        assert_eq!(frames.remove(0), Frame::StreamType(0));
        assert_eq!((frames, is_valid), wanted, "in pieces of {piece_bytes}");
        // Other stream types carry no frames, so the only check is that the reader does not panic.
        read(FrameReader::for_unidirectional(), bytes, piece_bytes);
    }
    for frame in wanted.0 {
        if let Frame::Headers(section) = frame {
            check_head(&section);
        }
    }
}

fn check_head(section: &[u8]) {
    let Ok(Some((head, _))) = read_head(section, SECTION_MAX_BYTES) else {
        return;
    };
    let fields = Vec::from_iter(
        head.headers
            .iter()
            .map(|header| (header.name.to_vec(), header.value.to_vec())),
    );
    let mut text = format!("{} /{} HTTP/1.1\r\n", head.method, head.target()).into_bytes();
    head.headers.write(&mut text);
    text.extend_from_slice(b"\r\n");
    let mut lines = vec![httparse::EMPTY_HEADER; fields.len()];
    let parsed = httparse::Request::new(&mut lines).parse(&text);
    assert_eq!(parsed, Ok(httparse::Status::Complete(text.len())));
    assert!(
        lines
            .iter()
            .map(|line| line.name.as_bytes())
            .eq(fields.iter().map(|header| &header.0[..]))
    );

    let (mut encoded, mut decoded) = (Vec::new(), Vec::new());
    qpack::encode(&mut encoded, None, &head.headers);
    let result = qpack::decode(&encoded, usize::MAX, |name, value| {
        decoded.push((name.to_vec(), value.to_vec()))
    });
    assert_eq!((result, decoded), (Ok(()), fields));
}

/// Feeds `input` to `reader` in pieces. Returns the frames, with adjacent data merged, and whether the stream ended
/// without an error.
fn read(mut reader: FrameReader, mut input: &[u8], piece_bytes: usize) -> (Vec<Frame>, bool) {
    let mut frames = Vec::new();
    loop {
        match reader.pop() {
            Err(_) => return (frames, false),
            Ok(Some(frame)) => append(&mut frames, frame),
            Ok(None) if input.is_empty() => return (frames, reader.check_end().is_ok()),
            Ok(None) => {
                assert!(reader.held_bytes() < MAX_BYTES + 16);
                let (piece, rest) = input.split_at(piece_bytes.min(reader.wanted_bytes()).min(input.len()));
                reader.push(piece);
                input = rest;
            }
        }
    }
}

fn append(frames: &mut Vec<Frame>, frame: Frame) {
    match (frames.last_mut(), frame) {
        (Some(Frame::Data(earlier)), Frame::Data(data)) => *earlier = [&earlier[..], &data].concat().into(),
        (_, frame) => frames.push(frame),
    }
}

/// A reference parser that follows RFC 9114 §7. Returns the frames, with adjacent data merged, and whether the stream
/// is valid.
fn expected(mut input: &[u8]) -> (Vec<Frame>, bool) {
    let mut frames = Vec::new();
    while !input.is_empty() {
        let (Some(kind), Some(length)) = (integer(&mut input), integer(&mut input)) else {
            return (frames, false);
        };
        let (payload, rest) = input.split_at(length.min(input.len() as u64) as usize);
        let (is_whole, mut unread) = (payload.len() as u64 == length, payload);
        let integers = Vec::from_iter(std::iter::from_fn(|| integer(&mut unread)));
        let frame = match (kind, &integers[..]) {
            // The start of a DATA payload is returned even if the frame later turns out to be truncated.
            (0, _) => Frame::Data(Bytes::copy_from_slice(payload)),
            (10..=12 | 14.., _) => Frame::Unknown,
            _ if !is_whole || payload.len() > MAX_BYTES => return (frames, false),
            (1, _) => Frame::Headers(payload.into()),
            _ if !unread.is_empty() => return (frames, false),
            (4, all) if all.len().is_multiple_of(2) => {
                Frame::Settings(all.chunks(2).map(|pair| pair[0]).collect())
            }
            (3, [_]) => Frame::CancelPush,
            (7, [id]) => Frame::GoAway(*id),
            (13, [id]) => Frame::MaxPushId(*id),
            _ => return (frames, false),
        };
        append(&mut frames, frame);
        if !is_whole {
            return (frames, false);
        }
        input = rest;
    }
    (frames, true)
}

fn integer(input: &mut &[u8]) -> Option<u64> {
    let bytes = [1, 2, 4, 8][usize::from(*input.first()? / 64)];
    (input.len() >= bytes).then(|| input.get_uint(bytes) % (1 << (8 * bytes - 2)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    #[test]
    fn generated_streams_pass_as_the_rules_say() {
        let (mut random, mut valid) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..5_000 {
            let mut stream = Vec::new();
            for _ in 0..random.random_range(1..5) {
                let length = random.random_range(0..4);
                stream.extend([[0, 0, 1, 1, 4, 7, 9, 0x21][random.random_range(0..8)], length]);
                stream.extend((0..length).map(|_| random.random_range(0..80_u8)));
            }
            stream.truncate(stream.len() - random.random_range(0..8) / 7);
            http3_frames(&stream);
            valid += u32::from(expected(&stream).1);
        }
        assert!((1_000..4_000).contains(&valid), "{valid}");
    }

    #[test]
    fn a_damaged_head_is_refused_or_is_read_as_over_http1() {
        let pseudo = b"\0\0\xd1\xd7\x50\x01a\x51\x04/x?y";
        let valid = [
            &pseudo[..],
            b"\x23x-a\x03a b\x55\x03a=1\x55\x83\x1c\x01\x7f\xdd\x54\x015",
        ]
        .concat();
        let (mut random, mut accepted) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..20_000 {
            let mut section = valid.clone();
            section[random.random_range(0..valid.len())] = random.random();
            check_head(&section);
            accepted += u32::from(matches!(read_head(&section, SECTION_MAX_BYTES), Ok(Some(_))));
        }
        assert!((2_000..15_000).contains(&accepted), "{accepted}");
    }

    #[test]
    fn no_seed_breaks_an_invariant() {
        let seeds = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fuzz/corpus/quic");
        for seed in std::fs::read_dir(seeds).unwrap() {
            http3_frames(&std::fs::read(seed.unwrap().path()).unwrap());
        }
    }
}
