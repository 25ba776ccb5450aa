//! The generated callers. A round sends all their requests at once, so that the slow requests overlap.
//!
//! Each kind of request occurs at least twice in a round, because a preview may miss rare requests.

use super::{changes::PLUGIN_ROUTES, configuration::PASSWORD, servers::Servers};
use aws_lc_rs::hmac;
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use rustls::{ClientConfig, ClientConnection, StreamOwned, client::Resumption};
use serde_json::json;
use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};
use troop_tests::{
    ports,
    response::Response,
    wire::{self, Request},
};

/// A caller gives up after this long without data. It bounds the cost of a change that makes requests hang.
const PATIENCE: Duration = Duration::from_secs(4);

/// One kind of request.
pub struct Call {
    pub name: String,
    pub has_origin: bool,
    request: Request,
    /// The last byte of the caller's address in 127.0.0.0/8.
    source: u8,
    /// How often a round has this request.
    copies: usize,
    tls: Option<Arc<ClientConfig>>,
}

pub struct Outcome {
    /// The index of the call.
    pub call: usize,
    pub response: io::Result<Response>,
    pub time: Duration,
}

/// The proxy's addresses.
#[derive(Clone, Copy)]
pub struct Proxy {
    pub plain: SocketAddr,
    pub tls: SocketAddr,
}

/// Returns at most 40 requests for a round.
pub fn generate(seed: u64, servers: &Servers) -> Vec<Call> {
    let random = &mut StdRng::seed_from_u64(seed);
    let (large, small) = (random.random_range(2000..5000), random.random_range(100..500));
    let mut tls = servers.files.client_config();
    // A resumed session would hide a change of the certificate.
    tls.resumption = Resumption::disabled();
    let mut calls = vec![
        Call::new(Some("anna"), 2, "/api/orders", None).copies(random.random_range(2..5)),
        Call::new(Some("anna"), 2, "/api/slow", None).copies(random.random_range(2..4)),
        Call::new(Some("bert"), 3, "/api/upload", Some(large)),
        Call::new(None, 2, "/public/page", None).header("Origin", "https://app.test"),
        Call::new(None, 3, "/public/stream", None),
        Call::new(None, 4, "/public/form", Some(small)).header("Transfer-Encoding", "chunked"),
        Call {
            tls: Some(Arc::new(tls)),
            ..Call::new(None, 4, "/secure/page", None)
        },
        Call::new(None, 3, "/pool/page", None).copies(random.random_range(4..7)),
        Call::new(None, 4, "/pool/form", Some(small)),
    ];
    for number in 0..PLUGIN_ROUTES {
        let path = format!("/plugin-{number}/page");
        calls.push(Call::new(Some("anna"), 2, &path, None).header("Origin", "https://app.test"));
        calls.push(Call::new(Some("bert"), 3, &path, Some(large)));
    }
    calls
}

pub fn send_round(calls: &[Call], proxy: Proxy) -> Vec<Outcome> {
    thread::scope(|scope| {
        let copies = calls
            .iter()
            .enumerate()
            .flat_map(|(index, call)| vec![index; call.copies]);
        let send = |call: usize| {
            let began = Instant::now();
            let response = calls[call].send(proxy);
            Outcome {
                call,
                response,
                time: began.elapsed(),
            }
        };
        let threads = Vec::from_iter(copies.map(|call| scope.spawn(move || send(call))));
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a caller ends"))
            .collect()
    })
}

impl Call {
    /// A request with a size is a `POST` of about that many bytes.
    pub fn new(consumer: Option<&str>, source: u8, path: &str, size: Option<usize>) -> Self {
        let method = if size.is_some() { "POST" } else { "GET" };
        let mut request = request_of(consumer, method, path).header("Connection", "close");
        if let Some(size) = size {
            let message = json!({"role": "user", "content": "hello ".repeat(size / 6)});
            request = request.json(&json!({"item": "a", "messages": [message]}));
        }
        let name = format!(
            "{method} {path} by {} from 127.0.0.{source}",
            consumer.unwrap_or("nobody")
        );
        Call {
            name,
            has_origin: false,
            request,
            source,
            copies: 2,
            tls: None,
        }
    }

    pub fn copies(self, copies: usize) -> Self {
        Call { copies, ..self }
    }

    fn header(self, name: &str, value: &str) -> Self {
        Call {
            request: self.request.header(name, value),
            has_origin: self.has_origin || name == "Origin",
            ..self
        }
    }

    fn send(&self, proxy: Proxy) -> io::Result<Response> {
        let address = if self.tls.is_some() {
            proxy.tls
        } else {
            proxy.plain
        };
        let stream = ports::connect_from(Ipv4Addr::new(127, 0, 0, self.source), address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let Some(tls) = &self.tls else {
            return wire::send_over(stream, address, &self.request);
        };
        let name = "shop.test".try_into().expect("a server name");
        let connection = ClientConnection::new(Arc::clone(tls), name).map_err(io::Error::other)?;
        wire::send_over(StreamOwned::new(connection, stream), address, &self.request)
    }
}

/// A consumer sends a key, a password and a token.
pub fn request_of(consumer: Option<&str>, method: &str, path: &str) -> Request {
    let query = consumer.map_or("item=a".to_owned(), |name| format!("jwt={}", token(name)));
    let request = Request::new(method, &format!("{path}?{query}"))
        .header("Host", "shop.test")
        .header("User-Agent", "hello")
        .header("X-Tier", "gold");
    let Some(name) = consumer else {
        return request;
    };
    let basic = format!("Basic {}", STANDARD.encode(format!("{name}:{PASSWORD}")));
    request
        .header("apikey", &format!("key-of-{name}"))
        .header("Authorization", &basic)
}

fn token(consumer: &str) -> String {
    let parts = [json!({"alg": "HS256", "typ": "JWT"}), json!({"iss": consumer})];
    let text = parts
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, PASSWORD.as_bytes()),
        text.as_bytes(),
    );
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature))
}
