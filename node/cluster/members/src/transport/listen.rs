//! The accept loop of the peer port. Handshakes run concurrently and have a deadline, so that a silent caller delays no
//! other. Unauthenticated callers can fill all connection slots, but are evicted when other callers need them.

use crate::{
    credentials::{
        current_identity::CallerCertificate,
        peer::{PeerIdentity, peer_identity},
    },
    transport::{
        liveness::{Pings, Watched},
        sockets::{Incoming, Socket},
    },
};
use futures_util::StreamExt;
use std::{
    collections::HashMap,
    io,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{mpsc, oneshot},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected;
use troop_stdx::{CLIENT_PREFIX, Network};

/// The timeout of a TLS handshake. It allows for several round trips on a bad link.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The usual duration of a handshake, which takes two round trips. A slower handshake may be evicted when all slots are
/// taken.
const HANDSHAKE_USUAL: Duration = Duration::from_secs(1);
/// The most handshakes in progress at once. Members have only a few dozen connections in all. But hundreds of edges may
/// connect at once through one load balancer, and a joining edge gives up when its connection is closed.
const HANDSHAKES_MAX: usize = 1_024;
/// The most open connections without a client certificate. It is high enough for all edges of the largest cluster to
/// join at once. Anyone who can reach the port can open such connections, so they must not exhaust the node's memory
/// and file descriptors.
const ANONYMOUS_MAX: usize = 1_024;
/// The time within which most nodes have joined. An older connection without a certificate may be evicted when all
/// slots are taken.
const JOIN_USUAL: Duration = Duration::from_secs(10);
/// The largest message on a connection without a client certificate. A join request is less than a kilobyte.
pub(crate) const ANONYMOUS_MESSAGE_MAX_BYTES: usize = 8 << 10;
/// Pause after a failed accept (out of file descriptors), instead of spinning.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The ping times of incoming connections. Callers ping more often themselves, so these only free the resources of a
/// caller that has disappeared.
pub(crate) const PINGS: Pings = Pings {
    interval: Duration::from_secs(5),
    timeout: Duration::from_secs(5),
};
/// The shortest interval between warnings that all connection slots are taken.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub struct Connection {
    /// The node that the verified client certificate names, or `None` if the caller presented no certificate.
    pub identity: Option<PeerIdentity>,
    pub certificate: Option<Arc<CallerCertificate>>,
}

/// The origin of an incoming connection.
#[derive(Clone, Copy, Debug)]
pub enum ConnectionOrigin {
    /// A node with a certificate of this cluster.
    Member(PeerIdentity),
    /// A node of another cluster.
    Foreign,
}

/// Called for every connection whose origin is known.
pub type OnConnection = Arc<dyn Fn(ConnectionOrigin) + Send + Sync>;

/// A function that returns the TLS configuration for the next incoming connection.
pub type ServerTls = Arc<dyn Fn() -> Arc<rustls::ServerConfig> + Send + Sync>;

/// Accepts connections until the receiver is dropped.
pub fn accept(
    listener: Incoming,
    tls: ServerTls,
    on_connection: OnConnection,
) -> ReceiverStream<io::Result<PeerStream>> {
    let (accepted, incoming) = mpsc::channel(HANDSHAKES_MAX);
    let handshakes = ConnectionSlots::new("handshakes", HANDSHAKES_MAX, HANDSHAKE_USUAL);
    tokio::spawn(run(listener, tls, accepted, on_connection, handshakes));
    ReceiverStream::new(incoming)
}

