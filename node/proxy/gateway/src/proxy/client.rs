//! The state of a client connection, or of one stream on it, that its requests use: addresses, deadlines, counters, and
//! whether the connection can serve another request.

pub(crate) mod body_budget;
pub(crate) mod certificate_phase;
pub(crate) mod connection_limit;
pub(crate) mod flush_tracker;
pub(crate) mod http3_hosts;
mod min_rate;
pub(crate) mod outcome;
pub(crate) mod pauses;
pub(crate) mod port_connection;
pub(crate) mod tls;

use crate::{
    options::CurrentOptions,
    protections::admission::{connections::ConnectionSlot, shares::Share},
    proxy::{
        client::{
            connection_limit::ConnectionPermit,
            flush_tracker::FlushTracker,
            min_rate::MinRate,
            outcome::{OpenExchange, Outcome},
            port_connection::PortConnection,
            tls::TlsInfo,
        },
        log::exchange_log::ExchangeLog,
        worker::Worker,
    },
    upstream::{
        http1::request_head::ConnectionLines, io::UpstreamIo, pool::ClientPool, upload_counter::UploadCounter,
    },
};
use bytes::Bytes;
use std::{
    cell::{Cell, OnceCell, RefCell},
    net::{IpAddr, SocketAddr},
    rc::{Rc, Weak},
    sync::Arc,
    task::Context,
    time::Duration,
};
use troop_api_types::signals::Signal;
use troop_balancer::ActiveRequest;
use troop_compiled::{PortSettings, PublicScheme};
use troop_http::{
    BodyFiles, ClientConnection, ConnectionState, ConnectionTimer, HostCache, InterimResponses, Limits,
    SlowBody,
};
use troop_ledger::usage::Column;
use troop_plugin_api::Scheme;
use troop_router::Tls;
use troop_stdx::ClientAddr;

/// How long an idle connection stays open after the node starts draining. A request may already be in flight, and
/// clients do not retry every request that hits a closed connection.
pub(crate) const DRAIN_GRACE: Duration = Duration::from_secs(1);

/// The same for a connection that has completed a TLS handshake and carried no request yet. No client retries a request
/// that fails on a new connection, and one lost packet delays it by more than a second on a slow line.
const FIRST_REQUEST_GRACE: Duration = Duration::from_secs(4);

pub(crate) struct Client {
    pub worker: Rc<Worker>,
    pub timer: Rc<ConnectionTimer>,
    pub remote: ClientAddr,
    /// The client's source port, or 0 on a Unix socket.
    pub remote_port: u16,
    pub address_text: Rc<str>,
    /// Whether `X-Forwarded-*` headers from this client address are trusted.
    pub trusted: Cell<bool>,
    /// Whether a plugin sends the requests on behalf of its client.
    is_subrequest: bool,
    /// For a subrequest, a token that the route's plugins may check but that is not forwarded to the service. It is
    /// boxed, because real connections never have one.
    pub withheld_token: Option<Box<bytes::Bytes>>,
    /// The options from which this connection's trust and limits were last derived. They are compared with the worker's
    /// options to detect a reload.
    options_seen: CurrentOptions,
    /// The client's address from the PROXY header.
    pub forwarded_address: Option<IpAddr>,
    /// The local address that the client connected to, which is never a wildcard address. It is `None` on a Unix
    /// socket.
    pub listener: Option<SocketAddr>,
    /// The port that clients connect to, which is the listener's port unless a load balancer or NAT translates it. It
    /// is 0 on a Unix socket.
    pub port: u16,
    /// The value of `port` as text, or an empty string on a Unix socket.
    pub port_text: Rc<str>,
    pub cache: Rc<ConnectionCache>,
    pub tls: Option<Rc<TlsInfo>>,
    /// The scheme of the connection, or the listener's public scheme if it has one configured.
    scheme: Scheme,
    /// Whether this value represents one stream of an HTTP/2 or HTTP/3 connection.
    pub is_stream: bool,
    /// Whether the connection's port serves HTTP/3, so that the gateway decides about `Alt-Svc`.
    pub announces_http3: bool,
    /// The connection's sequence number since the node started.
    pub number: u64,
    pub requests: Cell<u64>,
    /// The upstream side of an accepted WebSocket. It is stored here until the codec releases the client side.
    pub tunnel: RefCell<Option<Tunnel>>,
    /// Whether the client is still sending a request body that will not be read, so that the connection must be closed.
    pub has_unread_body: Cell<bool>,
    /// The ids of the current request's service and route, to whose share of the memory budget its bodies are charged.
    pub body_owner: Cell<(uuid::Uuid, uuid::Uuid)>,
    /// Whether a response head has been produced. A stream that is reset before that counts towards the limit on stream
    /// resets.
    pub responded: Cell<bool>,
    /// How fast the client reads the response.
    pub min_rate: MinRate,
    /// The number of response bytes that this stream has sent since its task was last polled.
    pub newly_sent_bytes: Cell<u64>,
    /// Tracks when the HTTP/2 codec has written all of its output to the socket.
    pub flushed: Option<Rc<FlushTracker>>,
    /// The response body of an HTTP/2 stream, if it may be buffered for a slow client.
    pub buffered_response: OnceCell<Weak<dyn BufferedResponse>>,
    pub interim: InterimResponses,
    pub exchange: OpenExchange,
    /// The current request's part of its service's share of the worker. It is held until the response has been sent.
    pub share: RefCell<Option<Share>>,
    slot: Rc<ConnectionSlot>,
    counted_state: Cell<CountedState>,
    /// A guard that counts this connection towards the limit for its client address.
    _permit: Option<ConnectionPermit>,
}

