//! The encoding of counter messages between nodes: a version byte, followed by fixed-size little-endian numbers. A
//! message with another version or a wrong length is rejected as a whole.
//! A change log position is encoded as a final count whose window ends at time 0.

use crate::limits::counters::Counted;

/// Version of the encoding. The golden test below checks the bytes.
const VERSION: u8 = 1;

/// The maximum number of counts in one update, which makes 64 KiB. Further counts are sent in the next update.
pub(super) const COUNTS_MAX: usize = 4_096;

const HEAD_BYTES: usize = 1 + 8 + 8 + 8;
const COUNT_BYTES: usize = 8 + 4 + 4;
const ACK_BYTES: usize = 1 + 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CounterUpdate {
    pub from: u64,
    /// The random id of the sender's current process, which changes when the sender restarts.
    pub incarnation: u64,
    /// The sequence number of the update within the sender's incarnation, so that a delayed update can be recognized as
    /// stale.
    pub number: u64,
    pub counts: Vec<Counted>,
    /// How far the sender has read the receiver's change log. The reply to a recall has no position.
    pub position: Option<u64>,
}

/// The change log position that a reply to an edge node reaches, and whether more changes are waiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    pub position: u64,
    pub has_more: bool,
}

impl Progress {
    pub fn to_count(self) -> Counted {
        Counted {
            name: self.position,
            ends_s: 0,
            count: 1 + u32::from(self.has_more),
        }
    }

    /// Removes the progress marker from the end of a reply and returns it.
    pub fn take(counts: &mut Vec<Counted>) -> Option<Self> {
        let last = counts.pop_if(|last| last.ends_s == 0)?;
        Some(Progress {
            position: last.name,
            has_more: last.count > 1,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ack {
    /// The incarnation of the acknowledging node, which changes when that node restarts.
    pub incarnation: u64,
}

impl CounterUpdate {
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEAD_BYTES + self.counts.len() * COUNT_BYTES);
        out.push(VERSION);
        // The incarnation is mixed into the node id, because release 0.6.0 reads the id in that form.
        let from = self.from ^ self.position.map_or(0, |_| self.incarnation);
        for number in [from, self.incarnation, self.number] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        write_counts(&self.counts, &mut out);
        let position = self.position.map(|name| Counted {
            name,
            ends_s: 0,
            count: 0,
        });
        write_counts(position.as_slice(), &mut out);
        out
    }

    /// Decodes an update. Returns `None` if the bytes are not a valid update of this version.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let (head, counts) = bytes.split_at_checked(HEAD_BYTES)?;
        let whole = counts.len() % COUNT_BYTES == 0 && counts.len() <= COUNTS_MAX * COUNT_BYTES;
        if head[0] != VERSION || !whole {
            return None;
        }
        let mut counts: Vec<Counted> = counts_in(counts);
        let position = counts.pop_if(|last| last.ends_s == 0).map(|last| last.name);
        let incarnation = long(head, 9)?;
        Some(CounterUpdate {
            from: long(head, 1)? ^ position.map_or(0, |_| incarnation),
            incarnation,
            number: long(head, 17)?,
            counts,
            position,
        })
    }
}

pub(super) fn write_counts(counts: &[Counted], out: &mut Vec<u8>) {
    for count in counts {
        out.extend_from_slice(&count.name.to_le_bytes());
        out.extend_from_slice(&count.ends_s.to_le_bytes());
        out.extend_from_slice(&count.count.to_le_bytes());
    }
}

/// Decodes a member's reply to an edge node: the acknowledgement and the totals of all other nodes. Returns `None` if
/// the reply is invalid.
pub(super) fn read_edge_reply(bytes: &[u8]) -> Option<(Ack, Vec<Counted>)> {
    let (ack, counts) = bytes.split_at_checked(ACK_BYTES)?;
    let whole = counts.len() % COUNT_BYTES == 0 && counts.len() <= 2 * COUNTS_MAX * COUNT_BYTES;
    let ack = Ack::read(ack).filter(|_| whole)?;
    Some((ack, counts_in(counts)))
}

fn counts_in(bytes: &[u8]) -> Vec<Counted> {
    let (counts, _) = bytes.as_chunks::<COUNT_BYTES>();
    counts.iter().filter_map(|bytes| count(bytes)).collect()
}

impl Ack {
    pub fn to_bytes(self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.extend_from_slice(&self.incarnation.to_le_bytes());
        out
    }

    /// Decodes an acknowledgement. Returns `None` if the bytes are not a valid acknowledgement of this version.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let known = bytes.first() == Some(&VERSION) && bytes.len() == ACK_BYTES;
        known
            .then(|| long(bytes, 1))
            .flatten()
            .map(|incarnation| Ack { incarnation })
    }
}

fn count(bytes: &[u8]) -> Option<Counted> {
    Some(Counted {
        name: long(bytes, 0)?,
        ends_s: short(bytes, 8)?,
        count: short(bytes, 12)?,
    })
}

fn long(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}

fn short(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update() -> CounterUpdate {
        CounterUpdate {
            from: 2,
            incarnation: 3,
            number: 4,
            position: None,
            counts: vec![Counted {
                name: 0x0102,
                ends_s: 5,
                count: 6,
            }],
        }
    }

    #[test]
    fn the_bytes_are_those_of_version_one() {
        let golden = [
            &[1][..],
            &[2, 0, 0, 0, 0, 0, 0, 0],
            &[3, 0, 0, 0, 0, 0, 0, 0],
            &[4, 0, 0, 0, 0, 0, 0, 0],
            &[2, 1, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 6, 0, 0, 0],
        ]
        .concat();
        assert_eq!(update().to_bytes(), golden);
        assert_eq!(CounterUpdate::read(&golden), Some(update()));
        let ack = Ack { incarnation: 7 };
        assert_eq!(ack.to_bytes(), [1, 7, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Ack::read(&ack.to_bytes()), Some(ack));
    }

    #[test]
    fn a_position_is_an_ended_count_from_an_id_of_the_process() {
        let mut golden = update().to_bytes();
        golden[1] = 1;
        golden.extend(8_u128.to_le_bytes());
        let update = CounterUpdate {
            position: Some(8),
            ..update()
        };
        assert_eq!(update.to_bytes(), golden);
        assert_eq!(CounterUpdate::read(&golden), Some(update));
    }

    #[test]
    fn the_reply_to_an_edge_is_an_acknowledgement_with_counts() {
        let ack = Ack { incarnation: 7 };
        let mut bytes = ack.to_bytes();
        write_counts(&update().counts, &mut bytes);
        let golden = [
            &[1, 7, 0, 0, 0, 0, 0, 0, 0][..],
            &[2, 1, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 6, 0, 0, 0],
        ];
        assert_eq!(bytes, golden.concat());
        assert_eq!(read_edge_reply(&bytes), Some((ack, update().counts)));
        assert_eq!(read_edge_reply(&bytes[..bytes.len() - 1]), None);
        assert_eq!(read_edge_reply(&bytes[..8]), None);
    }

    #[test]
    fn truncated_oversized_or_unknown_messages_are_rejected() {
        let bytes = update().to_bytes();
        let mut other = bytes.clone();
        other[0] = 2;
        let long = [bytes.clone(), vec![0; COUNTS_MAX * COUNT_BYTES]].concat();
        for wrong in [&[][..], &bytes[..bytes.len() - 1], &bytes[..20], &other, &long] {
            assert_eq!(CounterUpdate::read(wrong), None);
        }
        assert_eq!(Ack::read(&bytes), None);
    }
}
