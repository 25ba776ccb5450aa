//! Plugins that limit, cache, redirect or end requests.

pub mod canary;
pub mod proxy_cache;
pub mod rate_limiting;
pub mod rate_limiting_advanced;
pub mod redirect;
pub mod request_size_limiting;
pub mod request_termination;
pub mod response_ratelimiting;
pub mod route_by_header;
