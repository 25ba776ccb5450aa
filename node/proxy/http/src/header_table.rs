//! The headers of a message, stored as lines in one buffer with an index of their positions.
//!
//! Lines are kept in HTTP/1.1 wire format (`Name: value` and CRLF) with the sender's spelling, so adjacent lines can be
//! copied in one operation. Buffers are reused, and a worker keeps up to [`SPARE_MAX`] spare ones.

use crate::{
    header_parser::{Line, SyntaxError, any_line, usual_line},
    known_header::{KnownHeader, is_same_name},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use std::{
    cell::RefCell,
    collections::HashSet,
    fmt,
    ops::{Deref, DerefMut},
};
use troop_plugin_api::Edits;

/// The maximum number of spare tables per worker. This is about the number of requests that a worker handles at once
/// under high load.
const SPARE_MAX: usize = 256;

/// A table whose buffer has grown beyond this size is freed instead of reused. Nearly all heads are smaller.
const SPARE_BYTES_MAX: usize = 4 * 1024;

/// A table whose index has grown beyond this many entries is freed instead of reused. With very short lines, the index
/// could be larger than the text.
const SPARE_ENTRIES_MAX: usize = 128;

thread_local! {
    static SPARE: RefCell<Vec<HeaderTable>> = const { RefCell::new(Vec::new()) };
}

/// The position and kind of one header line in the buffer.
#[derive(Clone, Copy)]
struct Entry {
    start: u32,
    name_length: u32,
    value_length: u32,
    known: KnownHeader,
}

const COLON: &[u8; 2] = b": ";

const LINE_END: &[u8; 2] = b"\r\n";

impl Entry {
    #[inline]
    fn end(&self) -> usize {
        (self.start + self.name_length + self.value_length) as usize + COLON.len() + LINE_END.len()
    }

    #[inline]
    fn name<'b>(&self, bytes: &'b [u8]) -> &'b [u8] {
        &bytes[self.start as usize..(self.start + self.name_length) as usize]
    }

    /// Whether this header is named `name`, ignoring case.
    #[inline(always)]
    fn is_named(&self, bytes: &[u8], name: &[u8]) -> bool {
        let start = self.start as usize;
        self.name_length as usize == name.len() && is_same_name(&bytes[start..start + name.len()], name)
    }
}

pub struct HeaderTable {
    /// The table's contents. They are boxed, because a head is moved at each step of its exchange. The value is `None`
    /// only during `drop`.
    lines: Option<Box<Lines>>,
}

#[derive(Default)]
pub struct Lines {
    /// The text from the start line, followed by the header lines. Removed lines leave gaps.
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    /// A bit set of the [`KnownHeader`] kinds that are or have been in the table.
    seen: u64,
    /// A bit set of the [`KnownHeader`] kinds that may occur more than once in the table.
    repeated: u64,
    /// The index of the entry from which all lines are contiguous up to the end of `bytes`.
    joined_from: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    pub known: KnownHeader,
    /// The header's name, in the sender's letter case.
    pub name: &'a [u8],
    pub value: &'a [u8],
}

impl Deref for HeaderTable {
    type Target = Lines;

    #[inline(always)]
    fn deref(&self) -> &Lines {
        self.lines.as_ref().expect("invariant: taken only when dropped")
    }
}

impl DerefMut for HeaderTable {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Lines {
        self.lines.as_mut().expect("invariant: taken only when dropped")
    }
}

impl Clone for HeaderTable {
    fn clone(&self) -> Self {
        let mut copy = HeaderTable::default();
        copy.bytes.extend_from_slice(&self.bytes);
        copy.entries.extend_from_slice(&self.entries);
        copy.seen = self.seen;
        copy.repeated = self.repeated;
        copy.joined_from = self.joined_from;
        copy
    }
}

impl Default for HeaderTable {
    #[inline]
    fn default() -> Self {
        let spare = SPARE.try_with(|spare| spare.borrow_mut().pop());
        spare.ok().flatten().unwrap_or_else(|| HeaderTable {
            lines: Some(Box::default()),
        })
    }
}

impl Drop for HeaderTable {
    #[inline]
    fn drop(&mut self) {
        let Some(mut lines) = self.lines.take() else {
            return;
        };
        if lines.bytes.capacity() > SPARE_BYTES_MAX || lines.entries.capacity() > SPARE_ENTRIES_MAX {
            return;
        }
        lines.bytes.clear();
        lines.entries.clear();
        lines.seen = 0;
        lines.repeated = 0;
        lines.joined_from = 0;
        // The pool is already destroyed when the thread exits. The table is then simply dropped.
        let _ = SPARE.try_with(|spare| {
            let mut spare = spare.borrow_mut();
            if spare.len() < SPARE_MAX {
                spare.push(HeaderTable { lines: Some(lines) });
            }
        });
    }
}

