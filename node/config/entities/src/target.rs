//! A target of an upstream.

use serde::Deserialize;
use uuid::Uuid;

#[derive(Debug, Deserialize)]
pub struct TargetRecord {
    pub id: Uuid,
    pub target: String,
    pub weight: u32,
    #[serde(default)]
    pub failover: bool,
    pub zone: Option<Box<str>>,
    pub tags: Option<Vec<String>>,
    /// Unix time in seconds, with millisecond precision.
    #[serde(default)]
    pub created_at: f64,
}
