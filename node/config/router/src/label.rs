//! A byte string that is stored inline when it is short.
//!
//! A lookup compares one label per tree node. Inline labels save one memory access per node, which dominates
//! lookups among a hundred thousand routes.

use std::ops::Deref;

/// The maximum length of an inline label. With it, the type is three words long, like a `Vec`.
const INLINE_MAX: usize = 22;

#[derive(Debug, Clone)]
pub(crate) enum Label {
    Inline { length: u8, bytes: [u8; INLINE_MAX] },
    Heap(Box<[u8]>),
}

impl Label {
    pub(crate) fn joined(a: &[u8], b: &[u8]) -> Self {
        Label::from([a, b].concat().as_slice())
    }
}

impl From<&[u8]> for Label {
    fn from(text: &[u8]) -> Self {
        let mut bytes = [0; INLINE_MAX];
        match (bytes.get_mut(..text.len()), u8::try_from(text.len())) {
            (Some(place), Ok(length)) => {
                place.copy_from_slice(text);
                Label::Inline { length, bytes }
            }
            _ => Label::Heap(text.into()),
        }
    }
}

impl Deref for Label {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Label::Inline { length, bytes } => &bytes[..usize::from(*length)],
            Label::Heap(bytes) => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inline_and_heap_labels_read_the_same() {
        for length in [0, 1, INLINE_MAX, INLINE_MAX + 1, 300] {
            let text = vec![b'x'; length];
            assert_eq!(*Label::from(text.as_slice()), text);
        }
        assert_eq!(*Label::joined(b"/a", b"pi"), *b"/api");
    }
}
