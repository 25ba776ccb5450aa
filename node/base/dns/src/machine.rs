//! The files and sockets that the resolver uses. The default methods are those of a real machine.

use crate::{
    address::ResolvedAddress,
    large_answers::{self, Channel},
};
use futures_util::{FutureExt, future::BoxFuture};
use hickory_resolver::{
    ConnectionProvider, PoolContext, Resolver,
    config::{
        ConnectionConfig, NameServerConfig, ProtocolConfig, ResolveHosts, ResolverConfig, ResolverOpts,
    },
    lookup::Lookup,
    net::{NetError, runtime::TokioRuntimeProvider, udp::UdpClientStream},
    proto::rr::{Name, RecordType},
};
use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    net::{IpAddr, SocketAddr},
    os::unix::fs::MetadataExt,
    sync::Arc,
};

const RESOLV_CONF: &str = "/etc/resolv.conf";
const HOSTS: &str = "/etc/hosts";

/// The content of the machine's files. A missing file is empty.
#[derive(Clone, Debug, Default)]
pub struct Files {
    pub resolv_conf: String,
    pub hosts: String,
}

/// Sends one query to one name server, and fails with [`NetError::Timeout`] if that server is silent.
pub type Transport =
    Box<dyn Fn(Name, RecordType) -> BoxFuture<'static, Result<Lookup, NetError>> + Send + Sync>;

pub trait Machine: Send + Sync {
    /// Returns a number that changes when one of the files is written or replaced.
    fn files_version(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for path in [RESOLV_CONF, HOSTS] {
            let file = fs::metadata(path).ok();
            file.map(|file| {
                (
                    file.dev(),
                    file.ino(),
                    file.len(),
                    file.ctime(),
                    file.ctime_nsec(),
                )
            })
            .hash(&mut hasher);
        }
        hasher.finish()
    }

    fn read_files(&self) -> io::Result<Files> {
        Ok(Files {
            resolv_conf: read(RESOLV_CONF)?,
            hosts: read(HOSTS)?,
        })
    }

    /// Each server gets a separate hickory resolver. Within one resolver, all servers share a timeout that a silent
    /// server uses up, and no further server is tried after one that refuses.
    fn transport(&self, server: SocketAddr, mut options: ResolverOpts) -> Transport {
        // hickory's cache would drop expired answers, and its copy of the hosts file would never be read again.
        (options.cache_size, options.attempts, options.use_hosts_file) = (0, 0, ResolveHosts::Never);
        options.edns_payload_len = large_answers::PAYLOAD_BYTES;
        let resolver = |channel: Channel| {
            let mut options = options.clone();
            options.edns0 = !matches!(channel, Channel::PlainUdp);
            let config = ResolverConfig::from_name_servers(vec![server_at(server, channel)]);
            let builder = Resolver::builder_with_config(config, Connections::default());
            builder.with_options(options).build().map(Arc::new)
        };
        let resolvers = Arc::new([Channel::UdpWithEdns, Channel::PlainUdp, Channel::Tcp].map(resolver));
        Box::new(move |name, record_type| {
            let resolvers = Arc::clone(&resolvers);
            large_answers::query(move |channel| {
                let resolver = resolvers[channel as usize].clone();
                let name = name.clone();
                async move { resolver?.lookup(name, record_type).await }
            })
            .boxed()
        })
    }

    /// Returns the address of a server inside this process, if there is one with this name.
    fn built_in(&self, _name: &str) -> Option<ResolvedAddress> {
        None
    }

    /// Whether the error means that this process has run out of sockets.
    fn is_shortage(&self, _error: &io::Error) -> bool {
        false
    }
}

fn read(path: &str) -> io::Result<String> {
    use io::ErrorKind::{IsADirectory, NotFound, PermissionDenied};
    match fs::read(path) {
        Err(error) if matches!(error.kind(), NotFound | PermissionDenied | IsADirectory) => Ok(String::new()),
        content => Ok(String::from_utf8_lossy(&content?).into_owned()),
    }
}

/// A connection provider that uses only one socket per query, which the limit on concurrent queries relies on. By
/// default, hickory would open two more sockets for retransmissions.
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

fn server_at(address: SocketAddr, channel: Channel) -> NameServerConfig {
    let mut server = match channel {
        // hickory moves on to TCP by itself if the server marks its answer as truncated.
        Channel::UdpWithEdns | Channel::PlainUdp => NameServerConfig::udp_and_tcp(address.ip()),
        Channel::Tcp => NameServerConfig::tcp(address.ip()),
    };
    for connection in &mut server.connections {
        connection.port = address.port();
    }
    server
}
