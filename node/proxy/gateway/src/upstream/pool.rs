//! The pool of idle HTTP/1.1 upstream connections. Each worker has a separate pool, so it needs no lock. The most
//! recently returned connection is reused first, so that surplus connections expire. A backend may close an idle
//! connection at any time, so each is checked before use (thoroughly if the request cannot be resent), and none is kept
//! longer than the backend's `Keep-Alive` header allows. If a connection still fails, the request is resent on a new
//! one where that is safe.

use crate::{
    options::KeepaliveOptions,
    upstream::{
        http1::connection::{LivenessCheck, UpstreamConnection},
        tls_by_names,
    },
};
use rustc_hash::FxHashMap;
use rustls::ClientConfig;
use std::{
    cell::{Cell, OnceCell, RefCell},
    hash::{Hash, Hasher},
    net::SocketAddr,
    ptr,
    rc::Rc,
    sync::Arc,
    task::Context,
    time::Duration,
};
use troop_backends::{CertifiedKeys, UpstreamTls};
use troop_balancer::ActiveRequest;
use troop_client::{POOL_SILENCE_MAX, TrustGeneration};
use troop_compiled::compile::ProxiedHost;
use troop_endpoints::RemovedAddresses;
use troop_http::{HeaderOverlay, KnownHeader, timer::TICK};

/// The key under which upstream connections are pooled. Connections with equal keys are interchangeable.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct ConnectionKey {
    pub address: SocketAddr,
    /// The connection's TLS settings, or `None` for a plain connection.
    pub tls: Option<TlsKey>,
}

/// The settings that distinguish TLS connections to the same address.
#[derive(Clone)]
pub(crate) struct TlsKey {
    /// The server name for the handshake.
    pub name: Arc<str>,
    /// The names of which the certificate must have one. If the list is empty, it must have `name`.
    pub accepted: Box<[String]>,
    pub upstream_tls: Arc<UpstreamTls>,
    /// The upstream's client certificate.
    pub certified_keys: Option<Arc<CertifiedKeys>>,
    /// The version of the node's CA files and client certificate. It changes when these files are replaced, so that old
    /// connections are not reused.
    pub generation: TrustGeneration,
    /// The server to which the connection is a tunnel, if its address is that of the forward proxy.
    pub tunnel: Option<Arc<ProxiedHost>>,
}

impl TlsKey {
    /// Returns the TLS configuration for a handshake that offers `protocol` through ALPN.
    pub fn config(&self, protocol: Option<&[u8]>) -> Arc<ClientConfig> {
        let certified_keys = self.certified_keys.as_ref();
        if self.accepted.is_empty() {
            return self.upstream_tls.config(certified_keys, protocol);
        }
        tls_by_names::expecting(&self.upstream_tls, &self.accepted).config(certified_keys, protocol)
    }

    /// Returns the values by which keys are compared. The TLS settings and the certificate are compared by pointer. An
    /// idle connection keeps both alive, so their addresses cannot be reused meanwhile.
    fn identity(&self) -> (&str, *const UpstreamTls, *const CertifiedKeys) {
        let certified_keys = self.certified_keys.as_ref().map_or(ptr::null(), Arc::as_ptr);
        (&self.name, Arc::as_ptr(&self.upstream_tls), certified_keys)
    }
}

impl PartialEq for TlsKey {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
            && self.accepted == other.accepted
            && self.generation == other.generation
            && self.tunnel == other.tunnel
    }
}

impl Eq for TlsKey {}

impl Hash for TlsKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}

/// A pool of idle HTTP/1.1 connections, grouped by backend. A request looks up its backend's group only once.
pub(crate) struct Http1Pool {
    options: KeepaliveOptions,
    /// Whether all connections in this pool are reserved for one client connection.
    is_private: bool,
    backends: RefCell<FxHashMap<ConnectionKey, Rc<IdleConnections>>>,
    /// The connection lists of removed backends, to which requests in progress may still return their connections.
    closing: RefCell<Vec<Rc<IdleConnections>>>,
}

/// A pool of upstream connections that are reserved for one client connection and are closed with it.
///
/// With NTLM, and with Kerberos in some setups, a Windows server authenticates the connection instead of each request.
/// Another client that reused the connection would get the first client's identity.
#[derive(Default)]
pub(crate) struct ClientPool(OnceCell<Box<Http1Pool>>);

