//! The format of LuaJIT's `string.buffer`: a tag, and what belongs to it.
//! <https://luajit.org/ext_buffer.html#serialize_format>

use super::parser::Sink;
use mlua::Result;

pub(super) const NIL: u32 = 0;
pub(super) const FALSE: u32 = 1;
pub(super) const TRUE: u32 = 2;
pub(super) const NULL: u32 = 3;
pub(super) const POINTER: u32 = 5;
pub(super) const INTEGER: u32 = 6;
pub(super) const NUMBER: u32 = 7;
pub(super) const EMPTY_TABLE: u32 = 8;
/// Number of pairs, and keys and values in turn.
pub(super) const PAIRS: u32 = 9;
/// One more than the number of elements, and the elements.
pub(super) const ARRAY: u32 = 12;
/// Both of them.
pub(super) const ARRAY_AND_PAIRS: u32 = 13;
/// The index of a metatable, and its table.
pub(super) const METATABLE: u32 = 14;
/// The first tag of a string; the length is added to it.
pub(super) const TEXT: u32 = 32;

/// Serializes a document while it is read.
pub(super) struct Builder {
    bytes: Vec<u8>,
    open: Vec<Open>,
    /// Whether arrays get the first metatable of the buffer.
    marks_arrays: bool,
}

struct Open {
    start: usize,
    is_array: bool,
    count: u32,
}

impl Builder {
    pub fn new(marks_arrays: bool) -> Self {
        Builder {
            bytes: Vec::new(),
            open: Vec::new(),
            marks_arrays,
        }
    }

    pub fn finish(self) -> Vec<u8> {
        self.bytes
    }

    /// Small numbers have one byte.
    fn tag(&mut self, tag: u32) {
        match tag {
            0..0xE0 => self.bytes.push(tag.to_le_bytes()[0]),
            0xE0..0x1FE0 => {
                let [low, high, ..] = (tag - 0xE0).to_le_bytes();
                self.bytes.extend([0xE0 | high, low]);
            }
            _ => {
                self.bytes.push(0xFF);
                self.bytes.extend(tag.to_le_bytes());
            }
        }
    }

    fn put_text(&mut self, text: &[u8]) -> Result<()> {
        let length = u32::try_from(text.len())
            .ok()
            .and_then(|length| length.checked_add(TEXT));
        let tag = length.ok_or_else(|| mlua::Error::runtime("string too long"))?;
        self.tag(tag);
        self.bytes.extend_from_slice(text);
        Ok(())
    }

    /// Counts an element of an array. Objects count their keys.
    fn element(&mut self) {
        if let Some(open) = self.open.last_mut()
            && open.is_array
        {
            open.count += 1;
        }
    }
}

impl Sink for Builder {
    fn open(&mut self, is_array: bool) -> Result<()> {
        self.element();
        if is_array && self.marks_arrays {
            self.tag(METATABLE);
            self.tag(0);
        }
        let start = self.bytes.len();
        self.open.push(Open {
            start,
            is_array,
            count: 0,
        });
        self.tag(if is_array { ARRAY } else { PAIRS });
        // The number is known at the end.
        self.tag(u32::MAX);
        Ok(())
    }

    fn close(&mut self) -> Result<()> {
        let Some(closed) = self.open.pop() else {
            return Ok(());
        };
        if closed.count == 0 {
            self.bytes.truncate(closed.start);
            self.tag(EMPTY_TABLE);
        } else {
            let count = closed.count + u32::from(closed.is_array);
            self.bytes[closed.start + 2..closed.start + 6].copy_from_slice(&count.to_le_bytes());
        }
        Ok(())
    }

    fn key(&mut self, text: &[u8]) -> Result<()> {
        if let Some(open) = self.open.last_mut() {
            open.count += 1;
        }
        self.put_text(text)
    }

    fn text(&mut self, text: &[u8]) -> Result<()> {
        self.element();
        self.put_text(text)
    }

    fn number(&mut self, number: f64) -> Result<()> {
        self.element();
        self.tag(NUMBER);
        self.bytes.extend(number.to_le_bytes());
        Ok(())
    }

    fn word(&mut self, word: Option<bool>) -> Result<()> {
        self.element();
        self.tag(match word {
            None => NULL,
            Some(false) => FALSE,
            Some(true) => TRUE,
        });
        Ok(())
    }
}
