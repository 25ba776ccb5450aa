//! The encoding of the ledger's values and messages: a version byte, followed by bincode with variable-length integers.

use bincode::Options;
use serde::{Serialize, de::DeserializeOwned};
use std::io;

const VERSION: u8 = 1;

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    bytes.push(VERSION);
    let written = bincode::options().serialize_into(&mut bytes, value);
    written.expect("invariant: the ledger's types have no part that bincode refuses");
    bytes
}

/// Decoding from a slice never allocates much more than the slice holds, so it needs no limit.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let value = bytes
        .strip_prefix(&[VERSION])
        .and_then(|bytes| bincode::options().deserialize(bytes).ok());
    value.ok_or_else(|| io::Error::other("a value is damaged, or of a newer version of troop"))
}
