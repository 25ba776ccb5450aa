//! The backend of greedy faults. It never responds to `/stuck`, delays the end of a large response to `/large`, closes
//! the connection after `/close`, and responds to all else at once.

use super::load::{BODY_BYTES, Evidence};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response, header};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use std::{
    convert::Infallible,
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, LazyLock, atomic::Ordering},
    time::Duration,
};
use tokio::{net::TcpSocket, task::JoinSet, time::sleep};

/// More than a node can open.
const BACKLOG: u32 = 2048;

/// JSON that is cheap to parse.
pub(super) static LARGE_BODY: LazyLock<Bytes> =
    LazyLock::new(|| Bytes::from(format!(r#"{{"a":"{}"}}"#, "x".repeat(BODY_BYTES - 8))));

/// How long the last byte of a body is delayed. So all are open at once, and only two end in a second: a debug build
/// takes 0.25 s to transform one.
pub(super) fn last_byte_delay(number: u64) -> Duration {
    Duration::from_millis(6_000 + number % 40 * 500)
}

pub(super) fn start(ip: IpAddr, evidence: Arc<Evidence>, tasks: &mut JoinSet<()>) -> io::Result<SocketAddr> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(ip, 0))?;
    let listener = socket.listen(BACKLOG)?;
    let address = listener.local_addr()?;
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let evidence = Arc::clone(&evidence);
            let service = service_fn(move |request| respond(request, Arc::clone(&evidence)));
            connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            while connections.try_join_next().is_some() {}
        }
    });
    Ok(address)
}

async fn respond(
    mut request: Request<Incoming>,
    evidence: Arc<Evidence>,
) -> http::Result<Response<UnsyncBoxBody<Bytes, Infallible>>> {
    while let Some(Ok(_)) = request.body_mut().frame().await {}
    let mut response = Response::builder().header(header::CONTENT_TYPE, "text/plain");
    match request.uri().path() {
        "/stuck" => {
            evidence.held.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<()>().await;
        }
        "/large" => {
            let delay = last_byte_delay(evidence.held.fetch_add(1, Ordering::Relaxed));
            let last = stream::once(sleep(delay)).map(|()| LARGE_BODY.slice(BODY_BYTES - 1..));
            let parts = stream::iter([LARGE_BODY.slice(..BODY_BYTES - 1)]).chain(last);
            let body = StreamBody::new(parts.map(|part| Ok::<_, Infallible>(Frame::data(part))));
            return response
                .header(header::CONTENT_LENGTH, BODY_BYTES)
                .body(body.boxed_unsync());
        }
        "/close" => response = response.header(header::CONNECTION, "close"),
        _ => {}
    }
    response.body(Full::new(Bytes::from_static(b"ok")).boxed_unsync())
}
