//! Cuts a run of log entries into short messages, for members and for edges. Small entries are grouped, and a large one is
//! sent in pieces. The receiver stores each group as it arrives, so a broken connection loses at most one message.

use super::pieces::{self, Pieces};
use crate::options::PIECE_BYTES;
use bytes::Bytes;
use prost::Message as _;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tonic::{
    Status,
    metadata::{MetadataMap, MetadataValue},
};
use troop_proto::peer::{self as wire, follow_reply};

/// The response header of `Append` in which a member says how much of a large entry it has already received.
const RECEIVED_HEADER: &str = "troop-received-bin";

/// Whether the request contains an entry that must be sent in pieces. The sender must then first learn how much of it
/// the member already has.
pub(crate) fn has_large_entry(request: &wire::AppendRequest) -> bool {
    request
        .entries
        .iter()
        .any(|entry| entry.encoded_len() > PIECE_BYTES)
}

/// Splits an append request into messages for a member. Each message is a valid request by itself and gets a reply,
/// except for the non-final pieces of a large entry.
pub(crate) fn for_member(
    mut request: wire::AppendRequest,
    received: &wire::ReceivedPieces,
) -> Vec<wire::AppendRequest> {
    if request.encoded_len() <= PIECE_BYTES {
        return vec![request];
    }
    let (mut entries, mut messages) = (std::mem::take(&mut request.entries).into_iter(), Vec::new());
    for (count, bytes) in groups(entries.as_slice().iter().map(|entry| entry.encoded_len())) {
        let group = Vec::from_iter(entries.by_ref().take(count));
        let last = group.last().and_then(|entry| entry.log_id);
        if bytes > PIECE_BYTES {
            let list = wire::EntryList { entries: group }.encode_to_vec();
            messages.extend(
                pieces::cut(list.into(), received).map(|piece| wire::AppendRequest {
                    piece: Some(piece),
                    ..request.clone()
                }),
            );
        } else {
            messages.push(wire::AppendRequest {
                entries: group,
                ..request.clone()
            });
        }
        request.prev = last;
    }
    messages
}

pub(crate) fn gets_reply(message: &wire::AppendRequest) -> bool {
    let is_last = |piece: &wire::Piece| piece.offset + piece.data.len() as u64 == piece.length;
    message.piece.as_ref().is_none_or(is_last)
}

/// Splits an encoded `EntryList` into messages for an edge, without copying its bytes.
pub(crate) fn for_edge(mut list: Bytes, received: &wire::ReceivedPieces) -> Vec<follow_reply::Part> {
    let (mut rest, mut parts) = (&list[..], Vec::new());
    // In protobuf, each entry of the list is encoded as a one-byte field tag, a length, and the content.
    let lengths = std::iter::from_fn(|| {
        let content = prost::decode_length_delimiter(rest.get(1..)?).ok()?;
        let length = 1 + prost::length_delimiter_len(content) + content;
        rest = rest.get(length..)?;
        Some(length)
    });
    for (_, bytes) in groups(lengths) {
        let group = list.split_to(bytes);
        if bytes > PIECE_BYTES {
            parts.extend(pieces::cut(group, received).map(follow_reply::Part::Piece));
        } else {
            parts.push(follow_reply::Part::Entries(group));
        }
    }
    parts
}

/// Groups consecutive entries up to the size of a piece, and returns the entry count and byte size of each group. Only
/// a group with a single entry can exceed that size.
fn groups(lengths: impl Iterator<Item = usize>) -> Vec<(usize, usize)> {
    let mut groups: Vec<(usize, usize)> = Vec::new();
    for length in lengths {
        match groups.last_mut() {
            Some((count, bytes)) if *bytes + length <= PIECE_BYTES => {
                (*count, *bytes) = (*count + 1, *bytes + length);
            }
            _ => groups.push((1, length)),
        }
    }
    groups
}

/// The large entry that this node is receiving.
#[derive(Debug, Default)]
pub(crate) struct IncomingEntry(Mutex<Pieces>);

