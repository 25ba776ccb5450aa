//! Edits the objects in a JSON list, including those in nested lists. The list is scanned once instead of being split, so
//! neither its length nor its depth costs memory or recursion.

use super::{JsonNode, string_length};
use bytes::Bytes;
use std::ops::Range;

impl JsonNode {
    /// Calls `edit` for this value if it is an object, or for each of its objects if it is a list.
    pub fn each_object(&mut self, edit: &mut dyn FnMut(&mut JsonNode)) {
        if self.is_object() {
            return edit(self);
        }
        if self.is_scalar() {
            return;
        }
        let list = match self.opened.take() {
            Some(opened) => opened.write(),
            None => self.text.slice(self.value_at..),
        };
        let mut text = Vec::with_capacity(self.value_at + list.len());
        text.extend_from_slice(&self.text[..self.value_at]);
        let mut copied = 0;
        for place in listed_objects(&list) {
            text.extend_from_slice(&list[copied..place.start]);
            copied = place.end;
            let mut object = JsonNode::unnamed(list.slice(place));
            edit(&mut object);
            object.write_value(&mut text);
        }
        text.extend_from_slice(&list[copied..]);
        self.text = Bytes::from(text);
    }
}

/// Returns the text of the longest object that is an element of a list, anywhere in a valid document.
pub fn longest_listed_object(document: &[u8]) -> &[u8] {
    let longest = listed_objects(document).max_by_key(ExactSizeIterator::len);
    &document[longest.unwrap_or_default()]
}

/// Finds the objects of a valid document that are elements of a list, and are not inside another such object.
fn listed_objects(document: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        // An object that is a member's value follows a colon, and the document itself follows nothing.
        let mut may_be_element = false;
        let mut start = 0;
        let mut depth = 0_usize;
        loop {
            let byte = *document.get(at)?;
            match byte {
                b'"' => at += string_length(&document[at..]) - 1,
                b'{' if depth > 0 => depth += 1,
                b'{' if may_be_element => {
                    start = at;
                    depth = 1;
                }
                b'}' if depth == 1 => {
                    at += 1;
                    return Some(start..at);
                }
                b'}' if depth > 1 => depth -= 1,
                _ => {}
            }
            if !byte.is_ascii_whitespace() {
                may_be_element = matches!(byte, b'[' | b',');
            }
            at += 1;
        }
    })
}
