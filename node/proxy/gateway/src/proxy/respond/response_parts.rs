//! A response before the `header_filter` phase, and how plugins change it.

use crate::proxy::{
    client::Tunnel,
    respond::{
        response_body::ResponseSource,
        response_headers::{self, AfterResponse, ResponseOrigin},
    },
};
use bytes::Bytes;
use http::StatusCode;
use troop_http::{ErrorResponse, HeaderTable, KnownHeader};
use troop_plugin_api::{ResponseEdits, Source};

pub(crate) struct ResponseParts {
    pub status: StatusCode,
    pub reason_length: usize,
    pub headers: HeaderTable,
    pub bytes: ResponseSource,
    pub source: Source,
    pub origin: ResponseOrigin,
    pub after: AfterResponse,
    /// The upstream accepted a WebSocket.
    pub tunnel: Option<Tunnel>,
}

impl ResponseParts {
    /// For `HEAD`: removes the body and keeps its length.
    pub fn strip_body(&mut self) {
        if let ResponseSource::Memory(bytes) = &mut self.bytes {
            let length = std::mem::take(bytes).len();
            // A plugin that has stored the response to another `HEAD` knows the length and not the body.
            if length == 0 && self.headers.contains(KnownHeader::ContentLength) {
                return;
            }
            let mut digits = itoa::Buffer::new();
            let value = digits.format(length).as_bytes();
            self.headers
                .set_known(KnownHeader::ContentLength, "Content-Length: ", value);
        }
    }

    /// Before any body filter; for `HEAD`, that of the body which is not sent.
    pub fn body_length(&self, is_head: bool) -> Option<u64> {
        let own = self.bytes.length().or(self.bytes.is_done().then_some(0));
        own.filter(|_| !is_head).or_else(|| {
            let declared = self.headers.get(KnownHeader::ContentLength)?;
            std::str::from_utf8(declared).ok()?.parse().ok()
        })
    }

    /// The body, if it was read whole for plugins.
    pub fn read_body(&self) -> Option<Bytes> {
        match &self.bytes {
            ResponseSource::ReadAhead(body) if body.rest.is_done() => Some(body.front.clone()),
            _ => None,
        }
    }

    /// A filter changed the response, so there will be no WebSocket.
    fn drop_tunnel(&mut self) {
        if self.tunnel.take().is_some() && self.after == AfterResponse::Tunnel {
            self.after = AfterResponse::Close;
        }
    }

    /// Removes the body and the headers about it. Kong: the type stays.
    fn clear_body(&mut self) {
        self.drop_tunnel();
        self.bytes = ResponseSource::Memory(Bytes::new());
        self.source = Source::Gateway;
        self.reason_length = 0;
        self.headers.remove_known(KnownHeader::ContentLength);
        self.headers.remove_known(KnownHeader::ContentEncoding);
    }

    /// Applies the changes of a plugin. `reply` is the response that it sends instead.
    pub fn apply(&mut self, edits: ResponseEdits, reply: Option<ErrorResponse>) {
        if edits.replaced {
            self.clear_body();
        }
        if let Some(reply) = reply {
            response_headers::replace(&reply.headers, &mut self.headers);
            self.bytes = ResponseSource::Memory(reply.body);
        }
        self.headers.apply(&edits.headers);
        let status = StatusCode::from_u16(edits.status).unwrap_or(self.status);
        if status != self.status {
            self.drop_tunnel();
            self.reason_length = 0;
        }
        self.status = status;
    }
}
