//! Connections between nodes, and the authentication of their calls.

pub mod advertise;
pub mod connect;
pub mod listen;
pub(crate) mod liveness;
pub(crate) mod old_nodes;
pub(crate) mod peer_names;
pub(crate) mod refusals;
pub mod require_member;
pub mod sockets;
