//! Reads the children of many parents, in the order of their ids, with few reads of the store.

use crate::layout;
use troop_store::{Key, ReadView, ViewError};

/// Each read opens an iterator, so it should serve several parents. But if few parents are deleted, most of its rows
/// belong to others and are wasted.
const ROWS_PER_READ: usize = 32;

/// The rows of one index of children that were read last. They must all be read from the same state.
pub(crate) struct ChildIndex {
    prefix: Key,
    /// `rows` are the first ones behind this key.
    read_after: Option<Key>,
    rows: Vec<Key>,
}

impl ChildIndex {
    pub(crate) fn new(entity: &str, field: &str) -> Self {
        ChildIndex {
            prefix: layout::all_children(entity, field),
            read_after: None,
            rows: Vec::new(),
        }
    }

    /// The first row behind `position`, whatever its parent.
    pub(crate) fn next(&mut self, view: &dyn ReadView, position: &Key) -> Result<Option<&Key>, ViewError> {
        if !self.covers(position) {
            let rows = view.scan(&self.prefix, Some(position), ROWS_PER_READ)?;
            self.rows = rows.into_iter().map(|(key, _)| key).collect();
            self.read_after = Some(position.clone());
        }
        Ok(self.rows.get(self.rows.partition_point(|row| row <= position)))
    }

    fn covers(&self, position: &Key) -> bool {
        let reaches_end = self.rows.len() < ROWS_PER_READ;
        self.read_after.as_ref().is_some_and(|start| start <= position)
            && (reaches_end || self.rows.last().is_some_and(|last| position < last))
    }
}
