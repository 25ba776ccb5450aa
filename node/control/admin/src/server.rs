//! The HTTP server of the Admin API and the Status API. It accepts connections and passes requests to a [`Service`],
//! with limits on connections, header size, body size and time. Protocol selection is in `server/protocol.rs`. On
//! shutdown, requests in progress finish, and the service is told to close its event streams, which would never end
//! otherwise.

mod protocol;

use crate::{
    access::relayed::{Relayed, has_passed_a_gateway, is_own_connection},
    error::ApiError,
    options::Options,
    response::{self, Response},
    web_pages::LocalAddress,
};
use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{HeaderMap, HeaderValue, Request, StatusCode, Version, header, request};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
pub use protocol::ListenerProtocol;
use protocol::{http_2, http_11};
use std::{
    convert::Infallible,
    io,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::Semaphore,
    task::{JoinError, JoinSet},
    time::{sleep, timeout},
};
use troop_runtime::{Listener, Shutdown, Socket, TaskSet};
use troop_stdx::{
    ClientAddr,
    budget::Charged,
    memory::{Part, Usage},
};

/// How long shutdown waits for the first request on a new connection, for which hyper would otherwise keep waiting. A
/// request that was sent before the shutdown arrives within this time.
const FIRST_REQUEST: Duration = Duration::from_millis(100);

pub trait Service: Send + Sync + 'static {
    /// Handles a request whose body is complete. Its extensions hold the client's [`ClientAddr`] and the
    /// [`LocalAddress`].
    fn respond(&self, request: Request<Bytes>) -> BoxFuture<'_, Response>;

    /// Checks a request before its body is read.
    ///
    /// # Errors
    /// An error rejects the request without reading its body.
    fn admit<'a>(&'a self, _head: &'a request::Parts) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Builds the error response for a request that was rejected before it was fully read.
    fn refuse(&self, head: &request::Parts, api_error: ApiError) -> Response;

    fn options(&self) -> &Options;

    /// Ends endless response streams, such as event streams, at shutdown.
    fn close(&self);
}

/// Accepts connections on `listener` until `shutdown` starts draining. Requests in progress may then finish until
/// `shutdown` reaches its stopping phase.
pub async fn serve(
    service: Arc<dyn Service>,
    listener: Listener,
    protocol: ListenerProtocol,
    shutdown: Shutdown,
) {
    let slots = Arc::new(Semaphore::new(service.options().connections_max));
    let mut connections = JoinSet::new();
    let usage = Usage::new(Part::AdminConnections);
    loop {
        let open = service.options().connections_max - slots.available_permits();
        usage.set(open * Part::AdminConnections.entry_bytes());
        tokio::select! {
            () = shutdown.draining() => break,
            Some(ended) = connections.join_next() => log_panic(ended),
            accepted = listener.accept() => match accepted {
                Ok((socket, client)) => {
                    let is_own = is_own_connection(&socket, client);
                    let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else {
                        refuse_connection(&socket, client.into(), service.options().connections_max);
                        continue;
                    };
                    let connection = connection(
                        Arc::clone(&service),
                        socket,
                        client.into(),
                        is_own,
                        protocol.clone(),
                        shutdown.clone(),
                    );
                    connections.spawn(async move {
                        connection.await;
                        drop(slot);
                    });
                }
                Err(error) => pause_after(&error).await,
            },
        }
    }
    drop(listener);
    service.close();
    let all_ended = async {
        while let Some(ended) = connections.join_next().await {
            log_panic(ended)
        }
    };
    let in_time = tokio::select! {
        () = all_ended => true,
        () = shutdown.stopping() => false,
    };
    if !in_time {
        connections.shutdown().await;
    }
}

fn log_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended.as_ref()
        && error.is_panic()
    {
        tracing::error!(%error, "connection task panicked");
    }
}

/// Pauses after a failed accept. Accepting fails when file descriptors run out, and an immediate retry would only burn
/// CPU.
async fn pause_after(error: &io::Error) {
    troop_telemetry::background::retrying("an API accepts no connections", error);
    tracing::warn!(%error, "cannot accept a connection");
    sleep(Duration::from_millis(50)).await;
}

