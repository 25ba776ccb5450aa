//! What the channel needs of a node: who the others are, and a call over one connection.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::{collections::BTreeMap, time::Duration};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hop {
    /// A member at the address that it advertises, or this node itself.
    Node(u64),
    /// The node that this edge follows, over the connection of the log.
    Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The call had no effect: the node does not know the topic, is starting, or did not take the message.
    Refused,
    /// The call may have arrived or not.
    Lost,
}

pub trait Network: Sync {
    fn me(&self) -> u64;

    fn is_edge(&self) -> bool;

    fn members(&self) -> Vec<u64>;

    /// The nodes that an edge gets its entries through, from its source to a member. Empty without a source.
    fn path(&self) -> Vec<u64>;

    /// The edges that get their entries through this node now.
    fn edges_below(&self) -> Vec<u64>;

    /// All members and edges, whether or not they run. `None` if they cannot be read.
    fn names(&self) -> Option<BTreeMap<u64, String>>;

    /// Ends within the timeout of the connection plus `extra_time`. A call to a source is refused if there is none.
    fn call(
        &self,
        hop: Hop,
        topic: &str,
        payload: Bytes,
        extra_time: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Failure>>;
}
