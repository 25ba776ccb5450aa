//! The options of one gateway, the argument of [`Gateway::start`](crate::gateway::Gateway::start).
//!
//! Plain values; the `node` crate fills them from the settings. Defaults are Kong's.

use crate::reset_key::ResetKey;
use ipnet::IpNet;
use std::{
    cell::Cell,
    collections::BTreeMap,
    fmt,
    net::{IpAddr, SocketAddr},
    num::NonZeroUsize,
    ops::{Deref, RangeInclusive},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use troop_backends::{DnsOptions, UpstreamVerification};
use troop_endpoints::EndpointTable;
use troop_expression::Flavor;
use troop_http::{BodyFileOptions, CompressionOptions, ErrorPages, Limits, RealIp};
use troop_plugin_api::Node;
use troop_settings::{AccessLog, Headers};
use troop_stdx::{ClientAddr, ListenAddr, PemSource};
use troop_telemetry::{LineFormat, SessionFormat, trace::Spans};
use troop_vault::Secrets;

#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// Addresses for HTTP, HTTPS and TCP. Every worker listens on each of them.
    pub listeners: Vec<ListenOptions>,
    /// Addresses for UDP proxying.
    pub datagrams: Vec<SocketAddr>,
    /// Maps a listener's port to the port that clients connect to, for setups where a load balancer or NAT translates
    /// ports.
    pub published_ports: BTreeMap<u16, u16>,
    /// The ports and addresses that `listeners` entities are allowed to open.
    pub listener_bounds: ListenerBounds,
    pub workers: NonZeroUsize,
    pub node: Node,
    /// Value of the `Server` and `Via` response headers.
    pub token: String,
    /// Headers that the gateway adds.
    pub headers: Headers,
    /// Whether requests to upstreams get `X-Kong-Request-Id`.
    pub sends_request_id: bool,
    /// Whether a request with `Kong-Debug` gets its route and service in the response.
    pub allows_debug_header: bool,
    /// Whether a sample of recent requests is kept.
    pub samples_requests: bool,
    /// Whether traffic reports and `tail` have the addresses of clients.
    pub counts_clients: bool,
    /// Where workers put the usage of consumers and services. Without it, they count none.
    pub usage: Option<Arc<troop_ledger::usage::Intake>>,
    /// The charset that is added to the `Content-Type` of text responses that specify none.
    pub charset: Charset,
    /// The settings for response compression, or `None` if compression is off.
    pub compression: Option<CompressionOptions>,
    /// The format of the error responses that the gateway itself generates.
    pub error_pages: ErrorPages,
    /// Largest request body; 0 is no limit.
    pub client_max_body_size_bytes: u64,
    /// The settings for buffering request bodies of unknown length in files when they do not fit into memory. If this
    /// is `None`, such bodies are forwarded with chunked encoding.
    pub body_files: Option<BodyFileOptions>,
    /// The router flavor in which routes are written, as in Kong's `router_flavor`.
    pub router_flavor: Flavor,
    /// Clients whose `X-Forwarded-*` headers are trusted.
    pub trusted_ips: Vec<IpNet>,
    /// Whether clients that connect through a Unix socket are trusted like those in `trusted_ips`.
    pub trusts_unix: bool,
    /// The TLS settings for client connections.
    pub tls: TlsOptions,
    /// The default client certificate for upstream connections. It is used when neither the service nor the upstream
    /// specifies one.
    pub upstream_client_certificate: Option<KeyFiles>,
    /// The default certificate verification settings for services that do not specify any.
    pub upstream_verification: UpstreamVerification,
    /// Header or protocol from which the client address is taken when the sender is trusted.
    pub real_ip: RealIp,
    pub keepalive: KeepaliveOptions,
    /// Whether TCP services get a PROXY header of version 1, unless they choose otherwise.
    pub sends_proxy_header: bool,
    /// The settings for resolving host names.
    pub dns: DnsOptions,
    /// Whether all calls to other servers in this process use this gateway's resolver. The gateway must then live as long
    /// as the process.
    pub resolves_for_process: bool,
    /// The table of host names that resolve to discovered endpoints instead of through DNS.
    pub endpoints: Arc<EndpointTable>,
    /// The destination of the access log, which has one line per request.
    pub access_log: AccessLog,
    /// The line format of the access log.
    pub access_log_format: LineFormat,
    /// Share of requests that are logged, from 0 to 1.
    pub access_log_sampling_rate: f64,
    /// The destination of the session log, which has one line per TCP connection or UDP session.
    pub session_log: AccessLog,
    /// The line format of the session log.
    pub session_log_format: SessionFormat,
    /// Which parts of a request are traced; `None` turns tracing off.
    pub tracing: Option<Tracing>,
    /// The prefix of the environment variables that references to the `env` vault resolve to.
    pub vault_env_prefix: Option<String>,
    /// Whether references to the `env` vault are resolved.
    pub has_env_vault: bool,
    /// The file that counts configuration loads which started but never finished, for example because the process was
    /// killed.
    pub load_note: Option<PathBuf>,
    pub reset_key: ResetKey,
    /// The secrets from external vaults. If this is `None`, references to external vaults have no value.
    pub secrets: Option<Arc<Secrets>>,
    /// Limits that are not Kong settings.
    pub limits: Limits,
}

