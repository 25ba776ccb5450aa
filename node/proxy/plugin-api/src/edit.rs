//! Header edits that handlers request.
//! Edits are recorded in order and applied once, when the message is sent. A handler that reads a header sees it as if
//! the earlier edits had already been applied.
//! The edits are stored in one buffer, as header lines that can be copied directly into the message.

use crate::{edit_buffer::EditBuffer, head::Head};
use http::{HeaderName, HeaderValue, header::InvalidHeaderValue};
use std::{borrow::Borrow, fmt, iter};

/// One header change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Replaces all values of the header with this one.
    Set(HeaderName, HeaderValue),
    /// Adds a value to the header.
    Add(HeaderName, HeaderValue),
    /// Removes the header.
    Remove(HeaderName),
}

/// The operation that an [`EditLine`] performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EditKind {
    /// Replaces all values of the header.
    Set,
    /// Adds a value to the header.
    Add,
    /// Removes the header.
    Remove,
}

/// A borrowed view of one header edit in the buffer of an `Edits`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct EditLine<'a> {
    /// Whether the edit sets, adds or removes the header.
    pub kind: EditKind,
    name_length: usize,
    line: &'a [u8],
}

/// A list of header edits, in the order in which they were made.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Edits {
    /// The encoded edits, each as a fixed-size prefix followed by a header line.
    bytes: EditBuffer,
    /// A Bloom filter, built with `bit_of`, of the header names that are set or removed. Names whose bit is clear need
    /// no search.
    replaced: u64,
    /// A Bloom filter, built with `bit_of`, of the header names that are set or added to.
    written: u64,
    /// A second filter for the names that are set or removed, with one bit per name length (see `length_bit`).
    replaced_lengths: u32,
    /// Whether some edit may replace a value that an earlier edit wrote.
    may_repeat: bool,
    has_additions: bool,
}

/// The size of the prefix before each line, which holds the kind of edit and the lengths of the name and the value.
const PREFIX_BYTES: usize = 8;

const COLON: &[u8; 2] = b": ";

const LINE_END: &[u8; 2] = b"\r\n";

impl<'a> EditLine<'a> {
    /// Decodes the first edit in `bytes`, and returns it with the remaining bytes.
    #[inline(always)]
    fn read(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (prefix, lines) = bytes.split_first_chunk::<PREFIX_BYTES>()?;
        let prefix = u64::from_le_bytes(*prefix);
        let name_length = (prefix >> 8 & 0xff_ffff) as usize;
        let value_length = (prefix >> 32) as usize;
        let (line, after) = lines.split_at(name_length + COLON.len() + value_length + LINE_END.len());
        let edit = EditLine {
            kind: match prefix & 0xff {
                SET => EditKind::Set,
                ADD => EditKind::Add,
                _ => EditKind::Remove,
            },
            name_length,
            line,
        };
        Some((edit, after))
    }

    /// Returns the name of the edited header, in lower case.
    #[inline]
    pub fn name(&self) -> &'a [u8] {
        &self.line[..self.name_length]
    }

    /// Returns the name of the edited header as a string.
    pub fn name_str(&self) -> &'a str {
        str::from_utf8(self.name()).expect("invariant: header names are ASCII")
    }

    /// Returns the new value, which is empty if the header is removed.
    pub fn value(&self) -> &'a [u8] {
        &self.line[self.name_length + COLON.len()..self.line.len() - LINE_END.len()]
    }

    /// Returns the edit as an HTTP/1.1 header line, `name: value` followed by CRLF.
    pub fn line(&self) -> &'a [u8] {
        self.line
    }

    /// Returns whether this edit discards the header's previous values.
    fn replaces(&self) -> bool {
        self.kind != EditKind::Add
    }

    fn to_edit(self) -> Edit {
        let name = HeaderName::from_bytes(self.name()).expect("invariant: it was a header name");
        let value = || HeaderValue::from_bytes(self.value()).expect("invariant: it was a header value");
        match self.kind {
            EditKind::Set => Edit::Set(name, value()),
            EditKind::Add => Edit::Add(name, value()),
            EditKind::Remove => Edit::Remove(name),
        }
    }
}

impl fmt::Debug for EditLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}", self.kind, self.line.trim_ascii_end().escape_ascii())
    }
}

impl Edits {
    /// Creates an empty list of edits.
    pub const fn new() -> Self {
        Edits {
            bytes: EditBuffer::new(),
            replaced: 0,
            written: 0,
            replaced_lengths: 0,
            may_repeat: false,
            has_additions: false,
        }
    }

    /// Replaces all values of a header with this one.
    #[inline(always)]
    pub fn set(&mut self, name: impl Borrow<HeaderName>, value: impl Borrow<HeaderValue>) {
        self.push(EditKind::Set, name.borrow(), value.borrow().as_bytes());
    }

