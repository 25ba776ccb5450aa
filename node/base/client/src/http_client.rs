//! The HTTP client for servers that the node depends on, such as identity providers and log collectors. Each call has a
//! timeout and a response size limit, and redirects are not followed.
//!
//! hyper-util's pool is not used, because it cannot distinguish connections by their CAs and client certificate, and
//! does not report whether a failed request used an idle connection.

use crate::{
    authorities::roots_of,
    connect::ServerStream,
    forward_proxy::{PROXY_HINT, ProviderRoute},
    http_connection::{BoxError, HttpConnection, Protocol},
    http_proxy::{HttpProxy, Proxies},
    http_route::{Routing, Server},
    rejection::Remedies,
    reuse::{Peer, PoolSilence},
    tls::TlsClient,
    trust_generation::TrustGeneration,
};
use bytes::Bytes;
use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, Uri,
    header::{CONTENT_LENGTH, HOST, PROXY_AUTHORIZATION, USER_AGENT},
    response::Parts,
};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::{Body, Incoming};
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;
use std::{
    io,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::{Duration, Instant},
};
use thiserror::Error;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// The default maximum number of idle connections. It is small because the results of calls are cached, so few calls
/// run concurrently.
const IDLE_MAX: usize = 8;
/// The default idle timeout of pooled connections. Servers usually close idle connections only after a minute or more.
const IDLE_TIME: Duration = Duration::from_secs(30);

/// The default `User-Agent`. Firewalls often refuse requests without that header.
const DEFAULT_USER_AGENT: &str = concat!("troop/", env!("CARGO_PKG_VERSION"));

/// How the certificate of a server is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Trust<'a> {
    /// The certificate is verified against the CAs that the node trusts.
    System,
    /// The certificate is verified against the CAs in this PEM text.
    CustomCas(&'a str),
    /// The certificate is not verified.
    NoVerification,
}

impl Trust<'_> {
    /// Reads a field such as `ssl_verify`. Only an explicit false turns verification off.
    pub fn from_switch(verifies: Option<bool>) -> Self {
        if verifies == Some(false) {
            Trust::NoVerification
        } else {
            Trust::System
        }
    }
}

/// A source of a TLS client certificate. It is read for each request, so that a renewed certificate takes effect
/// immediately.
pub trait CertificateSource: Send + Sync {
    /// Identifies the source. Sources with the same id provide the same certificate.
    fn id(&self) -> Uuid;

    fn read(&self) -> BoxFuture<'_, io::Result<CertifiedKey>>;
}

#[derive(Debug, Error)]
pub enum HttpError {
    #[error("not a URL of http or https")]
    Url,
    #[error("cannot connect: {0}")]
    Connect(#[source] io::Error),
    #[error("no valid response: {0}")]
    Protocol(#[source] hyper::Error),
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    #[error("no response within {0:?}")]
    Timeout(Duration),
}

/// The settings of an `HttpClient`. Clients with equal settings are interchangeable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HttpSettings {
    verifies: bool,
    remedies: Option<Remedies>,
    /// The custom CA certificates as PEM text, if the client does not use the node's CAs.
    authorities: Option<String>,
    certificate: Option<Uuid>,
    routing: Routing,
    protocol: Protocol,
    /// The timeout for a whole call, including connecting, sending and reading the response.
    timeout: Duration,
    connect_timeout: Duration,
    idle_time: Duration,
    idle_max: usize,
    response_max_bytes: usize,
}

/// An HTTP client with a small connection pool, meant for one or a few servers.
pub struct HttpClient {
    settings: HttpSettings,
    /// The TLS client with the custom CAs, or `None` if the node's shared TLS configuration is used.
    custom_tls: Option<TlsClient>,
    certificate: Option<Box<dyn CertificateSource>>,
    pool: Arc<Mutex<Pool>>,
}

#[derive(Default)]
struct Pool {
    /// The idle connections, oldest first.
    idle: Vec<Idle>,
    silence: PoolSilence,
    /// Whether the background task [`close_expired`] is running for this pool.
    is_watched: bool,
}

struct Idle {
    key: ConnectionKey,
    connection: Connection,
    since: Instant,
}

struct Connection {
    http: HttpConnection,
    /// The server or proxy at the other end, or `None` if the node's resolver does not follow its name.
    peer: Option<Peer>,
}

/// Connections with equal keys are interchangeable.
#[derive(PartialEq, Eq)]
struct ConnectionKey {
    server: Server,
    /// The version of the node's trusted CAs at the time of the handshake, or `None` for a connection without TLS.
    generation: Option<TrustGeneration>,
    /// The client certificate chain that was presented to the server.
    certificate: Option<Vec<CertificateDer<'static>>>,
}

/// A request extension that stops the client from adding its default `User-Agent` header.
#[derive(Clone, Copy, Debug)]
pub struct NoDefaultAgent;

/// Whether a request may use an idle pooled connection, which the server may have closed in the meantime, and when it
/// is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reuse {
    /// Always use a new connection, so that the request arrives at most once.
    Never,
    /// Use an idle connection, and retry on a new connection only if no part of the request was written.
    IfUnsent,
    /// Use an idle connection, and retry on a new connection after any failure. The request may arrive twice.
    Repeatable,
}

