//! Endpoints are named sets of backend addresses, an alternative to DNS. They change too often for the Raft log, and
//! must take effect even without a quorum, so each node keeps them in its own [`EndpointTable`].
//!
//! A member fills its table from a Kubernetes watch. Other nodes copy a table over a stream, from a [`Feed`] into a
//! [`Relay`].

mod feed;
pub mod file;
mod messages;
mod name;
mod relay;
mod removals;
mod set;
mod sets;
mod table;
#[cfg(test)]
mod testing;
mod zone;

pub use crate::{
    feed::{Feed, HEARTBEAT_INTERVAL},
    messages::InvalidEndpoints,
    name::{EndpointName, host, set_name, visible_host},
    relay::Relay,
    removals::{Removals, RemovedAddresses},
    set::{ADDRESSES_MAX, ANY_PORT, EndpointSet, PortEndpoints},
    sets::{EndpointSets, SetChange},
    table::{EndpointState, EndpointTable, Supply},
    zone::{NodeZone, machine_hint},
};