    /// Like `set`, but takes raw bytes, which avoids allocating a [`HeaderValue`].
    ///
    /// # Errors
    /// The bytes are not a valid header value. No edit is recorded in that case.
    pub fn set_bytes(&mut self, name: &HeaderName, value: &[u8]) -> Result<(), InvalidHeaderValue> {
        // A fold without an early exit can be vectorized, so it checks many bytes at once.
        let unusual = value
            .iter()
            .fold(0, |found, byte| found | u8::from(!(b' '..=b'~').contains(byte)));
        if unusual != 0 {
            HeaderValue::from_bytes(value)?;
        }
        self.push(EditKind::Set, name, value);
        Ok(())
    }

    /// Replaces all values of a header with a number.
    #[inline(always)]
    pub fn set_number(&mut self, name: impl Borrow<HeaderName>, number: u64) {
        let mut digits = itoa::Buffer::new();
        self.push(EditKind::Set, name.borrow(), digits.format(number).as_bytes());
    }

    /// Adds a value to a header.
    #[inline(always)]
    pub fn add(&mut self, name: impl Borrow<HeaderName>, value: impl Borrow<HeaderValue>) {
        self.push(EditKind::Add, name.borrow(), value.borrow().as_bytes());
    }

    /// Removes a header.
    #[inline(always)]
    pub fn remove(&mut self, name: impl Borrow<HeaderName>) {
        self.push(EditKind::Remove, name.borrow(), b"");
    }

    /// Appends one edit to the buffer. It is not inlined, because the plugins are optimised for size, and each copy of
    /// a few bytes would be a call there.
    #[inline(never)]
    fn push(&mut self, kind: EditKind, name: &HeaderName, value: &[u8]) {
        let name = name.as_str().as_bytes();
        let bit = bit_of(name);
        if kind != EditKind::Add {
            self.may_repeat |= self.written & bit != 0;
            self.replaced |= bit;
            self.replaced_lengths |= length_bit(name);
        } else {
            self.has_additions = true;
        }
        if kind != EditKind::Remove {
            self.written |= bit;
        }
        if self.bytes.capacity() == 0 {
            self.bytes = EditBuffer::with_room();
        }
        // The lengths fit, because a name is at most 64 KiB and messages are limited to far less than 4 GiB.
        let prefix = kind as u64 | (name.len() as u64) << 8 | (value.len() as u64) << 32;
        self.bytes
            .reserve(PREFIX_BYTES + name.len() + COLON.len() + value.len() + LINE_END.len());
        self.bytes.extend_from_slice(&prefix.to_le_bytes());
        self.bytes.extend_from_slice(name);
        self.bytes.extend_from_slice(COLON);
        self.bytes.extend_from_slice(value);
        self.bytes.extend_from_slice(LINE_END);
    }

    /// Appends the edits in `later` after the existing ones.
    #[inline]
    pub fn append(&mut self, later: Edits) {
        if self.is_empty() {
            *self = later;
            return;
        }
        self.may_repeat |= later.may_repeat || self.written & later.replaced != 0;
        self.replaced |= later.replaced;
        self.written |= later.written;
        self.replaced_lengths |= later.replaced_lengths;
        self.has_additions |= later.has_additions;
        self.bytes.extend_from_slice(&later.bytes);
    }

    /// Returns a copy with only the edits for which `keeps` returns `true`.
    #[must_use]
    pub fn filtered(&self, mut keeps: impl FnMut(&EditLine<'_>) -> bool) -> Self {
        let mut selected = Edits {
            bytes: EditBuffer::with_room(),
            ..*self
        };
        let mut rest = self.bytes.as_slice();
        while let Some((edit, after)) = EditLine::read(rest) {
            if keeps(&edit) {
                selected
                    .bytes
                    .extend_from_slice(&rest[..rest.len() - after.len()]);
            }
            rest = after;
        }
        selected
    }

    /// Discards all recorded edits of a header.
    pub fn withdraw(&mut self, name: &HeaderName) {
        if self.touches(name.as_str()) {
            *self = self.filtered(|edit| edit.name() != name.as_str().as_bytes());
        }
    }

    /// Returns whether any edit may have [added](Self::add) a value to a header.
    pub fn has_additions(&self) -> bool {
        self.has_additions
    }

    /// Whether there are no edits.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Removes and returns all edits.
    pub fn take(&mut self) -> Vec<Edit> {
        let edits = self.iter().map(EditLine::to_edit).collect();
        *self = Edits::new();
        edits
    }

    /// Returns the headers that result from applying the edits to a message without any headers.
    pub fn into_headers(self) -> Vec<(HeaderName, HeaderValue)> {
        let mut headers = Vec::new();
        self.each_written(|line| {
            if let Edit::Set(name, value) | Edit::Add(name, value) = line.to_edit() {
                headers.push((name, value));
            }
        });
        headers
    }

    /// Iterates over the edits in the order in which they were made.
    pub fn iter(&self) -> impl Iterator<Item = EditLine<'_>> + Clone {
        let mut rest = self.bytes.as_slice();
        iter::from_fn(move || {
            let (edit, after) = EditLine::read(rest)?;
            rest = after;
            Some(edit)
        })
    }