/// An HTTP response whose headers were received, although reading its body may have failed.
#[derive(Debug)]
pub struct Received {
    pub head: Parts,
    pub body: Result<Bytes, HttpError>,
    pub trailers: Option<HeaderMap>,
}

impl Received {
    fn whole(self) -> Result<Response<Bytes>, HttpError> {
        Ok(Response::from_parts(self.head, self.body?))
    }
}

impl HttpClient {
    /// Creates a client with the given certificate verification, call timeout and response size limit.
    ///
    /// # Errors
    /// Fails if `trust` has custom CAs whose PEM text contains no certificate.
    pub fn new(trust: Trust<'_>, timeout: Duration, response_max_bytes: usize) -> Result<Self, &'static str> {
        let client = HttpClient {
            settings: HttpSettings {
                verifies: trust != Trust::NoVerification,
                remedies: None,
                authorities: None,
                certificate: None,
                routing: Routing::direct(),
                protocol: Protocol::Http1,
                timeout,
                connect_timeout: timeout,
                idle_time: IDLE_TIME,
                idle_max: IDLE_MAX,
                response_max_bytes,
            },
            custom_tls: None,
            certificate: None,
            pool: Arc::default(),
        };
        match trust {
            Trust::CustomCas(pem) if roots_of(pem.as_bytes()).is_empty() => Err("no certificate in PEM"),
            Trust::CustomCas(pem) => Ok(client.trusting(pem)),
            Trust::System | Trust::NoVerification => Ok(client),
        }
    }

    /// Verifies servers against the CAs in this PEM text. If it contains none, every TLS connection fails.
    pub fn trusting(mut self, pem: &str) -> Self {
        self.custom_tls = Some(TlsClient::trusting(roots_of(pem.as_bytes())));
        self.settings.authorities = Some(pem.to_owned());
        self
    }

    /// Names these remedies in the error for a rejected certificate.
    pub fn advising(mut self, remedies: Remedies) -> Self {
        self.settings.remedies = Some(remedies);
        self
    }

    /// Makes the client ignore the name servers in the node's settings. This is for servers that CLI commands also call,
    /// because commands know only the machine's name servers.
    pub fn with_system_resolver(mut self) -> Self {
        self.settings.routing.uses_system_resolver = true;
        self
    }

    /// Sends requests through these proxies.
    pub fn through(mut self, proxies: Proxies) -> Self {
        self.settings.routing.proxies = proxies;
        self
    }

    /// Declares the servers to be outside providers, which are called through the node's forward proxy unless the client
    /// has a proxy of its own.
    pub fn for_provider(mut self) -> Self {
        self.settings.routing.calls_provider = true;
        self
    }

    /// Presents this client certificate to servers that request one.
    pub fn identified_by(mut self, certificate: impl CertificateSource + 'static) -> Self {
        self.settings.certificate = Some(certificate.id());
        self.certificate = Some(Box::new(certificate));
        self
    }

    /// Makes the client use HTTP/2, even without TLS, as gRPC requires.
    pub fn over_http2(mut self) -> Self {
        self.settings.protocol = Protocol::Http2;
        self
    }

    pub fn connecting_within(mut self, limit: Duration) -> Self {
        self.settings.connect_timeout = limit;
        self
    }

    pub fn keeping_idle_for(mut self, limit: Duration) -> Self {
        self.settings.idle_time = limit;
        self
    }

    /// Sets the maximum number of idle connections, for callers that send many requests concurrently.
    pub fn keeping_idle_up_to(mut self, connections: usize) -> Self {
        self.settings.idle_max = connections;
        self
    }

    pub fn settings(&self) -> &HttpSettings {
        &self.settings
    }

    /// Returns the timeout for a whole call.
    pub fn timeout(&self) -> Duration {
        self.settings.timeout
    }

    /// Sends a request over a new connection ([`Reuse::Never`]), so that it arrives at most once.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        self.exchange(request, Reuse::Never).await?.whole()
    }

