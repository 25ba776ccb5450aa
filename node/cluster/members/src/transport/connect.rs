//! Connections to other nodes: one TLS connection per node and traffic class, opened on first use and reopened when it
//! breaks.
//!
//! HTTP/2 pings detect a peer that disappeared without closing the connection, within [`PING_INTERVAL`] plus
//! [`PING_TIMEOUT`]. [`Watched`] enforces these times, and extends them for a live node on a slow link.

use crate::{
    credentials::{current_identity::CurrentIdentity, identity::NodeIdentity, tls},
    transport::{
        liveness::{Arrivals, PING_REPLY_MAX, Pings, Watched},
        old_nodes::OldNodes,
        refusals,
        sockets::{self, Socket},
    },
};
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use std::{
    collections::HashMap,
    future::Future,
    io,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};
use tokio::runtime::Handle;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{Channel, Endpoint};
use troop_raft_store::{Backoff, Connector, TrafficClass, store::forward::NotConnected};

/// The timeout for opening a connection. TCP and TLS need two round trips, which take up to a second each between the
/// most distant voters. It does not delay elections, since all voters are asked in parallel.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The connection is closed when nothing arrives for this long after a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// The most cached connections. When the cache fills up with addresses of long-gone nodes, all connections are dropped
/// and reopened on demand.
const CHANNELS_MAX: usize = 256;

pub struct PeerConnector {
    identity: Arc<CurrentIdentity>,
    runtime: Handle,
    channels: Mutex<HashMap<(u64, String, TrafficClass), Channel>>,
    backoffs: Mutex<HashMap<u64, Arc<Backoff>>>,
    /// The received-traffic counters of each node, keyed by its id and address.
    arrivals: Mutex<HashMap<(u64, String), Arc<Arrivals>>>,
    pub(crate) old_nodes: Arc<OldNodes>,
}

impl PeerConnector {
    /// Connections are driven on `runtime`.
    pub fn new(identity: NodeIdentity, runtime: Handle) -> Self {
        PeerConnector {
            identity: Arc::new(CurrentIdentity::new(identity)),
            runtime,
            channels: Mutex::default(),
            backoffs: Mutex::default(),
            arrivals: Mutex::default(),
            old_nodes: Arc::default(),
        }
    }

    /// Returns the identity that this node presents on its connections.
    pub fn identity(&self) -> &Arc<CurrentIdentity> {
        &self.identity
    }

    /// Makes all later calls use new connections. Calls in progress finish on the old connections.
    pub(crate) fn reconnect(&self) {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        channels.clear();
    }

    fn arrivals(&self, node_id: u64, address: &str) -> Arc<Arrivals> {
        let mut arrivals = self.arrivals.lock().unwrap_or_else(PoisonError::into_inner);
        arrivals.retain(|_, of_node| Arc::strong_count(of_node) > 1);
        Arc::clone(arrivals.entry((node_id, address.to_owned())).or_default())
    }

    /// A channel for a single call, such as one to an edge. It has no backoff, and also reaches a node that is refused.
    pub(crate) fn edge_channel(&self, node_id: u64, address: &str) -> Channel {
        let config = self.identity.peer_config(node_id);
        channel(&self.runtime, address, config, CONNECT_TIMEOUT)
    }
}

impl Connector for PeerConnector {
    fn channel(&self, node_id: u64, address: &str, class: TrafficClass) -> Channel {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if channels.len() >= CHANNELS_MAX {
            channels.clear();
        }
        let make = || {
            let identity = Arc::clone(&self.identity);
            let connector = ChannelConnector {
                address: address.to_owned(),
                tls: Arc::new(move || identity.peer_config(node_id)),
                timeout: CONNECT_TIMEOUT,
                member: Some(Member {
                    node_id,
                    backoff: self.backoff(node_id),
                    old_nodes: Arc::clone(&self.old_nodes),
                }),
                arrivals: self.arrivals(node_id, address),
            };
            lazy(&self.runtime, connector)
        };
        channels
            .entry((node_id, address.to_owned(), class))
            .or_insert_with(make)
            .clone()
    }

    fn backoff(&self, node_id: u64) -> Arc<Backoff> {
        let mut backoffs = self.backoffs.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(backoffs.entry(node_id).or_default())
    }

    fn is_refused(&self, _node_id: u64, address: &str) -> BoxFuture<'static, bool> {
        Box::pin(is_refused(address.to_owned()))
    }
}

