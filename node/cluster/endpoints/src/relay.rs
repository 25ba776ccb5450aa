//! Receives the [`Feed`](crate::Feed) of another node. It keeps a copy of that node's endpoints, and puts them into this
//! node's table whenever they are the better ones. An update takes effect whole or not at all.

use crate::{
    messages::{self, InvalidEndpoints},
    sets::EndpointSets,
    table::EndpointTable,
};
use std::sync::Arc;
use troop_proto::peer as wire;

/// Dropping it ends the supply that it was.
pub struct Relay<'a> {
    table: &'a EndpointTable,
    from: u64,
    /// Edges form a tree. Members could pass outdated endpoints in a circle and take them for current.
    accepts_relayed: bool,
    sets: Arc<EndpointSets>,
}

impl<'a> Relay<'a> {
    /// For an edge. `from` is the id of its source.
    pub fn from_source(table: &'a EndpointTable, from: u64) -> Self {
        Relay::new(table, from, true)
    }

    /// For a member whose own watch does not work.
    pub fn from_member(table: &'a EndpointTable, from: u64) -> Self {
        Relay::new(table, from, false)
    }

    fn new(table: &'a EndpointTable, from: u64, accepts_relayed: bool) -> Self {
        Relay {
            table,
            from,
            accepts_relayed,
            sets: Arc::default(),
        }
    }

    /// # Errors
    /// The message is invalid. The stream has to begin anew.
    pub fn receive(&mut self, update: &wire::EndpointsUpdate) -> Result<(), InvalidEndpoints> {
        messages::apply(update, &mut self.sets)?;
        if update.continues {
            return Ok(());
        }
        if update.is_watched || (update.is_relayed && self.accepts_relayed) {
            self.table
                .set_relayed(self.from, &self.sets, update.confirmed_at_ms);
            return Ok(());
        }
        self.table.end_relay(self.from);
        if update.confirmed_at_ms > 0 {
            self.table.offer(&self.sets, update.confirmed_at_ms);
        }
        Ok(())
    }
}

impl Drop for Relay<'_> {
    fn drop(&mut self) {
        self.table.end_relay(self.from);
    }
}

#[cfg(test)]
mod tests;