/// The state that all requests on a connection share: cached values that rarely change between requests, and the
/// upstream connections that are reserved for this client.
#[derive(Default)]
pub(crate) struct ConnectionCache {
    pub hosts: HostCache,
    /// The cached forwarding header lines that describe this connection to upstreams.
    pub forwarded_lines: ConnectionLines,
    pub client_pool: ClientPool,
    /// The number of requests after which the connection is closed. Setting it to 0 makes the current request the last
    /// one.
    pub requests_max: Cell<u64>,
    /// Whether the last large request body on this connection arrived quickly.
    pub uploads_fast: Cell<bool>,
    /// The connection's state on a port of a `listeners` entity, or `None` on a port from the node's settings.
    pub port: Option<Box<PortConnection>>,
}

pub(crate) trait BufferedResponse {
    /// Buffers more of the upstream's response if the client is slow. Call this whenever the stream's task is pending.
    fn buffer(&self, cx: &mut Context<'_>);
}

/// The upstream side of a tunnel.
pub(crate) struct Tunnel {
    pub stream: UpstreamIo,
    /// The bytes that were received from the upstream before the tunnel started.
    pub early: Bytes,
    pub idle_timeout: Duration,
    /// A guard that counts the tunnel as an active request of the backend, if the balancer counts active requests.
    pub active_request: Option<ActiveRequest>,
    pub share: Option<Share>,
    /// The log entry, which is written when the tunnel ends.
    pub exchange_log: Option<Box<ExchangeLog>>,
}

/// The state under which the connection is counted in the metrics, as in nginx's `stub_status`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CountedState {
    Waiting,
    Reading,
    Writing,
}

impl Client {
    pub fn new(
        worker: Rc<Worker>,
        source: ClientSource,
        listener: Option<SocketAddr>,
        tls: Option<TlsInfo>,
        number: u64,
    ) -> Self {
        let remote = ClientAddr::from(source.address);
        let timer = worker.timers.register_connection();
        timer.wait(ConnectionState::Idle, worker.options.limits.first_byte_timeout);
        let port = listener.map(|listener| worker.options.published_port(listener.port()));
        let cache = ConnectionCache {
            requests_max: Cell::new(worker.options.limits.requests_per_connection_max),
            ..ConnectionCache::default()
        };
        Client {
            trusted: Cell::new(worker.options.is_trusted(remote)),
            is_subrequest: false,
            withheld_token: None,
            options_seen: worker.options.clone(),
            forwarded_address: source.forwarded_address.map(|address| address.ip()),
            min_rate: MinRate::new(&worker.options.limits),
            flushed: None,
            newly_sent_bytes: Cell::new(0),
            buffered_response: OnceCell::new(),
            interim: InterimResponses::default(),
            exchange: OpenExchange::default(),
            _permit: source.permit,
            slot: source.slot,
            share: RefCell::default(),
            address_text: address_text(remote),
            port: port.unwrap_or_default(),
            port_text: port.map_or_else(Rc::default, |port| itoa::Buffer::new().format(port).into()),
            worker,
            timer,
            remote,
            remote_port: source.address.map_or(0, |address| address.port()),
            listener,
            cache: Rc::new(cache),
            scheme: if tls.is_some() {
                Scheme::Https
            } else {
                Scheme::Http
            },
            tls: tls.map(Rc::new),
            is_stream: false,
            announces_http3: false,
            number,
            requests: Cell::new(0),
            tunnel: RefCell::default(),
            has_unread_body: Cell::new(false),
            body_owner: Cell::default(),
            responded: Cell::new(false),
            counted_state: Cell::new(CountedState::Waiting),
        }
    }

