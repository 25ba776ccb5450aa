//! A view that counts what is read through it.

use std::cell::Cell;
use troop_store::{History, Key, ReadView, Revision, Row, ViewError};

pub struct ReadCounter<'a> {
    view: &'a dyn ReadView,
    /// Calls of `get` and `scan`.
    pub reads: Cell<usize>,
    pub rows: Cell<usize>,
}

impl<'a> ReadCounter<'a> {
    pub fn new(view: &'a dyn ReadView) -> Self {
        ReadCounter {
            view,
            reads: Cell::new(0),
            rows: Cell::new(0),
        }
    }

    fn count(&self, rows: usize) {
        self.reads.set(self.reads.get() + 1);
        self.rows.set(self.rows.get() + rows);
    }
}

impl ReadView for ReadCounter<'_> {
    fn revision(&self) -> Revision {
        self.view.revision()
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, ViewError> {
        self.count(1);
        self.view.get(key)
    }

    fn scan(&self, prefix: &Key, after: Option<&Key>, limit: usize) -> Result<Vec<(Key, Row)>, ViewError> {
        let rows = self.view.scan(prefix, after, limit)?;
        self.count(rows.len());
        Ok(rows)
    }

    fn history(&self) -> History<'_> {
        self.view.history()
    }
}
