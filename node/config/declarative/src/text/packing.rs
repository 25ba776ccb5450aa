//! Packs the elements of the lists at the top of a text while it is parsed, so that only one is a tree at a time.
//! As a tree, the smallest object takes 700 bytes. Those that are unpacked together are limited.

use super::reading::ReadError;
use crate::{
    limits::UNPACKED_OBJECTS_MAX,
    packed::{PackedList, PackedLists},
    path::{Path, PathSegment},
};
use serde_json::Value;

/// The default packs nothing and has no limit.
#[derive(Default)]
pub(super) struct Packer {
    is_on: bool,
    /// The parsed value has an empty list in the place of each.
    pub(super) lists: PackedLists,
    /// Objects that are trees now.
    objects: usize,
}

impl Packer {
    pub(super) fn new(is_on: bool) -> Self {
        Packer {
            is_on,
            ..Packer::default()
        }
    }

    pub(super) fn begin_object(&mut self) -> Result<(), ReadError> {
        self.objects += 1;
        if self.is_on && self.objects > UNPACKED_OBJECTS_MAX {
            return Err(ReadError::TooManyObjects);
        }
        Ok(())
    }

    /// Of two members with one name, the last counts.
    pub(super) fn begin_member(&mut self, path: &Path) {
        if let [PathSegment::Key(name)] = path.segments() {
            self.lists.remove(name);
        }
    }

    /// For [`Packer::pack`].
    pub(super) fn objects(&self) -> usize {
        self.objects
    }

    /// Takes an element of the list at `path`, or returns it. `objects_before` were counted when the list began.
    pub(super) fn pack(&mut self, path: &Path, element: Value, objects_before: usize) -> Option<Value> {
        let (true, [PathSegment::Key(name)]) = (self.is_on, path.segments()) else {
            return Some(element);
        };
        let list: &mut PackedList = self.lists.entry(name.clone()).or_default();
        list.push(&element);
        list.objects += self.objects - objects_before;
        self.objects = objects_before;
        None
    }
}
