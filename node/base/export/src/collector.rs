//! The client for an OpenTelemetry collector, which receives batches of spans and of log records.
//!
//! With OTLP over HTTP/1.1, the result of an export is in the response status. With gRPC, it is in the trailers.

use crate::{
    endpoint::{Endpoint, OtlpProtocol},
    queue::{Delivery, Queued, SendError, THROTTLE_MAX},
    retry_info::retry_delay,
};
use arc_swap::ArcSwap;
use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, ready},
};
use http::{HeaderMap, HeaderValue, Request, Uri, header};
use rustls_pki_types::{CertificateDer, pem::PemObject};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use thiserror::Error;
use troop_client::{HttpClient, Received, Remedies, Reuse, Trust};
use troop_telemetry::{
    otlp,
    trace::{AttributeValue, Span},
};

/// Timeout for a batch, including the connect.
const POST_TIMEOUT: Duration = Duration::from_secs(5);

/// Responses are read up to this size, so that the connection can be reused.
const RESPONSE_MAX_BYTES: usize = 64 * 1024;

const GRPC_PREFIX_BYTES: usize = 5;

const GRPC_STATUS: &str = "grpc-status";

/// The TLS settings cannot be used.
#[derive(Debug, Error)]
pub enum DestinationError {
    #[error("certificate authorities require an https or grpcs URL")]
    NotTls,
    #[error("no PEM certificate found")]
    NoCertificate,
}

/// Where a collector is, and how it is reached.
#[derive(Clone)]
pub struct Destination {
    url: Uri,
    protocol: OtlpProtocol,
    headers: HeaderMap,
    client: Arc<ArcSwap<HttpClient>>,
    reuse: Reuse,
}

impl Destination {
    /// Creates a destination whose TLS certificate is verified. `authorities` holds CA certificates in PEM; with
    /// `None`, the node's trusted CAs are used.
    ///
    /// # Errors
    /// [`DestinationError`] if CA certificates are given for a connection without TLS, or if the PEM contains no
    /// certificate.
    pub fn new(endpoint: Endpoint, authorities: Option<&[u8]>) -> Result<Self, DestinationError> {
        let destination = Destination {
            url: endpoint.url,
            protocol: endpoint.protocol,
            headers: HeaderMap::new(),
            client: Arc::new(ArcSwap::from_pointee(client(endpoint.protocol, Trust::System)?)),
            reuse: Reuse::IfUnsent,
        };
        if let Some(pem) = authorities {
            destination.trust(pem)?;
        }
        Ok(destination)
    }

    /// Creates a destination for OTLP over HTTP that uses a plugin's headers and HTTP client. A batch is resent if a
    /// reused connection fails, so it may arrive twice.
    pub fn over_http(url: Uri, headers: HeaderMap, client: Arc<HttpClient>) -> Self {
        Destination {
            url,
            protocol: OtlpProtocol::Http,
            headers,
            client: Arc::new(ArcSwap::new(client)),
            reuse: Reuse::Repeatable,
        }
    }

    /// Uses these CA certificates to verify the collector, starting with the next batch.
    ///
    /// # Errors
    /// The same as for [`Destination::new`]. After an error, the previous CA certificates stay in use.
    pub fn trust(&self, authorities: &[u8]) -> Result<(), DestinationError> {
        if self.url.scheme_str() != Some("https") {
            return Err(DestinationError::NotTls);
        }
        // Reject malformed PEM, so that a half-written file does not replace the CA certificates with only some of
        // them.
        if CertificateDer::pem_slice_iter(authorities).any(|certificate| certificate.is_err()) {
            return Err(DestinationError::NoCertificate);
        }
        let client = client(
            self.protocol,
            Trust::CustomCas(&String::from_utf8_lossy(authorities)),
        )?;
        self.client.store(Arc::new(client));
        Ok(())
    }

    /// Sends one export request.
    pub async fn send(&self, batch: Bytes) -> Result<(), SendError> {
        let client = self.client.load_full();
        let response = client.exchange(self.request(batch), self.reuse).await?;
        self.check_response(&response)
    }

    fn request(&self, batch: Bytes) -> Request<Bytes> {
        let request = Request::post(self.url.clone());
        let request = match self.protocol {
            OtlpProtocol::Http => request
                .header(header::CONTENT_TYPE, "application/x-protobuf")
                .body(batch),
            OtlpProtocol::Grpc => request
                .header(header::CONTENT_TYPE, "application/grpc")
                .header(header::TE, "trailers")
                .body(grpc_message(&batch)),
        };
        let mut request = request.expect("invariant: the URL and these headers are valid");
        request.headers_mut().extend(self.headers.clone());
        request
    }