/// The maximum number of idle connections to one backend in a client's private pool. Browsers use six concurrent
/// HTTP/1.1 connections per host.
const PRIVATE_MAX: usize = 8;

/// The idle connections to one backend.
pub(crate) struct IdleConnections {
    options: KeepaliveOptions,
    is_private: bool,
    list: RefCell<Vec<IdleConnection>>,
    /// When the first connection was reused since the backend's last response, or [`ANSWERED`].
    silent_since_ms: Cell<u64>,
}

const ANSWERED: u64 = u64::MAX;

struct IdleConnection {
    connection: Box<UpstreamConnection>,
    since_ms: u64,
    until_ms: u64,
}

/// How long a new connection must stay open while idle before it counts as reusable. Some upstreams close a connection
/// after a response without announcing it. That is ruled out once the connection has served a second request or stayed
/// open for two ticks, since the clock may be one tick behind.
const QUIET_MS: u64 = 2 * TICK.as_millis() as u64;

impl IdleConnection {
    fn may_be_closing(&self, now_ms: u64) -> bool {
        self.connection.requests < 2 && now_ms.saturating_sub(self.since_ms) < QUIET_MS
    }
}

impl Http1Pool {
    pub fn new(options: KeepaliveOptions) -> Self {
        Http1Pool {
            options,
            is_private: false,
            backends: RefCell::default(),
            closing: RefCell::default(),
        }
    }

    pub fn of(&self, key: &ConnectionKey) -> Rc<IdleConnections> {
        let mut backends = self.backends.borrow_mut();
        if let Some(idle) = backends.get(key) {
            return Rc::clone(idle);
        }
        let idle = Rc::new(IdleConnections {
            options: self.options,
            is_private: self.is_private,
            list: RefCell::default(),
            silent_since_ms: Cell::new(ANSWERED),
        });
        backends.insert(key.clone(), Rc::clone(&idle));
        idle
    }

    /// Closes connections that were idle for too long, or whose backend has gone silent.
    pub fn prune(&self, now_ms: u64) {
        self.closing.borrow_mut().retain(|idle| {
            idle.list.borrow_mut().clear();
            Rc::strong_count(idle) > 1
        });
        self.backends.borrow_mut().retain(|_, idle| {
            let mut list = idle.list.borrow_mut();
            let silence = Duration::from_millis(now_ms.saturating_sub(idle.silent_since_ms.get()));
            // A private connection cannot be replaced without a new login.
            if silence >= POOL_SILENCE_MAX && !self.is_private {
                list.clear();
            }
            list.retain(|idle_connection| now_ms <= idle_connection.until_ms);
            // Keep an empty list that is still referenced, because a request in progress will return its connection to
            // it.
            !list.is_empty() || Rc::strong_count(idle) > 1
        });
    }

    /// Marks the given backends as removed. [`Http1Pool::prune`] then closes their connections as soon as they are
    /// idle.
    pub fn close(&self, removed: &RemovedAddresses) {
        let mut backends = self.backends.borrow_mut();
        let closing = backends.extract_if(|key, _| removed.contains(key.address));
        self.closing.borrow_mut().extend(closing.map(|(_, idle)| idle));
    }

    /// Closes the oldest idle connections until at most `max` remain. Returns whether any were closed.
    #[inline(never)]
    pub fn shrink_to(&self, max: u64) -> bool {
        let surplus = self.idle_count().saturating_sub(max) as usize;
        if surplus > 0 {
            let (backends, mut ages) = (self.backends.borrow(), Vec::new());
            for idle in backends.values() {
                ages.extend(
                    idle.list
                        .borrow()
                        .iter()
                        .map(|connection| (connection.since_ms, idle)),
                );
            }
            ages.sort_by_key(|(since_ms, _)| *since_ms);
            for (_, idle) in &ages[..surplus] {
                idle.list.borrow_mut().remove(0);
            }
        }
        surplus > 0
    }

    pub fn idle_count(&self) -> u64 {
        let backends = self.backends.borrow();
        backends
            .values()
            .map(|idle| idle.list.borrow().len() as u64)
            .sum()
    }
}