async fn run(
    mut listener: Incoming,
    tls: ServerTls,
    accepted: mpsc::Sender<io::Result<PeerStream>>,
    on_connection: OnConnection,
    mut handshakes: ConnectionSlots,
) {
    let anonymous = ConnectionSlots::new("connections without a certificate", ANONYMOUS_MAX, JOIN_USUAL);
    let anonymous = Arc::new(Mutex::new(anonymous));
    loop {
        let next = tokio::select! {
            Some(next) = listener.next() => next,
            () = accepted.closed() => return,
        };
        let (stream, from) = match next {
            Ok(next) => next,
            Err(error) => {
                troop_telemetry::background::retrying("the peer port accepts no connections", &error);
                tracing::warn!(%error, "cannot accept a connection on the peer port");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(slot) = handshakes.take(from.ip(), Instant::now()) else {
            tracing::debug!(%from, "closed a connection on the peer port: its address has too many");
            continue;
        };
        let (tls, accepted, on_connection) = (Arc::clone(&tls), accepted.clone(), Arc::clone(&on_connection));
        let anonymous = Arc::clone(&anonymous);
        tokio::spawn(async move {
            let handling = async {
                match handshake(TlsAcceptor::from(tls()), stream, from.ip(), &anonymous).await {
                    Ok(stream) => {
                        if let Some(identity) = stream.connection.identity {
                            on_connection(ConnectionOrigin::Member(identity));
                        }
                        drop(accepted.send(Ok(stream)).await);
                    }
                    // The caller was only checking whether the port is open, or gave up waiting.
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                        tracing::debug!(%from, "a caller closed its connection during the handshake");
                    }
                    Err(error) => {
                        crate::transport::refusals::incoming(from.ip(), &error);
                        if crate::credentials::tls::is_foreign(&error) {
                            on_connection(ConnectionOrigin::Foreign);
                        }
                        let reason =
                            crate::credentials::tls::explain(&error).unwrap_or_else(|| error.to_string());
                        tracing::warn!(%from, reason, "rejected a connection on the peer port");
                    }
                }
            };
            tokio::select! {
                () = handling => {}
                _ = slot => tracing::debug!(%from, "closed a connection on the peer port: another caller got its place"),
            }
        });
    }
}

async fn handshake(
    acceptor: TlsAcceptor,
    stream: Socket,
    from: IpAddr,
    anonymous: &Mutex<ConnectionSlots>,
) -> io::Result<PeerStream> {
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await??;
    let certificate = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(|chain| chain.first());
    let connection = Connection {
        identity: certificate.and_then(|certificate| peer_identity(certificate)),
        certificate: certificate.map(|certificate| Arc::new(CallerCertificate::new(certificate))),
    };
    let slot = match certificate {
        Some(_) => None,
        None => {
            let mut anonymous = anonymous.lock().unwrap_or_else(PoisonError::into_inner);
            let slot = anonymous.take(from, Instant::now());
            Some(slot.ok_or_else(too_many)?)
        }
    };
    Ok(PeerStream {
        stream: Watched::new(stream, PINGS, None),
        connection,
        slot,
    })
}

fn too_many() -> io::Error {
    io::Error::other("too many connections without a certificate are open")
}

/// A limited pool of slots for one kind of connection. When it is full, the client address with the most connections
/// loses its oldest one. So no client can lock out callers from other addresses.
struct ConnectionSlots {
    /// The name of this kind of connection in log messages.
    kind: &'static str,
    max: usize,
    /// A connection that has held its slot for longer than this can be evicted for any caller.
    usual: Duration,
    /// The occupied slots, oldest first.
    taken: Vec<TakenSlot>,
    warned: Option<Instant>,
}

struct TakenSlot {
    network: IpAddr,
    since: Instant,
    /// Dropping this sender evicts the connection. The channel is closed once the connection has ended.
    holder: oneshot::Sender<()>,
}

/// A connection's slot. The future completes when the connection is evicted in favour of another caller.
type Slot = oneshot::Receiver<()>;

impl ConnectionSlots {
    fn new(kind: &'static str, max: usize, usual: Duration) -> Self {
        ConnectionSlots {
            kind,
            max,
            usual,
            taken: Vec::new(),
            warned: None,
        }
    }

    /// Takes a slot for a connection from `address`, and evicts another connection if the pool is full. Returns `None`
    /// instead if the caller would then hold the most slots itself and the connection to evict is still recent.
    fn take(&mut self, address: IpAddr, now: Instant) -> Option<Slot> {
        let network = Network::of_client(address, CLIENT_PREFIX).bounds().0;
        self.taken.retain(|slot| !slot.holder.is_closed());
        if self.taken.len() >= self.max {
            let mut counts: HashMap<IpAddr, usize> = HashMap::new();
            for slot in &self.taken {
                *counts.entry(slot.network).or_default() += 1;
            }
            let most = counts.values().copied().max()?;
            let has_most = |slot: &TakenSlot| counts.get(&slot.network) == Some(&most);
            let at = self.taken.iter().position(has_most)?;
            let (largest, since) = (self.taken[at].network, self.taken[at].since);
            if self
                .warned
                .is_none_or(|warned| now.duration_since(warned) >= WARNING_INTERVAL)
            {
                self.warned = Some(now);
                tracing::warn!(
                    kind = self.kind,
                    address = %largest,
                    count = most,
                    "too many connections on the peer port; the address with the most gives way to others"
                );
            }
            let caller_count = counts.get(&network).copied().unwrap_or_default();
            if caller_count + 1 >= most && now.duration_since(since) < self.usual {
                return None;
            }
            self.taken.remove(at);
        }
        let (holder, slot) = oneshot::channel();
        self.taken.push(TakenSlot {
            network,
            since: now,
            holder,
        });
        Some(slot)
    }
}

/// An accepted connection after its handshake.
pub struct PeerStream {
    stream: Watched<TlsStream<Socket>>,
    connection: Connection,
    /// The slot of this connection, if it has no client certificate.
    slot: Option<Slot>,
}

impl Connected for PeerStream {
    type ConnectInfo = Connection;

    fn connect_info(&self) -> Connection {
        self.connection.clone()
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // Close an evicted connection. A read is always pending on an open connection, so the eviction takes effect at
        // once.
        if let Some(slot) = &mut this.slot
            && Pin::new(slot).poll(cx).is_ready()
        {
            this.slot = None;
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut this.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        credentials::tls,
        testing::{cluster, node_of},
        transport::sockets::Listener,
    };
    use tokio::{
        io::AsyncReadExt as _,
        net::{TcpListener, TcpSocket, TcpStream},
        sync::oneshot::error::TryRecvError,
    };
    use tokio_rustls::TlsConnector;

    #[tokio::test]
    async fn connections_without_a_certificate_are_limited() {
        let authority = cluster(1);
        let acceptor = TlsAcceptor::from(tls::server_config(&node_of(&authority, 1)).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let anonymous = Mutex::new(ConnectionSlots::new("joins", 1, Duration::MAX));
        let connect = async |config: Arc<rustls::ClientConfig>| {
            let connecting = async {
                let stream = TcpStream::connect(address).await.unwrap();
                let connector = TlsConnector::from(config);
                connector.connect(tls::server_name(), stream).await.unwrap()
            };
            let accepting = async {
                let (stream, from) = listener.accept().await.unwrap();
                handshake(acceptor.clone(), Box::new(stream), from.ip(), &anonymous).await
            };
            tokio::join!(connecting, accepting)
        };
        let joining = tls::join_config(authority.fingerprint()).unwrap();
        let member = tls::peer_config(&node_of(&authority, 2), 1).unwrap();
        let first = connect(Arc::clone(&joining)).await;
        assert!(first.1.is_ok());
        assert!(connect(Arc::clone(&joining)).await.1.is_err());
        assert!(connect(member).await.1.is_ok());
        drop(first);
        assert!(connect(joining).await.1.is_ok());
    }

    #[tokio::test]
    async fn silent_callers_do_not_keep_a_member_out() {
        let authority = cluster(1);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let config = tls::server_config(&node_of(&authority, 1)).unwrap();
        let (accepted, mut incoming) = mpsc::channel(1);
        let slots = ConnectionSlots::new("handshakes", 2, HANDSHAKE_TIMEOUT);
        let server_tls: ServerTls = Arc::new(move || Arc::clone(&config));
        let listener = Listener::incoming(&listener.into_std().unwrap()).unwrap();
        tokio::spawn(run(listener, server_tls, accepted, Arc::new(|_| {}), slots));
        let mut silent = Vec::new();
        for _ in 0..3 {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
            silent.push(socket.connect(address).await.unwrap());
        }
        let stream = TcpStream::connect(address).await.unwrap();
        let connector = TlsConnector::from(tls::peer_config(&node_of(&authority, 2), 1).unwrap());
        let connecting = async {
            let connected = connector.connect(tls::server_name(), stream).await;
            (connected, incoming.recv().await)
        };
        // This deadline ends before the other callers' handshakes time out, so it shows that they caused no delay.
        let both = tokio::time::timeout(HANDSHAKE_TIMEOUT * 4 / 5, connecting).await;
        let (connected, received) = both.unwrap();
        assert!(connected.is_ok());
        let identity = received.unwrap().unwrap().connection.identity;
        assert_eq!(identity.map(|identity| identity.node_id), Some(2));
    }

    #[tokio::test]
    async fn a_connection_without_a_certificate_ends_when_another_caller_gets_its_place() {
        let authority = cluster(1);
        let acceptor = TlsAcceptor::from(tls::server_config(&node_of(&authority, 1)).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connecting = TcpStream::connect(listener.local_addr().unwrap());
        let (client, accepted) = tokio::join!(connecting, listener.accept());
        let anonymous = Mutex::new(ConnectionSlots::new("joins", 1, Duration::ZERO));
        let connector = TlsConnector::from(tls::join_config(authority.fingerprint()).unwrap());
        let (stream, from) = accepted.unwrap();
        let (client, server) = tokio::join!(
            connector.connect(tls::server_name(), client.unwrap()),
            handshake(acceptor, Box::new(stream), from.ip(), &anonymous)
        );
        let (_client, mut server) = (client.unwrap(), server.unwrap());
        let _other = anonymous.lock().unwrap().take(from.ip(), Instant::now()).unwrap();
        let ended = server.read_u8().await.unwrap_err();
        assert_eq!(ended.kind(), io::ErrorKind::ConnectionAborted);
    }

    #[test]
    fn the_address_with_the_most_connections_gives_way() {
        let [many, few]: [IpAddr; 2] = ["2001:db8::1", "10.0.0.1"].map(|address| address.parse().unwrap());
        let neighbour: IpAddr = "2001:db8::2".parse().unwrap();
        let (now, usual) = (Instant::now(), Duration::from_secs(1));
        let is_lost = |slot: &mut Slot| slot.try_recv() == Err(TryRecvError::Closed);
        let mut slots = ConnectionSlots::new("handshakes", 2, usual);
        let mut first = slots.take(many, now).unwrap();
        let mut second = slots.take(neighbour, now).unwrap();
        assert!(slots.take(many, now).is_none());
        let mut other = slots.take(few, now).unwrap();
        assert!(is_lost(&mut first) && !is_lost(&mut second));
        assert!(slots.take(many, now).is_none());
        let _late = slots.take(many, now + usual).unwrap();
        assert!(is_lost(&mut second) && !is_lost(&mut other));
    }
}
