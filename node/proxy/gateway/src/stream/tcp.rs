//! Forwards one TCP connection, with TLS terminated or passed through.
//!
//! Either side may be silent for as long as the service's read timeout. When one side closes its half, the
//! other half is closed as well.

use crate::{
    downstream::{
        client_hello::ClientHello,
        client_io::ClientIo,
        client_source::wait_for_first_byte,
        lingering::linger,
        tls::TlsAcceptor,
        tunnel::{self, Content, TunnelRecord},
    },
    proxy::{
        client::{
            ClientSource, certificate_phase,
            outcome::{LateError, Outcome},
            tls::TlsInfo,
        },
        worker::{ConfigHandle, Worker},
    },
    stream::session::{
        OF_INGRESS, RoutedSession, SessionBytes, SessionEnd, StreamError, StreamSession, Transport,
    },
    upstream::{
        connect::Dial, context::SentName, http1::send::UpstreamError, io::UpstreamIo, picker::PickedBackend,
        pool::ConnectionKey, proxy_protocol::send_header, server_names::tls_key,
    },
};
use std::{
    io,
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{io::AsyncWriteExt as _, net::TcpStream};
use troop_api_types::signals::Signal;
use troop_compiled::{Listener, Protocol, Service};
use troop_entities::ProxyProtocol;
use troop_http::{ConnectionState, ConnectionTimer};
use troop_plugin_api::{ReplyBody, Scope};
use troop_router::{ConnectionInfo, Protocols, UNSPECIFIED_ADDRESS};
use troop_runtime::Socket;
use troop_stdx::ClientAddr;

/// A session that ends within this time without a byte from the service counts as unanswered. A longer one is assumed
/// to use a protocol in which only the client sends.
const UNANSWERED_MAX: Duration = Duration::from_secs(30);

/// The properties of a connection that follow from the port on which it arrived.
pub(crate) struct Inbound {
    /// The acceptor that terminates TLS, if the port uses TLS.
    pub tls: Option<TlsAcceptor>,
    /// The `listeners` entity that accepted the connection, or `None` on a port from the node's settings.
    pub listener: Option<Arc<Listener>>,
    /// The ClientHello by which the listener or the Ingress was chosen, if it has been read.
    pub hello: ClientHello,
}

impl Inbound {
    /// Creates the value for a connection on a port from the node's settings.
    pub fn of(tls: Option<TlsAcceptor>) -> Self {
        Inbound {
            tls,
            listener: None,
            hello: ClientHello::default(),
        }
    }

    /// Reads the ClientHello on a TLS port of `proxy_listen`. Returns `None` unless an Ingress has configured TLS
    /// passthrough for the requested server name.
    pub async fn of_ingress(worker: &Worker, stream: &Socket, number: u64) -> Option<Self> {
        let hello = ClientHello::read(stream, worker.options.limits.head_timeout).await;
        let connection = ConnectionInfo {
            source: UNSPECIFIED_ADDRESS,
            destination: UNSPECIFIED_ADDRESS,
            sni: hello.sni.as_deref(),
            protocols: OF_INGRESS,
        };
        worker
            .config_of(number)
            .streams
            .of_ingresses
            .as_ref()?
            .find(&connection)?;
        Some(Inbound {
            hello,
            ..Inbound::of(None)
        })
    }
}

/// Serves one connection.
pub(crate) async fn serve(
    worker: Rc<Worker>,
    stream: Socket,
    source: ClientSource,
    listener: Option<SocketAddr>,
    inbound: Inbound,
    number: u64,
) {
    let timer = worker.timers.register_connection();
    timer.wait_without_timeout(ConnectionState::Exchange);
    let handles = (Rc::clone(&worker), Rc::clone(&timer));
    let session = run_session(handles.0, handles.1, stream, source, listener, inbound, number);
    timer.wake_on_timeout(session).await;
}

async fn run_session(
    worker: Rc<Worker>,
    timer: Rc<ConnectionTimer>,
    stream: Socket,
    source: ClientSource,
    listener: Option<SocketAddr>,
    inbound: Inbound,
    number: u64,
) {
    let (tls, client) = (inbound.tls, client_address(&worker, &source));
    let mut session = StreamSession {
        slot: Rc::clone(&source.slot),
        client: client.into(),
        client_port: client.map_or(0, |address| address.port()),
        source: source.address,
        destination: stream.local().or(listener),
        transport: Transport::Tcp,
        hello: inbound.hello,
        listener: inbound.listener,
        number,
        started: Instant::now(),
        worker,
        timer,
    };
    let config = session.worker.config_of(session.number);
    let mut protocols = Protocols {
        tcp: tls.is_none(),
        tls: tls.is_some(),
        tls_passthrough: true,
        udp: false,
    };
    if let Some(listener) = &session.listener {
        protocols.tcp = listener.record.protocol == Protocol::Tcp;
        protocols.tls_passthrough = listener.record.protocol == Protocol::TlsPassthrough;
    } else if session.hello.tls {
        protocols = OF_INGRESS;
    } else if config
        .streams
        .router
        .needs_sni(&session.connection_info(protocols))
    {
        if wait_for_first_byte(&session.worker, &stream).await {
            session.hello = ClientHello::read(&stream, session.worker.options.limits.head_timeout).await;
        }
        protocols.tls_passthrough = session.hello.tls;
    } else {
        protocols.tls_passthrough = false;
    }
    let mut session_end = SessionEnd::default();
    let routed = session.route(&config, protocols);
    let routing = routed
        .as_ref()
        .map_or_else(|_| config.routing(), |found| found.routing(&config));
    session.timer.request.begin(&routing);
    let alpn = routed.as_ref().ok().and_then(|routed| routed.route.alpn.clone());
    let tls = tls.map(|acceptor| acceptor.with_alpn(alpn));
    let mut answered = None;
    let outcome = match &routed {
        Ok(routed) => match session.run_preread(&config, routed).await {
            Ok(service) => relay(&session, config, routed, &service, stream, tls, &mut session_end).await,
            Err(reason) => {
                let tls = tls.filter(|_| routed.protocols.tls);
                answered = Box::pin(send_reply(&session, &reason, stream, tls, &mut session_end)).await;
                Err(reason)
            }
        },
        Err(_) => Err(StreamError::NoRoute),
    };
    count_end(&session, &session_end, outcome.as_ref().err());
    session.log_end(routed.as_ref().ok(), &session_end, outcome.as_ref().err());
    if outcome.is_ok() {
        session.slot.request_ended();
    }
    if let Some(mut client) = outcome.unwrap_or(answered) {
        linger(&session.worker, &mut client).await;
    }
}

fn count(session: &StreamSession, signal: Signal) {
    let (traffic, wait) = (&session.worker.traffic, &session.timer.request);
    traffic.end_wait(wait);
    traffic.signal(&wait.routing(), signal);
}

fn count_end(session: &StreamSession, end: &SessionEnd, error: Option<&StreamError>) {
    // A blocked session is not counted, because guards evaluate configuration changes by these counts, and a block is
    // not part of any change.
    if let Some(StreamError::Blocked) = error {
        return session.worker.traffic.end_wait(&session.timer.request);
    }
    if end.connected_at.is_none() {
        count(session, Signal::Session);
    }
    let routing = session.timer.request.routing();
    let (kind, failures) = (
        error.and_then(|error| error.kind(&end.attempt_log)),
        &end.attempt_log.failures,
    );
    session
        .worker
        .traffic
        .count_failed_attempts(&routing, failures, kind.as_ref());
    if let Some(kind) = kind {
        LateError { kind, signal: None }.count(&session.worker, &routing, None, None);
    }
    let signal = match error {
        None if end.bytes.sent == 0 && session.started.elapsed() < UNANSWERED_MAX => {
            Signal::SessionUnanswered
        }
        None | Some(StreamError::Handshake(_)) => return,
        Some(StreamError::Rejected(_) | StreamError::PluginFailed(_)) => Signal::SessionRefused,
        Some(_) => Signal::SessionFailed,
    };
    count(session, signal);
}

/// Returns the connection's remote address, or the address from its PROXY header if the sender is trusted. Kong: this
/// does not depend on `real_ip_header`, which applies only to HTTP.
fn client_address(worker: &Worker, source: &ClientSource) -> Option<SocketAddr> {
    let socket_address = ClientAddr::from(source.address);
    let reported = source
        .forwarded_address
        .filter(|_| worker.options.is_trusted(socket_address));
    reported.or(source.address)
}

/// Sends the PROXY header that the service or the node's settings ask for. It precedes a TLS handshake.
async fn announce_client(
    session: &StreamSession,
    service: &Service,
    backend: &mut TcpStream,
) -> Result<(), UpstreamError> {
    let of_node = session
        .worker
        .options
        .sends_proxy_header
        .then_some(ProxyProtocol::V1);
    let Some(version) = service.proxy_protocol.or(of_node) else {
        return Ok(());
    };
    let destination = session.destination.unwrap_or(UNSPECIFIED_ADDRESS);
    let ends = session
        .client
        .ip()
        .map(|ip| ((ip, session.client_port).into(), destination));
    send_header(backend, version, ends)
        .await
        .map_err(UpstreamError::Connect)
}

/// Forwards bytes in both directions. Returns the client's stream if it is to be closed with [`linger`].
async fn relay(
    session: &StreamSession,
    config: Rc<ConfigHandle>,
    routed: &RoutedSession,
    service: &Service,
    stream: Socket,
    tls: Option<TlsAcceptor>,
    session_end: &mut SessionEnd,
) -> Result<Option<ClientIo>, StreamError> {
    let stream = match tls.filter(|_| routed.protocols.tls) {
        None => ClientIo::Plain(stream),
        // The handshake comes before connecting, so that port scans and load balancers' health checks do not reach
        // backends.
        Some(tls_acceptor) => {
            let accepted = handshake(session, tls_acceptor, stream).await;
            let (stream, tls) = accepted.map_err(StreamError::Handshake)?;
            session_end.tls = Some(tls);
            stream
        }
    };
    let share = session.admit(service).await?;
    let preserved = session
        .hello
        .sni
        .as_deref()
        .zip(routed.route.preserved_hosts.as_ref());
    let sent_name = preserved.map(|(name, hosts)| SentName::ClientSni(name, hosts));
    // Offer the client's ALPN protocol to the backend, because a `tls` service may require it just as the client does.
    let protocol = match &stream {
        ClientIo::Tls(stream) => stream.get_ref().1.alpn_protocol().map(<[u8]>::to_vec),
        ClientIo::Plain(_) => None,
    };
    let connect_to =
        async |picked: &PickedBackend<'_>, dial: Dial<'_>| -> Result<UpstreamIo, UpstreamError> {
            let key = ConnectionKey {
                address: picked.address,
                tls: tls_key(service, dial.picker, picked, || sent_name),
            };
            let mut backend = dial.tcp(key.address).await?;
            announce_client(session, service, &mut backend).await?;
            dial.secure(backend, &key, protocol.as_deref()).await
        };
    let (backend, _occupied) = session
        .connect(&config, service, &mut session_end.attempt_log, connect_to)
        .await?;
    // A session may last for months, in which the configuration is replaced many times.
    drop(config);
    session.worker.metrics.upstream_connects.increment();
    share.answered();
    let (routing, address) = (
        session.timer.request.routing(),
        session_end.attempt_log.current_backend(),
    );
    session.worker.traffic.end_wait(&session.timer.request);
    session
        .worker
        .traffic
        .count(&routing, &address, |tally| tally.signals.count(Signal::Session));
    session_end.connected_at = Some(Instant::now());
    let record = TunnelRecord::default();
    let still_sending = tunnel::copy_both_ways(
        &session.timer,
        &session.worker.body_budget.charge(service.id.as_u128()),
        stream,
        backend,
        service.timeouts.read,
        Content::Opaque,
        &record,
    )
    .await;
    session_end.bytes = SessionBytes {
        received: record.from_client.get(),
        sent: record.from_upstream.get(),
    };
    if let Some(Outcome::Failed(error)) = record.outcome.take() {
        error.count(
            &session.worker,
            &session.timer.request.routing(),
            session_end.attempt_log.current_backend(),
            None,
        );
    }
    Ok(still_sending)
}

/// Sends the body of a plugin's reply to the client, and returns the stream if it was sent. Kong: the body is sent only
/// if the status is below 400.
async fn send_reply(
    session: &StreamSession,
    reason: &StreamError,
    stream: Socket,
    tls: Option<TlsAcceptor>,
    session_end: &mut SessionEnd,
) -> Option<ClientIo> {
    let StreamError::Rejected(reply) = reason else {
        return None;
    };
    let (..400, ReplyBody::Exact { bytes, .. }) = (reply.status, &reply.body) else {
        return None;
    };
    let mut client = match tls {
        None => ClientIo::Plain(stream),
        Some(tls_acceptor) => handshake(session, tls_acceptor, stream).await.ok()?.0,
    };
    let sending = async {
        client.write_all(bytes).await?;
        client.shutdown().await
    };
    let time = session.worker.options.limits.head_timeout;
    tokio::time::timeout(time, sending).await.ok()?.ok()?;
    session_end.bytes.sent = bytes.len() as u64;
    Some(client)
}

async fn handshake(
    session: &StreamSession,
    tls_acceptor: TlsAcceptor,
    stream: Socket,
) -> io::Result<(ClientIo, TlsInfo)> {
    let time = session.worker.options.limits.head_timeout;
    let accepting = async {
        if !wait_for_first_byte(&session.worker, &stream).await {
            return Err(io::Error::from(io::ErrorKind::TimedOut));
        }
        tls_acceptor
            .accept_counted(&session.worker, stream, session.number, |sni| {
                let config = session.worker.config_of(session.number);
                let chain = session
                    .worker
                    .session_chains
                    .get(&config.streams.instances, Scope::GLOBAL);
                let options = certificate_phase::run_plugins(&chain, session.client, sni)?;
                Some((options, Vec::new()))
            })
            .await
    };
    let accepted = troop_runtime::running_timeout(time, accepting).await;
    let (stream, tls) = accepted.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    Ok((ClientIo::Tls(Box::new(stream)), tls))
}