    /// Sends a request over an idle connection if possible, and retries only if nothing was written
    /// ([`Reuse::IfUnsent`]).
    pub async fn send_over_idle(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        self.exchange(request, Reuse::IfUnsent).await?.whole()
    }

    /// Sends a request over an idle connection if possible, and retries once if that connection fails
    /// ([`Reuse::Repeatable`]).
    pub async fn send_repeatable(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        self.exchange(request, Reuse::Repeatable).await?.whole()
    }

    /// Sends a request with an absolute URL, and reads the response.
    pub async fn exchange(&self, request: Request<Bytes>, reuse: Reuse) -> Result<Received, HttpError> {
        within(self.settings.timeout, self.send_over_any(request, reuse)).await
    }

    /// Sends a request over a new connection, and streams both bodies without a size limit. The timeout covers only the
    /// time until the response headers arrive.
    pub async fn stream<B>(&self, request: Request<B>) -> Result<Response<Incoming>, HttpError>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let url = request.uri().clone();
        let sending = async {
            let (key, mut connection) = self.open(&url).await?;
            let request = self.for_the_wire(request, &key.server)?;
            self.of_server(connection.http.send(request).await, &key.server)
        };
        within(self.settings.timeout, sending).await
    }

    async fn send_over_any(&self, request: Request<Bytes>, reuse: Reuse) -> Result<Received, HttpError> {
        let url = request.uri().clone();
        if reuse != Reuse::Never {
            let (key, _) = self.connection_key(&url).await?;
            if let Some(connection) = self.take_idle(&key) {
                let result = self.send_over(key, connection, request.clone()).await;
                if matches!(result, Err(HttpError::Protocol(_))) {
                    // Whatever has ended this connection, such as a firewall, has probably ended the idle ones too.
                    self.pool
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .idle
                        .clear();
                }
                match result {
                    Err(HttpError::Protocol(error))
                        if reuse == Reuse::Repeatable || error.is_canceled() || error.is_closed() => {}
                    result => return result,
                }
            }
        }
        let (key, connection) = self.open(&url).await?;
        self.send_over(key, connection, request).await
    }

    /// Returns the pool key for a connection to `url`, together with the freshly read client certificate.
    async fn connection_key(&self, url: &Uri) -> Result<(ConnectionKey, Option<CertifiedKey>), HttpError> {
        let server = Server::of(url)?;
        let certificate = match self.certificate.as_ref().filter(|_| server.tls) {
            Some(certificate) => Some(certificate.read().await.map_err(HttpError::Connect)?),
            None => None,
        };
        let key = ConnectionKey {
            generation: server.tls.then(TrustGeneration::current),
            certificate: certificate.as_ref().map(|certified| certified.cert.clone()),
            server,
        };
        Ok((key, certificate))
    }

    async fn open(&self, url: &Uri) -> Result<(ConnectionKey, Connection), HttpError> {
        let (key, certificate) = self.connection_key(url).await?;
        let (connecting, limit) = (
            self.connect(&key.server, certificate).boxed(),
            self.settings.connect_timeout,
        );
        let (stream, peer) = match self.settings.routing.route(&key.server) {
            ProviderRoute::DirectDespiteEnvironment => with_proxy_hint(limit, connecting).await?,
            _ => within(limit, connecting.map_err(HttpError::Connect)).await?,
        };
        let http = HttpConnection::open(stream, self.settings.protocol)
            .await
            .map_err(HttpError::Protocol)?;
        Ok((key, Connection { http, peer }))
    }

    async fn send_over(
        &self,
        key: ConnectionKey,
        mut connection: Connection,
        mut request: Request<Bytes>,
    ) -> Result<Received, HttpError> {
        // RFC 9110 §8.6: send `Content-Length: 0`. hyper omits it, and servers such as Azure's then respond with 411.
        if request.body().is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(request.method())
        {
            request
                .headers_mut()
                .insert(CONTENT_LENGTH, HeaderValue::from(0_u16));
        }
        let request = self.for_the_wire(request.map(Full::new), &key.server)?;
        let response = connection.http.send(request).await;
        let (head, body) = self.of_server(response, &key.server)?.into_parts();
        let collecting = Limited::new(body, self.settings.response_max_bytes).collect();
        let (trailers, body) = match collecting.await {
            Ok(body) => {
                self.keep(key, connection);
                (body.trailers().cloned(), Ok(body.to_bytes()))
            }
            Err(error) => (None, Err(self.body_error(error))),
        };
        Ok(Received { head, body, trailers })
    }

    /// Returns the response unless a proxy has sent it in place of the server.
    fn of_server(
        &self,
        response: hyper::Result<Response<Incoming>>,
        server: &Server,
    ) -> Result<Response<Incoming>, HttpError> {
        let response = response.map_err(HttpError::Protocol)?;
        if self.settings.routing.relay(server).is_some() {
            let header = |name: &str| response.headers().get(name).map(HeaderValue::as_bytes);
            HttpProxy::check_relayed(response.status().as_u16(), header).map_err(HttpError::Connect)?;
        }
        Ok(response)
    }

    /// Prepares a request for sending. It adds the `Host` and `User-Agent` headers, and converts the URL to the request
    /// target that the protocol needs.
    fn for_the_wire<B>(&self, mut request: Request<B>, server: &Server) -> Result<Request<B>, HttpError> {
        let url = request.uri().clone();
        if self.settings.protocol != Protocol::Http2 {
            let authority = url.authority().map_or("", |authority| authority.as_str());
            let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
            let host = troop_stdx::header_value(host).map_err(|_| HttpError::Url)?;
            request.headers_mut().entry(HOST).or_insert(host);
            // RFC 9112 §3.2.2: proxies need the whole URL.
            if let Some(proxy) = self.settings.routing.relay(server) {
                request.headers_mut().extend(
                    proxy
                        .authorization
                        .clone()
                        .map(|value| (PROXY_AUTHORIZATION, value)),
                );
            } else {
                let target = url.path_and_query().map_or("/", |target| target.as_str());
                *request.uri_mut() = target.parse().map_err(|_| HttpError::Url)?;
            }
        }
        let program = HeaderValue::from_static(DEFAULT_USER_AGENT);
        if request.extensions().get::<NoDefaultAgent>().is_none() {
            request.headers_mut().entry(USER_AGENT).or_insert(program);
        }
        Ok(request)
    }

    fn body_error(&self, error: BoxError) -> HttpError {
        if error.is::<LengthLimitError>() {
            return HttpError::TooLarge(self.settings.response_max_bytes);
        }
        match error.downcast::<hyper::Error>() {
            Ok(error) => HttpError::Protocol(*error),
            Err(error) => HttpError::Connect(io::Error::other(error)),
        }
    }

    async fn connect(
        &self,
        server: &Server,
        certificate: Option<CertifiedKey>,
    ) -> io::Result<(Box<dyn ServerStream>, Option<Peer>)> {
        let (stream, peer) = self.settings.routing.connect(server).await?;
        if !server.tls {
            return Ok((Box::new(stream), peer));
        }
        let tls = self.custom_tls.clone();
        let mut tls = tls.unwrap_or_else(|| TlsClient::of_node(self.settings.verifies));
        if let Some(remedies) = self.settings.remedies {
            tls = tls.advising(remedies);
        }
        if let Some(certificate) = certificate {
            tls = tls.identified_by(Arc::new(certificate));
        }
        if self.settings.protocol == Protocol::Http2 {
            tls = tls.offering(b"h2");
        }
        Ok((Box::new(tls.handshake(stream, &server.host).await?), peer))
    }

    /// Takes a matching idle connection from the pool. The most recently used one is chosen, so that surplus
    /// connections expire.
    fn take_idle(&self, key: &ConnectionKey) -> Option<Connection> {
        let mut pool = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        pool.remove_expired(self.settings.idle_time);
        if pool.silence.is_lasting() {
            pool.idle.clear();
        }
        loop {
            let at = pool.idle.iter().rposition(|idle| idle.key == *key)?;
            let connection = pool.idle.remove(at).connection;
            if !connection.peer.as_ref().is_some_and(Peer::has_moved) {
                pool.silence.reused();
                return Some(connection);
            }
        }
    }

    fn keep(&self, key: ConnectionKey, connection: Connection) {
        let mut pool = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        pool.silence.answered();
        if pool.idle.len() < self.settings.idle_max && !connection.http.is_closed() {
            pool.idle.push(Idle {
                key,
                connection,
                since: Instant::now(),
            });
            if !std::mem::replace(&mut pool.is_watched, true) {
                tokio::spawn(close_expired(Arc::downgrade(&self.pool), self.settings.idle_time));
            }
        }
    }
}

