//! Accepts the QUIC connections of one socket and performs their handshakes.
//!
//! The source address of an Initial packet can be spoofed. So when many handshakes are in progress or memory is short,
//! a client must first validate its address with a Retry, which costs the server no memory. Beyond the handshake limit,
//! clients are refused, and browsers fall back to TCP.

use crate::{
    downstream::{
        client_source::count_client,
        http3::{
            self, endpoint,
            errors::{NO_ERROR, REQUEST_REJECTED},
        },
        listener::canonical,
        tls::{TlsAcceptor, counting::count_handshake},
    },
    proxy::{
        client::{
            Client, ClientSource,
            body_budget::Http3Memory,
            certificate_phase,
            port_connection::{PortConnection, server_name},
            tls::TlsInfo,
        },
        worker::Worker,
    },
};
use futures_util::{FutureExt, future::Shared};
use quinn::{Connecting, ConnectionError, Endpoint, Incoming, ServerConfig, crypto::rustls::HandshakeData};
use std::{
    cell::RefCell,
    future::pending,
    io,
    net::{SocketAddr, UdpSocket},
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};
use tokio::task::{spawn_local, yield_now};
use troop_compiled::PortNumber;
use troop_telemetry::incident::{self, IncidentKind};

/// With this many handshakes in progress, new clients must validate their address with a Retry, which costs them a
/// round trip.
const UNVALIDATED_HANDSHAKES_MAX: usize = 64;
/// The maximum number of handshakes in progress. A worker completes this many in less than a second, so any more would
/// only be waiting for unresponsive clients.
const HANDSHAKES_MAX: usize = 1024;
/// The memory that is charged for one handshake. It covers the QUIC and TLS state, the ClientHello, and the
/// unacknowledged certificates.
const HANDSHAKE_BYTES: usize = 64 * 1024;
/// How often the memory of finished handshakes is returned to the budget.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);

/// The state that the connections of one QUIC socket share.
pub(super) struct QuicPort {
    worker: Rc<Worker>,
    endpoint: Endpoint,
    address: SocketAddr,
    config: ServerConfig,
    tls: TlsAcceptor,
    /// The TCP port with the same number, if this socket belongs to a `listeners` entity.
    of_listeners: Option<PortNumber>,
    handshakes: RefCell<Http3Memory>,
    /// A counter of established connections. Each connection that has completed its handshake holds a clone.
    established: Rc<()>,
}

impl QuicPort {
    pub fn open(
        worker: Rc<Worker>,
        socket: UdpSocket,
        tls: TlsAcceptor,
        of_listeners: bool,
    ) -> io::Result<Rc<Self>> {
        let address = socket.local_addr()?;
        let (endpoint, config) =
            endpoint::open(socket, tls.quic_config(0, None)?, &worker.options.reset_key)?;
        Ok(Rc::new(QuicPort {
            handshakes: RefCell::new(Http3Memory::new(&worker.body_budget)),
            of_listeners: of_listeners.then_some(PortNumber::Tcp(address.port())),
            established: Rc::default(),
            worker,
            endpoint,
            address,
            config,
            tls,
        }))
    }

    /// Accepts connections until the worker stops, or until `closed` has resolved and all connections have ended.
    pub async fn serve(self: Rc<Self>, closed: impl Future<Output = ()> + 'static) {
        let closed = closed.shared();
        let mut unused = pin!(closed.clone().then(|()| self.endpoint.wait_idle()));
        let mut stopping = pin!(self.worker.until_ending());
        let mut releases = tokio::time::interval(RELEASE_INTERVAL);
        loop {
            tokio::select! {
                incoming = self.endpoint.accept() => {
                    let Some(incoming) = incoming else {
                        let what = format!("a worker does not serve HTTP/3 on {}", self.address);
                        break troop_telemetry::background::failed(&what, &"its socket has failed");
                    };
                    self.accept(incoming, &closed).await;
                }
                _ = releases.tick() => {
                    self.charge_handshakes(self.handshakes_in_progress());
                }
                () = &mut unused => break,
                () = &mut stopping => break,
            }
        }
        // Close the remaining connections explicitly, because clients would otherwise wait for their timeouts.
        self.endpoint.close(NO_ERROR, b"");
    }

    /// Returns the number of handshakes in progress. `quinn` keeps a failed handshake for a few seconds, and it is
    /// counted for that long.
    fn handshakes_in_progress(&self) -> usize {
        let established = Rc::strong_count(&self.established) - 1;
        self.endpoint.open_connections().saturating_sub(established)
    }

    fn charge_handshakes(&self, count: usize) -> bool {
        self.handshakes
            .borrow_mut()
            .resize_for_handshakes(count * HANDSHAKE_BYTES)
    }

    /// Charges one more handshake for a client whose address may be spoofed, and returns false if the client has to
    /// validate its address first. Skipping the Retry only saves time, so the memory for it is optional.
    fn charge_unvalidated_handshake(&self, in_progress: usize) -> bool {
        let bytes = (in_progress + 1) * HANDSHAKE_BYTES;
        in_progress < UNVALIDATED_HANDSHAKES_MAX && self.handshakes.borrow_mut().resize_optional(bytes)
    }

