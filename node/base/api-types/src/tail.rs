//! `/troop/tail`: single requests of all nodes, while somebody asks for them.

use crate::{
    cluster::NodeId,
    network::Network,
    reason::Reason,
    traffic::{MissingNode, TrafficEntity},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
};
use uuid::Uuid;

/// Which requests are wanted. `None` stands for all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailFilter {
    pub route: Option<Uuid>,
    pub services: Option<BTreeSet<Uuid>>,
    pub statuses: Option<Vec<RangeInclusive<u16>>>,
    pub consumer: Option<Uuid>,
    pub client: Option<Network>,
    pub slower_than_ms: Option<u32>,
}

/// What a filter looks at in a request. An id is nil if the request has no such entity.
#[derive(Clone, Copy, Debug, Default)]
pub struct OfferedRequest {
    pub route: Uuid,
    pub service: Uuid,
    pub status: u16,
    pub consumer: Option<Uuid>,
    pub client: Option<IpAddr>,
    pub duration_ms: u32,
}

impl TailFilter {
    pub fn matches(&self, request: &OfferedRequest) -> bool {
        let statuses = self.statuses.as_ref();
        self.has_route(request.route, request.service)
            && statuses.is_none_or(|ranges| ranges.iter().any(|range| range.contains(&request.status)))
            && self
                .consumer
                .is_none_or(|wanted| request.consumer == Some(wanted))
            && self
                .client
                .is_none_or(|wanted| request.client.is_some_and(|own| wanted.contains(own)))
            && self
                .slower_than_ms
                .is_none_or(|limit| request.duration_ms > limit)
    }

    pub fn has_route(&self, route: Uuid, service: Uuid) -> bool {
        self.route.is_none_or(|wanted| wanted == route)
            && self.services.as_ref().is_none_or(|ids| ids.contains(&service))
    }

    /// Whether it filters by caller or duration. Releases up to 0.3.0 ignore these parts of a filter.
    pub fn has_details(&self) -> bool {
        self.consumer.is_some() || self.client.is_some() || self.slower_than_ms.is_some()
    }
}

/// Reads a list like `404,5xx`.
pub fn parse_statuses(text: &str) -> Result<Vec<RangeInclusive<u16>>, String> {
    let range = |part: &str| {
        let (first, more) = match part.strip_suffix("xx") {
            Some(class) => (class.parse::<u16>().ok()?.checked_mul(100)?, 99),
            None => (part.parse::<u16>().ok()?, 0),
        };
        (100..1_000).contains(&first).then(|| first..=first + more)
    };
    let ranges: Option<Vec<_>> = text
        .to_ascii_lowercase()
        .split(',')
        .map(str::trim)
        .map(range)
        .collect();
    // Each request is compared with all of them.
    ranges
        .filter(|ranges| ranges.len() <= 16)
        .ok_or_else(|| "expected up to 16 statuses like 404 or 5xx, with commas".to_owned())
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TailReport {
    pub nodes: Vec<TailedNode>,
    pub missing: Vec<MissingNode>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TailedNode {
    pub id: NodeId,
    pub name: String,
    /// When the node began this watch. It changes if the watch was interrupted.
    pub since_ms: u64,
    /// Requests since then. Those that a client has not received were dropped, wherever that happened.
    pub matched: u64,
    /// Whether the filter that the node applies [has details](TailFilter::has_details).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub filters_details: bool,
    /// Since the last report.
    pub requests: Vec<TailedRequest>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TailedRequest {
    /// When the head of the response was known.
    pub at_ms: u64,
    pub request_id: String,
    pub method: String,
    pub host: String,
    /// Without the query. `None` if the node does not show paths, or the request has none.
    pub path: Option<String>,
    pub status: u16,
    pub duration_ms: u32,
    /// The part of the duration in which the last attempt waited for its target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream_ms: Option<u32>,
    pub route: Option<TrafficEntity>,
    pub service: Option<TrafficEntity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer: Option<TrafficEntity>,
    /// `None` if the node does not count client addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<IpAddr>,
    /// Of the last attempt.
    pub target: Option<SocketAddr>,
    /// The remaining fields are those of a [`crate::traffic::TrafficError`]. They are set for every error, and for every
    /// response that troop makes itself.
    pub cause: Option<String>,
    pub plugin: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entity: Option<Uuid>,
    pub message: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_are_numbers_or_classes() {
        assert_eq!(parse_statuses("404, 5XX"), Ok(vec![404..=404, 500..=599]));
        for wrong in ["", "5", "50x", "0xx", "655xx", "999xx", "404,"] {
            assert!(parse_statuses(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn each_detail_of_a_filter_leaves_out_other_requests() {
        let filter = TailFilter {
            consumer: Some(Uuid::max()),
            client: "10.0.0.0/8".parse().ok(),
            slower_than_ms: Some(500),
            ..TailFilter::default()
        };
        let wanted = OfferedRequest {
            consumer: Some(Uuid::max()),
            client: "::ffff:10.1.2.3".parse().ok(),
            duration_ms: 501,
            ..OfferedRequest::default()
        };
        assert!(filter.matches(&wanted));
        for other in [
            OfferedRequest {
                consumer: None,
                ..wanted
            },
            OfferedRequest {
                client: None,
                ..wanted
            },
            OfferedRequest {
                client: "11.0.0.1".parse().ok(),
                ..wanted
            },
            OfferedRequest {
                duration_ms: 500,
                ..wanted
            },
        ] {
            assert!(!filter.matches(&other), "{other:?}");
        }
    }
}
