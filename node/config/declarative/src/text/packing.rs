//! Serializes each element of a document's top-level lists to JSON text as soon as it is parsed, so that only one
//! element at a time is a tree of values. Even the smallest object takes 700 bytes as a tree, so the numbers of objects
//! and of entries that are held as trees are limited.

use super::reading::ReadError;
use crate::{
    limits::{UNPACKED_ENTRIES_MAX, UNPACKED_OBJECTS_MAX},
    packed::{PackedList, PackedLists, ValueCounts},
    path::{Path, PathSegment},
};
use serde_json::Value;

/// Only the members of an object beyond this number count as entries. The limit on objects covers the others.
const USUAL_MEMBERS_MAX: usize = 64;

/// Collects the elements of top-level lists as JSON text during parsing. The default value is disabled and enforces no
/// limit.
#[derive(Default)]
pub(super) struct Packer {
    is_on: bool,
    /// The top-level lists as JSON text. The parsed value has an empty list in place of each of them.
    pub(super) lists: PackedLists,
    /// What is currently held as trees of values.
    held: ValueCounts,
}

impl Packer {
    pub(super) fn new(is_on: bool) -> Self {
        Packer {
            is_on,
            ..Packer::default()
        }
    }

    pub(super) fn begin_object(&mut self) -> Result<(), ReadError> {
        self.held.objects += 1;
        if self.is_on && self.held.objects > UNPACKED_OBJECTS_MAX {
            return Err(ReadError::TooManyObjects);
        }
        Ok(())
    }

    /// Counts an element of a list.
    pub(super) fn count_entry(&mut self) -> Result<(), ReadError> {
        self.held.entries += 1;
        if self.is_on && self.held.entries > UNPACKED_ENTRIES_MAX {
            return Err(ReadError::TooManyEntries);
        }
        Ok(())
    }

    /// Counts a member of an object that already has `members`.
    pub(super) fn count_member(&mut self, members: usize) -> Result<(), ReadError> {
        if members < USUAL_MEMBERS_MAX {
            Ok(())
        } else {
            self.count_entry()
        }
    }

    /// Discards the list of an earlier top-level member with the same name, because the last duplicate wins.
    pub(super) fn begin_member(&mut self, path: &Path) {
        if let [PathSegment::Key(name)] = path.segments() {
            self.lists.remove(name);
        }
    }

    /// Returns the current counts, which the caller passes to [`Packer::pack`] as `held_before`.
    pub(super) fn held(&self) -> ValueCounts {
        self.held
    }

    /// Stores `element` as JSON text if the list at `path` is a top-level list, and otherwise returns it.
    /// `held_before` has the counts from when the list began.
    pub(super) fn pack(&mut self, path: &Path, element: Value, held_before: ValueCounts) -> Option<Value> {
        let (true, [PathSegment::Key(name)]) = (self.is_on, path.segments()) else {
            return Some(element);
        };
        let list: &mut PackedList = self.lists.entry(name.clone()).or_default();
        list.push(&element);
        list.counts.objects += self.held.objects - held_before.objects;
        list.counts.entries += self.held.entries - held_before.entries;
        self.held = held_before;
        None
    }
}
