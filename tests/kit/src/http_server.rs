//! An HTTP server whose responses a test computes, and which keeps the requests.

use crate::{
    listener::Listener,
    raw_client::until,
    received::{Received, Requests},
};
use bytes::Bytes;
use http::Response;
use std::{
    io::Write as _,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// What a test may respond with.
pub trait IntoResponse {
    fn into_response(self) -> Response<Bytes>;
}

impl IntoResponse for Response<Bytes> {
    fn into_response(self) -> Response<Bytes> {
        self
    }
}

/// Status, headers and body.
impl IntoResponse for (u16, Vec<(&'static str, String)>, String) {
    fn into_response(self) -> Response<Bytes> {
        let (status, headers, body) = self;
        let head = Response::builder().status(status);
        let head = headers
            .into_iter()
            .fold(head, |head, (name, value)| head.header(name, value));
        head.body(body.into()).expect("a response")
    }
}

pub fn response(status: u16, body: impl Into<Bytes>) -> Response<Bytes> {
    let response = Response::builder().status(status).body(body.into());
    response.expect("a response")
}

#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<Received>>>,
    /// Requests that [`HttpServer::next`] has returned.
    taken: usize,
}

impl HttpServer {
    pub fn start<R: IntoResponse>(respond: impl Fn(&Received) -> R + Send + Sync + 'static) -> Self {
        let requests: Arc<Mutex<Vec<Received>>> = Arc::default();
        let kept = Arc::clone(&requests);
        let listener = Listener::start(move |mut stream, _| {
            let mut requests = Requests::new(stream);
            loop {
                let request = requests.read()?;
                let response = to_bytes(&respond(&request).into_response(), request.method != "HEAD");
                let is_last = request.header("Connection") == Some("close");
                lock(&kept).push(request);
                stream.write_all(&response)?;
                if is_last {
                    return Ok(());
                }
            }
        });
        HttpServer {
            address: listener.address(),
            requests,
            taken: 0,
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// All requests so far.
    pub fn requests(&self) -> Vec<Received> {
        lock(&self.requests).clone()
    }

    /// The bodies of all requests so far.
    pub fn bodies(&self) -> Vec<String> {
        lock(&self.requests).iter().map(Received::text).collect()
    }

    /// Waits for the request after the one that this returned last.
    pub async fn next(&mut self) -> Received {
        until("a request", async || lock(&self.requests).len() > self.taken).await;
        self.taken += 1;
        lock(&self.requests)[self.taken - 1].clone()
    }
}

fn lock(requests: &Mutex<Vec<Received>>) -> MutexGuard<'_, Vec<Received>> {
    requests.lock().unwrap_or_else(PoisonError::into_inner)
}

fn to_bytes(response: &Response<Bytes>, has_body: bool) -> Vec<u8> {
    let mut bytes = format!("HTTP/1.1 {} As Computed\r\n", response.status().as_u16()).into_bytes();
    if !response.headers().contains_key("content-length") {
        bytes.extend(format!("Content-Length: {}\r\n", response.body().len()).bytes());
    }
    for (name, value) in response.headers() {
        bytes.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    bytes.extend(b"\r\n");
    if has_body {
        bytes.extend_from_slice(response.body());
    }
    bytes
}
