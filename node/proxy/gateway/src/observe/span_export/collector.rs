//! A connection to a collector, over which batches are sent.
//!
//! OTLP over HTTP/1.1 has the result in the status, OTLP over gRPC in the trailers. With TLS the collector's
//! certificate is always verified, unlike that of log servers, which Kong does not verify.

use crate::{
    observe::span_export::endpoint::{Endpoint, OtlpProtocol},
    tls::verification::{Authorities, UpstreamTls, Verification},
};
use arc_swap::ArcSwap;
use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject};
use std::{sync::Arc, time::Duration};
use thiserror::Error;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;
use troop_client::TrustGeneration;

/// Timeout for a batch, including the connect.
const POST_TIMEOUT: Duration = Duration::from_secs(5);

/// Responses are read up to this size, so that the connection can be reused.
const RESPONSE_MAX_BYTES: usize = 64 * 1024;

/// There is no limit on the number of intermediate certificates.
const ANY_DEPTH: usize = usize::MAX;

const GRPC_STATUS: &str = "grpc-status";

/// The TLS settings cannot be used.
#[derive(Debug, Error)]
pub enum DestinationError {
    #[error("certificate authorities require an https or grpcs URL")]
    NotTls,
    #[error("no PEM certificate found")]
    NoCertificate,
    #[error("TLS cannot be set up: {0}")]
    Tls(#[from] rustls::Error),
}

/// A collector and the authorities it is verified with.
#[derive(Clone)]
pub struct Destination {
    endpoint: Endpoint,
    tls: Option<Arc<ArcSwap<UpstreamTls>>>,
}

/// What a collector was verified with.
type Trust = (TrustGeneration, Arc<UpstreamTls>);

impl Destination {
    /// `authorities` are in PEM; `None` means those that the node trusts.
    ///
    /// # Errors
    /// [`DestinationError`] when authorities are given for a connection without TLS, or contain no
    /// certificate.
    pub fn new(endpoint: Endpoint, authorities: Option<&[u8]>) -> Result<Self, DestinationError> {
        let tls = if endpoint.is_tls() {
            Some(Arc::new(ArcSwap::from_pointee(verifying(Authorities::Trusted)?)))
        } else {
            None
        };
        let destination = Destination { endpoint, tls };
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
        let tls = self.tls.as_ref().ok_or(DestinationError::NotTls)?;
        let authorities = Authorities::Own(certificates(authorities)?);
        tls.store(Arc::new(verifying(authorities)?));
        Ok(())
    }

    fn current_trust(&self) -> Option<Trust> {
        let tls = self.tls.as_ref()?;
        Some((TrustGeneration::current(), tls.load_full()))
    }

    fn is_current(&self, (generation, known): &Trust) -> bool {
        let is_same = |tls: &Arc<ArcSwap<UpstreamTls>>| Arc::ptr_eq(&tls.load(), known);
        generation.is_current() && self.tls.as_ref().is_some_and(is_same)
    }

    async fn connect(&self) -> Result<CollectorConnection, String> {
        let Endpoint { host, port, .. } = &self.endpoint;
        let stream = TcpStream::connect((host.as_str(), *port))
            .await
            .map_err(to_text)?;
        stream.set_nodelay(true).map_err(to_text)?;
        let Some(tls) = &self.tls else {
            return self.handshake(stream).await;
        };
        let name = ServerName::try_from(host.clone()).map_err(to_text)?;
        let inside: &[u8] = match self.endpoint.protocol {
            OtlpProtocol::Http => b"http/1.1",
            OtlpProtocol::Grpc => b"h2",
        };
        let connector = TlsConnector::from(tls.load().config(None, Some(inside)));
        let connecting = connector.connect(name, stream);
        let stream = connecting.await.map_err(to_text)?;
        self.handshake(stream).await
    }

    async fn handshake<S>(&self, stream: S) -> Result<CollectorConnection, String>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let stream = TokioIo::new(stream);
        // Dropping the old sender closes its connection.
        match self.endpoint.protocol {
            OtlpProtocol::Http => {
                let (sender, connection) = http1::handshake(stream).await.map_err(to_text)?;
                tokio::spawn(connection);
                Ok(CollectorConnection::Http(sender))
            }
            OtlpProtocol::Grpc => {
                let connected = http2::handshake(TokioExecutor::new(), stream).await;
                let (sender, connection) = connected.map_err(to_text)?;
                tokio::spawn(connection);
                Ok(CollectorConnection::Grpc(sender))
            }
        }
    }

