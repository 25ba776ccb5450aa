//! The body of a request as a part of its key. A request whose body cannot be compared bypasses the cache.

use aws_lc_rs::digest::{Digest, SHA256, digest};
use bytes::Bytes;
use futures_util::FutureExt as _;
use troop_plugin_api::{Exchange, PluginError, Request};
use troop_plugins_shared::{
    body::{self, Unreadable},
    large_bodies,
};

#[derive(Clone)]
pub(super) struct RequestBody {
    bytes: Bytes,
    pub digest: Digest,
}

impl RequestBody {
    /// Some services read the body of a `GET` too. In HTTP/2, no header has to announce it.
    pub fn is_expected(request: &mut Request<'_>) -> bool {
        let methods = (request.arrived().method(), request.method());
        !matches!(methods, ("GET" | "HEAD", "GET" | "HEAD")) || !request.body().is_known_empty()
    }

    /// `None` if it cannot be compared. The service still gets all of it.
    pub async fn read(exchange: &mut Exchange<'_>) -> Result<Option<Self>, PluginError> {
        // A gRPC client may wait for a response before it ends its stream.
        let content_type = exchange
            .request
            .arrived()
            .first("content-type")
            .unwrap_or_default();
        if content_type.starts_with(b"application/grpc") && !content_type.starts_with(b"application/grpc-web")
        {
            return Ok(None);
        }
        let bytes = match body::whole(exchange).await {
            Ok(bytes) => bytes,
            Err(Unreadable::Failed(error)) => return Err(error),
            Err(_) => return Ok(None),
        };
        let hashed = large_bodies::process(bytes.clone(), |bytes| digest(&SHA256, bytes)).await;
        Ok(hashed.ok().map(|digest| RequestBody { bytes, digest }))
    }

    /// Whether no later plugin has changed it. It is in memory, so there is nothing to wait for.
    pub fn is_unchanged(&self, exchange: &mut Exchange<'_>) -> bool {
        matches!(body::whole(exchange).now_or_never(), Some(Ok(bytes)) if bytes == self.bytes)
    }
}
