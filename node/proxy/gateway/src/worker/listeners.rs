//! Serves a worker's sockets for `listeners` entities, which are opened and closed at runtime.
//!
//! A port's protocol is looked up for each connection, so a socket stays open as long as its port has any listener.
//! When the socket closes, its HTTP connections end after their current requests, while TCP streams and WebSockets
//! continue.

use crate::{
    downstream::{
        client_hello::ClientHello,
        client_io::ClientIo,
        client_source::{identify_client, wait_for_first_byte},
        tls::TlsAcceptors,
    },
    protections::admission::connections::ConnectionSlot,
    proxy::{
        client::{
            Client, ClientSource,
            port_connection::{PortConnection, server_name},
        },
        worker::Worker,
    },
    stream::{
        tcp::{self, Inbound},
        udp,
    },
    worker::{
        accept::{accept_tls, accept_until, local_address, serve_http, speaks_http2},
        quic::QuicPort,
    },
};
use futures_util::FutureExt;
use std::{
    future::poll_fn,
    io,
    net::{SocketAddr, UdpSocket},
    pin::pin,
    rc::Rc,
    sync::Arc,
};
use tokio::{
    sync::{mpsc, watch},
    task::spawn_local,
};
use troop_compiled::{Listener, PortKind, PortNumber, PortSettings, Protocol};
use troop_http::ConnectionState;
use troop_runtime::{BoundListener, Socket};

/// One worker's socket on one address.
pub(crate) struct PortSocket {
    pub address: SocketAddr,
    pub socket: BoundSocket,
    /// The port must be closed when the sender of this channel has been dropped.
    pub open: watch::Receiver<()>,
    /// A token that is held while the socket is open, so that the port manager knows that the port is still in use.
    pub in_use: Arc<()>,
}

pub(crate) enum BoundSocket {
    Tcp(BoundListener),
    Udp(UdpSocket),
    Quic(UdpSocket),
}

/// The state that the connections of one TCP socket share.
struct TcpPort {
    worker: Rc<Worker>,
    number: PortNumber,
    tls: Arc<TlsAcceptors>,
    open: watch::Receiver<()>,
}

/// An accepted connection whose client address has been determined.
struct Connection {
    settings: PortSettings,
    source: ClientSource,
    local: Option<SocketAddr>,
    number: u64,
}

/// Serves the sockets that arrive, until the worker drains.
pub(crate) async fn serve(
    worker: Rc<Worker>,
    mut sockets: mpsc::Receiver<PortSocket>,
    tls: Arc<TlsAcceptors>,
) {
    loop {
        let socket = tokio::select! {
            // Take new sockets first, even when draining, because clients may already be waiting in their backlog.
            biased;
            Some(socket) = sockets.recv() => socket,
            () = worker.until_draining() => return,
        };
        let (address, serving) = (
            socket.address,
            serve_socket(Rc::clone(&worker), socket, Arc::clone(&tls)),
        );
        spawn_local(async move {
            if let Err(error) = serving.await {
                troop_telemetry::background::failed(&format!("a worker does not serve {address}"), &error);
                tracing::error!(%address, %error, "a worker cannot use its socket of a listener");
            }
        });
    }
}

async fn serve_socket(worker: Rc<Worker>, socket: PortSocket, tls: Arc<TlsAcceptors>) -> io::Result<()> {
    let (address, closed) = (socket.address, until_closed(socket.open.clone()));
    match socket.socket {
        BoundSocket::Udp(bound) => {
            let bound = tokio::net::UdpSocket::from_std(bound)?;
            udp::serve_until(worker, bound, Some(PortNumber::Udp(address.port())), closed).await;
        }
        BoundSocket::Quic(bound) => {
            QuicPort::open(worker, bound, tls.for_quic(), true)?
                .serve(closed)
                .await
        }
        BoundSocket::Tcp(bound) => {
            let port = Rc::new(TcpPort {
                worker,
                number: PortNumber::Tcp(address.port()),
                tls,
                open: socket.open,
            });
            let handle = |stream: Socket, client: Option<SocketAddr>| {
                let local = local_address(&stream, Some(address));
                let (connections, port) = (&port.worker.admission.connections, Rc::clone(&port));
                connections
                    .spawn(|slot| async move { port.serve_connection(slot, stream, client, local).await });
            };
            accept_until(&port.worker, bound.open()?, &address.into(), closed, handle).await;
        }
    }
    drop(socket.in_use);
    Ok(())
}

async fn until_closed(mut open: watch::Receiver<()>) {
    while open.changed().await.is_ok() {}
}

