//! A view of the store without the records that a committed entry revokes, while that entry still waits to be applied.

use std::collections::HashSet;
use troop_store::{History, Key, ReadView, Revision, Row, ViewError};

/// Lookups read each record with `get` and scan only indexes, so scans are not filtered.
pub(super) struct Without<'a> {
    pub(super) view: &'a dyn ReadView,
    pub(super) withheld: &'a HashSet<Key>,
}

impl ReadView for Without<'_> {
    fn revision(&self) -> Revision {
        self.view.revision()
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, ViewError> {
        if self.withheld.contains(key) {
            Ok(None)
        } else {
            self.view.get(key)
        }
    }

    fn scan(&self, prefix: &Key, after: Option<&Key>, limit: usize) -> Result<Vec<(Key, Row)>, ViewError> {
        self.view.scan(prefix, after, limit)
    }

    fn history(&self) -> History<'_> {
        self.view.history()
    }
}
