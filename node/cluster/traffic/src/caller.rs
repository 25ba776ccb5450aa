//! A caller, which is a consumer or a client address, and what is counted for it.

use crate::cause::{Cause, ErrorKind};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use troop_api_types::traffic::{TrafficGroup, TrafficStats};
use troop_reason::Reason;
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Caller {
    Client(IpAddr),
    Consumer(Uuid),
}

impl Caller {
    pub(crate) fn group(self) -> TrafficGroup {
        match self {
            Caller::Client(_) => TrafficGroup::Clients,
            Caller::Consumer(_) => TrafficGroup::Consumers,
        }
    }
}

/// The request counts of one caller. Edges send them as JSON, so fields may be added but never renamed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallerCounts {
    pub(crate) requests: u64,
    status_4xx: u64,
    status_5xx: u64,
    refused: u64,
    pub(crate) last_refusal: Option<(Cause, Option<Reason>)>,
}

impl CallerCounts {
    #[inline]
    pub fn count_success(&mut self) {
        self.requests += 1;
    }

    /// Counts a request whose response may be an error or a refusal.
    pub fn count(&mut self, kind: &ErrorKind) {
        self.requests += 1;
        self.status_4xx += u64::from((400..500).contains(&kind.status));
        self.status_5xx += u64::from(kind.is_server_error());
        if kind.is_refusal() {
            self.refused += 1;
            self.last_refusal = Some((kind.cause, kind.reason));
        }
    }

    /// Returns the number of requests that the gateway has not refused.
    pub(crate) fn admitted(&self) -> u64 {
        self.requests.saturating_sub(self.refused)
    }

    pub(crate) fn add(&mut self, later: &CallerCounts) {
        self.requests += later.requests;
        self.status_4xx += later.status_4xx;
        self.status_5xx += later.status_5xx;
        self.refused += later.refused;
        self.last_refusal = later.last_refusal.or(self.last_refusal);
    }

    pub(crate) fn shown(&self) -> TrafficStats {
        TrafficStats {
            requests: self.requests,
            status_4xx: self.status_4xx,
            status_5xx: self.status_5xx,
            refused: Some(self.refused),
            ..TrafficStats::default()
        }
    }
}