impl HeaderTable {
    /// Creates a table whose buffer starts with `text`, such as a request target or a reason phrase. The header lines
    /// follow it.
    #[inline(always)]
    pub fn with_start(text: &[u8]) -> Self {
        let mut table = HeaderTable::default();
        table.bytes.extend_from_slice(text);
        table
    }

    /// Appends to the text at the start of the buffer. This must happen before any header is added.
    pub fn extend_start(&mut self, text: &[u8]) {
        self.bytes.extend_from_slice(text);
    }

    /// Returns the first `length` bytes of the text at the start of the buffer.
    #[inline]
    pub fn start(&self, length: usize) -> &[u8] {
        &self.bytes[..length]
    }

    #[expect(clippy::len_without_is_empty, reason = "no caller needs it")]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the size of the start text and all headers as HTTP/2 counts it, with 32 bytes of overhead per header
    /// (RFC 9113 §6.5.2).
    pub fn size_bytes(&self) -> usize {
        self.bytes.len() + self.entries.len() * (32 - COLON.len() - LINE_END.len())
    }

    /// Returns the size of all header lines in HTTP/1.1 wire format.
    pub fn lines_bytes(&self) -> usize {
        self.entries
            .iter()
            .map(|entry| entry.end() - entry.start as usize)
            .sum()
    }

    /// Returns a cheap hash of the lengths of the header names, in order. Different names can easily give the same
    /// hash.
    pub fn names_hash(&self) -> usize {
        let lengths = self.entries.iter().map(|entry| entry.name_length as usize);
        lengths.fold(0, |hash: usize, length| hash.rotate_left(5) ^ length)
    }

    pub fn push(&mut self, name: &[u8], value: &[u8]) {
        (**self).push(KnownHeader::of(name), name, value);
    }

    /// Appends a header whose kind the caller has already determined with [`KnownHeader::of`].
    #[inline]
    pub fn push_as(&mut self, known: KnownHeader, name: &[u8], value: &[u8]) {
        (**self).push(known, name, value);
    }

    /// Appends a header with a constant name. `title` is the name followed by a colon and a space, and `known` is the
    /// result of [`KnownHeader::of`] for the name. The method is inlined, so that the constant is copied without a
    /// function call.
    #[inline(always)]
    pub fn push_known(&mut self, known: KnownHeader, title: &'static str, value: &[u8]) {
        let lines = &mut **self;
        let name = &title.as_bytes()[..title.len() - COLON.len()];
        lines.push_entry(lines.bytes.len(), known, name, value);
        lines.bytes.extend_from_slice(title.as_bytes());
        lines.bytes.extend_from_slice(value);
        lines.bytes.extend_from_slice(LINE_END);
    }

