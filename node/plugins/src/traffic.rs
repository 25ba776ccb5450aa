//! Plugins that limit, cache, redirect or end requests. `limits/` has the counters of rate limits, on one node and in
//! a cluster.

pub mod canary;
pub(crate) mod limits;
pub mod proxy_cache;
pub mod rate_limiting;
pub mod rate_limiting_advanced;
pub mod redirect;
pub mod request_size_limiting;
pub mod request_termination;
pub mod response_ratelimiting;
pub mod route_by_header;
