//! Requests as they arrive at a server of a test.

use crate::message::{Blocking, Input, header, now};
use serde_json::Value;
use std::io::{Read, Result};

#[derive(Clone, Debug, Default)]
pub struct Received {
    pub method: String,
    /// Path and query.
    pub target: String,
    /// Such as `HTTP/1.1`.
    pub version: String,
    /// As sent, in order.
    pub headers: Vec<(String, String)>,
    /// Without transfer encoding.
    pub body: Vec<u8>,
    /// One line per trailer.
    pub trailers: Vec<String>,
}

impl Received {
    /// The first header of this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.headers, name)
    }

    pub fn path(&self) -> &str {
        self.target.split('?').next().unwrap_or_default()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }

    /// Each header as `Name: value`.
    pub fn header_lines(&self) -> Vec<String> {
        let headers = self.headers.iter();
        headers.map(|(name, value)| format!("{name}: {value}")).collect()
    }
}

/// The requests of a connection. Reading is an error once the client has closed it.
pub struct Requests<S> {
    /// For the responses.
    pub stream: S,
    buffer: Vec<u8>,
}

impl<S: Read> Requests<S> {
    pub fn new(stream: S) -> Self {
        let buffer = Vec::new();
        Requests { stream, buffer }
    }

    pub fn read(&mut self) -> Result<Received> {
        let head = self.read_head()?;
        self.read_body(head)
    }

    /// Continue with [`Requests::read_body`].
    pub fn read_head(&mut self) -> Result<Received> {
        let (line, headers) = now(self.input().head())?;
        let mut words = line.split(' ').map(str::to_owned);
        Ok(Received {
            method: words.next().unwrap_or_default(),
            target: words.next().unwrap_or_default(),
            version: words.next().unwrap_or_default(),
            headers,
            ..Received::default()
        })
    }

    pub fn read_body(&mut self, mut request: Received) -> Result<Received> {
        let body = now(self.input().body(&request.headers, &mut request.trailers))?;
        request.body = body.unwrap_or_default();
        Ok(request)
    }

    /// Raw bytes, as after an upgrade.
    pub fn read_bytes(&mut self, count: usize) -> Result<Vec<u8>> {
        now(self.input().exactly(count))
    }

    fn input(&mut self) -> Input<'_, Blocking<'_, S>> {
        Input {
            stream: Blocking(&mut self.stream),
            buffer: &mut self.buffer,
        }
    }
}
