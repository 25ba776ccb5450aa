//! Splits a large value, such as a log entry or a snapshot block, into pieces, and reassembles it. A value is
//! identified by its hash, so any node that has the same bytes can resume the transfer.

use crate::options::{MESSAGE_MAX_BYTES, PIECE_BYTES};
use bytes::{Bytes, BytesMut};
use tonic::Status;
use troop_proto::peer as wire;
use xxhash_rust::xxh3::xxh3_128;

/// Returns the pieces of `value` that its receiver lacks. There is always at least one.
pub(crate) fn cut(
    value: Bytes,
    received: &wire::ReceivedPieces,
) -> impl Iterator<Item = wire::Piece> + use<> {
    let hash = hash_of(&value);
    let skipped = usize::try_from(received.bytes).ok();
    let skipped = skipped.filter(|bytes| received.hash == hash && *bytes < value.len());
    let offsets = (skipped.unwrap_or(0)..value.len().max(1)).step_by(PIECE_BYTES);
    offsets.map(move |offset| wire::Piece {
        hash: hash.clone(),
        length: value.len() as u64,
        offset: offset as u64,
        data: value.slice(offset..value.len().min(offset + PIECE_BYTES)),
    })
}

pub(crate) fn hash_of(value: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&xxh3_128(value).to_be_bytes())
}

/// The pieces of one value that have arrived so far. They are kept when the connection breaks.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    hash: Bytes,
    joined: BytesMut,
}

impl Pieces {
    pub(crate) fn received(&self) -> wire::ReceivedPieces {
        wire::ReceivedPieces {
            hash: self.hash.clone(),
            bytes: self.joined.len() as u64,
        }
    }

    /// Adds a piece, and returns the whole value after the last one. The first piece of a different value discards the
    /// pieces so far. Bytes that have already arrived are skipped, because a connection that the sender has abandoned
    /// may still deliver some.
    pub(crate) fn add(&mut self, piece: wire::Piece) -> Result<Option<Bytes>, Status> {
        let end = piece.offset.saturating_add(piece.data.len() as u64);
        if end > piece.length || piece.length > MESSAGE_MAX_BYTES as u64 {
            return Err(Status::invalid_argument("a piece does not fit into its value"));
        }
        if piece.hash != self.hash && piece.offset == 0 {
            // The hash is copied, so that it does not keep the buffer of its message alive.
            (self.hash, self.joined) = (Bytes::copy_from_slice(&piece.hash), BytesMut::new());
        }
        let known = (self.joined.len() as u64).checked_sub(piece.offset);
        let Some(known) = known.filter(|_| piece.hash == self.hash) else {
            return Err(Status::aborted("a piece does not continue what has arrived"));
        };
        self.joined
            .extend_from_slice(piece.data.get(known as usize..).unwrap_or_default());
        if (self.joined.len() as u64) < piece.length {
            return Ok(None);
        }
        let Pieces { hash, joined } = std::mem::take(self);
        if hash_of(&joined) != hash {
            return Err(Status::data_loss("the pieces of a value do not have its hash"));
        }
        Ok(Some(joined.freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};

    fn value(random: &mut StdRng) -> Bytes {
        let mut value = vec![0; random.random_range(0..6) * PIECE_BYTES + random.random_range(0..2)];
        random.fill_bytes(&mut value);
        value.into()
    }

    #[test]
    fn a_value_arrives_whole_and_once_wherever_its_connections_break() {
        for seed in 0..100 {
            let random = &mut StdRng::seed_from_u64(seed);
            let (mut pieces, mut sent) = (Pieces::default(), 0);
            let abandoned = cut(value(random), &pieces.received()).next().unwrap();
            pieces.add(abandoned).unwrap();
            let value = value(random);
            let arrived = 'connecting: loop {
                for piece in cut(value.clone(), &pieces.received()).take(random.random_range(0..3)) {
                    sent += piece.data.len();
                    match pieces.add(piece.clone()).unwrap() {
                        Some(whole) => break 'connecting whole,
                        None => assert_eq!(pieces.add(piece).unwrap(), None, "a repeated piece"),
                    }
                }
            };
            assert!(arrived == value && sent == value.len(), "seed {seed}");
        }
    }

    #[test]
    fn a_gap_a_changed_byte_and_a_wrong_length_are_refused() {
        let value = Bytes::from(vec![7; PIECE_BYTES * 3]);
        let all = Vec::from_iter(cut(value, &wire::ReceivedPieces::default()));
        let changes: [fn(&mut Vec<wire::Piece>); 3] = [
            |all| drop(all.remove(1)),
            |all| all[1].data = vec![8; PIECE_BYTES].into(),
            |all| all[0].length = u64::MAX,
        ];
        for change in changes {
            let (mut changed, mut pieces) = (all.clone(), Pieces::default());
            change(&mut changed);
            assert!(changed.into_iter().any(|piece| pieces.add(piece).is_err()));
        }
    }
}
