//! The data that nodes exchange outside of the Raft log. Each submodule connects one source of data to the messaging
//! channel of [`troop_topics`].

pub mod cluster_tail;
pub mod cluster_traffic;
pub mod recent_load;
pub mod request_samples;
pub mod rollout_reports;