    /// Applies the settings of a `listeners` entity's port to a new connection.
    pub fn on_port(mut self, settings: PortSettings, connection: PortConnection) -> Self {
        self.port = settings.public_port;
        self.port_text = settings.public_port.to_string().into();
        self.scheme = match settings.public_scheme {
            Some(PublicScheme::Http) => Scheme::Http,
            Some(PublicScheme::Https) => Scheme::Https,
            None => self.scheme,
        };
        self.cache = Rc::new(ConnectionCache {
            requests_max: self.cache.requests_max.clone(),
            port: Some(Box::new(connection)),
            ..ConnectionCache::default()
        });
        self
    }

    /// Creates the state for one stream of this connection, with separate deadlines.
    pub fn for_stream(&self) -> Client {
        self.follow_reload();
        Client {
            timer: self.worker.timers.register(),
            worker: Rc::clone(&self.worker),
            remote: self.remote,
            remote_port: self.remote_port,
            address_text: Rc::clone(&self.address_text),
            trusted: self.trusted.clone(),
            is_subrequest: self.is_subrequest,
            withheld_token: None,
            options_seen: self.options_seen.clone(),
            forwarded_address: self.forwarded_address,
            listener: self.listener,
            port: self.port,
            port_text: Rc::clone(&self.port_text),
            cache: Rc::clone(&self.cache),
            tls: self.tls.clone(),
            scheme: self.scheme,
            is_stream: true,
            announces_http3: self.announces_http3,
            number: self.number,
            requests: Cell::new(self.requests.get().saturating_sub(1)),
            tunnel: RefCell::default(),
            has_unread_body: Cell::new(false),
            body_owner: Cell::default(),
            responded: Cell::new(false),
            min_rate: MinRate::new(&self.worker.options.limits),
            flushed: self.flushed.clone(),
            newly_sent_bytes: Cell::new(0),
            buffered_response: OnceCell::new(),
            interim: InterimResponses::default(),
            exchange: OpenExchange::default(),
            counted_state: Cell::new(CountedState::Waiting),
            _permit: None,
            slot: Rc::clone(&self.slot),
            share: RefCell::default(),
        }
    }

    /// Marks the connection as that of a subrequest. Its client's address is final, so no header may override it, regardless
    /// of the current options and of later reloads.
    pub fn mark_as_subrequest(&mut self) {
        self.is_subrequest = true;
        self.trusted.set(false);
    }

    /// Whether the identity headers of this connection are accepted. Those of a subrequest come from the plugins of its parent.
    #[inline]
    pub fn may_send_identity(&self) -> bool {
        self.trusted.get() || self.is_subrequest
    }

    /// Applies the worker's options to this connection if they have been reloaded. Call this between requests.
    pub fn follow_reload(&self) {
        if self.options_seen.follow(&self.worker.options) {
            self.apply_options();
        }
    }

    #[cold]
    fn apply_options(&self) {
        let options = &self.worker.options;
        self.trusted
            .set(!self.is_subrequest && options.is_trusted(self.remote));
        self.min_rate.set_limits(&options.limits);
        if self.cache.requests_max.get() != 0 {
            self.cache
                .requests_max
                .set(options.limits.requests_per_connection_max);
        }
    }