/// Whether the system at this address refuses the connection, as it does if no process listens.
async fn is_refused(address: String) -> bool {
    let connecting = tokio::time::timeout(CONNECT_TIMEOUT, sockets::connect(&address)).await;
    matches!(connecting, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Returns a channel to `address` that connects with `config` on first use. It has no backoff, so the caller decides
/// how often to retry.
pub fn channel(
    runtime: &Handle,
    address: &str,
    config: Arc<rustls::ClientConfig>,
    connect_timeout: Duration,
) -> Channel {
    counted_channel(runtime, address, config, connect_timeout, Arc::default())
}

/// Like [`channel`], but counts the received bytes in `arrivals`.
pub(crate) fn counted_channel(
    runtime: &Handle,
    address: &str,
    config: Arc<rustls::ClientConfig>,
    connect_timeout: Duration,
    arrivals: Arc<Arrivals>,
) -> Channel {
    let connector = ChannelConnector {
        address: address.to_owned(),
        tls: Arc::new(move || Arc::clone(&config)),
        timeout: connect_timeout,
        member: None,
        arrivals,
    };
    lazy(runtime, connector)
}

fn lazy(runtime: &Handle, connector: ChannelConnector) -> Channel {
    // The endpoint's name is never resolved: the connector knows the address and has its own timeout.
    let endpoint = Endpoint::from_static("http://node.troop.internal")
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_REPLY_MAX)
        .keep_alive_while_idle(true);
    let _driven_by = runtime.enter();
    endpoint.connect_with_connector_lazy(connector)
}

/// A function that returns the TLS configuration for the next outgoing connection.
type ClientTls = Arc<dyn Fn() -> Arc<rustls::ClientConfig> + Send + Sync>;

#[derive(Clone)]
struct ChannelConnector {
    address: String,
    tls: ClientTls,
    timeout: Duration,
    member: Option<Member>,
    arrivals: Arc<Arrivals>,
}

/// A member that is called repeatedly, with backoff while it does not respond.
#[derive(Clone)]
struct Member {
    node_id: u64,
    backoff: Arc<Backoff>,
    old_nodes: Arc<OldNodes>,
}

impl Member {
    /// Fails with the reason if the member is refused.
    fn check_release(&self) -> Result<(), String> {
        let checked = self.old_nodes.check(self.node_id);
        checked.map_err(|refusal| refusal.message().to_owned())
    }

    fn was_reached(&self, address: &str) {
        if self.backoff.reset() {
            tracing::info!(node_id = self.node_id, address, "member reachable again");
        }
    }

    fn was_not_reached(&self, address: &str, reason: &str) {
        if self.backoff.failed(reason) {
            tracing::warn!(
                node_id = self.node_id,
                address,
                reason,
                "cannot reach a member; retrying at least every second"
            );
        }
    }
}

type Connected = TokioIo<refusals::Outgoing<Watched<TlsStream<Socket>>>>;

impl tower_service::Service<http::Uri> for ChannelConnector {
    type Response = Connected;
    type Error = NotConnected;
    type Future = Pin<Box<dyn Future<Output = Result<Connected, NotConnected>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), NotConnected>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        let ChannelConnector {
            address,
            tls,
            timeout,
            member,
            arrivals,
        } = self.clone();
        Box::pin(async move {
            if let Some(member) = &member
                && let Err(reason) = member.check_release().and_then(|()| member.backoff.check())
            {
                return Err(NotConnected { address, reason });
            }
            let connected = tokio::time::timeout(timeout, connect(&address, tls())).await;
            let connected = connected
                .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "connection timed out")));
            match connected {
                Ok(stream) => {
                    if let Some(member) = &member {
                        member.was_reached(&address);
                    }
                    let pings = Pings {
                        interval: PING_INTERVAL,
                        timeout: PING_TIMEOUT,
                    };
                    let stream = Watched::new(stream, pings, Some(arrivals));
                    let may_stay = move || member.as_ref().map_or(Ok(()), Member::check_release);
                    Ok(TokioIo::new(refusals::Outgoing::new(stream, address, may_stay)))
                }
                Err(error) => {
                    refusals::outgoing(&address, &error);
                    let reason =
                        crate::credentials::tls::explain(&error).unwrap_or_else(|| error.to_string());
                    if let Some(member) = &member {
                        member.was_not_reached(&address, &reason);
                    }
                    Err(NotConnected { address, reason })
                }
            }
        })
    }
}

async fn connect(address: &str, config: Arc<rustls::ClientConfig>) -> io::Result<TlsStream<Socket>> {
    let stream = sockets::connect(address).await?;
    TlsConnector::from(config)
        .connect(tls::server_name(), stream)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpSocket;

    #[tokio::test]
    async fn a_port_refuses_connections_only_if_no_process_listens() {
        // Keep the socket bound for the whole test, so that no other socket gets the port.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        assert!(is_refused(address.clone()).await);
        // The socket listens but never accepts, like a process that hangs.
        let _listener = socket.listen(1).unwrap();
        assert!(!is_refused(address).await);
    }
}
