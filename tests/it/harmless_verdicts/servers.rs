//! The servers and files that a generated configuration can name. All servers listen on loopback.
//!
//! Unless a test brings its own pages, a backend's response depends only on the method and the path of the request. It names
//! the application and the page.

use rustls::{ServerConnection, StreamOwned, server::WebPkiClientVerifier};
use serde_json::json;
use std::{
    fs,
    io::{Error, Read, Result, Write},
    net::{SocketAddr, UdpSocket},
    os::fd::OwnedFd,
    sync::Arc,
    thread,
    time::Duration,
};
use troop_tests::{
    countries,
    listener::Listener,
    ports,
    received::{Received, Requests},
    tls_files::TlsFiles,
};

/// How long `…/slow` waits before its head, and `…/stream` in the middle of its body. A timeout fires up to 100 ms
/// late, so this is just long enough for a timeout of 40 ms.
pub const PAUSE: Duration = Duration::from_millis(170);
/// The headers of every response of a backend, other than those for framing.
pub const RESPONSE_HEADERS: [&str; 5] = ["x-application", "x-page", "content-type", "set-cookie", "x-tier"];
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// Writes the response of the named application to a request.
pub type Pages = Arc<dyn Fn(&str, &Received, &mut dyn Write) -> Result<()> + Send + Sync>;

pub struct Servers {
    pub shop: Listener,
    pub site: Listener,
    /// A backend that speaks TLS, with a certificate for `shop.test`.
    pub bank: Listener,
    /// Three instances of one application.
    pub pool: [Listener; 3],
    /// An instance of the pool's application that waits for [`PAUSE`] before each response.
    pub slow: Listener,
    /// An instance of the pool's application that is six times as slow.
    pub overloaded: Listener,
    /// The server that plugins call: a log collector, an authorization service and a model.
    pub third_party: Listener,
    /// A port that refuses connections.
    pub closed: SocketAddr,
    /// A name server for which no name exists, so that the gateway never asks the name servers of the system.
    pub name_server: SocketAddr,
    pub files: TlsFiles,
    /// This socket keeps other programs from listening on the closed port.
    _closed_socket: OwnedFd,
}

impl Servers {
    pub fn start() -> Self {
        Servers::with_pages(&(Arc::new(respond) as Pages))
    }

    pub fn with_pages(pages: &Pages) -> Self {
        let backend = |application, delay| backend(application, delay, Arc::clone(pages));
        let files = TlsFiles::make();
        files.add("shop", "shop.test");
        files.add("other", "other.test");
        let database = countries::database(&[("127.0.0.2/32", "DE"), ("127.0.0.3/32", "FR")]);
        fs::write(files.path("countries.mmdb"), database).expect("a file");
        let (closed, socket) = ports::closed();
        Servers {
            shop: backend("shop", Duration::ZERO),
            site: backend("site", Duration::ZERO),
            bank: tls_backend("bank", &files, Arc::clone(pages)),
            pool: [(); 3].map(|()| backend("pool", Duration::ZERO)),
            slow: backend("pool", PAUSE),
            overloaded: backend("pool", PAUSE * 6),
            third_party: backend("third-party", Duration::ZERO),
            closed,
            name_server: name_server(),
            files,
            _closed_socket: socket,
        }
    }

    /// Returns every address at which a configuration may point the gateway.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let single = [
            &self.shop,
            &self.site,
            &self.bank,
            &self.slow,
            &self.overloaded,
            &self.third_party,
        ];
        let listening = single.into_iter().chain(&self.pool).map(Listener::address);
        listening.chain([self.closed]).collect()
    }

    pub fn third_party_url(&self, path: &str) -> String {
        format!("http://{}{path}", self.third_party.address())
    }
}

/// The port comes from [`ports::free`], so that no other program has the UDP port of the same number.
fn backend(application: &'static str, delay: Duration, pages: Pages) -> Listener {
    Listener::start_at(ports::free(), move |stream, _| {
        let mut first = [0];
        if stream.peek(&mut first)? == 0 || first[0] == TLS_HANDSHAKE {
            return Ok(());
        }
        serve(application, delay, &pages, stream)
    })
}

fn tls_backend(application: &'static str, files: &TlsFiles, pages: Pages) -> Listener {
    let config = files.server_config("shop", WebPkiClientVerifier::no_client_auth());
    Listener::start_at(ports::free(), move |stream, _| {
        let connection = ServerConnection::new(Arc::clone(&config)).map_err(Error::other)?;
        serve(
            application,
            Duration::ZERO,
            &pages,
            StreamOwned::new(connection, stream),
        )
    })
}

fn serve(application: &str, delay: Duration, pages: &Pages, stream: impl Read + Write) -> Result<()> {
    let mut requests = Requests::new(stream);
    loop {
        let request = requests.read()?;
        thread::sleep(delay);
        pages(application, &request, &mut requests.stream)?;
        if request.header("Connection") == Some("close") {
            return Ok(());
        }
    }
}

pub fn respond(application: &str, request: &Received, stream: &mut dyn Write) -> Result<()> {
    let page = format!("{} {}", request.method, request.path());
    let status = match request.path() {
        "/" | "/missing" => 404,
        "/broken" => 500,
        _ => 200,
    };
    let body = if application == "third-party" {
        let message = json!({"role": "assistant", "content": "{}"});
        json!({"result": true, "model": "m", "choices": [{"index": 0, "message": message, "finish_reason": "stop"}]})
    } else {
        json!({"application": application, "page": page, "item": "a"})
    };
    let body = body.to_string();
    let values = [application, &page, "application/json", "cart=1", "gold"];
    let mut head = format!("HTTP/1.1 {status} As Computed\r\n");
    for (name, value) in RESPONSE_HEADERS.iter().zip(values) {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    if page.ends_with("/slow") {
        thread::sleep(PAUSE);
    }
    if request.method == "HEAD" {
        return stream.write_all(format!("{head}\r\n").as_bytes());
    }
    if !page.ends_with("/stream") {
        return stream.write_all(format!("{head}content-length: {}\r\n\r\n{body}", body.len()).as_bytes());
    }
    let (first, second) = body.split_at(body.len() / 2);
    let chunk = |text: &str| format!("{:x}\r\n{text}\r\n", text.len());
    stream.write_all(format!("{head}transfer-encoding: chunked\r\n\r\n{}", chunk(first)).as_bytes())?;
    thread::sleep(PAUSE);
    stream.write_all((chunk(second) + &chunk("")).as_bytes())
}

fn name_server() -> SocketAddr {
    /// The flags of a response with the code NXDOMAIN.
    const NO_SUCH_NAME: [u8; 2] = [0x81, 0x83];
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let address = socket.local_addr().expect("a bound socket has an address");
    thread::spawn(move || {
        let mut message = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut message) {
            message[2..4].copy_from_slice(&NO_SUCH_NAME);
            // The node that asked may have ended.
            let _ = socket.send_to(&message[..length], client);
        }
    });
    address
}