    /// Starts the timeout for the request head. Call this when the first byte of the head has arrived.
    pub fn request_head_started(&self) {
        self.timer
            .wait(ConnectionState::Head, self.worker.options.limits.head_timeout);
        self.set_counted_state(CountedState::Reading);
    }

    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// Returns the TLS properties of the connection that routes can match on.
    pub fn route_tls(&self) -> Tls<'_> {
        self.tls.as_ref().map_or(Tls::Plain, |tls| Tls::Https {
            sni: tls.sni.as_deref(),
        })
    }

    /// Starts a request. Call this when its head is complete.
    #[inline]
    pub fn request_started(&self) {
        self.follow_reload();
        self.requests.set(self.requests.get() + 1);
        self.timer.set_caller(None);
        self.timer.wait_without_timeout(ConnectionState::Exchange);
        self.set_counted_state(CountedState::Writing);
    }

    /// Starts the send timeout and the rate measurement. Call this when the response head is ready.
    pub fn response_started(&self) {
        self.min_rate.reset();
        self.responded.set(true);
        self.timer
            .wait(ConnectionState::Response, self.worker.options.limits.send_timeout);
    }

    /// Records that the client has read `bytes`, and extends the deadline of the response.
    pub fn record_progress(&self, bytes: usize) {
        self.record_write(bytes);
        match self.timer.state() {
            ConnectionState::Response => self.timer.extend(self.worker.options.limits.send_timeout),
            ConnectionState::Idle => self.timer.extend(self.worker.options.limits.idle_timeout),
            ConnectionState::Head | ConnectionState::Exchange => {}
        }
    }

    /// Records that the client has read `bytes`. Unlike [`record_progress`](Self::record_progress), it does not extend
    /// the deadline of the response.
    pub fn record_write(&self, bytes: usize) {
        self.min_rate.add_bytes(bytes, self.timer.running_ms());
        self.timer.clear_write_deadline();
    }

    /// Records that this stream has passed `bytes` of its response to the connection.
    pub fn count_sent(&self, bytes: usize) {
        self.newly_sent_bytes.update(|sum| sum + bytes as u64);
    }

    /// Resets the rate measurement and the write deadline. Call this when nothing is left to send.
    pub fn all_written(&self) {
        self.min_rate.reset();
        self.timer.clear_write_deadline();
    }

    /// Sets the write deadline when the socket accepts no more data. The client must resume reading within
    /// `send_timeout`, or sooner if it would otherwise fall below the minimum rate.
    pub fn write_blocked(&self) {
        let timeout = self.worker.options.limits.send_timeout;
        let time_left = self.min_rate.time_left(self.timer.running_ms());
        self.timer
            .set_write_deadline(time_left.map_or(timeout, |time_left| time_left.min(timeout)));
    }

    /// Returns how long the connection may stay idle once it is draining.
    pub fn drain_grace(&self) -> Duration {
        match self.tls.is_some() && self.requests.get() == 0 {
            true => FIRST_REQUEST_GRACE,
            false => DRAIN_GRACE,
        }
    }

    /// Shortens the timeout of an idle connection to [`Client::drain_grace`], because the node is draining.
    pub fn start_draining(&self) {
        if self.timer.state() == ConnectionState::Idle {
            self.timer.shorten(self.drain_grace());
        }
    }

    /// Returns the counter for what an upload carries from now on. It has carried `received_bytes` so far.
    #[inline(never)]
    pub fn count_rest_of_upload(self: &Rc<Self>, received_bytes: u64) -> Rc<dyn UploadCounter> {
        // Until this request is counted, the subject would be that of the connection's previous request.
        self.exchange.forget_subject();
        self.exchange.uncounted_upload.set(0);
        self.exchange.upload.set((self.requests.get(), received_bytes));
        Rc::clone(self) as _
    }

    /// Returns the size of the current request's body so far, if the body has outlasted the response head.
    #[inline]
    pub fn size_of_long_upload(&self) -> Option<u64> {
        let (request, bytes) = self.exchange.upload.get();
        (request == self.requests.get()).then_some(bytes)
    }

    pub fn tunnel_started(&self) {
        self.exchange.is_endless.set(true);
        self.set_counted_state(CountedState::Writing);
    }

    /// Ends the current request and starts the idle timeout. A part of the response may still wait for the socket.
    pub fn response_ended(&self) {
        self.end_wait();
        self.share.take();
        self.timer.set_ends_with_tunnels(false);
        self.timer
            .wait(ConnectionState::Idle, self.worker.options.limits.idle_timeout);
        self.set_counted_state(CountedState::Waiting);
    }

    /// Stops tracking the current request's duration, so that the traffic statistics can no longer count it as overdue.
    #[inline]
    pub fn end_wait(&self) {
        self.worker.traffic.end_wait(&self.timer.request);
    }

    /// Counts `signal` in the traffic statistics of the current request's route.
    pub fn signal(&self, signal: Signal) {
        self.worker.traffic.signal(&self.timer.request.routing(), signal);
    }

    pub fn count_grpc_status(&self, status: Option<&[u8]>) {
        if let Some(status) = status.filter(|status| *status != b"0") {
            self.signal(Signal::GrpcError);
            match outcome::of_grpc_status(status) {
                Some(kind) => self.exchange.fail(kind, None),
                None => self.exchange.is_client_error.set(true),
            }
        }
    }

    /// Counts how long the body of the current response has paused, and how long its exchange has lasted so far.
    #[cold]
    pub fn count_pause(&self, sent_bytes: u64) {
        if let (Some(growth), Some(begun)) = (self.exchange.pauses.resume(), self.exchange.begun.get()) {
            let routing = self.timer.request.routing();
            self.worker.traffic.count(&routing, &begun.backend, |tally| {
                growth.count(tally, sent_bytes == 0)
            });
        }
    }

    /// See [`OpenExchange::end`].
    #[inline]
    pub fn end_exchange(&self, otherwise: Outcome) -> Outcome {
        self.exchange.end(&self.worker, &self.timer, otherwise)
    }

    /// Whether the connection's port has been closed. A request that was on its way then has no routes, so it is refused
    /// in the way that lets the client retry it elsewhere.
    #[inline]
    pub fn is_port_closed(&self) -> bool {
        let port = self.cache.port.as_ref();
        port.is_some_and(|port| port.is_closed(&self.worker.config_of(self.number).listeners.ports))
    }

    pub fn closes_after_request(&self) -> bool {
        self.worker.stops_accepting()
            || self.timer.is_draining()
            || self.requests.get() >= self.cache.requests_max.get()
    }

    fn set_counted_state(&self, now: CountedState) {
        let metrics = &self.worker.metrics;
        match self.counted_state.replace(now) {
            CountedState::Waiting => {}
            CountedState::Reading => metrics.reading.decrement(),
            CountedState::Writing => {
                metrics.writing.decrement();
                self.slot.request_ended();
            }
        }
        match now {
            CountedState::Waiting => {}
            CountedState::Reading => metrics.reading.increment(),
            CountedState::Writing => {
                metrics.writing.increment();
                self.slot.request_started();
            }
        }
    }
}