impl TcpPort {
    /// Serves one connection. Returns `None` if the connection was closed without being served.
    async fn serve_connection(
        &self,
        slot: Rc<ConnectionSlot>,
        stream: Socket,
        client: Option<SocketAddr>,
        local: Option<SocketAddr>,
    ) -> Option<()> {
        let worker = &self.worker;
        let settings = worker.config().listeners.ports.get(self.number)?.settings;
        let is_raw = settings.kind == PortKind::Raw;
        let connection = Connection {
            settings,
            source: identify_client(worker, slot, &stream, client, settings.proxy_protocol, is_raw).await?,
            local,
            number: worker.next_connection(),
        };
        // The futures are boxed, so that a connection reserves memory only for the protocol that it uses.
        match settings.kind {
            PortKind::Http => {
                let http2 = Box::pin(speaks_http2(worker, &stream)).await?;
                let (source, number) = (connection.source, connection.number);
                let client = Client::new(Rc::clone(worker), source, local, None, number);
                let client = client.on_port(settings, PortConnection::new(self.number, None, None));
                self.serve_requests(client, ClientIo::Plain(stream), http2).await;
                Some(())
            }
            PortKind::Tls => Box::pin(self.serve_tls(connection, stream)).await,
            PortKind::Raw => {
                let listener = self.find(&connection, None)?;
                self.serve_stream(connection, stream, listener, ClientHello::default())
                    .await;
                Some(())
            }
        }
    }

    async fn serve_tls(&self, connection: Connection, stream: Socket) -> Option<()> {
        let worker = &self.worker;
        wait_for_first_byte(worker, &stream).await.then_some(())?;
        let hello = ClientHello::read(&stream, worker.options.limits.head_timeout).await;
        hello.tls.then_some(())?;
        let listener = self.find(&connection, hello.sni.as_deref())?;
        if listener.record.protocol != Protocol::Https {
            self.serve_stream(connection, stream, listener, hello).await;
            return Some(());
        }
        let acceptor = self
            .tls
            .for_http(true)
            .with_listener(Arc::clone(listener.tls.as_ref()?));
        let Connection {
            settings,
            source,
            local,
            number,
        } = connection;
        let name = Some(&*listener.record.name);
        let (stream, tls) = Box::pin(accept_tls(worker, stream, &source, acceptor, name, number)).await?;
        let http2 = tls.http2;
        let on_port = PortConnection::new(self.number, hello.sni.as_deref(), listener.tls.clone());
        let mut client = Client::new(Rc::clone(worker), source, local, Some(tls), number);
        client.announces_http3 = listener.record.quic;
        self.serve_requests(client.on_port(settings, on_port), stream, http2)
            .await;
        Some(())
    }

    /// The listener that serves this server name.
    fn find(&self, connection: &Connection, sni: Option<&str>) -> Option<Arc<Listener>> {
        let config = self.worker.config_of(connection.number);
        // The port's settings may have changed while the gateway waited for the client's first bytes.
        let port = config.listeners.ports.get(self.number);
        let port = port.filter(|port| port.settings == connection.settings)?;
        let found = port.find(&server_name(sni)).filter(|listener| listener.serves());
        if found.is_none() {
            tracing::debug!(port = self.number.get(), sni, "no listener for the server name");
        }
        found.cloned()
    }

    async fn serve_stream(
        &self,
        connection: Connection,
        stream: Socket,
        listener: Arc<Listener>,
        hello: ClientHello,
    ) {
        let tls = listener.tls.clone();
        let inbound = Inbound {
            tls: tls.map(|listener_tls| self.tls.for_streams().with_listener(listener_tls)),
            listener: Some(listener),
            hello,
        };
        let (worker, source) = (Rc::clone(&self.worker), connection.source);
        Box::pin(tcp::serve(
            worker,
            stream,
            source,
            connection.local,
            inbound,
            connection.number,
        ))
        .await;
    }

    /// Serves HTTP, and drains the connection when the port closes.
    async fn serve_requests(&self, client: Client, stream: ClientIo, http2: bool) {
        let (shared, timer) = (Rc::clone(&client.cache), Rc::clone(&client.timer));
        // No shutdown waits for this connection, so it keeps the grace of a new one.
        let grace = client.drain_grace();
        let mut serving = pin!(serve_http(client, stream, http2));
        let mut closed = pin!(until_closed(self.open.clone()));
        let mut is_closed = false;
        poll_fn(|cx| {
            if !is_closed && closed.poll_unpin(cx).is_ready() {
                is_closed = true;
                shared.requests_max.set(0);
            }
            let polled = serving.as_mut().poll(cx);
            if is_closed && timer.state() == ConnectionState::Idle {
                timer.shorten(grace);
            }
            polled
        })
        .await;
    }
}