    /// Sets a header, replacing all existing headers with this name.
    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        self.remove(name);
        self.push(name, value);
    }

    /// Sets a header that has a dedicated [`KnownHeader`] variant, replacing all existing headers of that kind.
    #[inline(always)]
    pub fn set_known(&mut self, known: KnownHeader, title: &'static str, value: &[u8]) {
        self.remove_known(known);
        self.push_known(known, title, value);
    }

    /// Like `set_known`(Self::set_known), but takes a complete header line whose first `name_length` bytes are the
    /// name.
    #[inline(always)]
    pub fn set_line(&mut self, known: KnownHeader, name_length: usize, line: &[u8]) {
        self.remove_known(known);
        let lines = &mut **self;
        let value = &line[name_length + COLON.len()..line.len() - LINE_END.len()];
        lines.push_entry(lines.bytes.len(), known, &line[..name_length], value);
        lines.bytes.extend_from_slice(line);
    }

    /// Applies the edits of a plugin.
    pub fn apply(&mut self, edits: &Edits) {
        let is_replaced = |entry: &Entry, bytes: &[u8]| edits.replaces(entry.name(bytes));
        // Check first, because usually no existing header is replaced.
        if self.entries.iter().any(|entry| is_replaced(entry, &self.bytes)) {
            self.remove_where(is_replaced);
        }
        edits.each_written(|line| self.push_line(line.line(), line.name().len()));
    }

    /// Appends a complete header line whose first `name_length` bytes are the name.
    #[inline]
    fn push_line(&mut self, line: &[u8], name_length: usize) {
        let (name, rest) = line.split_at(name_length);
        let value = &rest[COLON.len()..rest.len() - LINE_END.len()];
        let start = self.bytes.len();
        // Skip the lookup for long names, because no response header that the gateway interprets has one.
        let known = if name_length > KnownHeader::NAME_MAX_BYTES {
            KnownHeader::Other
        } else {
            KnownHeader::of(name)
        };
        self.push_entry(start, known, name, value);
        self.bytes.extend_from_slice(line);
    }

    /// Reads the header lines of an HTTP/1.1 head, from `lines_at` up to the empty line. A header that the gateway
    /// itself interprets is stored only if `keeps` returns true. The bytes between `text_at` and the first line are
    /// stored as the start text.
    ///
    /// Returns the length of the head, or `None` if it is incomplete.
    #[inline]
    pub fn read_lines(
        &mut self,
        head: &[u8],
        text_at: usize,
        lines_at: usize,
        lines_max: usize,
        mut keeps: impl FnMut(KnownHeader, &[u8]) -> bool,
    ) -> Result<Option<usize>, SyntaxError> {
        let lines = &mut **self;
        let mut rest = &head[lines_at..];
        // Adjacent lines are copied in one operation. `run_start` marks the first byte that has not been copied yet.
        let mut run_start = text_at;
        for _ in 0..lines_max.saturating_add(1) {
            let at = head.len() - rest.len();
            if let Some(line) = usual_line(rest) {
                rest = line.rest;
                if !line.known.is_gateway_header() || keeps(line.known, line.value) {
                    lines.push_entry(
                        lines.bytes.len() + at - run_start,
                        line.known,
                        line.name,
                        line.value,
                    );
                } else {
                    lines.bytes.extend_from_slice(&head[run_start..at]);
                    run_start = head.len() - rest.len();
                }
                continue;
            }
            lines.bytes.extend_from_slice(&head[run_start..at]);
            match any_line(rest)? {
                Line::Header {
                    known,
                    name,
                    value,
                    length,
                } => {
                    if !known.is_gateway_header() || keeps(known, value) {
                        lines.push(known, name, value);
                    }
                    rest = &rest[length..];
                    run_start = at + length;
                }
                Line::End(length) => return Ok(Some(at + length)),
                Line::Incomplete => return Ok(None),
            }
        }
        Err(SyntaxError::TooManyHeaders)
    }

    #[inline]
    fn header(&self, entry: &Entry) -> Header<'_> {
        let line = &self.bytes[entry.start as usize..entry.end()];
        let (name, rest) = line.split_at(entry.name_length as usize);
        Header {
            known: entry.known,
            name,
            value: &rest[COLON.len()..rest.len() - LINE_END.len()],
        }
    }

    #[inline]
    fn value(&self, entry: &Entry) -> &[u8] {
        let start = entry.start as usize + entry.name_length as usize + COLON.len();
        &self.bytes[start..start + entry.value_length as usize]
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Header<'_>> + Clone {
        self.entries.iter().map(|entry| self.header(entry))
    }

    /// Returns the value of `Host` if it occurs once and is the only header that the gateway itself interprets or
    /// writes.
    #[inline]
    pub fn only_host(&self) -> Option<&[u8]> {
        // The gateway headers occupy the bits up to and including that of `Alias`.
        let gateway_headers = self.seen & (bit(KnownHeader::Alias) * 2 - 1);
        let is_only = gateway_headers == bit(KnownHeader::Host) && self.repeated & gateway_headers == 0;
        if is_only {
            self.get(KnownHeader::Host)
        } else {
            None
        }
    }

    /// Iterates over the headers that the gateway itself interprets or writes.
    pub fn gateway_headers(&self) -> impl Iterator<Item = Header<'_>> {
        let entries = self.entries.iter();
        entries
            .filter(|entry| entry.known.is_gateway_header())
            .map(|entry| self.header(entry))
    }

    /// Iterates over the values of the header `name`, ignoring case.
    #[inline]
    pub fn all<'a>(&'a self, name: &str) -> impl DoubleEndedIterator<Item = &'a [u8]> + Clone {
        let name = name.as_bytes();
        let entries = self.entries.iter();
        entries
            .filter(move |entry| entry.is_named(&self.bytes, name))
            .map(|entry| self.value(entry))
    }

    /// Returns the first value of the header `name`, ignoring case.
    #[inline]
    pub fn first(&self, name: &str) -> Option<&[u8]> {
        self.all(name).next()
    }

    /// Returns the first value of a header that has a dedicated [`KnownHeader`] variant.
    #[inline]
    pub fn get(&self, known: KnownHeader) -> Option<&[u8]> {
        if self.seen & bit(known) == 0 {
            return None;
        }
        let entry = self.entries.iter().find(|entry| entry.known == known)?;
        Some(self.value(entry))
    }

    #[inline]
    pub fn contains(&self, known: KnownHeader) -> bool {
        self.seen & bit(known) != 0 && self.entries.iter().any(|entry| entry.known == known)
    }

    /// Whether the table has or had a header of one of these kinds. This is a bit test and needs no search.
    #[inline]
    pub fn has_seen(&self, kinds: &[KnownHeader]) -> bool {
        self.seen & kinds.iter().fold(0, |bits, known| bits | bit(*known)) != 0
    }

    /// Whether there is exactly one header of this kind, and its value is this number without leading zeros.
    #[inline]
    pub fn has_only_number(&self, known: KnownHeader, number: u64) -> bool {
        let Some(digits @ ([b'0'] | [b'1'..=b'9', ..])) = self.get(known) else {
            return false;
        };
        let rest = digits.iter().rev().try_fold(number, |rest, digit| {
            (u64::from(*digit) == u64::from(b'0') + rest % 10).then_some(rest / 10)
        });
        self.repeated & bit(known) == 0 && rest == Some(0)
    }

    /// Removes all headers named `name`, ignoring case.
    pub fn remove(&mut self, name: &[u8]) {
        // Check first, because usually there is no such header.
        if self.entries.iter().any(|entry| entry.is_named(&self.bytes, name)) {
            self.remove_where(|entry, bytes| entry.is_named(bytes, name));
        }
    }

    /// Removes all headers whose name is in `names`, which must be in lower case.
    pub fn remove_all(&mut self, names: &HashSet<Vec<u8>>) {
        self.remove_where(|entry, bytes| names.contains(&entry.name(bytes).to_ascii_lowercase()));
    }

    #[inline(always)]
    pub fn remove_known(&mut self, known: KnownHeader) {
        if self.seen & bit(known) != 0 {
            self.remove_seen(known);
        }
    }

    /// Appends all header lines to `out`.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>) {
        let (before, joined) = self.entries.split_at(self.joined_from);
        if !before.is_empty() {
            self.write_runs(before, out, |_, _| true);
        }
        if let Some(first) = joined.first() {
            out.extend_from_slice(&self.bytes[first.start as usize..]);
        }
    }

    /// Appends the lines for which `keeps` returns `true`.
    pub fn write_where(&self, out: &mut Vec<u8>, mut keeps: impl FnMut(KnownHeader, &[u8]) -> bool) {
        let lines = &**self;
        let Some(first) = lines.entries.first().filter(|_| lines.joined_from == 0) else {
            return self.write_runs(&lines.entries, out, keeps);
        };
        // The buffer has no gaps, so only the omitted lines need any work.
        let (bytes, mut run_start) = (lines.bytes.as_slice(), first.start as usize);
        for entry in &lines.entries {
            let start = entry.start as usize;
            // `get` cannot panic, so the compiler can drop this slice if `keeps` ignores the name.
            let name = bytes.get(start..start + entry.name_length as usize);
            if keeps(entry.known, name.unwrap_or_default()) {
                continue;
            }
            if run_start < start {
                out.extend_from_slice(&bytes[run_start..start]);
            }
            run_start = entry.end();
        }
        if run_start < bytes.len() {
            out.extend_from_slice(&bytes[run_start..]);
        }
    }

    /// Appends the lines of `entries` for which `keeps` returns true, copying adjacent lines in one operation.
    #[inline(never)]
    fn write_runs(
        &self,
        entries: &[Entry],
        out: &mut Vec<u8>,
        mut keeps: impl FnMut(KnownHeader, &[u8]) -> bool,
    ) {
        let (mut run_start, mut run_end) = (0, 0);
        for entry in entries {
            let start = entry.start as usize;
            if !keeps(
                entry.known,
                &self.bytes[start..start + entry.name_length as usize],
            ) {
                continue;
            }
            if start != run_end {
                out.extend_from_slice(&self.bytes[run_start..run_end]);
                run_start = start;
            }
            run_end = entry.end();
        }
        out.extend_from_slice(&self.bytes[run_start..run_end]);
    }

    /// Converts the headers to a `HeaderMap` for HTTP/2, with names in lower case.
    pub fn into_map(self) -> HeaderMap {
        let mut map = HeaderMap::with_capacity(self.entries.len());
        // All values are slices of this one copy, so that the table's buffer can be reused.
        let shared = Bytes::copy_from_slice(&self.bytes);
        for entry in &self.entries {
            let start = entry.start as usize;
            let name_end = start + entry.name_length as usize;
            let value = shared.slice(name_end + COLON.len()..entry.end() - LINE_END.len());
            // This cannot fail, because every line was either parsed or built from a valid name and value.
            if let (Some(name), Ok(mut value)) = (
                header_name(entry.known, &shared[start..name_end]),
                HeaderValue::from_maybe_shared(value),
            ) {
                // Marking the request id as sensitive keeps it out of the HPACK table, where unique ids would evict all
                // other headers.
                value.set_sensitive(entry.known == KnownHeader::XKongRequestId);
                map.append(name, value);
            }
        }
        map
    }
}

