//! UDP proxying. The datagrams from one client to one address form a session with a separate socket to one backend. A
//! session ends when it is idle or the backend refuses a datagram, and moves to another backend if its endpoint is
//! removed.
//!
//! Client addresses can be spoofed, so both the sessions and their queued datagrams are limited. At the limit, idle
//! sessions are [evicted](crate::protections::admission::udp_sessions), and if there are none, datagrams are dropped.

use crate::{
    downstream::client_hello::ClientHello,
    protections::admission::{Holder, udp_sessions::UdpActivity},
    proxy::worker::{ConfigHandle, Worker},
    stream::{
        session::{RoutedSession, SessionEnd, StreamError, StreamSession, Transport},
        udp_listener::{DATAGRAM_MAX_BYTES, Endpoints, UdpListener},
    },
    upstream::{
        connect::Dial,
        http1::send::UpstreamError,
        picker::{PickedBackend, has_left_endpoints},
    },
};
use bytes::Bytes;
use nix::errno::Errno;
use std::{
    cell::RefCell,
    collections::HashMap,
    future::{Future, pending},
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    pin::pin,
    rc::Rc,
    task::Poll,
    time::{Duration, Instant},
};
use tokio::{
    net::UdpSocket,
    sync::mpsc::{self, Receiver, Sender},
};
use troop_backends::Resolver;
use troop_compiled::PortNumber;
use troop_http::{ConnectionState, ConnectionTimer};
use troop_router::Protocols;
use troop_telemetry::incident::{self, IncidentKind};

/// A session follows its name to another address only after its backend has not answered for this long. Some names
/// rotate through their addresses, and a session that works must stay where its state is.
const SILENCE_MS: u64 = 2_000;

/// The maximum number of datagrams from one client that are queued for the backend.
const WAITING_MAX: usize = 64;

/// Pause after a socket error, so that a persistent error does not keep the worker busy.
const PAUSE: Duration = Duration::from_millis(50);

/// The idle timeout of a session while the worker drains. Client datagrams are dropped then, so a session only forwards
/// responses. A client that gets no response retries after a second or more, and then reaches another node.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The sessions of one listening socket.
type Sessions = Rc<RefCell<HashMap<Endpoints, Sender<Bytes>>>>;

/// Serves a UDP port from the node's settings.
pub(crate) async fn serve(worker: Rc<Worker>, socket: UdpSocket) {
    serve_until(worker, socket, None, pending()).await;
}

