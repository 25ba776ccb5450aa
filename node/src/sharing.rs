//! What nodes share outside the log: counters, budgets, traffic, samples and endpoints. Each file connects the
//! part that has the data to the channel of [`troop_topics`]; endpoints have a stream of their own.

pub mod cluster_tail;
pub mod cluster_traffic;
pub mod endpoints;
pub mod request_samples;
pub mod rollout_reports;
