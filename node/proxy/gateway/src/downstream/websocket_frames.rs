//! Finds the boundaries between the frames of a WebSocket (RFC 6455 §5.2), so that the gateway can insert a close frame.
//!
//! It validates nothing and keeps no payload but the status code of a close frame.

/// A server's close frame with the code 1001, "going away".
pub(super) const GOING_AWAY: &[u8] = &[0x88, 0x02, 0x03, 0xe9];

const CLOSE_OPCODE: u8 = 0x08;
const MASK_BIT: u8 = 0x80;
const MASK_BYTES: u64 = 4;

/// The position in one direction of a WebSocket.
#[derive(Default)]
pub(super) struct FramePosition {
    /// The bytes of an incomplete frame header, up to the end of its length.
    header: [u8; 10],
    header_bytes: u8,
    /// Whether a close frame has begun.
    pub has_closed: bool,
    payload_left: u64,
    /// The first two bytes of the close frame's payload, and how many of them have been seen.
    close_code: (u16, u8),
}

impl FramePosition {
    /// Returns how many of the next bytes can pass without being seen by [`advance`](Self::advance).
    pub fn payload_left(&self) -> usize {
        usize::try_from(self.payload_left).unwrap_or(usize::MAX)
    }

    /// Returns how many bytes can be read without passing the end of the current frame. It is 0 between two frames.
    pub fn frame_left(&self) -> usize {
        self.payload_left().max(usize::from(self.header_bytes > 0))
    }

    /// Moves past `count` bytes of payload, which must be at most [`payload_left`](Self::payload_left).
    pub fn skip(&mut self, count: usize) {
        self.payload_left -= count as u64;
    }

    pub fn advance(&mut self, mut data: &[u8]) {
        loop {
            let count = self.payload_left().min(data.len());
            if self.has_closed {
                let (code, seen) = &mut self.close_code;
                for byte in data[..count].iter().take(usize::from(2 - *seen)) {
                    (*code, *seen) = ((*code << 8) | u16::from(*byte), *seen + 1);
                }
            }
            self.skip(count);
            let Some((byte, rest)) = data[count..].split_first() else {
                return;
            };
            self.push_header(*byte);
            data = rest;
        }
    }

    /// Returns whether a server has closed with a code other than 1000, "normal closure", and 1001, "going away". The payload of
    /// a client's frame is masked, so the result means nothing for a client.
    pub fn has_closed_abnormally(&self) -> bool {
        matches!(self.close_code, (code, 2) if code != 1_000 && code != 1_001)
    }

    fn push_header(&mut self, byte: u8) {
        self.header[usize::from(self.header_bytes)] = byte;
        self.header_bytes += 1;
        let [first, second, extended @ ..] = self.header;
        let length = match (self.header_bytes, second & !MASK_BIT) {
            (2, length @ ..126) => u64::from(length),
            (4, 126) => u64::from(u16::from_be_bytes([extended[0], extended[1]])),
            (10, _) => u64::from_be_bytes(extended),
            _ => return,
        };
        self.has_closed |= first & 0x0f == CLOSE_OPCODE;
        self.payload_left = length.saturating_add(if second & MASK_BIT == 0 { 0 } else { MASK_BYTES });
        self.header_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_close_code_is_read_however_its_bytes_arrive() {
        let frames: [(&[u8], bool); 4] = [
            (&[0x88, 0], false),
            (GOING_AWAY, false),
            (&[0x81, 2, 0x03, 0xf3], false),
            (&[0x88, 4, 0x03, 0xf3, b'n', b'o'], true),
        ];
        for (frame, is_abnormal) in frames {
            for piece_bytes in [1, 3, 9] {
                let mut position = FramePosition::default();
                frame
                    .chunks(piece_bytes)
                    .for_each(|piece| position.advance(piece));
                assert_eq!(position.has_closed_abnormally(), is_abnormal, "{frame:?}");
            }
        }
    }

    #[test]
    fn only_the_ends_of_frames_are_boundaries_however_the_bytes_arrive() {
        let frames: [(&[u8], usize); 6] = [
            (&[0x81, 0], 0),
            (&[0x01, 125], 125),
            (&[0x80, 126, 1, 0], 256),
            (&[0x89, 0x83], 4 + 3),
            (&[0x82, 127, 0, 0, 0, 0, 0, 1, 0, 1], 65_537),
            (&[0x88, 2], 2),
        ];
        let (mut bytes, mut ends) = (Vec::new(), Vec::new());
        for (header, payload_bytes) in frames {
            bytes.extend([header, &vec![0x88; payload_bytes]].concat());
            ends.push(bytes.len());
        }
        for piece_bytes in [1, 2, 3, 129, 100_000] {
            let (mut position, mut at) = (FramePosition::default(), 0);
            for piece in bytes.chunks(piece_bytes) {
                position.advance(piece);
                at += piece.len();
                let end = ends.iter().find(|end| **end >= at).unwrap();
                assert_eq!(position.frame_left() == 0, *end == at, "{at}");
                assert!(at + position.frame_left() <= *end, "{at}");
                assert_eq!(position.has_closed, at >= bytes.len() - 2, "{at}");
            }
        }
    }
}
