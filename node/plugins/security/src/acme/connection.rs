//! The HTTP transport for one order's requests to the CA. The ACME library does not expose response headers, so this
//! type records the last response.

use super::configured_key::ConfiguredAccountKey;
use bytes::Bytes;
use http::{HeaderMap, Request, header::LINK};
use http_body_util::{BodyExt as _, Full};
use instant_acme::{BodyWrapper, BytesResponse, Error};
use serde::de::IgnoredAny;
use std::{
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use troop_client::{HttpClient, Trust, retry_after};

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_MAX_BYTES: usize = 1024 * 1024;
/// The maximum number of alternate chains that are considered. CAs offer one or two.
const ALTERNATES_MAX: usize = 8;

#[derive(Clone)]
pub(super) struct Connection {
    http: Arc<HttpClient>,
    /// The configured account key, which signs requests instead of the library's generated key.
    pub key: Option<Arc<ConfiguredAccountKey>>,
    last: Arc<Mutex<LastResponse>>,
}

/// The CA's most recent response. `status` is 0 if the request got no response.
#[derive(Clone, Default)]
pub(super) struct LastResponse {
    pub status: u16,
    pub retry_after: Option<Duration>,
    /// The URLs of other chains for the same certificate.
    pub alternates: Vec<String>,
    pub body: Bytes,
}

impl LastResponse {
    /// Whether the CA did not answer, or failed by its own fault.
    pub fn is_outage(&self) -> bool {
        self.status == 0 || self.status >= 500
    }

    /// Whether the CA is rate-limiting or unavailable, as opposed to rejecting this particular request.
    pub fn is_busy(&self) -> bool {
        matches!(self.status, 429 | 503) || (self.status >= 400 && self.retry_after.is_some())
    }
}

pub(super) fn client() -> HttpClient {
    HttpClient::new(Trust::System, CALL_TIMEOUT, RESPONSE_MAX_BYTES)
        .expect("invariant: only authorities of our own can be malformed")
        .for_provider()
}

impl Connection {
    pub fn new(key: Option<ConfiguredAccountKey>) -> Self {
        Connection {
            http: Arc::new(client()),
            key: key.map(Arc::new),
            last: Arc::default(),
        }
    }

    pub fn last(&self) -> LastResponse {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_last(&self, last: LastResponse) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = last;
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, Error> {
        let (head, body) = request.into_parts();
        let url = head.uri.clone();
        let Ok(body) = body.collect().await;
        let body = body.to_bytes();
        let body = match self.key.as_ref().filter(|_| !body.is_empty()) {
            Some(key) => key.sign_again(&body).ok_or(Error::Crypto)?.into(),
            None => body,
        };
        self.set_last(LastResponse::default());
        let response = self.http.send(Request::from_parts(head, body)).await;
        let response = response.map_err(|error| Error::Other(Box::new(error)))?;
        let status = response.status().as_u16();
        self.set_last(LastResponse {
            status,
            retry_after: retry_after(response.headers(), troop_stdx::clock::now()),
            alternates: alternates(response.headers()),
            body: response.body().clone(),
        });
        // An error without a JSON body does not come from the CA, but from a proxy in front of it or from another
        // server.
        if status >= 400 && serde_json::from_slice::<IgnoredAny>(response.body()).is_err() {
            let url = troop_stdx::masked_url(&url.to_string()).into_owned();
            return Err(Error::Other(format!("{url}: status {status}").into()));
        }
        Ok(BytesResponse::from(response.map(Full::new)))
    }
}

/// Returns the URLs of the `Link` headers with `rel="alternate"` (RFC 8555, section 7.4.2).
fn alternates(headers: &HeaderMap) -> Vec<String> {
    let values = headers
        .get_all(LINK)
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    let links = values
        .flat_map(|value| value.split('<'))
        .filter_map(|link| link.split_once('>'));
    let is_alternate = |parameter: &str| {
        parameter
            .replace(['"', ' '], "")
            .eq_ignore_ascii_case("rel=alternate")
    };
    let links = links.filter(|(_, parameters)| parameters.split([';', ',']).any(is_alternate));
    links
        .map(|(url, _)| url.to_owned())
        .take(ALTERNATES_MAX)
        .collect()
}

impl instant_acme::HttpClient for Connection {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        Box::pin(self.clone().send(request))
    }
}