impl Pool {
    /// Drops expired and closed connections. Returns the time until the next one expires, or `None` if the pool is
    /// empty.
    fn remove_expired(&mut self, idle_time: Duration) -> Option<Duration> {
        self.idle
            .retain(|idle| idle.since.elapsed() < idle_time && !idle.connection.http.is_closed());
        Some(idle_time.saturating_sub(self.idle.first()?.since.elapsed()))
    }
}

/// A background task that closes expired connections until the pool is empty. It wakes at least once per [`IDLE_TIME`],
/// so it ends soon after its client is dropped.
async fn close_expired(pool: Weak<Mutex<Pool>>, idle_time: Duration) {
    let next = move || {
        let pool = pool.upgrade()?;
        let mut pool = pool.lock().unwrap_or_else(PoisonError::into_inner);
        let next = pool.remove_expired(idle_time);
        pool.is_watched = next.is_some();
        next
    };
    while let Some(wait) = next() {
        sleep(wait.min(IDLE_TIME)).await;
    }
}

impl Server {
    fn of(url: &Uri) -> Result<Self, HttpError> {
        let tls = match url.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(HttpError::Url),
        };
        let host = url.host().ok_or(HttpError::Url)?.trim_matches(['[', ']']);
        Ok(Server {
            host: host.to_owned(),
            port: url.port_u16().unwrap_or(if tls { 443 } else { 80 }),
            tls,
        })
    }
}

