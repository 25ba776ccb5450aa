//! Asks name servers one after the other: a public one, listed as a reserve, says that internal names do not exist.
//!
//! Each has a resolver of its own. Within one, hickory has a single timeout for all servers, which a silent one uses up,
//! and it asks no other after one that refuses.

use hickory_resolver::{
    TokioResolver,
    config::{NameServerConfig, ResolverConfig, ResolverOpts},
    lookup::Lookup,
    net::{DnsError, NetError, runtime::TokioRuntimeProvider},
    proto::rr::{Name, RecordType},
};
use std::{mem, net::SocketAddr};

pub(super) struct Servers {
    resolvers: Vec<Result<TokioResolver, NetError>>,
    /// How often all are asked again while none responds.
    retries: usize,
}

impl Servers {
    pub fn new(servers: &[NameServerConfig], mut options: ResolverOpts) -> Self {
        let retries = mem::take(&mut options.attempts);
        // The callers have a cache, because it must keep expired answers.
        options.cache_size = 0;
        let resolver = |servers: &[NameServerConfig]| {
            let config = ResolverConfig::from_name_servers(servers.to_vec());
            let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
            builder.with_options(options.clone()).build()
        };
        let resolvers = match servers {
            // It still knows the names below `localhost`.
            [] => vec![resolver(&[])],
            _ => servers.chunks(1).map(resolver).collect(),
        };
        Servers { resolvers, retries }
    }

    /// If no server has records or speaks for the zone, the error is that of the first one that responded.
    pub async fn lookup(&self, name: &Name, record_type: RecordType) -> Result<Lookup, NetError> {
        let mut failure = NetError::NoConnections;
        for _ in 0..=self.retries {
            for resolver in &self.resolvers {
                let resolver = resolver.as_ref().map_err(NetError::clone)?;
                match resolver.lookup(name.clone(), record_type).await {
                    Err(error) if is_final(&error) => return Err(error),
                    Err(error) if rank(&error) > rank(&failure) => failure = error,
                    Err(_) => {}
                    found => return found,
                }
            }
            if matches!(failure, NetError::Dns(_)) {
                break;
            }
        }
        Err(failure)
    }
}

pub(crate) fn server_at(address: SocketAddr) -> NameServerConfig {
    let mut server = NameServerConfig::udp_and_tcp(address.ip());
    for connection in &mut server.connections {
        connection.port = address.port();
    }
    server
}

fn is_final(error: &NetError) -> bool {
    matches!(error, NetError::Dns(DnsError::NoRecordsFound(none)) if none.soa.is_some() || none.ns.is_some())
}

/// How much an error says about its cause.
fn rank(error: &NetError) -> u8 {
    match error {
        NetError::Dns(_) => 3,
        NetError::Io(_) => 2,
        NetError::NoConnections => 0,
        _ => 1,
    }
}
