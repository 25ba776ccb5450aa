//! The HTTP client under the S3 client: one connection per request, with TLS verified by the authorities that
//! the machine trusts and those of the settings.

use async_trait::async_trait;
use http_body_util::BodyExt as _;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService,
    },
};
use std::{fmt, io, sync::Arc, time::Duration};
use troop_client::{HttpError as CallError, Trust};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// From the first byte of a request to the head of the response: a part of a backup at 250 kbit/s, and the time
/// in which S3 puts the parts together.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone)]
pub(crate) struct Client(Arc<troop_client::HttpClient>);

impl Client {
    /// `authorities` are in PEM.
    pub(crate) fn new(authorities: &[u8]) -> io::Result<Self> {
        let client = troop_client::HttpClient::new(Trust::System, CONNECT_TIMEOUT + RESPONSE_TIMEOUT, 0)
            .map_err(io::Error::other)?
            .trusting(&String::from_utf8_lossy(authorities))
            .connecting_within(CONNECT_TIMEOUT)
            // A restore must find the server to which the node has written.
            .resolving_by_machine();
        Ok(Client(Arc::new(client)))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.stream(request).await.map_err(classified)?;
        Ok(response.map(|body| {
            HttpResponseBody::new(body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error)))
        }))
    }
}

/// The kind decides whether the request is repeated.
fn classified(error: CallError) -> HttpError {
    let kind = match &error {
        CallError::Connect(_) => HttpErrorKind::Connect,
        CallError::Timeout(limit) if *limit == CONNECT_TIMEOUT => HttpErrorKind::Connect,
        CallError::Timeout(_) => HttpErrorKind::Timeout,
        CallError::Protocol(_) => HttpErrorKind::Interrupted,
        CallError::Url | CallError::TooLarge(_) => HttpErrorKind::Unknown,
    };
    HttpError::new(kind, error)
}