impl UploadCounter for Client {
    fn count_upload(&self, bytes: u64) {
        let exchange = &self.exchange;
        exchange
            .upload
            .update(|(request, before)| (request, before + bytes));
        match exchange.subject.get() {
            Some(_) => exchange.add_usage(&self.worker, Column::BytesReceived, bytes),
            None => exchange.uncounted_upload.update(|before| before + bytes),
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.set_counted_state(CountedState::Waiting);
        self.worker.timers.release(&self.timer);
    }
}

impl ClientConnection for Client {
    fn timer(&self) -> &ConnectionTimer {
        &self.timer
    }

    fn limits(&self) -> &Limits {
        &self.worker.options.limits
    }

    fn body_max_bytes(&self) -> u64 {
        self.worker.options.client_max_body_size_bytes
    }

    fn body_files(&self) -> Option<&Arc<BodyFiles>> {
        self.worker.body_files.as_ref()
    }

    fn is_stream(&self) -> bool {
        self.is_stream
    }

    fn admit_slow_body(&self) -> Option<SlowBody> {
        self.worker.slow_bodies.admit()
    }

    fn leave_body_unread(&self) {
        self.has_unread_body.set(true);
    }
}

/// The addresses of a new connection, and the guards that count it against the connection limits.
pub(crate) struct ClientSource {
    /// The socket's remote address, or `None` on a Unix socket.
    pub address: Option<SocketAddr>,
    /// The client's address from the PROXY header.
    pub forwarded_address: Option<SocketAddr>,
    /// The permit from the per-address connection limit, or `None` if that limit does not apply.
    pub permit: Option<ConnectionPermit>,
    pub slot: Rc<ConnectionSlot>,
}

/// Formats a client address. IPv4 is formatted by hand, because `Display` took 6 % of the instructions of a connection
/// with one request.
fn address_text(address: ClientAddr) -> Rc<str> {
    let ClientAddr::Ip(IpAddr::V4(ip)) = address else {
        return address.to_string().into();
    };
    let mut text = String::with_capacity("255.255.255.255.".len());
    for octet in ip.octets() {
        text.push_str(itoa::Buffer::new().format(octet));
        text.push('.');
    }
    text[..text.len() - 1].into()
}
