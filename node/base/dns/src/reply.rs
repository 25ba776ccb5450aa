//! What the name servers have said to one query.

use hickory_resolver::{
    lookup::Lookup,
    proto::rr::{RData, Record, rdata::SRV},
};
use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Reply {
    pub addresses: Vec<IpAddr>,
    /// The `SRV` records, each with the addresses that the additional section has for its host.
    pub services: Vec<(SRV, Vec<IpAddr>)>,
    pub ttl: Duration,
    /// The name server that sent the records, or `None` if there are no records.
    pub server: Option<SocketAddr>,
    /// Whether the name has no records of any type (`NXDOMAIN`).
    pub is_name_missing: bool,
    /// For a reply without records, the name servers that have none.
    pub denied_by: Vec<SocketAddr>,
    /// For a reply without records, whether another name server has failed, which might have had some.
    pub is_doubtful: bool,
}

impl Reply {
    pub fn of(found: &Lookup, server: SocketAddr) -> Self {
        let (records, ttl) = records_of(found);
        let mut reply = Reply {
            ttl,
            server: (!records.is_empty()).then_some(server),
            ..Reply::default()
        };
        for record in records {
            reply.addresses.extend(record.data.ip_addr());
            if let RData::SRV(service) = record.data {
                let mut given = Vec::new();
                for record in found
                    .additionals()
                    .iter()
                    .filter(|record| record.name == service.target)
                {
                    given.extend(record.data.ip_addr());
                    reply.ttl = reply.ttl.min(Duration::from_secs(record.ttl.into()));
                }
                reply.services.push((service, given));
            }
        }
        reply
    }

    pub fn has_records(&self) -> bool {
        self.server.is_some()
    }
}

/// Returns the records that match the query, and their TTL. A response may also contain unrelated records, and may have
/// the records of a `CNAME` target in its additional section.
fn records_of(found: &Lookup) -> (Vec<Record>, Duration) {
    let mut ttl = found.valid_until().saturating_duration_since(Instant::now());
    let mut records = Vec::new();
    let Some(query) = found.message().queries.first() else {
        return (records, ttl);
    };
    let target = found
        .answers()
        .iter()
        .fold(query.name(), |name, record| match &record.data {
            RData::CNAME(alias) if record.name == *name => &alias.0,
            _ => name,
        });
    for section in [found.answers(), found.additionals()] {
        for record in section {
            if record.record_type() == query.query_type() && [query.name(), target].contains(&&record.name) {
                ttl = ttl.min(Duration::from_secs(record.ttl.into()));
                records.push(record.clone());
            }
        }
        if !records.is_empty() {
            break;
        }
    }
    (records, ttl)
}
