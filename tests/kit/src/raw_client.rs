//! An async HTTP/1.1 client that sends exactly the bytes it is given, over any stream. The names of headers in its
//! responses are in lower case.

use crate::{message::Input, response::Response};
use std::{net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};

/// Longer than any test may take.
pub const TIMEOUT: Duration = Duration::from_secs(120);

pub struct RawClient<S> {
    pub stream: S,
    pub buffer: Vec<u8>,
}

impl RawClient<TcpStream> {
    pub async fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).await.expect("a connection");
        RawClient {
            stream,
            buffer: Vec::new(),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> RawClient<S> {
    pub async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.expect("sent");
    }

    pub async fn read_response(&mut self) -> Response {
        let read = tokio::time::timeout(TIMEOUT, self.parse_response(false)).await;
        read.expect("a response in time").expect("a response")
    }

    /// Reads the response to a `HEAD` request.
    pub async fn read_head_response(&mut self) -> Response {
        let read = tokio::time::timeout(TIMEOUT, self.parse_response(true)).await;
        read.expect("a response in time").expect("a response")
    }

    /// The next response, or `None` if the connection is closed first.
    pub async fn read_response_or_end(&mut self) -> Option<Response> {
        tokio::time::timeout(TIMEOUT, self.parse_response(false))
            .await
            .expect("an end in time")
    }

    /// Whether part of a response was received.
    pub async fn has_response(&mut self) -> bool {
        let brief = Duration::from_millis(1);
        !self.buffer.is_empty()
            || matches!(tokio::time::timeout(brief, self.input().fill()).await, Ok(Ok(())))
    }

    /// Whether the gateway closes the connection.
    pub async fn is_ended(&mut self) -> bool {
        let mut byte = [0];
        let read = tokio::time::timeout(TIMEOUT, self.stream.read(&mut byte)).await;
        matches!(read, Ok(Ok(0) | Err(_)))
    }

    /// Reads an interim response and returns its status.
    pub async fn read_interim_response(&mut self) -> u16 {
        self.read_head_response().await.status
    }

    async fn parse_response(&mut self, head_only: bool) -> Option<Response> {
        let mut response = self.input().response(!head_only).await.ok()?;
        response
            .headers
            .iter_mut()
            .for_each(|(name, _)| name.make_ascii_lowercase());
        Some(response)
    }

    fn input(&mut self) -> Input<'_, &mut S> {
        Input {
            stream: &mut self.stream,
            buffer: &mut self.buffer,
        }
    }
}

/// Sends one request on a new connection.
pub async fn fetch(address: SocketAddr, request: &str) -> Response {
    let mut client = RawClient::connect(address).await;
    client.send(request.as_bytes()).await;
    client.read_response().await
}

/// Sends a `GET` request with these extra header lines.
pub async fn get(address: SocketAddr, target: &str, lines: &str) -> Response {
    fetch(
        address,
        &format!("GET {target} HTTP/1.1\r\nHost: gw.test\r\n{lines}\r\n"),
    )
    .await
}

/// Waits until `holds` returns true.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waiting)
        .await
        .unwrap_or_else(|_| panic!("timeout waiting for: {what}"));
}