/// One worker's reference to the current options, which a reload replaces. Requests borrow from the options across
/// awaits, so replaced options are never freed. This leaks a few kilobytes per reload, and saves reference counting on
/// every request.
#[derive(Clone)]
pub(crate) struct CurrentOptions(Cell<&'static GatewayOptions>);

impl CurrentOptions {
    pub fn new(options: &'static GatewayOptions) -> Self {
        CurrentOptions(Cell::new(options))
    }

    /// Switches to the options in `latest`, and returns whether they replaced different ones.
    pub fn follow(&self, latest: &CurrentOptions) -> bool {
        !std::ptr::eq(self.0.replace(latest.0.get()), latest.0.get())
    }
}

impl Deref for CurrentOptions {
    type Target = GatewayOptions;

    fn deref(&self) -> &GatewayOptions {
        self.0.get()
    }
}

/// The ports and addresses that `listeners` entities may use. If either list is empty, the node serves no such
/// listeners and does not report them as unserved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerBounds {
    pub ports: Vec<RangeInclusive<u16>>,
    /// The IP addresses on which every listener port is opened.
    pub addresses: Vec<IpAddr>,
    /// The ports that the node's settings already use, each with the name of its setting.
    pub reserved_ports: BTreeMap<u16, &'static str>,
}

impl ListenerBounds {
    pub(crate) fn allows_any(&self) -> bool {
        !self.ports.is_empty() && !self.addresses.is_empty()
    }

    /// Checks that listeners may use `port`. The error gives the reason if they may not.
    pub(crate) fn check(&self, port: u16) -> Result<(), String> {
        if let Some(setting) = self.reserved_ports.get(&port) {
            return Err(format!("the node uses port {port} for {setting}"));
        }
        if !self.ports.iter().any(|range| range.contains(&port)) {
            return Err(format!("port {port} is not in the setting listener_ports"));
        }
        Ok(())
    }
}

/// Which spans are recorded.
#[derive(Clone)]
pub struct Tracing {
    /// Whether a span is recorded for the whole request.
    pub request: bool,
    /// Whether a span is recorded for each attempt to reach a backend.
    pub balancer: bool,
    /// The fraction of the traces started on this node that are sampled, from 0 to 1.
    pub sampling_rate: f64,
    /// The span exporter, or `None` if only plugins export spans. Such plugins follow the gateway's sampling decision
    /// and send the trace headers themselves.
    pub spans: Option<Arc<dyn Spans>>,
}

impl fmt::Debug for Tracing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracing")
            .field("request", &self.request)
            .field("balancer", &self.balancer)
            .field("share", &self.sampling_rate)
            .finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenOptions {
    /// Address and port (0 takes any free one), or a unix socket.
    pub address: ListenAddr,
    /// Whether an IPv6 address accepts no IPv4 connections.
    pub ipv6_only: bool,
    /// Mode of a unix socket's file.
    pub file_mode: u32,
    /// Whether clients use TLS.
    pub tls: bool,
    /// Whether clients may use HTTP/2.
    pub http2: bool,
    /// Whether HTTP/3 is served on the UDP port of the same address. It needs `tls`.
    pub quic: bool,
    /// Whether this is a stream listener (TCP proxying) instead of an HTTP one.
    pub raw: bool,
    /// Whether each connection starts with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// Length of the kernel's accept queue.
    pub backlog: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsOptions {
    pub tls_12: bool,
    pub tls_13: bool,
    /// Offered cipher suites in order of preference, by IANA number; an empty list offers all.
    pub cipher_suites: Vec<u16>,
    /// Whether the server's order of preference decides instead of the client's.
    pub prefer_server_ciphers: bool,
    /// Whether sessions can be resumed with tickets.
    pub tickets: bool,
    /// How long a ticket is valid.
    pub session_timeout: Duration,
    /// The default certificates, one per key type, for server names that have no configured certificate. If the list is
    /// empty, a self-signed certificate is created.
    pub certificates: Vec<KeyFiles>,
}

/// A certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFiles {
    /// The certificate, followed by its chain.
    pub certificate: PemSource,
    pub key: PemSource,
}

/// The charset that is added to the `Content-Type` of text responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Charset {
    Utf8,
    Other(String),
    Off,
}

