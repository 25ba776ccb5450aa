//! What nodes share outside the log: counters, budgets, traffic, samples and endpoints.

pub mod budget_sync;
pub mod cluster_traffic;
pub mod counter_sync;
pub mod endpoints;
pub mod request_samples;
pub mod subjects;
