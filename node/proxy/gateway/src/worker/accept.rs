//! Accepts the client connections of one listener.
//!
//! When the worker is full, one accepted connection waits here for a free slot, and the others wait in the kernel's
//! backlog. After a failed accept, for example for lack of file descriptors, the loop pauses instead of spinning.

use crate::{
    downstream::{
        client_hello::ClientHello,
        client_io::ClientIo,
        client_source::{identify_client, unless_drained, wait_for_first_byte},
        http1, http2,
        listener::canonical,
        tls::TlsAcceptor,
    },
    proxy::{
        client::{Client, ClientSource, certificate_phase, tls::TlsInfo},
        worker::Worker,
    },
    stream::tcp::{self, Inbound},
};
use futures_util::{FutureExt, future::Either};
use std::{future::pending, io, net::SocketAddr, pin::pin, rc::Rc, time::Duration};
use tokio::task::coop::unconstrained;
use troop_runtime::{Listener, Socket, is_http_2};
use troop_stdx::{ClientAddr, ListenAddr};

/// Pause after a failed accept, and between checks while the worker is full.
const PAUSE: Duration = Duration::from_millis(10);

/// The maximum number of connections that are taken from the backlog when a listener closes. This is the longest
/// backlog that kernels are configured with.
const BACKLOG_MAX: usize = 65_535;

/// The memory that is charged for an unfinished TLS handshake. rustls does not tell how much it holds, so this is the
/// size of the largest message that it buffers.
const HANDSHAKE_BYTES: usize = 64 << 10;

/// The protocols that the clients of one listener use.
#[derive(Clone)]
pub(crate) struct ListenerProtocol {
    pub tls: Option<TlsAcceptor>,
    /// Clients may speak HTTP/2; over TLS this is negotiated by ALPN.
    pub http2: bool,
    /// Whether HTTP/3 is served on the UDP port that has the number of this TCP port.
    pub quic: bool,
    /// Each connection starts with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// Whether connections are proxied as TCP streams instead of HTTP.
    pub raw: bool,
}

/// Accepts connections until the worker drains.
pub(crate) async fn accept_all(
    worker: Rc<Worker>,
    listener: Listener,
    listen_addr: ListenAddr,
    protocol: ListenerProtocol,
) {
    let address = listener.local();
    let handle = |stream, client| handle_connection(&worker, stream, client, address, protocol.clone());
    accept_until(&worker, listener, &listen_addr, pending(), handle).await;
}