impl ClientPool {
    /// Whether the client has ever sent credentials that authenticate a connection.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.0.get().is_some()
    }

    /// Whether the client has a connection of its own to `backend`, idle or busy.
    pub fn has_connection_to(&self, backend: SocketAddr) -> bool {
        let is_open =
            |idle: &Rc<IdleConnections>| !idle.list.borrow().is_empty() || Rc::strong_count(idle) > 1;
        self.0.get().is_some_and(|pool| {
            pool.backends
                .borrow()
                .iter()
                .any(|(key, idle)| key.address == backend && is_open(idle))
        })
    }

    /// Returns the idle connections that this client's request may use, either from the private pool or from `shared`,
    /// the pool for all clients.
    pub fn idle(
        &self,
        headers: HeaderOverlay<'_>,
        key: &ConnectionKey,
        shared: &Http1Pool,
        now_ms: u64,
    ) -> Rc<IdleConnections> {
        let authenticates = authenticates_connection(headers);
        let new_pool = || {
            let options = KeepaliveOptions {
                pool_size: shared.options.pool_size.min(PRIVATE_MAX),
                ..shared.options
            };
            Box::new(Http1Pool {
                is_private: true,
                ..Http1Pool::new(options)
            })
        };
        let client_pool = if authenticates {
            Some(self.0.get_or_init(new_pool))
        } else {
            self.0.get()
        };
        let Some(client_pool) = client_pool else {
            return shared.of(key);
        };
        client_pool.prune(now_ms);
        if authenticates || client_pool.backends.borrow().contains_key(key) {
            client_pool.of(key)
        } else {
            shared.of(key)
        }
    }
}

/// Whether the request's credentials may authenticate the whole upstream connection. That holds for `NTLM` and for
/// `Negotiate`, which means Kerberos or NTLM.
fn authenticates_connection(headers: HeaderOverlay<'_>) -> bool {
    const NAME: &str = "authorization";
    let mut found = false;
    if headers.may_have(KnownHeader::Authorization, NAME) {
        headers.each_of(NAME, |credentials| {
            let scheme = credentials
                .split(u8::is_ascii_whitespace)
                .next()
                .unwrap_or_default();
            found |= scheme.eq_ignore_ascii_case(b"ntlm") || scheme.eq_ignore_ascii_case(b"negotiate");
        });
    }
    found
}

impl IdleConnections {
    /// Takes the most recently used connection that is still open, if any.
    pub fn take(
        &self,
        check: LivenessCheck,
        now_ms: u64,
        cx: &mut Context<'_>,
    ) -> Option<Box<UpstreamConnection>> {
        let mut list = self.list.borrow_mut();
        for at in (0..list.len()).rev() {
            // Private connections are never skipped, because a server that authenticates a connection keeps it open.
            let is_thorough = check == LivenessCheck::Thorough && !self.is_private;
            if is_thorough && list[at].may_be_closing(now_ms) {
                continue;
            }
            // Use `pop` for the last element, because `remove` would call `memmove` even then.
            let mut idle_connection = if at + 1 == list.len() {
                list.pop()?
            } else {
                list.remove(at)
            };
            if now_ms <= idle_connection.until_ms && !idle_connection.connection.is_closed(check, cx) {
                self.silent_since_ms.set(self.silent_since_ms.get().min(now_ms));
                return Some(idle_connection.connection);
            }
        }
        None
    }

    /// Closes the connections that were already idle at `taken_ms`, when a connection was taken that then proved dead.
    /// A firewall that has forgotten one has forgotten the older ones too, and each would fail another request.
    #[cold]
    pub fn close_unused_since(&self, taken_ms: u64) {
        // Connections that NTLM or Kerberos has authenticated stay, because a new one would need a new login.
        if !self.is_private {
            self.list.borrow_mut().retain(|idle| idle.since_ms > taken_ms);
        }
    }

    fn put(&self, mut connection: Box<UpstreamConnection>, idle_max: Duration, now_ms: u64) {
        let is_used_up = self.options.requests_max > 0 && connection.requests >= self.options.requests_max;
        if is_used_up || self.options.pool_size == 0 || idle_max.is_zero() {
            return;
        }
        let idle_max = match self.options.idle_timeout {
            Duration::ZERO => idle_max,
            configured_timeout => configured_timeout.min(idle_max),
        };
        connection.shrink(now_ms);
        let mut list = self.list.borrow_mut();
        if list.len() >= self.options.pool_size {
            list.remove(0);
        }
        list.push(IdleConnection {
            connection,
            since_ms: now_ms,
            until_ms: now_ms.saturating_add(u64::try_from(idle_max.as_millis()).unwrap_or(u64::MAX)),
        });
    }
}

