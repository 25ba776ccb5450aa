//! An HTTP backend that echoes each request as JSON: method, target, headers and body.
//!
//! A request whose path ends in `/held` is answered only after [`Origin::release`]. An upgrade to WebSocket
//! echoes text frames. The header `X-Response-Status` chooses the status.

use crate::{
    deadline::DEADLINE,
    listener::Listener,
    received::{Received, Requests},
};
use serde_json::{Value, json};
use std::{
    io::{Result, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
};

/// `Sec-WebSocket-Accept` for the key in RFC 6455, section 1.3, which the tests send.
const WEBSOCKET_ACCEPT: &str = "s3pPLBMiTxaQ9kYGzzhZRbK+xOo=";

#[derive(Debug)]
pub struct Origin {
    listener: Listener,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    name: String,
    hits: AtomicUsize,
    latch: Mutex<Latch>,
    opened: Condvar,
}

#[derive(Debug, Default)]
struct Latch {
    open: bool,
    waiting: usize,
}

impl Shared {
    fn latch(&self) -> MutexGuard<'_, Latch> {
        self.latch.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Origin {
    pub fn start(name: &str) -> Self {
        Origin::listen(name, Ipv4Addr::LOCALHOST)
    }

    /// Also reachable from containers.
    pub fn on_all_addresses(name: &str) -> Self {
        Origin::listen(name, Ipv4Addr::UNSPECIFIED)
    }

    fn listen(name: &str, address: Ipv4Addr) -> Self {
        let shared = Arc::new(Shared {
            name: name.to_owned(),
            hits: AtomicUsize::new(0),
            latch: Mutex::default(),
            opened: Condvar::new(),
        });
        let ours = Arc::clone(&shared);
        let listener = Listener::start_on(address, move |stream, _| serve(stream, &ours));
        Origin { listener, shared }
    }

    pub fn address(&self) -> SocketAddr {
        self.listener.address()
    }

    /// Requests so far.
    pub fn hits(&self) -> usize {
        self.shared.hits.load(Ordering::Relaxed)
    }

    /// Requests that are held now.
    pub fn held_requests(&self) -> usize {
        self.shared.latch().waiting
    }

    /// Answers the held requests and holds no more.
    pub fn release(&self) {
        self.shared.latch().open = true;
        self.shared.opened.notify_all();
    }

    /// Closes every connection, as a restarting backend does.
    pub fn close_connections(&self) {
        self.listener.close_connections();
    }
}

impl Drop for Origin {
    fn drop(&mut self) {
        self.listener.stop();
        self.release();
    }
}

fn serve(mut stream: &TcpStream, shared: &Shared) -> Result<()> {
    let mut requests = Requests::new(stream);
    loop {
        let request = requests.read()?;
        shared.hits.fetch_add(1, Ordering::Relaxed);
        if request
            .header("Upgrade")
            .is_some_and(|to| to.eq_ignore_ascii_case("websocket"))
        {
            return echo_frames(&mut requests);
        }
        if request.path().ends_with("/held") {
            hold(shared);
        }
        stream.write_all(&echo(&request, &shared.name))?;
    }
}

fn hold(shared: &Shared) {
    let mut latch = shared.latch();
    latch.waiting += 1;
    let (mut latch, _) = shared
        .opened
        .wait_timeout_while(latch, DEADLINE, |latch| !latch.open)
        .unwrap_or_else(PoisonError::into_inner);
    latch.waiting -= 1;
}

fn echo(request: &Received, origin: &str) -> Vec<u8> {
    let document = json!({
        "origin": origin,
        "method": request.method,
        "target": request.target,
        "headers": request.headers,
        "body_bytes": request.body.len(),
        "body": request.text(),
    })
    .to_string();
    let body = if request.method == "HEAD" { "" } else { &document };
    let status = request.header("X-Response-Status").unwrap_or("200");
    let response = format!(
        "HTTP/1.1 {status} As Asked\r\nContent-Type: application/json\r\nX-Origin: {origin}\r\n\
         Connection: keep-alive, X-Private\r\nX-Private: between us\r\nContent-Length: {}\r\n\r\n{body}",
        document.len()
    );
    response.into_bytes()
}

/// Echoes text frames: masked from the client, unmasked to it (RFC 6455). Only short frames, which is all
/// that the tests send.
fn echo_frames(from: &mut Requests<&TcpStream>) -> Result<()> {
    let mut to = from.stream;
    write!(
        to,
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: {WEBSOCKET_ACCEPT}\r\n\r\n"
    )?;
    loop {
        let head = from.read_bytes(6)?;
        let (opcode, length, mask) = (head[0], head[1], &head[2..]);
        let mut payload = from.read_bytes(usize::from(length & 0x7f))?;
        for (at, byte) in payload.iter_mut().enumerate() {
            *byte ^= mask[at % mask.len()];
        }
        to.write_all(&[&[opcode, length & 0x7f], payload.as_slice()].concat())?;
    }
}

/// The values of a header in the JSON response of an [`Origin`], in order.
pub fn echoed<'a>(document: &'a Value, name: &str) -> Vec<&'a str> {
    let headers = document["headers"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    let same = headers.iter().filter(|pair| {
        pair[0]
            .as_str()
            .is_some_and(|known| known.eq_ignore_ascii_case(name))
    });
    same.filter_map(|pair| pair[1].as_str()).collect()
}