/// Passes connections to `handle` until the worker drains or the port is `closed`.
pub(super) async fn accept_until(
    worker: &Worker,
    listener: Listener,
    listen_addr: &ListenAddr,
    closed: impl Future<Output = ()>,
    handle: impl Fn(Socket, Option<SocketAddr>),
) {
    let mut closed = pin!(closed);
    let mut draining = pin!(worker.until_draining());
    let mut failing = false;
    let mut waiting = None;
    while !worker.is_draining() {
        if let Some((stream, client)) = waiting.take_if(|_| !worker.is_full()) {
            handle(stream, client);
        }
        let accepted = tokio::select! {
            accepted = listener.accept(), if waiting.is_none() => accepted,
            () = make_room(worker), if waiting.is_some() => continue,
            () = &mut closed => break,
            () = &mut draining => break,
        };
        match accepted {
            Ok(connection) => (failing, waiting) = (false, Some(connection)),
            Err(error) => {
                troop_telemetry::background::retrying(
                    &format!("{listen_addr} accepts no connections"),
                    &error,
                );
                if !failing {
                    tracing::warn!(address = %listen_addr, %error, "accepting connections failed; retrying");
                }
                failing = true;
                if worker.is_full() {
                    worker.admission.make_room();
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
    if let Some((stream, client)) = waiting {
        handle(stream, client);
    }
    // Accepts the rest of the backlog: the kernel would reset these connections when the socket closes.
    for _ in 0..BACKLOG_MAX {
        // Without `unconstrained`, tokio's cooperative budget would stop the loop after 128 connections.
        let Some(Ok((stream, client))) = unconstrained(listener.accept()).now_or_never() else {
            return;
        };
        handle(stream, client);
    }
}

async fn make_room(worker: &Worker) {
    // Yield first, because connections that were just accepted may be refused and free their slots.
    tokio::task::yield_now().await;
    if worker.is_full() && !worker.admission.make_room() {
        tokio::time::sleep(PAUSE).await;
    }
}

fn handle_connection(
    worker: &Rc<Worker>,
    stream: Socket,
    client: Option<SocketAddr>,
    listener: Option<SocketAddr>,
    protocol: ListenerProtocol,
) {
    let listener = local_address(&stream, listener);
    let (connections, worker) = (&worker.admission.connections, Rc::clone(worker));
    let number = worker.next_connection();
    connections.spawn(|slot| async move {
        let Some(source) = identify_client(
            &worker,
            slot,
            &stream,
            client,
            protocol.proxy_protocol,
            protocol.raw,
        )
        .await
        else {
            return;
        };
        if protocol.raw {
            // The future is boxed, so that HTTP connections do not reserve memory for it.
            return Box::pin(tcp::serve(
                worker,
                stream,
                source,
                listener,
                Inbound::of(protocol.tls),
                number,
            ))
            .await;
        }
        match protocol.tls {
            None => {
                let http2 = if protocol.http2 {
                    // The future is boxed, so that connections on listeners without HTTP/2 do not reserve memory for
                    // it.
                    Box::pin(speaks_http2(&worker, &stream)).await
                } else {
                    Some(false)
                };
                let Some(http2) = http2 else {
                    return;
                };
                let client = Client::new(worker, source, listener, None, number);
                serve_http(client, ClientIo::Plain(stream), http2).await;
            }
            // The future is boxed, so that connections without TLS do not reserve memory for it.
            Some(tls) => {
                Box::pin(handshake(
                    worker,
                    stream,
                    source,
                    listener,
                    tls,
                    protocol.quic,
                    number,
                ))
                .await
            }
        }
    });
}

/// Waits for the first bytes and returns whether they are the HTTP/2 preface. Returns `None` if the worker is draining
/// and no bytes arrive within the grace period.
pub(super) async fn speaks_http2(worker: &Worker, stream: &Socket) -> Option<bool> {
    let http2 = is_http_2(stream, worker.options.limits.first_byte_timeout);
    unless_drained(worker, http2).await
}

pub(super) fn serve_http(client: Client, stream: ClientIo, http2: bool) -> impl Future<Output = ()> {
    // The HTTP/2 future is boxed, so that HTTP/1.1 connections do not reserve memory for it.
    if http2 {
        Either::Left(Box::pin(http2::connection::serve_connection(client, stream)))
    } else {
        Either::Right(http1::serve_connection(Rc::new(client), stream))
    }
}

/// The address that the client has connected to.
pub(super) fn local_address(stream: &Socket, listener: Option<SocketAddr>) -> Option<SocketAddr> {
    // Only a listener on a wildcard address has to ask the kernel.
    let is_known = listener.is_some_and(|address| !address.ip().to_canonical().is_unspecified());
    let local = if is_known { None } else { stream.local() };
    local.or(listener).map(canonical)
}

async fn handshake(
    worker: Rc<Worker>,
    stream: Socket,
    source: ClientSource,
    listener: Option<SocketAddr>,
    tls: TlsAcceptor,
    announces_http3: bool,
    number: u64,
) {
    if worker.config_of(number).streams.of_ingresses.is_some() {
        if !wait_for_first_byte(&worker, &stream).await {
            return;
        }
        if let Some(inbound) = Inbound::of_ingress(&worker, &stream, number).await {
            return Box::pin(tcp::serve(worker, stream, source, listener, inbound, number)).await;
        }
    }
    // The future is boxed, so that the connection does not keep the handshake's memory afterwards.
    let accepting = Box::pin(accept_tls(&worker, stream, &source, tls, None, number));
    let Some((stream, tls_session)) = accepting.await else {
        return;
    };
    let http2 = tls_session.http2;
    let mut client = Client::new(worker, source, listener, Some(tls_session), number);
    client.announces_http3 = announces_http3;
    serve_http(client, stream, http2).await;
}

/// Performs the TLS handshake with an HTTP client, including the `certificate` phase. Returns `None` if it fails.
/// `listener` is the name of the `listeners` entity, if the port belongs to one.
pub(super) async fn accept_tls(
    worker: &Worker,
    stream: Socket,
    source: &ClientSource,
    tls: TlsAcceptor,
    listener: Option<&str>,
    number: u64,
) -> Option<(ClientIo, TlsInfo)> {
    let client = ClientAddr::from(source.address);
    let time = worker.options.limits.head_timeout;
    let admit = |sni: Option<&str>| certificate_phase::run(worker, number, listener, client, sni);
    let accepting = async {
        if !wait_for_first_byte(worker, &stream).await {
            return Err(io::Error::from(io::ErrorKind::TimedOut));
        }
        let mut memory = worker.admission.held_input.charge(&source.slot);
        memory.resize(HANDSHAKE_BYTES);
        if memory.is_overrun() {
            // Nothing has been read yet, so it is enough to let the closed connections free their memory first.
            tokio::task::yield_now().await;
        }
        let mut is_name_hidden = false;
        if certificate_phase::has_plugins(worker, number, listener) {
            // A ClientHello with post-quantum keys takes several packets, and the server name may be in a later one.
            is_name_hidden = ClientHello::read(&stream, time).await.sni.is_none();
        }
        let accepted = tls.accept_counted(worker, stream, number, admit).await?;
        // The SNI of an oversized ClientHello becomes known only now. Plugins have decided without it, so the
        // connection is rejected.
        if is_name_hidden && accepted.1.sni.is_some() {
            return Err(io::Error::other("plugins could not see the server name"));
        }
        Ok(accepted)
    };
    match troop_runtime::running_timeout(time, accepting).await {
        Ok(Ok((stream, tls_session))) => Some((ClientIo::Tls(Box::new(stream)), tls_session)),
        Ok(Err(error)) => {
            tracing::debug!(%client, %error, "TLS handshake failed");
            None
        }
        Err(_) => {
            tracing::debug!(%client, "TLS handshake timed out");
            None
        }
    }
}
