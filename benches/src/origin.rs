//! The backend of all proxies: answers every request with 128 bytes, or with as many as its query says.
//!
//! It must cost little and the same for every proxy. So the responses are constants, and only as much of a
//! request is parsed as is necessary. Every `POST` has a body of [`UPLOAD_BYTES`].

use crate::machine;
use anyhow::{Context, Result, ensure};
use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener as StdListener},
    sync::Arc,
    thread,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::Builder,
};

/// Body of a `POST`.
pub const UPLOAD_BYTES: usize = 1 << 20;
/// Capacity of a buffer for reading: a few hundred bytes are used unless there are large bodies.
pub const READ_BYTES: usize = 64 << 10;
/// Body sizes of the responses. The first one is the default.
const BODY_BYTES: [usize; 4] = [128, 2 << 10, 10 << 10, 1 << 20];
/// Sizes of the JSON documents, which a query such as `json-2048` asks for.
const JSON_BYTES: [usize; 2] = [2 << 10, 100 << 10];
/// The largest request head has half a kilobyte, and a proxy adds as much.
const REQUEST_HEAD_MAX_BYTES: usize = 8 << 10;
const HEAD_END: &[u8] = b"\r\n\r\n";

/// Starts the backend on its own thread. It runs until the process ends.
pub fn start(cores: usize) -> Result<SocketAddr> {
    start_on(Ipv4Addr::LOCALHOST, cores)
}

pub fn start_on(ip: Ipv4Addr, cores: usize) -> Result<SocketAddr> {
    let listener = StdListener::bind((ip, 0)).context("a port for the origin")?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let runtime = Builder::new_current_thread().enable_io().build()?;
    thread::Builder::new()
        .name("origin".to_owned())
        .spawn(move || -> Result<()> {
            machine::leave_proxy_core(cores)?;
            runtime.block_on(serve(listener))
        })?;
    Ok(address)
}

async fn serve(listener: StdListener) -> Result<()> {
    let listener = TcpListener::from_std(listener)?;
    let responses = Arc::new(Responses::new());
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let responses = Arc::clone(&responses);
        // A proxy may close a connection at any time.
        tokio::spawn(async move { converse(stream, &responses).await.ok() });
    }
}

async fn converse(mut stream: TcpStream, responses: &Responses) -> Result<()> {
    let mut buffer = Vec::with_capacity(READ_BYTES);
    while stream.read_buf(&mut buffer).await? > 0 {
        let Some(head_len) = head_len(&buffer) else {
            ensure!(buffer.len() < REQUEST_HEAD_MAX_BYTES, "a request is too large");
            continue;
        };
        let response = responses.of(&buffer[..head_len])?;
        let body_len = if buffer.starts_with(b"POST ") {
            UPLOAD_BYTES
        } else {
            0
        };
        discard(&mut stream, &mut buffer, head_len + body_len).await?;
        buffer.clear();
        stream.write_all(response.as_bytes()).await?;
    }
    Ok(())
}

/// Reads a message of `total_len` bytes to its end. `buffer` has its start, and is overwritten.
pub async fn discard(
    stream: &mut (impl AsyncRead + Unpin),
    buffer: &mut Vec<u8>,
    total_len: usize,
) -> Result<()> {
    let mut read_len = buffer.len();
    while read_len < total_len {
        buffer.clear();
        let count = stream.read_buf(buffer).await?;
        ensure!(count > 0, "the connection was closed within a body");
        read_len += count;
    }
    ensure!(read_len == total_len, "unexpected data after a body");
    Ok(())
}

/// Length of the head at the start of `buffer`. Most requests have no body and end with it.
fn head_len(buffer: &[u8]) -> Option<usize> {
    if buffer.ends_with(HEAD_END) {
        return Some(buffer.len());
    }
    let end = buffer
        .windows(HEAD_END.len())
        .position(|bytes| bytes == HEAD_END)?;
    Some(end + HEAD_END.len())
}

/// One response for each of [`BODY_BYTES`] and [`JSON_BYTES`], with the query that requests it.
struct Responses(Vec<(String, String)>);

impl Responses {
    fn new() -> Self {
        let response = |kind: &str, body: String| {
            let size = body.len();
            format!("HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nContent-Length: {size}\r\n\r\n{body}")
        };
        let texts = BODY_BYTES.map(|size| (size.to_string(), response("text/plain", "x".repeat(size))));
        let documents =
            JSON_BYTES.map(|size| (format!("json-{size}"), response("application/json", json(size))));
        Responses(texts.into_iter().chain(documents).collect())
    }

    fn of(&self, request: &[u8]) -> Result<&str> {
        let target = request.split(|byte| *byte == b' ').nth(1).unwrap_or_default();
        let query = target.split(|byte| *byte == b'?').nth(1);
        // Parameters are for the router.
        let Some(query) = query.filter(|query| !query.contains(&b'=')) else {
            return Ok(&self.0[0].1);
        };
        let found = self.0.iter().find(|(size, _)| size.as_bytes() == query);
        let (_, response) = found.context("no response has the requested size")?;
        Ok(response)
    }
}

/// A list of records with ids, numbers and recurring words, as APIs send them.
fn json(size: usize) -> String {
    const WORDS: [&str; 7] = ["garden", "hose", "copper", "shelf", "lantern", "walnut", "basket"];
    let (mut text, mut number) = ("[".to_owned(), 1_u64);
    loop {
        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let word = |shift: u32| WORDS[(number >> shift) as usize % WORDS.len()];
        let (name, kind, cents) = (word(40), word(50), (number >> 20) % 100_000);
        let record = format!(
            r#"{{"id":"{number:016x}","name":"{name} {kind}","price_cents":{cents},"in_stock":true,"url":"https://shop.example.test/{kind}/{cents}"}},"#
        );
        if text.len() + record.len() > size {
            text.pop();
            return format!("{text}{}]", " ".repeat(size - text.len() - 1));
        }
        text += &record;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_is_the_size_of_the_response_body() {
        let responses = Responses::new();
        let body_len = |request: &str| {
            let response = responses.of(request.as_bytes()).unwrap();
            response.len() - head_len(response.as_bytes()).unwrap()
        };
        assert_eq!(body_len("GET /bench HTTP/1.1\r\nA: ?\r\n\r\n"), 128);
        assert_eq!(body_len("GET /?10240 HTTP/1.1\r\n\r\n"), 10_240);
        assert_eq!(body_len("GET /?json-2048 HTTP/1.1\r\n\r\n"), 2_048);
        assert!(responses.of(b"GET /?7 HTTP/1.1\r\n\r\n").is_err());
    }

    #[test]
    fn a_head_ends_before_its_body() {
        assert_eq!(head_len(b"POST / HTTP/1.1\r\n\r\nxx"), Some(19));
        assert_eq!(head_len(b"POST / HTTP/1.1\r\n\r"), None);
    }
}
