//! The channel for data that nodes share outside the Raft log. An edge needs to reach only its source, which relays its
//! calls.
//!
//! A [`Topic`] defines a call and its reply, and [`Handlers`] respond to it. [`Channel::ask_all`] asks once, while
//! [`keep_exchanging`] calls periodically, as an [`Exchange`] decides. The connections are abstracted by [`Network`].

mod call_schedule;
mod channel;
mod contacts;
mod exchange;
mod handlers;
mod network;
#[cfg(test)]
mod tests;
mod topic;

pub use call_schedule::CallSchedule;
pub use channel::{Channel, ChannelState, NodeReply};
pub use exchange::{Exchange, keep_exchanging};
pub use handlers::Handlers;
pub use network::{Failure, Hop, Network};
pub use topic::{Json, Payload, Reach, Topic};
