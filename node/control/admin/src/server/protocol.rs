//! Accepts TLS or plaintext connections and selects HTTP/1.1 or HTTP/2: through ALPN with TLS, and otherwise from the
//! first bytes (prior knowledge). Each HTTP/2 request runs as a task in a set that belongs to the connection and ends
//! with it.

use crate::options::Options;
use hyper::{rt::Executor, server::conn::http1, server::conn::http2};
use hyper_util::rt::TokioTimer;
use rustls::ServerConfig;
use std::{future::Future, io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use troop_runtime::{Socket, TaskSet, is_http_2};

/// The ALPN protocol identifiers.
const HTTP_2: &[u8] = b"h2";
const HTTP_11: &[u8] = b"http/1.1";

/// The maximum number of concurrent HTTP/2 streams on one connection. Tools send one request at a time, and scripts
/// only a few.
const STREAMS_MAX: u32 = 32;

/// An HTTP/2 client that was silent for this long gets a ping, and has the same time to respond.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// The size up to which hyper's read and write buffers grow. A connection keeps its read buffer, and by default that
/// grows to 400 KiB with any large body.
const BUFFER_MAX_BYTES: usize = 64 << 10;

#[derive(Clone, Default)]
pub struct ListenerProtocol {
    tls: Option<TlsAcceptor>,
    http2: bool,
}

/// A connection with its protocol.
pub(super) struct Accepted {
    pub stream: Box<dyn Io>,
    pub http2: bool,
}

pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Io for S {}

impl ListenerProtocol {
    /// Creates the protocol settings of a listener, which uses TLS if `tls` is given.
    pub fn new(tls: Option<&ServerConfig>, http2: bool) -> Self {
        let acceptor = tls.map(|config| {
            let mut config = config.clone();
            let protocols: &[&[u8]] = if http2 { &[HTTP_2, HTTP_11] } else { &[HTTP_11] };
            config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
            TlsAcceptor::from(Arc::new(config))
        });
        ListenerProtocol { tls: acceptor, http2 }
    }

    /// Completes the TLS handshake and detects the protocol, within the timeout of a request's head.
    pub(super) async fn accept(&self, socket: Socket, options: &Options) -> io::Result<Accepted> {
        let Some(acceptor) = &self.tls else {
            let http2 = self.http2 && is_http_2(&socket, options.head_timeout).await;
            return Ok(Accepted {
                stream: Box::new(socket),
                http2,
            });
        };
        let handshake = timeout(options.head_timeout, acceptor.accept(socket)).await;
        let stream = handshake.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        let http2 = stream.get_ref().1.alpn_protocol() == Some(HTTP_2);
        Ok(Accepted {
            stream: Box::new(stream),
            http2,
        })
    }
}

pub(super) fn http_11(options: &Options) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(options.head_timeout)
        .max_buf_size(BUFFER_MAX_BYTES.max(options.head_size_max_bytes))
        .max_headers(options.head_fields_max)
        .max_header_size(options.head_size_max_bytes);
    builder
}

pub(super) fn http_2(options: &Options, streams: &TaskSet) -> http2::Builder<StreamExecutor> {
    let mut builder = http2::Builder::new(StreamExecutor(streams.clone()));
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(u32::try_from(options.head_size_max_bytes).unwrap_or(u32::MAX))
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE);
    builder
}

/// Runs the requests of an HTTP/2 connection.
#[derive(Clone)]
pub(super) struct StreamExecutor(TaskSet);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        self.0.spawn("stream", stream);
    }
}
