//! An upstream, with its settings for load balancing and health checks.

use crate::reference::Reference;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use uuid::Uuid;

#[derive(Debug, Default, Deserialize, Serialize)]
pub struct UpstreamRecord {
    pub id: Uuid,
    pub name: Arc<str>,
    pub host_header: Option<Arc<str>>,
    #[serde(default)]
    pub client_certificate: Option<Reference>,
    #[serde(default)]
    pub algorithm: String,
    #[serde(default)]
    pub slots: u32,
    #[serde(default)]
    pub healthchecks: ChecksRecord,
    #[serde(default)]
    pub use_srv_name: bool,
    #[serde(default)]
    pub prefer_zone: bool,
    pub slow_start: Option<f64>,
    pub ejection_time: Option<f64>,
    pub max_ejection_percent: Option<u8>,
    pub sticky_sessions_cookie: Option<String>,
    pub sticky_sessions_cookie_path: Option<String>,
    #[serde(flatten)]
    pub hashing: HashingRecord,
}

/// The fields of an upstream that select the key for consistent hashing.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct HashingRecord {
    pub hash_on: String,
    pub hash_fallback: String,
    pub hash_on_header: Option<String>,
    pub hash_fallback_header: Option<String>,
    pub hash_on_cookie: Option<String>,
    pub hash_on_cookie_path: Option<String>,
    pub hash_on_query_arg: Option<String>,
    pub hash_fallback_query_arg: Option<String>,
    pub hash_on_uri_capture: Option<String>,
    pub hash_fallback_uri_capture: Option<String>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ChecksRecord {
    pub active: ActiveRecord,
    pub passive: PassiveRecord,
    pub threshold: f64,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ActiveRecord {
    pub r#type: String,
    pub timeout: f64,
    pub concurrency: u64,
    pub http_path: String,
    pub https_sni: Option<String>,
    pub https_verify_certificate: bool,
    pub headers: Option<BTreeMap<String, Vec<String>>>,
    pub healthy: HealthyRecord,
    pub unhealthy: UnhealthyRecord,
}

/// The settings of passive health checks.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct PassiveRecord {
    pub healthy: HealthyRecord,
    pub unhealthy: UnhealthyRecord,
}

/// The criteria by which health checks mark a backend as healthy.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct HealthyRecord {
    pub interval: f64,
    pub http_statuses: Vec<u16>,
    pub successes: u8,
}

/// The criteria by which health checks mark a backend as unhealthy.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct UnhealthyRecord {
    pub interval: f64,
    pub http_statuses: Vec<u16>,
    pub tcp_failures: u8,
    pub timeouts: u8,
    pub http_failures: u8,
}
