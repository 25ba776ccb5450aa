//! The rows of the table in the order of their last change, on any node. An edge needs to remember only its position.
//! Each row is in it at most once, however far an edge is behind.

use std::collections::{BTreeMap, HashMap};

pub(super) struct ChangeLog {
    rows: BTreeMap<u64, usize>,
    positions: HashMap<usize, u64>,
    last_position: u64,
}

impl Default for ChangeLog {
    /// Positions start at random, so that one from before a restart is below or above all of them.
    fn default() -> Self {
        ChangeLog {
            rows: BTreeMap::new(),
            positions: HashMap::new(),
            last_position: rand::random::<u64>() >> 1,
        }
    }
}

impl ChangeLog {
    pub fn push(&mut self, row: usize) {
        self.last_position += 1;
        if let Some(earlier) = self.positions.insert(row, self.last_position) {
            self.rows.remove(&earlier);
        }
        self.rows.insert(self.last_position, row);
    }

    /// The later positions with their rows; all of them for a position of another log.
    pub fn since(&self, position: u64) -> impl Iterator<Item = (u64, usize)> {
        let first = if position > self.last_position {
            0
        } else {
            position + 1
        };
        self.rows.range(first..).map(|(position, row)| (*position, *row))
    }
}