impl Lines {
    #[inline(never)]
    fn remove_seen(&mut self, known: KnownHeader) {
        self.remove_where(|entry, _| entry.known == known);
        self.seen &= !bit(known);
        self.repeated &= !bit(known);
    }

    /// Removes the entries for which `is_removed` returns true. Its second argument is the table's whole buffer.
    #[inline]
    fn remove_where(&mut self, is_removed: impl Fn(&Entry, &[u8]) -> bool) {
        let (bytes, entries) = (self.bytes.as_slice(), self.entries.as_mut_slice());
        let (mut retained, mut after_gap) = (0, 0);
        for at in 0..entries.len() {
            if is_removed(&entries[at], bytes) {
                after_gap = retained;
            } else {
                entries[retained] = entries[at];
                retained += 1;
            }
        }
        let removed = entries.len() - retained;
        self.entries.truncate(retained);
        self.joined_from = self.joined_from.saturating_sub(removed).max(after_gap);
    }

    #[inline(always)]
    fn push_entry(&mut self, start: usize, known: KnownHeader, name: &[u8], value: &[u8]) {
        self.repeated |= self.seen & bit(known);
        self.seen |= bit(known);
        self.entries.push(Entry {
            start: length(start),
            name_length: length(name.len()),
            value_length: length(value.len()),
            known,
        });
    }