/// Sends a 503 response to a connection that exceeds the limit, with one non-blocking write. The socket's send buffer
/// is empty, so the write succeeds unless the client is gone.
fn refuse_connection(socket: &Socket, client_addr: ClientAddr, max: usize) {
    tracing::warn!(client = %client_addr, max, "connection refused: connection limit reached");
    let body = format!("{{\"message\":\"{max} connections are open, which is the limit\"}}");
    let text = format!(
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json; charset=utf-8\r\n\
         Retry-After: 1\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    if let Err(error) = socket.try_write(text.as_bytes()) {
        tracing::debug!(client = %client_addr, %error, "cannot send the 503 response");
    }
}

async fn connection(
    service: Arc<dyn Service>,
    socket: Socket,
    client_addr: ClientAddr,
    is_own: bool,
    protocol: ListenerProtocol,
    shutdown: Shutdown,
) {
    socket.set_nodelay();
    let local_address = LocalAddress(socket.local());
    let received = tokio::select! {
        received = protocol.accept(socket, service.options()) => received,
        // The client has not sent a request yet, so the connection can simply be closed.
        () = shutdown.draining() => return,
    };
    let accepted = match received {
        Ok(accepted) => accepted,
        Err(error) => {
            tracing::debug!(client = %client_addr, %error, "TLS handshake failed");
            return;
        }
    };
    let stream = TokioIo::new(accepted.stream);
    let options = service.options().clone();
    let (closing, has_sent_request) = (shutdown.clone(), Arc::new(AtomicBool::new(false)));
    let request_flag = Arc::clone(&has_sent_request);
    let respond = service_fn(move |mut request: Request<Incoming>| {
        request_flag.store(true, Relaxed);
        request.extensions_mut().insert(client_addr);
        request.extensions_mut().insert(local_address);
        if is_own || has_passed_a_gateway(request.headers()) {
            request.extensions_mut().insert(Relayed);
        }
        respond(Arc::clone(&service), request, closing.clone())
    });
    let ended = if accepted.http2 {
        let streams = TaskSet::new();
        let mut connection = pin!(http_2(&options, &streams).serve_connection(stream, respond));
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = shutdown.draining() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        streams.finish(Duration::ZERO).await;
        ended
    } else {
        let mut connection = pin!(http_11(&options).serve_connection(stream, respond));
        tokio::select! {
            ended = connection.as_mut() => ended,
            () = shutdown.draining() => {
                connection.as_mut().graceful_shutdown();
                match timeout(FIRST_REQUEST, connection.as_mut()).await {
                    Ok(ended) => ended,
                    Err(_) if has_sent_request.load(Relaxed) => connection.await,
                    Err(_) => return,
                }
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(client = %client_addr, %error, "Admin API connection failed");
    }
}

async fn respond(
    service: Arc<dyn Service>,
    request: Request<Incoming>,
    shutdown: Shutdown,
) -> Result<Response, Infallible> {
    let (head, body) = request.into_parts();
    let can_close = head.version != Version::HTTP_2;
    let keeps_alive = head.version == Version::HTTP_11 && !asks_to_close(&head.headers);
    let is_empty = hyper::body::Body::is_end_stream(&body);
    let read = match service.admit(&head).await {
        Ok(()) => read_body(body, service.options()).await,
        Err(refused) => Err(refused),
    };
    let (mut response, is_read) = match read {
        Ok(bytes) => {
            let _turn = match &service.options().body_memory {
                Some(memory) => memory.wait_for_turn(bytes.len()).await,
                None => None,
            };
            let work = AssertUnwindSafe(service.respond(Request::from_parts(head, bytes))).catch_unwind();
            (work.await.unwrap_or_else(|_| after_panic()), true)
        }
        Err(api_error) => (service.refuse(&head, api_error), is_empty),
    };
    // If the body was not fully read, an HTTP/1 connection cannot carry another request and must be closed. HTTP/2
    // streams are independent of each other.
    let connection = match is_read {
        false if can_close => Some("close"),
        // Kong: `Connection: keep-alive` is sent even though HTTP/1.1 implies it. When the connection is closing, hyper
        // adds `Connection: close` itself.
        true if keeps_alive && !shutdown.is_draining() => Some("keep-alive"),
        _ => None,
    };
    if let Some(connection) = connection {
        let connection = HeaderValue::from_static(connection);
        response.headers_mut().insert(header::CONNECTION, connection);
    }
    Ok(response)
}

fn asks_to_close(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::CONNECTION).into_iter();
    let mut words = values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','));
    words.any(|word| word.trim().eq_ignore_ascii_case("close"))
}

/// Builds the 500 response after a handler has panicked. The panic hook has already logged the panic. Kong: the message
/// is Kong's generic 500 message.
fn after_panic() -> Response {
    tracing::error!("Admin API handler panicked");
    response::message(StatusCode::INTERNAL_SERVER_ERROR, "An unexpected error occurred")
}

/// Reads the whole request body, subject to the limits on its size, its memory and its time.
async fn read_body(body: Incoming, options: &Options) -> Result<Bytes, ApiError> {
    let read = timeout(options.body_timeout, collect_body(body, options)).await;
    read.unwrap_or(Err(ApiError::BodyTimeout))
}

async fn collect_body(mut body: Incoming, options: &Options) -> Result<Bytes, ApiError> {
    let announced = hyper::body::Body::size_hint(&body).exact();
    let announced = announced.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    check_size(announced.unwrap_or(0), options)?;
    let mut buffer = Vec::new();
    let mut charge = None;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| ApiError::bad("the request body is incomplete"))?;
        let Some(data) = frame.data_ref() else { continue };
        let needed = buffer.len() + data.len();
        check_size(needed, options)?;
        if needed > buffer.capacity() {
            let doubled = (2 * buffer.capacity()).min(announced.unwrap_or(usize::MAX));
            let capacity = doubled.max(needed);
            if let Some(memory) = &options.body_memory {
                memory.grow(&mut charge, capacity)?;
            }
            buffer.reserve_exact(capacity - buffer.len());
        }
        buffer.extend_from_slice(data);
    }
    Ok(match charge {
        Some(charge) => Bytes::from_owner(Charged(buffer, charge)),
        None => buffer.into(),
    })
}

fn check_size(bytes: usize, options: &Options) -> Result<(), ApiError> {
    // Kong: a limit of zero disables the size check.
    if options.body_size_max_bytes != 0 && bytes as u64 > options.body_size_max_bytes {
        return Err(ApiError::BodyTooLarge);
    }
    let memory = options.body_memory.as_ref();
    memory.map_or(Ok(()), |memory| memory.check_size(bytes))
}
