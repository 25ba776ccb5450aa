//! An HTTP/1.1 client that sends exactly the bytes it is given.

use std::{net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};

/// Longer than any test may take.
pub const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone)]
pub struct RawResponse {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// One line per trailer.
    pub trailers: Vec<String>,
}

impl RawResponse {
    /// The value of the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(n, _)| n == name)
            .map(|(_, v)| v.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The rest of the line in the origin's echo that starts with `start`.
    pub fn echoed(&self, start: &str) -> Option<String> {
        self.text()
            .lines()
            .find_map(|line| line.strip_prefix(start).map(str::to_owned))
    }
}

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

    pub async fn read_response(&mut self) -> RawResponse {
        let read = tokio::time::timeout(TIMEOUT, self.parse_response(false)).await;
        read.expect("a response in time").expect("a response")
    }

    /// Reads the response to a `HEAD` request.
    pub async fn read_head_response(&mut self) -> RawResponse {
        let read = tokio::time::timeout(TIMEOUT, self.parse_response(true)).await;
        read.expect("a response in time").expect("a response")
    }

    /// The next response, or `None` if the connection is closed first.
    pub async fn read_response_or_end(&mut self) -> Option<RawResponse> {
        tokio::time::timeout(TIMEOUT, self.parse_response(false))
            .await
            .expect("an end in time")
    }

    /// Whether part of a response was received.
    pub async fn has_response(&mut self) -> bool {
        let brief = Duration::from_millis(1);
        !self.buffer.is_empty() || tokio::time::timeout(brief, self.fill()).await.unwrap_or(false)
    }

    /// Whether the gateway closes the connection.
    pub async fn is_ended(&mut self) -> bool {
        let mut byte = [0];
        let read = tokio::time::timeout(TIMEOUT, self.stream.read(&mut byte)).await;
        matches!(read, Ok(Ok(0) | Err(_)))
    }

    async fn fill(&mut self) -> bool {
        let mut piece = [0; 16 * 1024];
        match self.stream.read(&mut piece).await {
            Ok(0) | Err(_) => false,
            Ok(count) => {
                self.buffer.extend_from_slice(&piece[..count]);
                true
            }
        }
    }

    async fn parse_response(&mut self, head_only: bool) -> Option<RawResponse> {
        let end = loop {
            match self.buffer.windows(4).position(|w| w == b"\r\n\r\n") {
                Some(at) => break at + 4,
                None if self.fill().await => {}
                None => return None,
            }
        };
        let head = String::from_utf8_lossy(&self.buffer[..end]).into_owned();
        self.buffer.drain(..end);
        let mut lines = head.lines();
        let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
        let headers: Vec<(String, String)> = lines
            .filter_map(|line| line.split_once(": "))
            .map(|(n, v)| (n.to_ascii_lowercase(), v.to_owned()))
            .collect();
        let mut response = RawResponse {
            status,
            headers,
            body: Vec::new(),
            trailers: Vec::new(),
        };
        if !head_only && status != 204 && status != 304 && status != 101 {
            response.body = self.read_body(&mut response).await?;
        }
        Some(response)
    }

    async fn read_body(&mut self, response: &mut RawResponse) -> Option<Vec<u8>> {
        if let Some(length) = response.header("content-length") {
            let length: usize = length.parse().ok()?;
            while self.buffer.len() < length {
                if !self.fill().await {
                    return None;
                }
            }
            return Some(self.buffer.drain(..length).collect());
        }
        if response.header("transfer-encoding") == Some("chunked") {
            return self.read_chunks(&mut response.trailers).await;
        }
        while self.fill().await {}
        Some(std::mem::take(&mut self.buffer))
    }

    async fn read_chunks(&mut self, trailers: &mut Vec<String>) -> Option<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let size = usize::from_str_radix(&self.read_line().await?, 16).ok()?;
            if size == 0 {
                break;
            }
            while self.buffer.len() < size + 2 {
                if !self.fill().await {
                    return None;
                }
            }
            body.extend(self.buffer.drain(..size));
            self.buffer.drain(..2);
        }
        loop {
            match self.read_line().await? {
                end if end.is_empty() => return Some(body),
                line => trailers.push(line),
            }
        }
    }

    async fn read_line(&mut self) -> Option<String> {
        loop {
            if let Some(at) = self.buffer.windows(2).position(|w| w == b"\r\n") {
                let line: Vec<u8> = self.buffer.drain(..at + 2).collect();
                return String::from_utf8(line[..at].to_vec()).ok();
            }
            if !self.fill().await {
                return None;
            }
        }
    }
}

/// Sends one request on a new connection.
pub async fn fetch(address: SocketAddr, request: &str) -> RawResponse {
    let mut client = RawClient::connect(address).await;
    client.send(request.as_bytes()).await;
    client.read_response().await
}

/// Sends a `GET` request with these extra header lines.
pub async fn get(address: SocketAddr, target: &str, lines: &str) -> RawResponse {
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

impl<S: AsyncRead + AsyncWrite + Unpin> RawClient<S> {
    /// Reads an interim response and returns its status.
    pub async fn read_interim_response(&mut self) -> u16 {
        while !self.buffer.ends_with(b"\r\n\r\n") {
            assert!(self.fill().await, "the connection ended");
        }
        let head = String::from_utf8_lossy(&std::mem::take(&mut self.buffer)).into_owned();
        head.split(' ')
            .nth(1)
            .and_then(|s| s.parse().ok())
            .expect("a status")
    }
}
