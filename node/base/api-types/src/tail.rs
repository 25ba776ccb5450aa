//! The types of `/troop/tail`, a live log of individual requests on all nodes. Nodes collect these requests only while
//! a client is polling.

use crate::{
    cluster::NodeId,
    traffic::{MissingNode, TrafficEntity},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
};
use troop_reason::Reason;
use troop_stdx::Network;
use uuid::Uuid;

/// Selects the requests for `/troop/tail`. A field that is `None` matches all requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailFilter {
    pub route: Option<Uuid>,
    pub services: Option<BTreeSet<Uuid>>,
    pub statuses: Option<Vec<RangeInclusive<u16>>>,
    pub consumer: Option<Uuid>,
    pub client: Option<Network>,
    pub slower_than_ms: Option<u32>,
}

/// The properties of a request that a `TailFilter` tests. `route` and `service` are the nil UUID if the request has
/// none.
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
                .is_none_or(|wanted| request.client.is_some_and(|address| wanted.contains(address)))
            && self
                .slower_than_ms
                .is_none_or(|limit| request.duration_ms > limit)
    }

    pub fn has_route(&self, route: Uuid, service: Uuid) -> bool {
        self.route.is_none_or(|wanted| wanted == route)
            && self.services.as_ref().is_none_or(|ids| ids.contains(&service))
    }

    /// Returns whether the filter uses a consumer, a client address or a duration.
    pub fn has_details(&self) -> bool {
        self.consumer.is_some() || self.client.is_some() || self.slower_than_ms.is_some()
    }
}

/// Parses a list of statuses such as `404,5xx` into ranges.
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
    // The number of ranges is limited, because every request is checked against all of them.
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
    /// When the node started collecting requests for this client. It changes if the collection was interrupted.
    pub since_ms: u64,
    /// The number of matching requests since `since_ms`. If the client has received fewer, the rest were dropped along
    /// the way.
    pub matched: u64,
    /// Whether the node applies the filter's [consumer, client or duration conditions](TailFilter::has_details). Only
    /// release 0.6.0 reads this, and leaves out a node that does not say so.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub filters_details: bool,
    /// The matching requests since the previous poll.
    pub requests: Vec<TailedRequest>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TailedRequest {
    /// The time at which the response headers were available, as a Unix timestamp in milliseconds.
    pub at_ms: u64,
    pub request_id: String,
    pub method: String,
    pub host: String,
    /// The request path without the query. `None` if the node is configured to hide paths, or if the request has no
    /// path.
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
    /// The client's address, or `None` if the node does not record client addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<IpAddr>,
    /// The upstream address of the last attempt.
    pub target: Option<SocketAddr>,
    /// The machine-readable cause of an error. This and the following fields are those of a
    /// [`crate::traffic::TrafficError`]. They are set for every error, and for every response that troop generates
    /// itself.
    pub cause: Option<String>,
    pub plugin: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entity: Option<Uuid>,
    pub message: Option<String>,
    /// Whether this is the second line of a request, which says that the exchange failed after its response had begun.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_late: bool,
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