    async fn accept<F: Future<Output = ()> + 'static>(
        self: &Rc<Self>,
        incoming: Incoming,
        closed: &Shared<F>,
    ) {
        let (worker, in_progress) = (&self.worker, self.handshakes_in_progress());
        let quic = PortNumber::Quic(self.address.port());
        let is_open = self.of_listeners.is_none() || worker.config().listeners.ports.get(quic).is_some();
        if worker.stops_accepting() || !is_open {
            return incoming.refuse();
        }
        let is_full = worker.is_full();
        if !incoming.remote_address_validated()
            && (is_full || !self.charge_unvalidated_handshake(in_progress))
        {
            // `retry` fails only for a client whose address has already been validated.
            _ = incoming.retry();
            return;
        }
        if in_progress >= HANDSHAKES_MAX {
            incident::report(IncidentKind::ConnectionsShort, "handshakes of HTTP/3", || {
                format!(
                    "a worker has {in_progress} handshakes of HTTP/3 in progress, and refuses further ones"
                )
            });
            return incoming.refuse();
        }
        if !self.charge_handshakes(in_progress + 1) || (is_full && !worker.admission.make_room()) {
            return incoming.refuse();
        }
        let (remote, number) = (incoming.remote_address(), worker.next_connection());
        match self.begin_handshake(incoming, number) {
            Ok(connecting) => {
                // After a port was closed and reopened, its old socket still receives some clients. Those must not be
                // closed immediately.
                let closed = closed.clone().now_or_never().is_none().then(|| closed.clone());
                spawn_local(Rc::clone(self).handshake(connecting, remote, number, closed));
            }
            Err(error) => tracing::debug!(client = %remote, %error, "QUIC handshake failed"),
        }
        // Each handshake costs a signature, so yield to let requests run between handshakes.
        yield_now().await;
    }

    fn begin_handshake(&self, incoming: Incoming, number: u64) -> io::Result<Connecting> {
        let ports = || Arc::clone(&self.worker.config_of(number).listeners.ports);
        let tls = self
            .tls
            .quic_config(number, self.of_listeners.map(|port| (ports(), port)))?;
        let config = endpoint::connection_config(&self.config, tls, &self.worker.options.limits);
        Ok(incoming.accept_with(Arc::new(config))?)
    }

    /// Completes the handshake and starts serving the connection. `remote` is the client address that the handshake
    /// validates.
    async fn handshake(
        self: Rc<Self>,
        mut connecting: Connecting,
        remote: SocketAddr,
        number: u64,
        closed: Option<impl Future<Output = ()> + 'static>,
    ) {
        let (worker, mut sni) = (&self.worker, None);
        let connected = troop_runtime::running_timeout(worker.options.limits.head_timeout, async {
            let data = connecting.handshake_data().await?.downcast::<HandshakeData>();
            sni = data.ok().and_then(|data| data.server_name);
            connecting.await
        });
        let connection = match connected.await.unwrap_or(Err(ConnectionError::TimedOut)) {
            Ok(connection) => connection,
            Err(error) => {
                if is_tls_alert(&error) {
                    count_handshake(worker, number, sni.as_deref(), false);
                }
                return tracing::debug!(client = %remote, %error, "QUIC handshake failed");
            }
        };
        count_handshake(worker, number, sni.as_deref(), true);
        let (port, established) = (Rc::clone(&self), Rc::clone(&self.established));
        worker.admission.connections.spawn(|slot| async move {
            let source = ClientSource {
                address: Some(canonical(remote)),
                forwarded_address: None,
                permit: None,
                slot,
            };
            let local = connection.local_ip().unwrap_or(port.address.ip());
            let local = canonical((local, port.address.port()).into());
            let Some(client) = port.client(source, local, sni, number) else {
                return connection.close(REQUEST_REJECTED, b"");
            };
            let closed = async {
                match closed {
                    Some(closed) => closed.await,
                    None => pending().await,
                }
            };
            http3::connection::serve(client, connection, closed).await;
            drop(established);
        });
    }

    /// Runs the `certificate` phase, which over QUIC comes after the handshake. Returns `None` if the client is refused.
    fn client(
        &self,
        source: ClientSource,
        local: SocketAddr,
        sni: Option<String>,
        number: u64,
    ) -> Option<Client> {
        let (worker, config) = (&self.worker, self.worker.config_of(number));
        let source = count_client(worker, source, false)?;
        let mut on_port = None;
        if let Some(port_number) = self.of_listeners {
            let port = config.listeners.ports.get(port_number)?;
            let listener = port.find(&server_name(sni.as_deref()))?;
            let connection = PortConnection::new(port_number, sni.as_deref(), None);
            on_port = Some((&*listener.record.name, port.settings, connection));
        }
        let listener = on_port.as_ref().map(|(name, ..)| *name);
        let (options, _) =
            certificate_phase::run(worker, number, listener, source.address.into(), sni.as_deref())?;
        let tls = TlsInfo {
            protocol: "TLSv1.3",
            // `quinn` does not expose the negotiated cipher suite.
            cipher: "",
            sni,
            http2: false,
            asked_for_certificate: options.asks_client
                || options.without_resumption
                || self.tls.is_asked_by_a_source(number),
            certificates: Vec::new(),
        };
        let mut client = Client::new(Rc::clone(worker), source, Some(local), Some(tls), number);
        client.announces_http3 = true;
        Some(match on_port {
            Some((_, settings, connection)) => client.on_port(settings, connection),
            None => client,
        })
    }
}

/// Whether either side aborted the handshake with a TLS alert. Only that counts as a failed handshake, because browsers
/// abandon QUIC handshakes when TCP was faster.
fn is_tls_alert(error: &ConnectionError) -> bool {
    let code = match error {
        ConnectionError::TransportError(error) => error.code,
        ConnectionError::ConnectionClosed(close) => close.error_code,
        _ => return false,
    };
    // This range of error codes carries TLS alerts (RFC 9001 §4.8).
    (0x100..0x200).contains(&u64::from(code))
}