/// Serves a UDP socket until [`DRAIN_TIMEOUT`] after `closed` has resolved. `port` is set if the socket belongs to a
/// `listeners` entity.
pub(crate) async fn serve_until(
    worker: Rc<Worker>,
    socket: UdpSocket,
    port: Option<PortNumber>,
    closed: impl Future<Output = ()>,
) {
    let listener = match UdpListener::new(socket) {
        Ok(listener) => Rc::new(listener),
        Err(error) => {
            troop_telemetry::background::failed("a UDP listener is not served", &error);
            tracing::error!(%error, "UDP listener cannot be set up; it is not used");
            return;
        }
    };
    let sessions = Sessions::default();
    let mut buffer = vec![0; DATAGRAM_MAX_BYTES];
    let mut drained = pin!(async {
        closed.await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    });
    loop {
        let received = tokio::select! {
            received = listener.receive(&mut buffer) => received,
            () = worker.until_draining() => return,
            // Dropping the senders ends all sessions.
            () = &mut drained => return sessions.borrow_mut().clear(),
        };
        match received {
            Ok((size, endpoints)) => {
                let datagram = Bytes::copy_from_slice(&buffer[..size]);
                let session = sessions.borrow().get(&endpoints).cloned();
                match session {
                    // If the session's queue is full, the datagram is dropped.
                    Some(session) => _ = session.try_send(datagram),
                    None => {
                        make_room(&worker, || !is_full(&worker)).await;
                        start_session(&worker, &listener, port, &sessions, endpoints, datagram);
                    }
                }
            }
            Err(error) => {
                tracing::debug!(listener = %listener.address(), %error, "receiving a datagram failed");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

fn is_full(worker: &Worker) -> bool {
    worker.admission.udp_sessions.open.get() >= worker.options.limits.datagram_sessions_max()
        || worker.is_full()
}

/// Evicts idle sessions until `has_room` returns true, or until no more sessions can be evicted.
async fn make_room(worker: &Worker, has_room: impl Fn() -> bool) {
    while !has_room() && worker.admission.udp_sessions.make_room(worker.timers.now_ms()) {
        tokio::task::yield_now().await;
    }
}

fn start_session(
    worker: &Rc<Worker>,
    listener: &Rc<UdpListener>,
    port: Option<PortNumber>,
    sessions: &Sessions,
    endpoints: Endpoints,
    first: Bytes,
) {
    let entity = port.and_then(|port| worker.config().listeners.ports.get(port)?.find("").cloned());
    if port.is_some() && entity.is_none() {
        return;
    }
    let open = &worker.admission.udp_sessions.open;
    if is_full(worker) {
        worker.metrics.rejected.increment();
        let (address, open) = (listener.address(), open.get());
        incident::report(IncidentKind::ConnectionsShort, address, || {
            format!(
                "a worker is full with {open} UDP sessions, and drops the datagrams of new clients to {address}"
            )
        });
        return;
    }
    open.update(|count| count + 1);
    let slot = worker.admission.connections.add();
    let (sender, datagrams) = mpsc::channel(WAITING_MAX);
    // The queue is new, so it has room.
    let _ = sender.try_send(first);
    sessions.borrow_mut().insert(endpoints, sender);
    let (worker, listener, sessions) = (Rc::clone(worker), Rc::clone(listener), Rc::clone(sessions));
    tokio::task::spawn_local(async move {
        let timer = worker.timers.register();
        timer.wait_without_timeout(ConnectionState::Exchange);
        let session = StreamSession {
            slot,
            client: endpoints.client.into(),
            client_port: endpoints.client.port(),
            source: Some(endpoints.client),
            destination: Some(endpoints.destination),
            transport: Transport::Udp,
            hello: ClientHello::default(),
            listener: entity,
            number: worker.next_connection(),
            started: Instant::now(),
            timer: Rc::clone(&timer),
            worker: Rc::clone(&worker),
        };
        timer
            .wake_on_timeout(run_session(session, endpoints, &listener, datagrams))
            .await;
        sessions.borrow_mut().remove(&endpoints);
        worker.admission.udp_sessions.open.update(|count| count - 1);
    });
}

async fn run_session(
    session: StreamSession,
    endpoints: Endpoints,
    listener: &UdpListener,
    datagrams: Receiver<Bytes>,
) {
    let protocols = Protocols {
        udp: true,
        ..Protocols::default()
    };
    let config = session.worker.config_of(session.number);
    let mut session_end = SessionEnd::default();
    let routed = session.route(&config, protocols);
    let outcome = match &routed {
        Ok(routed) => {
            relay(
                &session,
                config,
                routed,
                (endpoints, listener),
                datagrams,
                &mut session_end,
            )
            .await
        }
        Err(_) => Err(StreamError::NoRoute),
    };
    session.log_end(routed.as_ref().ok(), &session_end, outcome.as_ref().err());
}

async fn relay(
    session: &StreamSession,
    config: Rc<ConfigHandle>,
    routed: &RoutedSession,
    (endpoints, listener): (Endpoints, &UdpListener),
    mut datagrams: Receiver<Bytes>,
    session_end: &mut SessionEnd,
) -> Result<(), StreamError> {
    let service = session.run_preread(&config, routed).await?;
    // A session may last for months, so it asks for the current configuration whenever it needs one.
    drop(config);
    let config = || session.worker.config_of(session.number);
    let worker = &*session.worker;
    make_room(worker, || worker.admission.has_room_for(Holder::of(&service))).await;
    let share = session.admit(&service).await?;
    let name = RefCell::new(None);
    let connect_to = async |picked: &PickedBackend<'_>, dial: Dial<'_>| {
        name.replace(dial.picker.last_name().map(|(name, _)| name));
        let mut connected = connect_udp(picked.address).await;
        // The sessions of all workers together can exhaust the file descriptors or local ports. Evict some sessions and
        // try once more.
        if connected.as_ref().is_err_and(is_shortage)
            && worker.admission.udp_sessions.make_room(worker.timers.now_ms())
        {
            tokio::task::yield_now().await;
            connected = connect_udp(picked.address).await;
        }
        connected.map_err(UpstreamError::Connect)
    };
    let mut unsent = None;
    loop {
        let (upstream, _occupied) = session
            .connect(&config(), &service, &mut session_end.attempt_log, connect_to)
            .await?;
        share.answered();
        session_end.connected_at.get_or_insert_with(Instant::now);
        let (backend, resolver) = (
            session_end.attempt_log.current_backend(),
            &session.worker.resolver,
        );
        let name = name.take();
        name.iter()
            .for_each(|name| resolver.dns.refresh_for_datagrams(name));
        let has_left = |is_silent: bool| {
            backend.is_some_and(|backend| {
                name.as_ref()
                    .is_some_and(|name| is_silent && has_left_name(resolver, name, backend))
                    || has_left_endpoints(&config(), &service, resolver, backend)
            })
        };
        let mut datagram_relay = DatagramRelay {
            endpoints,
            listener,
            upstream,
            datagrams: &mut datagrams,
            worker,
            activity: worker.admission.udp_sessions.begin_relay(&session.timer),
            timer: &session.timer,
            idle_timeout: service.timeouts.read,
            session_end: &mut *session_end,
        };
        let ended = datagram_relay.run(unsent.take(), has_left).await;
        match ended {
            Ok(Some(datagram)) => unsent = Some(datagram),
            // The error counts as a connection failure only if the backend has never responded.
            Err(error) if session_end.bytes.sent == 0 => {
                return Err(StreamError::ConnectFailed(UpstreamError::Broken(error)));
            }
            _ => return Ok(()),
        }
    }
}

/// Whether DNS now has only other addresses for the name from which `backend` came.
fn has_left_name(resolver: &Resolver, name: &str, backend: SocketAddr) -> bool {
    resolver.dns.refresh_for_datagrams(name);
    resolver
        .dns
        .cached(name)
        .is_some_and(|found| found.addresses().is_ok() && !found.contains(backend))
}

/// Opens a separate upstream socket for one session, so that responses can be mapped back to its client.
async fn connect_udp(upstream: SocketAddr) -> io::Result<UdpSocket> {
    let any: SocketAddr = if upstream.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    };
    let socket = troop_stdx::descriptors::checked(UdpSocket::bind(any).await?)?;
    socket.connect(upstream).await?;
    Ok(socket)
}

fn is_shortage(error: &io::Error) -> bool {
    let code = error.raw_os_error().map(Errno::from_raw);
    matches!(code, Some(Errno::EMFILE | Errno::ENFILE | Errno::EADDRINUSE))
}

/// Forwards datagrams in both directions until the session times out or the backend refuses one.
struct DatagramRelay<'a> {
    endpoints: Endpoints,
    listener: &'a UdpListener,
    upstream: UdpSocket,
    datagrams: &'a mut Receiver<Bytes>,
    worker: &'a Worker,
    activity: Rc<UdpActivity>,
    timer: &'a ConnectionTimer,
    idle_timeout: Duration,
    session_end: &'a mut SessionEnd,
}

impl DatagramRelay<'_> {
    /// Relays datagrams, starting with `first`, until the session ends. If `has_left` reports that the backend was
    /// removed, returns the client's unsent datagram, which becomes `first` for the next backend. An error means that
    /// no process listens on the backend's port. `has_left` is told whether the backend has stopped answering.
    async fn run(
        &mut self,
        first: Option<Bytes>,
        has_left: impl Fn(bool) -> bool,
    ) -> io::Result<Option<Bytes>> {
        let mut unanswered_since_ms = None;
        self.timer.wait(ConnectionState::Exchange, self.idle_timeout);
        if let Some(datagram) = first {
            self.send_upstream(&datagram).await?;
        }
        loop {
            tokio::select! {
                datagram = self.datagrams.recv() => {
                    let now_ms = self.timer.now_ms();
                    let is_silent = now_ms >= *unanswered_since_ms.get_or_insert(now_ms) + SILENCE_MS;
                    match datagram {
                        Some(datagram) if !has_left(is_silent) => self.send_upstream(&datagram).await?,
                        unsent => return Ok(unsent),
                    }
                }
                received = receive(&self.upstream, self.listener) => match received {
                    Ok(datagram) => {
                        unanswered_since_ms = None;
                        self.send_downstream(&datagram).await;
                    }
                    Err(error) => refusal(error)?,
                },
                () = until(|| self.timer.is_overdue() || self.timer.is_aborted() || self.activity.is_closing()) => return Ok(None),
                () = until(|| self.worker.is_draining()), if self.idle_timeout > DRAIN_TIMEOUT => self.idle_timeout = DRAIN_TIMEOUT,
            }
            self.timer.extend(self.idle_timeout);
        }
    }

    async fn send_upstream(&mut self, datagram: &[u8]) -> io::Result<()> {
        self.activity.client_sent();
        match self.upstream.send(datagram).await {
            Ok(_) => {
                self.session_end.bytes.received += datagram.len() as u64;
                Ok(())
            }
            Err(error) => refusal(error),
        }
    }

    async fn send_downstream(&mut self, datagram: &[u8]) {
        self.activity.backend_sent();
        if self.listener.send(datagram, &self.endpoints).await.is_ok() {
            self.session_end.bytes.sent += datagram.len() as u64;
        }
    }
}

/// Receives the next datagram from the backend.
async fn receive(upstream: &UdpSocket, listener: &UdpListener) -> io::Result<Bytes> {
    loop {
        upstream.readable().await?;
        let mut buffer = listener.reply_buffer.borrow_mut();
        match upstream.try_recv(&mut buffer) {
            Ok(size) => return Ok(Bytes::copy_from_slice(&buffer[..size])),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

/// Returns the error only if it is a "connection refused" reported by ICMP. Other errors affect just one datagram and
/// are ignored.
fn refusal(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        return Err(error);
    }
    tracing::debug!(%error, "datagram lost");
    Ok(())
}

/// Resolves when `condition` holds. The condition is checked whenever the timer wakes the task, which happens after a
/// timeout, on eviction, and when the worker drains.
fn until(condition: impl Fn() -> bool) -> impl Future<Output = ()> {
    std::future::poll_fn(move |_| {
        if condition() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
}
