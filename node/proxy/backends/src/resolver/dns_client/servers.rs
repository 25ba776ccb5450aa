//! Asks name servers one after the other: a public one, listed as a reserve, says that internal names do not exist.
//!
//! Each has a resolver of its own. Within one, hickory has a single timeout for all servers, which a silent one uses up,
//! and it asks no other after one that refuses.

use hickory_resolver::{
    ConnectionProvider, PoolContext, Resolver,
    config::{ConnectionConfig, NameServerConfig, ProtocolConfig, ResolverConfig, ResolverOpts},
    lookup::Lookup,
    net::{DnsError, NetError, runtime::TokioRuntimeProvider, udp::UdpClientStream},
    proto::rr::{Name, RecordType},
};
use std::{
    mem,
    net::{IpAddr, SocketAddr},
};

pub(super) struct Servers {
    resolvers: Vec<Result<Resolver<Connections>, NetError>>,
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
            let builder = Resolver::builder_with_config(config, Connections::default());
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

/// With one socket for a query, on which the limit of lookups counts. hickory would open two more to send it again.
#[derive(Clone, Default)]
struct Connections(TokioRuntimeProvider);

impl ConnectionProvider for Connections {
    type Conn = <TokioRuntimeProvider as ConnectionProvider>::Conn;
    type FutureConn = <TokioRuntimeProvider as ConnectionProvider>::FutureConn;
    type RuntimeProvider = TokioRuntimeProvider;

    fn new_connection(
        &self,
        ip: IpAddr,
        config: &ConnectionConfig,
        cx: &PoolContext,
    ) -> Result<Self::FutureConn, NetError> {
        if config.protocol != ProtocolConfig::Udp {
            return self.0.new_connection(ip, config, cx);
        }
        let stream = UdpClientStream::builder(SocketAddr::new(ip, config.port), self.0.clone());
        let stream = stream.with_timeout(Some(cx.options.timeout)).with_max_retries(1);
        Ok(Box::pin(async move { Ok(stream.exchange()) }))
    }

    fn runtime_provider(&self) -> &TokioRuntimeProvider {
        &self.0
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::{net::UdpSocket, time::Duration};

    #[tokio::test]
    async fn a_query_without_an_answer_is_sent_once_in_each_round() {
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        silent.set_nonblocking(true).unwrap();
        let mut options = ResolverOpts::default();
        options.attempts = 3;
        options.timeout = Duration::from_millis(800);
        let mut server = server_at(silent.local_addr().unwrap());
        server.connections.truncate(1);
        let name = Name::from_ascii("a.test.").unwrap();
        Servers::new(&[server], options)
            .lookup(&name, RecordType::A)
            .await
            .unwrap_err();
        let queries = std::iter::from_fn(|| silent.recv(&mut [0; 512]).ok()).count();
        assert!((1..=4).contains(&queries), "{queries}");
    }
}
