//! A connection to a collector, over which batches are sent.
//!
//! OTLP over HTTP/1.1 has the result in the status, OTLP over gRPC in the trailers. With TLS the collector's
//! certificate is always verified, unlike that of log servers, which Kong does not verify.

use crate::{
    http::host::in_brackets,
    observe::span_export::endpoint::{Endpoint, OtlpProtocol},
};
use arc_swap::ArcSwap;
use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use rustls_pki_types::{CertificateDer, pem::PemObject};
use std::{sync::Arc, time::Duration};
use thiserror::Error;
use troop_client::{HttpClient, HttpError, Reuse, Trust};

/// Timeout for a batch, including the connect.
const POST_TIMEOUT: Duration = Duration::from_secs(5);

/// Responses are read up to this size, so that the connection can be reused.
const RESPONSE_MAX_BYTES: usize = 64 * 1024;

const GRPC_STATUS: &str = "grpc-status";

/// The TLS settings cannot be used.
#[derive(Debug, Error)]
pub enum DestinationError {
    #[error("certificate authorities require an https or grpcs URL")]
    NotTls,
    #[error("no PEM certificate found")]
    NoCertificate,
}

/// A collector and the authorities it is verified with.
#[derive(Clone)]
pub struct Destination {
    endpoint: Endpoint,
    client: Arc<ArcSwap<HttpClient>>,
}

impl Destination {
    /// `authorities` are in PEM; `None` means those that the node trusts.
    ///
    /// # Errors
    /// [`DestinationError`] when authorities are given for a connection without TLS, or contain no
    /// certificate.
    pub fn new(endpoint: Endpoint, authorities: Option<&[u8]>) -> Result<Self, DestinationError> {
        let client = Arc::new(ArcSwap::from_pointee(client(&endpoint, Trust::System)?));
        let destination = Destination { endpoint, client };
        if let Some(pem) = authorities {
            destination.trust(pem)?;
        }
        Ok(destination)
    }

    /// Verifies the collector with these authorities, from the next batch on.
    ///
    /// # Errors
    /// As for [`Destination::new`]. Then nothing changes.
    pub fn trust(&self, authorities: &[u8]) -> Result<(), DestinationError> {
        if !self.endpoint.is_tls() {
            return Err(DestinationError::NotTls);
        }
        // A file that is being written must not replace the authorities with a part of them.
        if CertificateDer::pem_slice_iter(authorities).any(|certificate| certificate.is_err()) {
            return Err(DestinationError::NoCertificate);
        }
        let client = client(&self.endpoint, Trust::Own(&String::from_utf8_lossy(authorities)))?;
        self.client.store(Arc::new(client));
        Ok(())
    }

    fn request(&self, batch: Bytes) -> http::Result<Request<Bytes>> {
        let Endpoint {
            authority,
            port,
            target,
            ..
        } = &self.endpoint;
        let scheme = if self.endpoint.tls { "https" } else { "http" };
        match self.endpoint.protocol {
            OtlpProtocol::Http => Request::post(format!("{scheme}://{authority}{target}"))
                .header(header::CONTENT_TYPE, "application/x-protobuf")
                .body(batch),
            OtlpProtocol::Grpc => {
                // Always with the port: its default is not that of the scheme.
                let host = in_brackets(&self.endpoint.host);
                Request::post(format!("{scheme}://{host}:{port}{target}"))
                    .header(header::CONTENT_TYPE, "application/grpc")
                    .header(header::TE, "trailers")
                    .body(grpc_message(&batch))
            }
        }
    }

    /// An error if the collector did not accept the batch.
    fn check_response(
        &self,
        status: StatusCode,
        head: &HeaderMap,
        trailers: Option<&HeaderMap>,
    ) -> Result<(), String> {
        if !status.is_success() {
            return Err(format!("collector answered {status}"));
        }
        if self.endpoint.protocol == OtlpProtocol::Http {
            return Ok(());
        }
        // A response without a message has its status in the headers.
        let outcome = trailers
            .and_then(|trailers| trailers.get(GRPC_STATUS))
            .or_else(|| head.get(GRPC_STATUS));
        match outcome.map(HeaderValue::as_bytes) {
            Some(b"0") => Ok(()),
            Some(other) => Err(format!(
                "collector answered with gRPC status {}",
                String::from_utf8_lossy(other)
            )),
            None => Err("collector answered without a gRPC status".to_owned()),
        }
    }
}

fn client(endpoint: &Endpoint, trust: Trust<'_>) -> Result<HttpClient, DestinationError> {
    let client = HttpClient::new(trust, POST_TIMEOUT, RESPONSE_MAX_BYTES);
    let client = client.map_err(|_| DestinationError::NoCertificate)?;
    let client = client.keeping_idle_for(Duration::MAX);
    Ok(match endpoint.protocol {
        OtlpProtocol::Http => client,
        OtlpProtocol::Grpc => client.over_http2(),
    })
}

/// The gRPC message prefix: not compressed, and the length.
fn grpc_message(batch: &Bytes) -> Bytes {
    let mut message = BytesMut::with_capacity(batch.len() + 5);
    message.put_u8(0);
    message.put_u32(u32::try_from(batch.len()).unwrap_or(u32::MAX));
    message.extend_from_slice(batch);
    message.freeze()
}

pub(super) struct Collector {
    destination: Destination,
}

impl Collector {
    pub fn new(destination: Destination) -> Self {
        Collector { destination }
    }

    /// Sends a batch; the error is the reason for the log.
    pub async fn send(&mut self, batch: Bytes) -> Result<(), String> {
        let request = self
            .destination
            .request(batch)
            .map_err(|error| error.to_string())?;
        let client = self.destination.client.load_full();
        match client.exchange(request, Reuse::IfUnsent).await {
            Ok(response) => {
                let (head, trailers) = (&response.head, response.trailers.as_ref());
                self.destination
                    .check_response(head.status, &head.headers, trailers)
            }
            Err(HttpError::Timeout(_)) => Err("collector did not answer in time".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