/// The settings of each worker's pool of idle upstream connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepaliveOptions {
    /// Idle connections per backend; 0 keeps none.
    pub pool_size: usize,
    /// Requests after which a connection is closed; 0 is no limit.
    pub requests_max: u64,
    /// How long a connection may be idle; zero is no limit.
    pub idle_timeout: Duration,
}

impl GatewayOptions {
    /// Returns the port that clients connect to in order to reach the listener on `port`.
    pub(crate) fn published_port(&self, port: u16) -> u16 {
        self.published_ports.get(&port).copied().unwrap_or(port)
    }

    pub(crate) fn is_trusted(&self, client: ClientAddr) -> bool {
        match client {
            ClientAddr::Ip(address) => self.trusted_ips.iter().any(|range| range.contains(&address)),
            ClientAddr::Unix => self.trusts_unix,
        }
    }
}

impl TlsOptions {
    /// Checks that these settings allow QUIC, which needs TLS 1.3 and protects its Initial packets with
    /// `TLS_AES_128_GCM_SHA256` (RFC 9001 §4.2 and §5.2).
    pub(crate) fn check_quic(&self) -> Result<(), &'static str> {
        let suite = u16::from(rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
        match self.tls_13 && (self.cipher_suites.is_empty() || self.cipher_suites.contains(&suite)) {
            true => Ok(()),
            false => Err("HTTP/3 needs TLSv1.3 in ssl_protocols, and the suite TLS_AES_128_GCM_SHA256"),
        }
    }
}

impl ListenOptions {
    /// A listener without TLS and with the default backlog.
    pub fn plain(address: impl Into<ListenAddr>) -> Self {
        ListenOptions {
            address: address.into(),
            ipv6_only: true,
            file_mode: FILE_MODE,
            tls: false,
            http2: false,
            quic: false,
            raw: false,
            proxy_protocol: false,
            backlog: BACKLOG,
        }
    }

    pub fn tls(address: impl Into<ListenAddr>) -> Self {
        ListenOptions {
            tls: true,
            ..ListenOptions::plain(address)
        }
    }
}

/// The default mode of a Unix socket file. It lets any local user connect, as with a loopback port. Kong: nginx uses
/// the same mode.
const FILE_MODE: u32 = 0o666;

/// The default listen backlog. Kong: its default is also 16384. The kernel caps the value at `net.core.somaxconn`.
const BACKLOG: u32 = 16_384;

impl Default for TlsOptions {
    fn default() -> Self {
        TlsOptions {
            tls_12: true,
            tls_13: true,
            cipher_suites: Vec::new(),
            prefer_server_ciphers: false,
            tickets: true,
            session_timeout: Duration::from_secs(24 * 60 * 60),
            certificates: Vec::new(),
        }
    }
}

impl Default for KeepaliveOptions {
    fn default() -> Self {
        KeepaliveOptions {
            pool_size: 512,
            requests_max: 10_000,
            idle_timeout: Duration::from_secs(60),
        }
    }
}

impl Default for GatewayOptions {
    fn default() -> Self {
        GatewayOptions {
            listeners: Vec::new(),
            datagrams: Vec::new(),
            published_ports: BTreeMap::new(),
            listener_bounds: ListenerBounds::default(),
            workers: NonZeroUsize::MIN,
            node: Node {
                id: String::new(),
                hostname: String::new(),
            },
            token: "kong/3.9.1".to_owned(),
            headers: Headers {
                server: true,
                via: true,
                proxy_latency: true,
                upstream_latency: true,
                response_latency: true,
                request_id: true,
                ..Headers::default()
            },
            sends_request_id: true,
            allows_debug_header: false,
            samples_requests: true,
            counts_clients: true,
            usage: None,
            charset: Charset::Utf8,
            compression: None,
            error_pages: ErrorPages::default(),
            client_max_body_size_bytes: 0,
            body_files: None,
            router_flavor: Flavor::default(),
            trusted_ips: Vec::new(),
            trusts_unix: false,
            tls: TlsOptions::default(),
            upstream_client_certificate: None,
            upstream_verification: UpstreamVerification::default(),
            real_ip: RealIp::default(),
            keepalive: KeepaliveOptions::default(),
            sends_proxy_header: false,
            dns: DnsOptions::default(),
            resolves_for_process: false,
            endpoints: Arc::default(),
            access_log: AccessLog::Off,
            access_log_format: LineFormat::default(),
            access_log_sampling_rate: 1.0,
            session_log: AccessLog::Off,
            session_log_format: SessionFormat::default(),
            tracing: None,
            vault_env_prefix: None,
            has_env_vault: true,
            load_note: None,
            reset_key: ResetKey::random(),
            secrets: None,
            limits: Limits::default(),
        }
    }
}
