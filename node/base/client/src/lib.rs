//! Outgoing connections to other servers. All of troop uses this crate, except for the traffic between nodes. The proxy
//! shares the connector, and has its own pools and HTTP codec.
//!
//! | file | subject |
//! |---|---|
//! | `authorities.rs` | the CA certificates that the system and the node trust |
//! | `trust_generation.rs` | invalidates connections and TLS sessions when the CAs are replaced |
//! | `connect.rs` | TCP, TLS, UDP and unix socket connections |
//! | `connector.rs` | marks and probes the failed addresses of a name, and has the name looked up again |
//! | `race.rs` | tries several addresses for one connection |
//! | `reuse.rs` | when pools stop using their open connections |
//! | `retransmissions.rs` | asks the kernel whether a connection's data is acknowledged |
//! | `http_proxy.rs` | HTTP proxies and `CONNECT` tunnels |
//! | `forward_proxy.rs` | the node's proxy for calls to outside providers |
//! | `http_route.rs` | whether an HTTP client connects directly or through a proxy |
//! | `http_client.rs` | the HTTP client, with limits and a connection pool |
//! | `redirects.rs` | follows redirects, for callers that opt in |
//! | `tls.rs` | the TLS client configuration and the handshake |
//! | `verifier.rs` | the verifier of server certificates |
//! | `chain.rs` | the standard check of a certificate's name and chain |
//! | `rejection.rs` | says why a certificate was rejected, and what helps |
//! | `retry_after.rs` | the `Retry-After` header |
//! | `names.rs` | host name resolution |
//! | `local.rs` | detects this node's own addresses and link-local addresses |
//! | `egress.rs` | stops untrusted plugin instances from connecting to those addresses |
//! | `http_connection.rs` | a single HTTP/1.1 or HTTP/2 connection |

mod authorities;
mod chain;
mod connect;
mod connector;
mod egress;
mod forward_proxy;
mod http_client;
mod http_connection;
mod http_proxy;
mod http_route;
mod local;
mod local_apis;
mod names;
mod provider;
mod race;
mod redirects;
mod rejection;
mod retransmissions;
mod retry_after;
mod reuse;
mod tls;
mod trust_generation;
mod verifier;

pub use authorities::{read_authorities, roots_of, system_roots, trust_authorities, trusted_roots};
pub use chain::{Chain, OtherNames};
pub use connect::{
    ServerStream, ServerTls, connect, connect_address, connect_resolved, connect_unix, connect_unix_datagram,
    secure, udp_socket,
};
pub use connector::{Connector, Host, SLOW_CONNECT};
pub use egress::Egress;
pub use forward_proxy::{InvalidProxy, PROXY_HINT, ProviderRoute, provider_route, set_forward_proxy};
pub use http_client::{
    CertificateSource, HttpClient, HttpError, HttpSettings, NoDefaultAgent, Received, Reuse, Trust,
};
pub use http_connection::{HttpConnection, Protocol, SpeaksTls};
pub use http_proxy::{HttpProxy, Proxies, authority};
pub use local::{is_local, machine_addresses};
pub use local_apis::announce_apis;
pub use names::{lookup_counts, lookup_failure, name_servers, resolve, set_connector};
pub use provider::tls_provider;
pub use rejection::{Rejection, Remedies, tls_error};
pub use retry_after::retry_after;
pub use reuse::{POOL_SILENCE_MAX, Peer, PoolSilence, has_moved};
pub use tls::TlsClient;
pub use trust_generation::{ResumingConfig, TrustGeneration};
pub use verifier::{ServerCheck, no_verification, verifier};