/// The handle through which a connection is returned to its pool after the response.
pub(crate) struct PoolGuard {
    idle: Rc<IdleConnections>,
    /// A guard that counts the request as active on the backend until the response is complete, if the backend belongs
    /// to an upstream.
    pub active_request: Option<ActiveRequest>,
}

impl PoolGuard {
    /// Creates the guard when a response head has arrived.
    pub fn new(idle: Rc<IdleConnections>, active_request: Option<ActiveRequest>) -> Self {
        idle.silent_since_ms.set(ANSWERED);
        PoolGuard { idle, active_request }
    }

    /// Keeps the connection for another request, for at most `idle_max`.
    pub fn release(&self, connection: Box<UpstreamConnection>, idle_max: Duration, now_ms: u64) {
        self.idle.put(connection, idle_max, now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upstream::io::UpstreamIo;
    use std::{net::TcpListener, task::Waker};
    use tokio::net::TcpStream;

    const FOREVER: Duration = Duration::MAX;

    /// Returns a pool with one idle connection, and the backend's socket of that connection.
    async fn pool(idle_max: Duration) -> (Rc<IdleConnections>, std::net::TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let stream = TcpStream::connect(address).await.expect("a connection");
        let (backend, _) = listener.accept().expect("a connection");
        let pool = Http1Pool::new(KeepaliveOptions::default());
        let idle = pool.of(&ConnectionKey { address, tls: None });
        let mut connection = Box::new(UpstreamConnection::new(UpstreamIo::Plain(stream)));
        connection.requests = 2;
        idle.put(connection, idle_max, 0);
        (idle, backend)
    }

    fn take(idle: &IdleConnections, check: LivenessCheck, now_ms: u64) -> Option<Box<UpstreamConnection>> {
        idle.take(check, now_ms, &mut Context::from_waker(Waker::noop()))
    }

    #[tokio::test]
    async fn a_thorough_check_notices_a_connection_that_was_closed_just_now() {
        let (idle, backend) = pool(FOREVER).await;
        let connection = take(&idle, LivenessCheck::Thorough, 0).expect("an open connection");
        drop(backend);
        // No task is polling the socket, so the reactor does not notice that it was closed.
        idle.put(connection, FOREVER, 0);
        let connection = take(&idle, LivenessCheck::Quick, 0).expect("as far as the reactor knows");
        idle.put(connection, FOREVER, 0);
        // On a busy machine, the kernel needs a moment to notice the close.
        let is_seen = (0..5_000).any(|_| match take(&idle, LivenessCheck::Thorough, 0) {
            None => true,
            Some(connection) => {
                idle.put(connection, FOREVER, 0);
                std::thread::sleep(Duration::from_millis(1));
                false
            }
        });
        assert!(is_seen);
    }

    #[tokio::test]
    async fn a_request_that_cannot_be_sent_again_avoids_a_connection_that_may_be_closing() {
        let (idle, _backend) = pool(FOREVER).await;
        let mut connection = take(&idle, LivenessCheck::Thorough, 0).expect("it took a second request");
        connection.requests = 1;
        idle.put(connection, FOREVER, 0);
        assert!(take(&idle, LivenessCheck::Thorough, QUIET_MS - 1).is_none());
        let connection = take(&idle, LivenessCheck::Quick, 0).expect("a quick check accepts it");
        idle.put(connection, FOREVER, 0);
        assert!(take(&idle, LivenessCheck::Thorough, QUIET_MS).is_some());
    }

    #[tokio::test]
    async fn an_idle_connection_expires_before_the_backend_closes_it() {
        let (idle, _backend) = pool(Duration::from_secs(4)).await;
        let connection = take(&idle, LivenessCheck::Quick, 4_000).expect("in time");
        idle.put(connection, Duration::from_secs(4), 4_000);
        assert!(take(&idle, LivenessCheck::Quick, 8_001).is_none());
    }
}
