//! A target of an upstream.

use crate::reference::Reference;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Debug, Default, Deserialize, Serialize)]
pub struct TargetRecord {
    pub id: Uuid,
    #[serde(default)]
    pub upstream: Reference,
    pub target: String,
    pub weight: u32,
    #[serde(default)]
    pub failover: bool,
    pub zone: Option<Box<str>>,
    pub external_only: Option<bool>,
    pub tags: Option<Vec<String>>,
    /// Unix time in seconds, with millisecond precision.
    #[serde(default)]
    pub created_at: f64,
}
