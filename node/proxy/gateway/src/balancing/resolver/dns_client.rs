//! DNS queries without a cache: which names and which types of records are asked for, and in which order.
//!
//! The hosts file goes first. A name that may be incomplete is also looked up in the search domains of the machine.
//! Name servers are asked one after the other: a public one, listed as a reserve, says that internal names do not
//! exist.

mod resolv_conf;

use crate::{
    balancing::{resolver::echo::Echo, shortage},
    options::{DnsOptions, DnsRecord},
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use hickory_resolver::{
    Hosts, Name, ResolveError, TokioResolver,
    config::{NameServerConfig, ResolverConfig, ResolverOpts, ServerOrderingStrategy},
    lookup::Lookup,
    name_server::TokioConnectionProvider,
    proto::{
        ProtoErrorKind,
        op::{Query, ResponseCode},
        rr::{RData, RecordType},
        xfer::Protocol,
    },
};
use std::{
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time;

/// Hosts of one `SRV` name that are looked up: each costs a lookup of its own.
const SERVICE_HOSTS_MAX: usize = 256;

/// How long to wait for the other hosts of a service once one is known.
const MORE_HOSTS_DELAY: Duration = Duration::from_millis(1_800);

/// How long an answer about a service is used in which a host is missing that may exist.
const INCOMPLETE_TTL: Duration = Duration::from_secs(5);

/// Names in Consul have the port of their service in `SRV` records.
const CONSUL_DOMAIN: &str = ".consul";

const ADDRESS_TYPES: [RecordType; 2] = [RecordType::A, RecordType::AAAA];

pub(crate) struct DnsClient {
    resolver: TokioResolver,
    hosts: Hosts,
    order: Vec<DnsRecord>,
}

#[derive(Default)]
pub(crate) struct Answer {
    pub addresses: Vec<ResolvedAddress>,
    pub ttl: Duration,
    /// Whether hosts of a service are missing that may exist.
    pub is_incomplete: bool,
}

/// Why a name has no address so far.
#[derive(Default)]
struct Failures {
    /// A name server failed, which says nothing about the name.
    failed: Option<ResolveError>,
    not_found: Option<ResolveError>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResolvedAddress {
    pub ip: IpAddr,
    pub origin: AddressOrigin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AddressOrigin {
    /// An `A` or `AAAA` record, or the hosts file.
    Host,
    Service(SrvRecord),
    Echo(Arc<Echo>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SrvRecord {
    /// 0 means the port of the target.
    pub port: u16,
    pub weight: u16,
    pub name: Arc<str>,
}

impl DnsClient {
    /// Asks the name servers of `options` or, if it names none, those of this machine. `timeout` is for one query.
    pub fn new(options: &DnsOptions, timeout: Duration) -> Self {
        let needs_servers = options.name_servers.is_empty();
        let (machine, mut resolver_options) = resolv_conf::read(needs_servers).unwrap_or_else(|error| {
            if needs_servers {
                tracing::warn!(%error, "no name servers configured; using only the hosts file");
            }
            (ResolverConfig::new(), ResolverOpts::default())
        });
        // The machine may be told to ask the next name server earlier.
        resolver_options.timeout = resolver_options.timeout.min(timeout);
        let config = if needs_servers {
            machine
        } else {
            let servers = options.name_servers.iter();
            let servers = servers.flat_map(|address| {
                [Protocol::Udp, Protocol::Tcp].map(|protocol| name_server(*address, protocol))
            });
            let servers: Vec<NameServerConfig> = servers.collect();
            ResolverConfig::from_parts(machine.domain().cloned(), machine.search().to_vec(), servers)
        };
        DnsClient::with_config(config, resolver_options, options.order.clone())
    }

    pub fn with_config(
        config: ResolverConfig,
        mut resolver_options: ResolverOpts,
        order: Vec<DnsRecord>,
    ) -> Self {
        resolver_options.num_concurrent_reqs = 1;
        resolver_options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
        // The callers have a cache, because it must keep expired answers.
        resolver_options.cache_size = 0;
        let builder = TokioResolver::builder_with_config(config, TokioConnectionProvider::default());
        DnsClient {
            resolver: builder.with_options(resolver_options).build(),
            hosts: Hosts::from_system().unwrap_or_default(),
            order,
        }
    }

    /// The addresses of a host, or the hosts of a service.
    pub async fn find(&self, host: &str) -> Result<Answer, ResolveError> {
        // Accepts underscores, which containers have in their names and internationalised names may not have.
        let name = Name::from_str_relaxed(host.to_ascii_lowercase())?;
        if let Some(answer) = self.find_in_hosts_file(&name) {
            return Ok(answer);
        }
        let record_types = self.record_types(host);
        let mut failures = Failures::default();
        for name in self.complete_names(&name) {
            for record_type in &record_types {
                let answer = match record_type {
                    RecordType::SRV => self.find_service(&name).await,
                    _ => self.query(&name, *record_type).await,
                };
                if let Some(answer) = failures.check(answer)? {
                    return Ok(answer);
                }
            }
        }
        failures.into_answer()
    }

    fn find_in_hosts_file(&self, name: &Name) -> Option<Answer> {
        let mut queries = ADDRESS_TYPES
            .iter()
            .map(|record_type| Query::query(name.clone(), *record_type));
        let found = queries.find_map(|query| self.hosts.lookup_static_host(&query))?;
        Some(Answer::of(&found))
    }

    /// The name as it is, and in the search domains: first as it is if it has as many dots as the machine asks for.
    fn complete_names(&self, name: &Name) -> Vec<Name> {
        let mut as_it_is = name.clone();
        as_it_is.set_fqdn(true);
        if name.is_fqdn() {
            return vec![as_it_is];
        }
        let config = self.resolver.config();
        let own_domain = config.domain().filter(|_| config.search().is_empty());
        let domains = config.search().iter().chain(own_domain);
        let mut names: Vec<Name> = domains
            .filter_map(|domain| name.clone().append_domain(domain).ok())
            .collect();
        let has_dots = usize::from(name.num_labels()) > self.resolver.options().ndots;
        let at = if has_dots || name.is_localhost() {
            0
        } else {
            names.len()
        };
        names.insert(at, as_it_is);
        names
    }

    /// Kong: its newer DNS client asks for services only if a name begins with an underscore, the older one always.
    fn record_types(&self, host: &str) -> Vec<RecordType> {
        if host.starts_with('_') {
            return vec![RecordType::SRV];
        }
        let is_in_consul = host.trim_end_matches('.').ends_with(CONSUL_DOMAIN);
        let mut record_types: Vec<RecordType> = match &self.order[..] {
            [] if is_in_consul => vec![RecordType::SRV],
            order => order.iter().map(|record| record_type(*record)).collect(),
        };
        for address_type in ADDRESS_TYPES {
            if !record_types.contains(&address_type) {
                record_types.push(address_type);
            }
        }
        record_types
    }

    async fn query(&self, name: &Name, record_type: RecordType) -> Result<Answer, ResolveError> {
        let found = self.resolver.lookup(name.clone(), record_type).await?;
        Ok(Answer::of(&found))
    }

    async fn find_host(&self, name: &Name) -> Result<Answer, ResolveError> {
        // Kong: an `SRV` record may name an address. The record's own TTL then applies.
        if let Ok(ip) = name.to_utf8().trim_end_matches('.').parse::<IpAddr>() {
            return Ok(Answer {
                addresses: vec![ResolvedAddress::of(ip)],
                ttl: Duration::MAX,
                is_incomplete: false,
            });
        }
        let mut failures = Failures::default();
        for address_type in ADDRESS_TYPES {
            if let Some(answer) = failures.check(self.query(name, address_type).await)? {
                return Ok(answer);
            }
        }
        failures.into_answer()
    }

    /// The hosts of a service. Kong: those of the first priority only. A host without address is left out,
    /// and so is one without an answer in time while others are known; it is looked up again soon.
    async fn find_service(&self, name: &Name) -> Result<Answer, ResolveError> {
        let found = self.resolver.srv_lookup(name.clone()).await?;
        let mut ttl = ttl_of(found.as_lookup());
        let first = found.iter().map(|record| record.priority()).min();
        let wanted = found.iter().filter(|record| Some(record.priority()) == first);
        let mut lookups: FuturesUnordered<_> = wanted
            .take(SERVICE_HOSTS_MAX)
            .enumerate()
            .map(|(at, record)| async move {
                let host = record.target().to_utf8();
                let service = SrvRecord {
                    port: record.port(),
                    weight: record.weight(),
                    name: host.trim_end_matches('.').into(),
                };
                (at, service, self.find_host(record.target()).await)
            })
            .collect();
        let mut more_hosts_until = pin!(time::sleep(MORE_HOSTS_DELAY));
        let (mut hosts, mut failed, mut is_incomplete) = (Vec::new(), None, false);
        loop {
            let answer = tokio::select! {
                // An answer counts, even if the time is over in the same moment.
                biased;
                answer = lookups.next() => answer,
                () = &mut more_hosts_until, if !hosts.is_empty() => {
                    is_incomplete = true;
                    None
                }
            };
            match answer {
                None => break,
                Some((_, _, Ok(answer))) if answer.addresses.is_empty() => {}
                Some((at, service, Ok(answer))) => {
                    ttl = ttl.min(answer.ttl);
                    hosts.push((at, service, answer.addresses));
                }
                Some((_, _, Err(error))) if is_not_found(&error) => {}
                Some((_, _, Err(error))) if is_shortage(&error) => return Err(error),
                Some((_, _, Err(error))) => failed = Some(error),
            }
        }
        is_incomplete |= failed.is_some();
        if is_incomplete {
            ttl = ttl.min(INCOMPLETE_TTL);
        }
        if let Some(error) = failed.filter(|_| hosts.is_empty()) {
            return Err(error);
        }
        // In the order of the records, not of the answers.
        hosts.sort_by_key(|(at, ..)| *at);
        let addresses = hosts.into_iter().flat_map(|(_, service, addresses)| {
            addresses.into_iter().map(move |address| ResolvedAddress {
                origin: AddressOrigin::Service(service.clone()),
                ..address
            })
        });
        Ok(Answer {
            addresses: addresses.collect(),
            ttl,
            is_incomplete,
        })
    }
}

fn name_server(address: SocketAddr, protocol: Protocol) -> NameServerConfig {
    NameServerConfig {
        // As for those of the machine.
        trust_negative_responses: false,
        ..NameServerConfig::new(address, protocol)
    }
}

fn record_type(record: DnsRecord) -> RecordType {
    match record {
        DnsRecord::Srv => RecordType::SRV,
        DnsRecord::A => RecordType::A,
        DnsRecord::Aaaa => RecordType::AAAA,
    }
}

fn ttl_of(found: &Lookup) -> Duration {
    found.valid_until().saturating_duration_since(Instant::now())
}

/// Whether the server said that the name has no records. A server that refuses or fails says nothing about
/// the name.
pub(crate) fn is_not_found(error: &ResolveError) -> bool {
    let Some(proto) = error.proto() else {
        return false;
    };
    match proto.kind() {
        ProtoErrorKind::NoRecordsFound { response_code, .. } => {
            matches!(response_code, ResponseCode::NXDomain | ResponseCode::NoError)
        }
        _ => false,
    }
}

pub(crate) fn is_shortage(error: &ResolveError) -> bool {
    let kind = error.proto().map(|proto| proto.kind());
    matches!(kind, Some(ProtoErrorKind::Io(error)) if shortage::detect(error, None))
}

impl Answer {
    fn of(found: &Lookup) -> Self {
        let addresses = found.iter().filter_map(RData::ip_addr);
        Answer {
            addresses: addresses.map(ResolvedAddress::of).collect(),
            ttl: ttl_of(found),
            is_incomplete: false,
        }
    }
}

impl Failures {
    /// The answer, if it has addresses. A shortage ends the search, which would go on to find another host.
    fn check(&mut self, answer: Result<Answer, ResolveError>) -> Result<Option<Answer>, ResolveError> {
        match answer {
            Ok(answer) => return Ok(Some(answer).filter(|answer| !answer.addresses.is_empty())),
            Err(error) if is_shortage(&error) => return Err(error),
            Err(error) if is_not_found(&error) => self.not_found = Some(error),
            Err(error) => self.failed = Some(error),
        }
        Ok(None)
    }

    /// Without an error there are records, but no addresses.
    fn into_answer(self) -> Result<Answer, ResolveError> {
        match self.failed.or(self.not_found) {
            Some(error) => Err(error),
            None => Ok(Answer::default()),
        }
    }
}

impl ResolvedAddress {
    pub fn of(ip: IpAddr) -> Self {
        ResolvedAddress {
            ip,
            origin: AddressOrigin::Host,
        }
    }

    /// The port of the `SRV` record or of the echo, or else `port`.
    pub fn port_or(&self, port: u16) -> u16 {
        match &self.origin {
            AddressOrigin::Service(service) if service.port > 0 => service.port,
            AddressOrigin::Echo(echo) => echo.port_for(port),
            AddressOrigin::Host | AddressOrigin::Service(_) => port,
        }
    }

    /// The `SRV` record that named this address, if any.
    pub fn service(&self) -> Option<&SrvRecord> {
        match &self.origin {
            AddressOrigin::Service(service) => Some(service),
            AddressOrigin::Host | AddressOrigin::Echo(_) => None,
        }
    }

    /// The weight of the `SRV` record. Kong: zero counts as one.
    pub fn weight(&self) -> Option<u32> {
        self.service().map(|service| u32::from(service.weight.max(1)))
    }

    pub fn name(&self) -> Option<&Arc<str>> {
        self.service().map(|service| &service.name)
    }
}