    /// Calls `visit` for each header line that the edits add to a message, skipping lines that a later edit replaces.
    #[inline(always)]
    pub fn each_written<'a>(&'a self, mut visit: impl FnMut(EditLine<'a>)) {
        let mut rest = self.bytes.as_slice();
        while let Some((edit, after)) = EditLine::read(rest) {
            rest = after;
            if edit.kind != EditKind::Remove && !(self.may_repeat && is_replaced_in(rest, edit.name())) {
                visit(edit);
            }
        }
    }

    /// Returns whether the edits replace or remove the message's original header `name`. The name may be in any case.
    #[inline(always)]
    pub fn replaces(&self, name: &[u8]) -> bool {
        self.replaced_lengths & length_bit(name) != 0
            && self.replaced & bit_of(name) != 0
            && self.has_replacement(name)
    }

    fn has_replacement(&self, name: &[u8]) -> bool {
        self.iter()
            .any(|edit| edit.replaces() && edit.name().eq_ignore_ascii_case(name))
    }

    /// Returns whether any edit changes the header `name`.
    #[inline]
    pub fn touches(&self, name: &str) -> bool {
        (self.replaced | self.written) & bit_of(name.as_bytes()) != 0
            && self.iter().any(|edit| edit.name() == name.as_bytes())
    }

    /// Returns the first value of header `name` after the edits are applied to `head`.
    pub fn first<'a>(&'a self, head: &'a dyn Head, name: &str) -> Option<&'a [u8]> {
        if !self.touches(name) {
            return head.first(name);
        }
        let (mut first, mut is_replaced) = (None, false);
        for edit in self.iter().filter(|edit| edit.name() == name.as_bytes()) {
            if edit.replaces() {
                (first, is_replaced) = (None, true);
            }
            if edit.kind != EditKind::Remove {
                first = first.or(Some(edit.value()));
            }
        }
        let original = if is_replaced { None } else { head.first(name) };
        original.or(first)
    }

    /// Calls `visit` for each value that header `name` has once the edits are applied to `head`.
    pub fn each_of(&self, head: &dyn Head, name: &str, visit: &mut dyn FnMut(&[u8])) {
        if !self.replaces(name.as_bytes()) {
            head.each_of(name, visit);
        }
        if self.written & bit_of(name.as_bytes()) != 0 {
            self.each_written(|line| {
                if line.name() == name.as_bytes() {
                    visit(line.value());
                }
            });
        }
    }

    /// Calls `visit` with the name and value of each header that `head` has once the edits are applied to it.
    pub fn each(&self, head: &dyn Head, visit: &mut dyn FnMut(&str, &[u8])) {
        head.each(&mut |name, value| {
            if !self.replaces(name.as_bytes()) {
                visit(name, value);
            }
        });
        self.each_written(|line| visit(line.name_str(), line.value()));
    }

    /// Calls `visit` with the header name of each edit.
    pub fn each_name(&self, visit: &mut dyn FnMut(&HeaderName)) {
        for edit in self.iter() {
            visit(&HeaderName::from_bytes(edit.name()).expect("invariant: it was a header name"));
        }
    }
}

#[cold]
fn is_replaced_in(mut later: &[u8], name: &[u8]) -> bool {
    while let Some((edit, after)) = EditLine::read(later) {
        if edit.replaces() && edit.name() == name {
            return true;
        }
        later = after;
    }
    false
}

const SET: u64 = EditKind::Set as u64;
const ADD: u64 = EditKind::Add as u64;

/// Hashes a header name to one of 64 bits, ignoring case. Names that commonly occur together mostly get different bits.
#[inline(always)]
fn bit_of(name: &[u8]) -> u64 {
    let last_but_one = name.len().checked_sub(2).map_or(0, |at| name[at] & 31);
    1 << ((name.len() * 3 + usize::from(last_but_one)) % 64)
}

#[inline(always)]
fn length_bit(name: &[u8]) -> u32 {
    1 << (name.len() % 32)
}

impl fmt::Debug for Edits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl FromIterator<Edit> for Edits {
    fn from_iter<I: IntoIterator<Item = Edit>>(edits: I) -> Self {
        let mut all = Edits::new();
        for edit in edits {
            match edit {
                Edit::Set(name, value) => all.set(name, value),
                Edit::Add(name, value) => all.add(name, value),
                Edit::Remove(name) => all.remove(name),
            }
        }
        all
    }
}

#[cfg(test)]
mod tests;
