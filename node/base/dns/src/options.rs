//! The settings of the resolver.

use hickory_resolver::proto::rr::RecordType;
use std::{net::SocketAddr, time::Duration};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsOptions {
    /// The name servers, which are queried in this order. If the list is empty, the system's name servers are used.
    pub name_servers: Vec<SocketAddr>,
    /// The record types that are queried first, in this order.
    pub order: Vec<RecordType>,
    /// How long a DNS answer is cached. If this is `None`, the answer's TTL applies.
    pub valid_ttl: Option<Duration>,
    /// How long the gateway remembers that a name does not exist.
    pub not_found_ttl: Duration,
    /// How long one name server may take for one query, unless `resolv.conf` allows less.
    pub query_timeout: Duration,
}

impl Default for DnsOptions {
    fn default() -> Self {
        DnsOptions {
            name_servers: Vec::new(),
            order: Vec::new(),
            valid_ttl: None,
            not_found_ttl: Duration::from_secs(3),
            // Kong: its resolver has the same timeout.
            query_timeout: Duration::from_secs(2),
        }
    }
}