/// Awaits a connection, and adds [`PROXY_HINT`] if it fails. It gives up just before `limit`, which may also be the
/// timeout of the whole call.
async fn with_proxy_hint<T>(
    limit: Duration,
    connecting: impl Future<Output = io::Result<T>>,
) -> Result<T, HttpError> {
    let connected = timeout(limit.saturating_sub(Duration::from_millis(5)), connecting).await;
    let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    connected.map_err(|error| match error.kind() {
        // The server was reached, and callers look into the TLS error.
        io::ErrorKind::InvalidData => HttpError::Connect(error),
        kind => HttpError::Connect(io::Error::new(kind, format!("{error}; {PROXY_HINT}"))),
    })
}

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, HttpError>>,
) -> Result<T, HttpError> {
    timeout(limit, work)
        .await
        .map_err(|_| HttpError::Timeout(limit))?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::egress::Egress;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    /// Starts a test server that sends `response` on each connection and reads whatever the client sends.
    async fn server(response: &'static str, connections: usize) -> (String, tokio::task::JoinHandle<usize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/a?b=1", listener.local_addr().expect("an address"));
        let served = tokio::spawn(async move {
            for _ in 0..connections {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let mut read = vec![0; 4096];
                let bytes = stream.read(&mut read).await.expect("a request");
                let request = String::from_utf8_lossy(&read[..bytes]).into_owned();
                assert!(request.starts_with("GET /a?b=1 HTTP/1.1\r\n"), "{request}");
                assert!(request.contains("host: 127.0.0.1:"), "{request}");
                assert!(request.contains("user-agent: troop/"), "{request}");
                stream.write_all(response.as_bytes()).await.expect("sent");
            }
            connections
        });
        (url, served)
    }

    fn client(timeout_ms: u64) -> HttpClient {
        HttpClient::new(Trust::System, Duration::from_millis(timeout_ms), 8).expect("a client")
    }

    fn get(url: &str) -> Request<Bytes> {
        Request::get(url).body(Bytes::new()).expect("a request")
    }

    #[tokio::test]
    async fn an_external_only_client_reaches_no_local_server_or_proxy() {
        let (url, _) = server("HTTP/1.1 204 x\r\n\r\n", 1).await;
        let confined = || Egress::ExternalOnly.scope(|| client(60_000));
        let proxy = crate::http_proxy::HttpProxy::parse(&url);
        let proxies = Proxies {
            http: proxy.clone(),
            https: proxy,
        };
        for (client, url) in [
            (confined(), url.clone()),
            (confined(), url.replace("127.0.0.1", "localhost")),
            (confined().with_system_resolver(), url.clone()),
            (confined().through(proxies.clone()), url.clone()),
            (confined().through(proxies), url.replace("http:", "https:")),
        ] {
            let error = client.send(get(&url)).await.expect_err("refused");
            assert!(error.to_string().contains("only local addresses"), "{error}");
        }
        assert_ne!(confined().settings(), client(60_000).settings());
        client(60_000).send(get(&url)).await.expect("a response");
    }

    #[tokio::test]
    async fn the_nodes_proxy_is_asked_only_for_addresses_that_a_client_may_reach() {
        let proxy = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        crate::set_forward_proxy(Some(&format!("http://{}", proxy.local_addr().unwrap()))).unwrap();
        let confined = Egress::ExternalOnly.scope(|| client(60_000)).for_provider();
        for url in ["http://localhost:1", "https://127.0.0.1:1", "http://[::1]:1"] {
            let error = confined.send(get(url)).await.expect_err("refused");
            assert!(error.to_string().contains("only local addresses"), "{error}");
        }
        let asked = async {
            let mut line = [0; 23];
            proxy
                .accept()
                .await
                .unwrap()
                .0
                .read_exact(&mut line)
                .await
                .unwrap();
            line
        };
        let (_, line) = tokio::join!(confined.send(get("http://203.0.113.7/")), asked);
        assert_eq!(&line, b"CONNECT 203.0.113.7:80 ");
    }

    #[tokio::test]
    async fn a_response_larger_than_the_limit_is_an_error() {
        let (url, _) = server("HTTP/1.1 200 x\r\ncontent-length: 8\r\n\r\n12345678", 1).await;
        let response = client(60_000).send(get(&url)).await.expect("a response");
        assert_eq!(response.body(), "12345678");
        let (url, _) = server("HTTP/1.1 200 x\r\n\r\n123456789", 1).await;
        let error = client(60_000).send(get(&url)).await.expect_err("too large");
        assert!(matches!(error, HttpError::TooLarge(8)), "{error}");
    }

    #[tokio::test]
    async fn a_silent_server_is_given_up_in_time() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/", listener.local_addr().expect("an address"));
        let error = client(50).send_repeatable(get(&url)).await.expect_err("silence");
        assert!(matches!(error, HttpError::Timeout(_)), "{error}");
    }

    #[tokio::test]
    async fn a_repeatable_request_gets_through_after_the_server_closed_the_connection() {
        let (url, served) = server("HTTP/1.1 200 x\r\ncontent-length: 1\r\n\r\n1", 2).await;
        let client = client(60_000);
        for _ in 0..2 {
            let response = client.send_repeatable(get(&url)).await.expect("a response");
            assert_eq!(response.body(), "1");
        }
        assert_eq!(served.await.expect("served"), 2);
    }

    #[test]
    fn own_authorities_must_be_certificates() {
        assert!(HttpClient::new(Trust::CustomCas("x"), Duration::ZERO, 1).is_err());
    }
}
