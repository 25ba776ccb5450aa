//! An HTTP client for one node, with one request at a time over a kept-alive connection.
//!
//! An error says whether the request was sent. A request that was not sent had no effect. The outcome of a
//! sent one is unknown.

use bytes::Bytes;
use http::{HeaderMap, Method, Request, header};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn::http1::SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::{net::SocketAddr, time::Duration};
use tokio::{net::TcpStream, time::timeout};

/// On one machine a connection takes no time, unless the network is cut.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoResponse {
    /// The request was not sent.
    NotSent(String),
    /// The request was sent, but there is no response.
    Lost(String),
}

impl std::fmt::Display for NoResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            NoResponse::NotSent(reason) => write!(f, "not sent: {reason}"),
            NoResponse::Lost(reason) => write!(f, "no response: {reason}"),
        }
    }
}

#[derive(Clone, Debug)]
pub struct AdminRequest {
    pub method: Method,
    pub target: String,
    /// Headers besides `Content-Type`. Without one named `host`, the host is the address of the node.
    pub headers: Vec<(&'static str, String)>,
    pub body: Option<Value>,
}

impl AdminRequest {
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        AdminRequest {
            method,
            target: target.into(),
            headers: Vec::new(),
            body: None,
        }
    }

    pub fn json(mut self, body: Value) -> Self {
        self.body = Some(body);
        self
    }

    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    fn into_request(self, address: SocketAddr) -> Request<Full<Bytes>> {
        let mut builder = Request::builder().method(self.method).uri(self.target);
        if self.headers.iter().all(|(name, _)| *name != "host") {
            builder = builder.header(header::HOST, address.to_string());
        }
        for (name, value) in self.headers {
            builder = builder.header(name, value);
        }
        let body = match self.body {
            Some(body) => {
                builder = builder.header(header::CONTENT_TYPE, "application/json");
                Bytes::from(body.to_string())
            }
            None => Bytes::new(),
        };
        builder
            .body(Full::new(body))
            .expect("invariant: workloads only use valid names and numbers")
    }
}

#[derive(Clone, Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Reply {
    /// The value of `X-Troop-Revision`.
    pub fn revision(&self) -> Option<u64> {
        self.header("x-troop-revision")?.parse().ok()
    }

    /// The revision of the entity, from its `ETag`.
    pub fn etag(&self) -> Option<u64> {
        self.header("etag")?.trim_matches('"').parse().ok()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The body as JSON; null if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Status and the start of the body on one line.
    pub fn summary(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        let words: Vec<&str> = text.split_whitespace().collect();
        format!(
            "{} {}",
            self.status,
            words.join(" ").chars().take(300).collect::<String>()
        )
    }
}

/// A connection that is opened when it is first used.
#[derive(Debug)]
pub struct Connection {
    address: SocketAddr,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl Connection {
    pub fn to(address: SocketAddr) -> Self {
        Connection {
            address,
            sender: None,
        }
    }

    /// Sends a request and reads the whole response.
    pub async fn send(&mut self, request: AdminRequest, within: Duration) -> Result<Reply, NoResponse> {
        let result = timeout(within, self.exchange(request)).await;
        let result = result.unwrap_or_else(|_| Err(NoResponse::Lost(format!("timeout after {within:?}"))));
        if result.is_err() {
            self.sender = None;
        }
        result
    }

    async fn exchange(&mut self, request: AdminRequest) -> Result<Reply, NoResponse> {
        let response = self.open_stream(request).await?;
        let (head, body) = response.into_parts();
        let body = body
            .collect()
            .await
            .map_err(|error| NoResponse::Lost(error.to_string()))?;
        Ok(Reply {
            status: head.status.as_u16(),
            headers: head.headers,
            body: body.to_bytes(),
        })
    }

    /// Sends a request and returns the response before its body is read.
    pub async fn open_stream(
        &mut self,
        request: AdminRequest,
    ) -> Result<http::Response<Incoming>, NoResponse> {
        let request = request.into_request(self.address);
        let sender = self.sender().await?;
        sender.send_request(request).await.map_err(|error| {
            // Canceled means that hyper had not started to write the request.
            if error.is_canceled() {
                NoResponse::NotSent(error.to_string())
            } else {
                NoResponse::Lost(error.to_string())
            }
        })
    }

    async fn sender(&mut self) -> Result<&mut SendRequest<Full<Bytes>>, NoResponse> {
        let is_open = match &mut self.sender {
            Some(sender) => sender.ready().await.is_ok(),
            None => false,
        };
        if !is_open {
            self.sender = Some(self.connect().await?);
        }
        Ok(self.sender.as_mut().expect("invariant: connected above"))
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, NoResponse> {
        let not_sent = |error: &dyn std::fmt::Display| NoResponse::NotSent(error.to_string());
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(self.address)).await;
        let stream = stream
            .map_err(|_| not_sent(&"connection timeout"))?
            .map_err(|error| not_sent(&error))?;
        stream.set_nodelay(true).map_err(|error| not_sent(&error))?;
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(|error| not_sent(&error))?;
        // It ends with the sender or with the node.
        tokio::spawn(connection);
        Ok(sender)
    }
}

/// Sends one request over a new connection.
pub async fn send_once(
    address: SocketAddr,
    request: AdminRequest,
    within: Duration,
) -> Result<Reply, NoResponse> {
    Connection::to(address).send(request, within).await
}
