//! The built-in echo service. The resolver maps [`HOST`] to HTTP/1.1 servers inside this process, so that a request
//! takes the same path as to any other service.
//!
//! Each port that a service or target specifies gets a loopback listener on a free port when first used. Ports beyond
//! the limit share one listener, whose responses have no `port` field. Connections beyond the limit are closed.

mod response;

use self::response::{Ports, respond};
use arc_swap::ArcSwap;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{
    collections::BTreeMap,
    convert::Infallible,
    fmt, io,
    net::{self, IpAddr, Ipv4Addr},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::Semaphore,
    task::JoinSet,
};
use troop_dns::PortMap;

/// The host name of the echo service. `.internal` is reserved for private use, so no public name server knows it.
const HOST: &str = "echo.troop.internal";

pub(crate) const IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The maximum number of ports that get a dedicated listener. Each takes a socket that stays open, and load balancing
/// examples need only a few.
const PORTS_MAX: usize = 64;

/// The maximum number of connections across all echo listeners. Each may hold a request body in memory.
const CONNECTIONS_MAX: usize = 512;

/// The idle timeout of echo connections. It is longer than the default `upstream_keepalive_idle_timeout`, so that the
/// proxy closes them first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// The maximum number of request headers, which is the same as in nginx. hyper's default of 100 would reject requests
/// that the proxy accepts.
const HEADERS_MAX: usize = 1_000;

/// The pause after a failed `accept`, which usually means a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub struct Echo {
    /// Maps each configured port to the port on which its listener runs. The key `None` holds the listener that all
    /// further ports share.
    ports: ArcSwap<BTreeMap<Option<u16>, u16>>,
    /// The listener tasks. The lock is taken only to add one. Dropping the set ends the listeners and their
    /// connections.
    listeners: Mutex<JoinSet<()>>,
    connections: Arc<Semaphore>,
    control: Handle,
}

pub(crate) fn is_host(name: &str) -> bool {
    name.strip_suffix('.').unwrap_or(name).eq_ignore_ascii_case(HOST)
}

impl Echo {
    /// Creates the echo service without opening any listener yet. Its servers will run on the runtime `control`.
    pub fn new(control: Handle) -> Arc<Self> {
        Arc::new(Echo {
            ports: ArcSwap::default(),
            listeners: Mutex::default(),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            control,
        })
    }

    fn known_port(&self, named: u16) -> Option<u16> {
        let ports = self.ports.load();
        ports.get(&Some(named)).or_else(|| ports.get(&None)).copied()
    }

    fn listen(&self, named: u16) -> io::Result<u16> {
        let mut listeners = self.listeners.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(port) = self.known_port(named) {
            return Ok(port);
        }
        let listener = net::TcpListener::bind((IP, 0))?;
        listener.set_nonblocking(true)?;
        let mut known = BTreeMap::clone(&self.ports.load());
        let ports = Ports {
            named: (known.len() < PORTS_MAX).then_some(named),
            listening: listener.local_addr()?.port(),
        };
        let _on_control = self.control.enter();
        let listener = TcpListener::from_std(listener)?;
        listeners.spawn(accept(listener, ports, Arc::clone(&self.connections)));
        known.insert(ports.named, ports.listening);
        self.ports.store(Arc::new(known));
        Ok(ports.listening)
    }
}

async fn accept(listener: TcpListener, ports: Ports, limit: Arc<Semaphore>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match (accepted, Arc::clone(&limit).try_acquire_owned()) {
            (Ok((stream, _)), Ok(permit)) => {
                connections.spawn(async move {
                    serve(stream, ports).await;
                    drop(permit);
                });
            }
            (Ok(_), Err(_)) => tracing::warn!(
                limit = CONNECTIONS_MAX,
                "the built-in echo has too many connections"
            ),
            (Err(_), _) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn serve(stream: TcpStream, ports: Ports) {
    // An error is ignored, because without `TCP_NODELAY` responses are only slower.
    let _ = stream.set_nodelay(true);
    let service =
        service_fn(move |request| async move { Ok::<_, Infallible>(respond(request, ports).await) });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_headers(HEADERS_MAX)
        // Clients of stream routes, such as `nc`, close their side after the request.
        .half_close(true)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection to the built-in echo failed");
    }
}

impl fmt::Debug for Echo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Echo")
    }
}

impl PortMap for Echo {
    /// Returns the listening port for the configured port `named`, opening a listener if needed. Returns 0 if that
    /// fails, so that connections are refused.
    #[cold]
    fn port_for(&self, named: u16) -> u16 {
        self.known_port(named).unwrap_or_else(|| {
            self.listen(named).unwrap_or_else(|error| {
                tracing::warn!(%error, "the built-in echo cannot listen");
                0
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn only_its_own_name_is_the_echo() {
        assert!(is_host("echo.troop.internal") && is_host("Echo.Troop.Internal."));
        assert!(!is_host("my.echo.troop.internal") && !is_host("echo.troop.internal.example"));
    }

    #[tokio::test]
    async fn a_port_keeps_its_listener_and_ports_beyond_the_limit_share_one() {
        let echo = Echo::new(Handle::current());
        assert!(echo.ports.load().is_empty());
        let listening = || (1..=200).map(|named| echo.port_for(named)).collect::<Vec<_>>();
        let first = listening();
        assert_eq!(first, listening());
        assert_eq!(BTreeSet::from_iter(first).len(), PORTS_MAX + 1);
    }
}
