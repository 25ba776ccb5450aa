//! The HTTP client that the S3 client uses. It opens one connection per request, and verifies TLS against the system's
//! CAs and those from the settings.

use async_trait::async_trait;
use http_body_util::BodyExt as _;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService,
    },
};
use std::{
    fmt, io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use troop_client::{HttpError as CallError, Trust};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout from the first byte of a request to the response headers. It allows for uploading one part at 250
/// kbit/s, and for S3 to assemble the parts.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);

/// The timeout of a request for credentials. The token service normally responds within a second, with a few KiB.
const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(30);
const CREDENTIALS_MAX_BYTES: usize = 64 * 1024;

#[derive(Clone)]
pub(crate) struct Client {
    http: Arc<troop_client::HttpClient>,
    named_region: Arc<Mutex<Option<String>>>,
}

impl Client {
    /// Creates a client that trusts the CA certificates in `authorities`, which are PEM.
    pub(crate) fn new(authorities: &[u8]) -> io::Result<Self> {
        Ok(Client {
            http: Arc::new(http(authorities, CONNECT_TIMEOUT + RESPONSE_TIMEOUT, 0)?),
            named_region: Arc::default(),
        })
    }

    pub(crate) fn for_credentials(authorities: &[u8]) -> io::Result<troop_client::HttpClient> {
        http(authorities, CREDENTIALS_TIMEOUT, CREDENTIALS_MAX_BYTES)
    }

    /// Returns the bucket's region, if the server has named it in a redirect or an error response.
    pub(crate) fn named_region(&self) -> Option<String> {
        self.named_region
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

fn http(authorities: &[u8], timeout: Duration, max_bytes: usize) -> io::Result<troop_client::HttpClient> {
    let client =
        troop_client::HttpClient::new(Trust::System, timeout, max_bytes).map_err(io::Error::other)?;
    Ok(client
        .trusting(&String::from_utf8_lossy(authorities))
        .for_provider()
        .connecting_within(CONNECT_TIMEOUT)
        // Use the machine's DNS resolver, so that a restore finds the same server that the node wrote to.
        .with_system_resolver())
}

/// Whether `text` is a valid region name. This is checked because the name becomes part of a host name.
fn is_region(text: &str) -> bool {
    (1..64).contains(&text.len())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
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
        let response = self.http.stream(request).await.map_err(classified)?;
        let region = response.headers().get("x-amz-bucket-region");
        let region = region
            .and_then(|region| region.to_str().ok())
            .filter(|region| is_region(region));
        if let (301 | 307 | 400, Some(region)) = (response.status().as_u16(), region) {
            *self.named_region.lock().unwrap_or_else(PoisonError::into_inner) = Some(region.to_owned());
        }
        Ok(response.map(|body| {
            HttpResponseBody::new(body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error)))
        }))
    }
}

/// Converts an error for `object_store`, which uses the error kind to decide whether to retry the request.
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
