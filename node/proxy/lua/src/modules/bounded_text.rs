//! A text that is put together from values of a script. A table can name the same large text a thousand
//! times, and copies are not in the memory of the VM, so the size is checked before each of them.

use mlua::{Error, Result};

pub(crate) struct BoundedText {
    bytes: Vec<u8>,
    max_bytes: usize,
}

impl BoundedText {
    pub fn new(max_bytes: usize) -> Self {
        BoundedText {
            bytes: Vec::new(),
            max_bytes,
        }
    }

    pub fn push(&mut self, piece: &[u8]) -> Result<()> {
        if piece.len() > self.max_bytes - self.bytes.len() {
            let limit = self.max_bytes;
            return Err(Error::runtime(format!("the text is larger than {limit} bytes")));
        }
        self.bytes.extend_from_slice(piece);
        Ok(())
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}
