//! The servers that the nodes call during an endurance run: a backend, a name server for which every name has the
//! loopback address, and a port that refuses connections. They keep nothing of a request after its end.

use anyhow::Result;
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
    collections::BTreeSet,
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpSocket},
    sync::watch,
    time::sleep,
};
use troop_test_kit::name_server::{NameServer, Reply};

/// The key of the example in RFC 6455. The backend knows only the response to this key.
pub const WEBSOCKET_KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const WEBSOCKET_ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
/// A text message with the content `tick`.
const WEBSOCKET_FRAME: &[u8] = b"\x81\x04tick";
const STREAM_PAUSE: Duration = Duration::from_millis(250);
/// At the default rate and memory limit, responses of this size fill even a cache of full size within three minutes.
static CACHED_BODY: [u8; 32 << 10] = [b'x'; 32 << 10];
const DNS_TTL_S: u32 = 10;

type Body = UnsyncBoxBody<Bytes, io::Error>;

/// The paths of the uploads that the backend is reading.
pub type OpenUploads = watch::Sender<BTreeSet<String>>;

pub struct Servers {
    pub backend: SocketAddr,
    pub name_server: SocketAddr,
    pub refusing: SocketAddr,
    pub open_uploads: OpenUploads,
    /// This socket does not listen. It is bound so that no other program gets the refusing port.
    _reserved: TcpSocket,
}

impl Servers {
    /// The servers run until the runtime ends.
    pub async fn start() -> Result<Servers> {
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let (listener, reserved) = (TcpListener::bind(any_port).await?, TcpSocket::new_v4()?);
        reserved.bind(any_port)?;
        let names = [("*", Reply::Address(Ipv4Addr::LOCALHOST.octets(), DNS_TTL_S))];
        let servers = Servers {
            backend: listener.local_addr()?,
            name_server: NameServer::start(&names).await.address,
            refusing: reserved.local_addr()?,
            open_uploads: OpenUploads::default(),
            _reserved: reserved,
        };
        tokio::spawn(accept(listener, servers.open_uploads.clone()));
        Ok(servers)
    }
}

async fn accept(listener: TcpListener, uploads: OpenUploads) {
    while let Ok((stream, _)) = listener.accept().await {
        // Without this option, responses are only slower.
        let _ = stream.set_nodelay(true);
        let uploads = uploads.clone();
        let service = service_fn(move |request| respond(request, uploads.clone()));
        let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        tokio::spawn(connection.with_upgrades());
    }
}

/// The first segment of the path selects the behaviour. By default, the body says what the backend has received.
async fn respond(mut request: Request<Incoming>, uploads: OpenUploads) -> http::Result<Response<Body>> {
    let path = request.uri().path().to_owned();
    let response = Response::builder().header(header::CONTENT_TYPE, "text/plain");
    let whole = |bytes: Bytes| Full::new(bytes).map_err(io::Error::other).boxed_unsync();
    let tick = || Ok::<_, io::Error>(Frame::data(Bytes::from_static(b"data: tick\n\n")));
    match path.split('/').nth(1).unwrap_or_default() {
        "cached" => return response.body(whole(Bytes::from_static(&CACHED_BODY))),
        "events" => {
            let ticks = stream::repeat(()).then(|()| sleep(STREAM_PAUSE));
            let body = StreamBody::new(ticks.map(move |()| tick()));
            return Response::builder()
                .header(header::CONTENT_TYPE, "text/event-stream")
                .body(body.boxed_unsync());
        }
        "websocket" => {
            tokio::spawn(send_messages(hyper::upgrade::on(&mut request)));
            return Response::builder()
                .status(101)
                .header(header::CONNECTION, "upgrade")
                .header(header::UPGRADE, "websocket")
                .header(header::SEC_WEBSOCKET_ACCEPT, WEBSOCKET_ACCEPT)
                .body(whole(Bytes::new()));
        }
        "broken" => {
            // The pause lets the beginning of the response reach the node.
            let failure = stream::once(sleep(Duration::from_millis(10)));
            let parts = stream::iter([tick()]).chain(failure.map(|()| Err(io::Error::other("broken"))));
            return response.body(StreamBody::new(parts).boxed_unsync());
        }
        "silent" => std::future::pending::<()>().await,
        "upload" => {
            // The connection drops this future when the node closes it, so another task watches the body.
            let reading = tokio::spawn(read_upload(path, request.into_body(), uploads));
            let _ = reading.await;
            return response.body(whole(Bytes::new()));
        }
        _ => {}
    }
    let received = ["x-forwarded-host", "x-real-ip", "x-consumer-username", "x-lua"];
    let values = received.map(|name| request.headers().get(name).and_then(|value| value.to_str().ok()));
    let words = Vec::from_iter([path.as_str()].into_iter().chain(values.into_iter().flatten()));
    response.body(whole(words.join(" ").into()))
}

async fn read_upload(path: String, mut body: Incoming, uploads: OpenUploads) {
    uploads.send_modify(|open| _ = open.insert(path.clone()));
    while let Some(Ok(_)) = body.frame().await {}
    uploads.send_modify(|open| _ = open.remove(&path));
}

async fn send_messages(upgrade: hyper::upgrade::OnUpgrade) {
    let Ok(upgraded) = upgrade.await else { return };
    let mut socket = TokioIo::new(upgraded);
    while socket.write_all(WEBSOCKET_FRAME).await.is_ok() {
        sleep(STREAM_PAUSE).await;
    }
}
