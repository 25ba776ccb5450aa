//! The channel for what nodes share outside the log. An edge needs to reach only its source, which relays its calls.
//!
//! A [`Topic`] names a call and its reply, and [`Handlers`] answer it. [`Channel::ask_all`] asks once;
//! [`keep_exchanging`] calls again and again, as an [`Exchange`] decides. Connections are behind [`Network`].

mod channel;
mod contacts;
mod exchange;
mod handlers;
mod network;
#[cfg(test)]
mod tests;
mod topic;

pub use channel::{Channel, ChannelState, NodeReply};
pub use exchange::{Exchange, keep_exchanging};
pub use handlers::Handlers;
pub use network::{Failure, Hop, Network};
pub use topic::{Json, Payload, Reach, Topic};