    /// Returns an error if the collector did not accept the whole batch. The OTLP specification defines which errors
    /// may be retried.
    fn check_response(&self, response: &Received) -> Result<(), SendError> {
        let head = &response.head;
        match head.status.as_u16() {
            200..300 => {}
            429 | 502..=504 => return Err(SendError::of_response(head)),
            status => return Err(SendError::Rejected(format!("refused with status {status}"), None)),
        }
        let mut message = response.body.as_deref().unwrap_or_default();
        if self.protocol == OtlpProtocol::Grpc {
            // A gRPC response without a message has its status in the headers instead of the trailers.
            check_grpc_status(response.trailers.as_ref().unwrap_or(&head.headers))?;
            message = message.get(GRPC_PREFIX_BYTES..).unwrap_or_default();
        }
        match otlp::rejected(message) {
            0 => Ok(()),
            count => Err(SendError::Rejected(
                format!("the collector rejected {count} of a batch"),
                Some(count),
            )),
        }
    }
}

fn check_grpc_status(trailers: &HeaderMap) -> Result<(), SendError> {
    let Some(Ok(status)) = trailers.get(GRPC_STATUS).map(HeaderValue::to_str) else {
        return Err(SendError::Protocol("a response without a gRPC status".to_owned()));
    };
    let reason = format!("refused with gRPC status {status}");
    match (status.parse::<u16>(), retry_delay(trailers)) {
        (Ok(0), _) => Ok(()),
        // These are the retryable gRPC statuses: cancelled, deadline exceeded, resource exhausted, aborted, out of
        // range, unavailable and data loss.
        (Ok(status @ (1 | 4 | 8 | 10 | 11 | 14 | 15)), Some(wait)) => {
            Err(SendError::Throttled(status, wait.min(THROTTLE_MAX)))
        }
        // Without a retry delay, "resource exhausted" is not retried, because the batch may be too large.
        (Ok(1 | 4 | 10 | 11 | 14 | 15), None) => Err(SendError::Protocol(reason)),
        _ => Err(SendError::Rejected(reason, None)),
    }
}

fn client(protocol: OtlpProtocol, trust: Trust<'_>) -> Result<HttpClient, DestinationError> {
    let client = HttpClient::new(trust, POST_TIMEOUT, RESPONSE_MAX_BYTES);
    let client = client.map_err(|_| DestinationError::NoCertificate)?;
    let client = client.keeping_idle_for(Duration::MAX).advising(Remedies {
        authorities: Some("the setting tracing_ca_cert"),
        ..Remedies::default()
    });
    Ok(match protocol {
        OtlpProtocol::Http => client,
        OtlpProtocol::Grpc => client.over_http2(),
    })
}

/// Wraps a batch in an uncompressed gRPC frame.
fn grpc_message(batch: &Bytes) -> Bytes {
    let mut message = BytesMut::with_capacity(batch.len() + GRPC_PREFIX_BYTES);
    message.put_u8(0);
    message.put_u32(u32::try_from(batch.len()).unwrap_or(u32::MAX));
    message.extend_from_slice(batch);
    message.freeze()
}

/// An OTLP collector, with the resource attributes that describe the gateway to it.
#[derive(Clone)]
pub struct Collector {
    /// The name of the plugin or setting that exports to this collector, for log messages.
    pub name: &'static str,
    pub destination: Destination,
    pub attributes: Vec<(String, String)>,
    /// The node's id, which is the default for `service.instance.id`. In a plugin, it is set by the first request.
    pub node_id: Arc<OnceLock<String>>,
}

impl Collector {
    pub fn resource(&self) -> Vec<(&str, &str)> {
        let attributes = self.attributes.iter();
        let mut attributes: Vec<(&str, &str)> = attributes.map(|(name, value)| (&**name, &**value)).collect();
        let instance = "service.instance.id";
        if let Some(id) = self.node_id.get()
            && !attributes.iter().any(|(name, _)| *name == instance)
        {
            attributes.push((instance, id.as_str()));
        }
        attributes
    }
}

/// Spans that are queued together.
pub struct Spans(pub Vec<Span>);

impl Queued for Spans {
    fn size_bytes(&self) -> usize {
        let attribute = |(_, value): &(&str, AttributeValue)| match value {
            AttributeValue::Text(text) => size_of_val(value) + text.len(),
            AttributeValue::Number(_) => size_of_val(value),
        };
        let span = |span: &Span| size_of_val(span) + span.attributes.iter().map(attribute).sum::<usize>();
        self.0.iter().map(span).sum()
    }
}

impl Delivery for Collector {
    type Entry = Spans;
    type Batch = Bytes;

    fn name(&self) -> &'static str {
        self.name
    }

    fn another(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn prepare(&mut self, entries: Vec<Spans>) -> BoxFuture<'_, Option<Bytes>> {
        let spans: Vec<Span> = entries.into_iter().flat_map(|spans| spans.0).collect();
        let batch = otlp::encode_spans(&spans, &self.resource());
        ready(Some(batch.into())).boxed()
    }

    fn deliver<'a>(&'a mut self, batch: &'a Bytes) -> BoxFuture<'a, Result<(), SendError>> {
        self.destination.send(batch.clone()).boxed()
    }
}

#[cfg(test)]
mod tests;