impl IncomingEntry {
    pub(crate) fn received(&self) -> wire::ReceivedPieces {
        self.pieces().received()
    }

    /// Adds a piece. After the last piece, returns the whole entry as an encoded `EntryList`.
    pub(crate) fn add(&self, piece: wire::Piece) -> Result<Option<Bytes>, Status> {
        self.pieces().add(piece)
    }

    /// Reassembles an append request from its messages. Returns `None` while further pieces are outstanding.
    pub(crate) fn complete(
        &self,
        mut message: wire::AppendRequest,
    ) -> Result<Option<wire::AppendRequest>, Status> {
        if let Some(piece) = message.piece.take() {
            let Some(list) = self.add(piece)? else {
                return Ok(None);
            };
            let list = wire::EntryList::decode(list);
            message.entries = list
                .map_err(|error| Status::invalid_argument(error.to_string()))?
                .entries;
        }
        Ok(Some(message))
    }

    pub(crate) fn write_header(&self, headers: &mut MetadataMap) {
        let received = MetadataValue::from_bytes(&self.received().encode_to_vec());
        headers.insert_bin(RECEIVED_HEADER, received);
    }

    fn pieces(&self) -> MutexGuard<'_, Pieces> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads from the response headers how much of a large entry the member has. Returns `None` if the header is missing or
/// invalid.
pub(crate) fn read_header(headers: &MetadataMap) -> Option<wire::ReceivedPieces> {
    wire::ReceivedPieces::decode(headers.get_bin(RECEIVED_HEADER)?.to_bytes().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    fn log_id(index: u64) -> Option<wire::LogId> {
        Some(wire::LogId {
            index,
            ..wire::LogId::default()
        })
    }

    fn generated(seed: u64) -> Vec<wire::Entry> {
        let random = &mut StdRng::seed_from_u64(seed);
        let entries = (1..=random.random_range(1..12)).map(|index| {
            let around = [8, PIECE_BYTES / 3, PIECE_BYTES, PIECE_BYTES * 3][random.random_range(0..4)];
            let payload = vec![index as u8; around - random.random_range(0..around.min(20))];
            wire::Entry {
                log_id: log_id(index),
                payload: Some(wire::entry::Payload::Normal(payload.into())),
            }
        });
        entries.collect()
    }

    #[test]
    fn a_member_gets_each_entry_once_after_its_predecessor() {
        for entries in (0..150).map(generated) {
            let request = wire::AppendRequest {
                prev: log_id(0),
                entries: entries.clone(),
                ..wire::AppendRequest::default()
            };
            let (incoming, mut log) = (IncomingEntry::default(), Vec::new());
            for message in for_member(request, &incoming.received()) {
                assert!(message.encoded_len() < PIECE_BYTES + 200);
                let (expects_reply, request) = (gets_reply(&message), incoming.complete(message).unwrap());
                assert_eq!(expects_reply, request.is_some());
                if let Some(request) = request {
                    assert_eq!(request.prev, log_id(log.len() as u64));
                    log.extend(request.entries);
                }
            }
            assert!(log == entries);
        }
    }

    #[test]
    fn an_edge_gets_each_entry_once() {
        for entries in (0..150).map(generated) {
            let (list, incoming, mut log) =
                (wire::EntryList { entries }, IncomingEntry::default(), Vec::new());
            for part in for_edge(list.encode_to_vec().into(), &incoming.received()) {
                assert!(part.encoded_len() < PIECE_BYTES + 200);
                let arrived = match part {
                    follow_reply::Part::Entries(arrived) => Some(arrived),
                    follow_reply::Part::Piece(piece) => incoming.add(piece).unwrap(),
                    other => panic!("{other:?}"),
                };
                log.extend(
                    arrived
                        .into_iter()
                        .flat_map(|list| wire::EntryList::decode(list).unwrap().entries),
                );
            }
            assert!(log == list.entries);
        }
    }
}
