//! What gateways share outside the log. Each file connects the part that has the data to the channel of
//! [`troop_topics`].

pub mod cluster_tail;
pub mod cluster_traffic;
pub mod request_samples;
pub mod rollout_reports;