    fn push(&mut self, known: KnownHeader, name: &[u8], value: &[u8]) {
        self.push_entry(self.bytes.len(), known, name, value);
        self.bytes.extend_from_slice(name);
        self.bytes.extend_from_slice(COLON);
        self.bytes.extend_from_slice(value);
        self.bytes.extend_from_slice(LINE_END);
    }
}

/// Converts a name to a `HeaderName`. The names that nearly every response has need no parsing and no allocation.
fn header_name(known: KnownHeader, name: &[u8]) -> Option<HeaderName> {
    Some(match known {
        KnownHeader::ContentLength => header::CONTENT_LENGTH,
        KnownHeader::ContentType => header::CONTENT_TYPE,
        KnownHeader::Date => header::DATE,
        KnownHeader::Server => header::SERVER,
        KnownHeader::Via => header::VIA,
        KnownHeader::XKongProxyLatency => const { HeaderName::from_static("x-kong-proxy-latency") },
        KnownHeader::XKongRequestId => const { HeaderName::from_static("x-kong-request-id") },
        KnownHeader::XKongUpstreamLatency => const { HeaderName::from_static("x-kong-upstream-latency") },
        _ => return HeaderName::from_bytes(name).ok(),
    })
}

#[inline]
fn bit(known: KnownHeader) -> u64 {
    1 << known as u32
}

/// Converts a length to `u32`, which is safe because heads are limited to far less than 4 GiB.
fn length(bytes: usize) -> u32 {
    bytes as u32
}

impl<N: AsRef<[u8]>, V: AsRef<[u8]>> Extend<(N, V)> for HeaderTable {
    fn extend<I: IntoIterator<Item = (N, V)>>(&mut self, headers: I) {
        for (name, value) in headers {
            self.push(name.as_ref(), value.as_ref());
        }
    }
}

impl<N: AsRef<[u8]>, V: AsRef<[u8]>> FromIterator<(N, V)> for HeaderTable {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(headers: I) -> Self {
        let mut table = HeaderTable::default();
        table.extend(headers);
        table
    }
}

impl fmt::Debug for HeaderTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let headers = self.iter();
        f.debug_map()
            .entries(headers.map(|header| (header.name.escape_ascii(), header.value.escape_ascii())))
            .finish()
    }
}

#[cfg(test)]
mod tests;