    fn request(&self, batch: Bytes) -> Result<Request<Full<Bytes>>, String> {
        let Endpoint {
            authority, target, ..
        } = &self.endpoint;
        let request = Request::builder().method(Method::POST);
        let request = match self.endpoint.protocol {
            OtlpProtocol::Http => request
                .uri(target)
                .header(header::HOST, authority)
                .header(header::CONTENT_TYPE, "application/x-protobuf")
                .body(Full::new(batch)),
            OtlpProtocol::Grpc => {
                let scheme = if self.endpoint.tls { "https" } else { "http" };
                request
                    .uri(format!("{scheme}://{authority}{target}"))
                    .header(header::CONTENT_TYPE, "application/grpc")
                    .header(header::TE, "trailers")
                    .body(Full::new(grpc_message(&batch)))
            }
        };
        request.map_err(to_text)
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

fn verifying(authorities: Authorities) -> Result<UpstreamTls, rustls::Error> {
    let verification = Verification::Chain {
        authorities,
        depth: ANY_DEPTH,
    };
    UpstreamTls::new(verification, None, None, &Arc::new(aws_lc_rs::default_provider()))
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, DestinationError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    read.ok()
        .filter(|certificates| !certificates.is_empty())
        .ok_or(DestinationError::NoCertificate)
}

/// The gRPC message prefix: not compressed, and the length.
fn grpc_message(batch: &Bytes) -> Bytes {
    let mut message = BytesMut::with_capacity(batch.len() + 5);
    message.put_u8(0);
    message.put_u32(u32::try_from(batch.len()).unwrap_or(u32::MAX));
    message.extend_from_slice(batch);
    message.freeze()
}

fn to_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

enum CollectorConnection {
    Http(http1::SendRequest<Full<Bytes>>),
    Grpc(http2::SendRequest<Full<Bytes>>),
}

impl CollectorConnection {
    fn is_closed(&self) -> bool {
        match self {
            CollectorConnection::Http(sender) => sender.is_closed(),
            CollectorConnection::Grpc(sender) => sender.is_closed(),
        }
    }

    async fn send(&mut self, request: Request<Full<Bytes>>) -> hyper::Result<Response<Incoming>> {
        match self {
            CollectorConnection::Http(sender) => {
                sender.ready().await?;
                sender.send_request(request).await
            }
            CollectorConnection::Grpc(sender) => {
                sender.ready().await?;
                sender.send_request(request).await
            }
        }
    }
}

pub(super) struct Collector {
    destination: Destination,
    connection: Option<CollectorConnection>,
    /// Of the connection; `None` without TLS.
    trust: Option<Trust>,
}

impl Collector {
    pub fn new(destination: Destination) -> Self {
        Collector {
            destination,
            connection: None,
            trust: None,
        }
    }

    /// Sends a batch; the error is the reason for the log.
    pub async fn send(&mut self, batch: Bytes) -> Result<(), String> {
        let sent = timeout(POST_TIMEOUT, self.send_batch(batch)).await;
        sent.unwrap_or_else(|_| Err("collector did not answer in time".to_owned()))
    }

    async fn send_batch(&mut self, batch: Bytes) -> Result<(), String> {
        let is_trusted = self
            .trust
            .as_ref()
            .is_none_or(|trust| self.destination.is_current(trust));
        let mut connection = match self
            .connection
            .take()
            .filter(|connection| is_trusted && !connection.is_closed())
        {
            Some(connection) => connection,
            None => {
                self.trust = self.destination.current_trust();
                self.destination.connect().await?
            }
        };
        let request = self.destination.request(batch)?;
        let (head, body) = connection.send(request).await.map_err(to_text)?.into_parts();
        let rest = Limited::new(body, RESPONSE_MAX_BYTES).collect().await;
        let trailers = rest.as_ref().ok().and_then(|rest| rest.trailers());
        let accepted = self
            .destination
            .check_response(head.status, &head.headers, trailers);
        if rest.is_ok() {
            self.connection = Some(connection);
        }
        accepted
    }
}

#[cfg(test)]
mod tests;
