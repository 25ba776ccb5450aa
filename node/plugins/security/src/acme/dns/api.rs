//! Calls the HTTP API of a DNS provider, and repeats a call while the provider throttles or fails.

use super::txt_record::DnsError;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use std::time::Duration;
use tokio::time::sleep;
use troop_client::{HttpClient, Trust, retry_after};

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The size limit for a response. One page of a list takes a few tens of kilobytes.
const RESPONSE_MAX_BYTES: usize = 1 << 20;
/// The number of attempts for a call. The delay between attempts doubles, so the delays add up to 15 seconds.
const ATTEMPTS_MAX: u32 = 5;
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The longest `Retry-After` that is honored. If the provider asks for more, the order fails and is retried later.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How many characters of a provider's message are quoted in an error.
const MESSAGE_MAX_CHARS: usize = 300;

pub(super) struct ProviderApi {
    /// The name of the provider, for errors.
    name: &'static str,
    /// The API's base URL, without a trailing slash.
    base: String,
    http: HttpClient,
    /// Recognizes throttling responses that have a status other than 429.
    is_throttling: fn(&Response<Bytes>) -> bool,
}

/// A final response, which is not retried.
pub(super) struct Reply {
    pub response: Response<Bytes>,
    /// Whether an earlier attempt failed without a clear result, in which case the provider may have executed it.
    pub follows_failure: bool,
}

impl ProviderApi {
    pub fn new(
        name: &'static str,
        base: &str,
        is_throttling: fn(&Response<Bytes>) -> bool,
    ) -> Result<Self, String> {
        Ok(ProviderApi {
            name,
            base: base.trim_end_matches('/').to_owned(),
            http: HttpClient::new(Trust::System, CALL_TIMEOUT, RESPONSE_MAX_BYTES)?.for_provider(),
            is_throttling,
        })
    }

    pub fn request(&self, method: &str, path: &str, body: String) -> Result<Request<Bytes>, DnsError> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.base));
        let refusal = |_| {
            DnsError::Refused(format!(
                "dns_01.endpoint and zone_id give no URL for {}",
                self.name
            ))
        };
        request.body(body.into()).map_err(refusal)
    }

    /// Sends the request, and retries it after throttling, server errors and network errors. The request must be safe
    /// to repeat.
    pub async fn call(&self, request: &Request<Bytes>) -> Result<Reply, DnsError> {
        let (mut attempts, mut follows_failure) = (0, false);
        loop {
            let (reason, asked) = match self.http.send(request.clone()).await {
                Ok(response)
                    if response.status() == StatusCode::TOO_MANY_REQUESTS
                        || (self.is_throttling)(&response) =>
                {
                    (
                        "limits the rate of calls".to_owned(),
                        retry_after(response.headers(), troop_stdx::clock::now()),
                    )
                }
                Ok(response) if !response.status().is_server_error() => {
                    return Ok(Reply {
                        response,
                        follows_failure,
                    });
                }
                failed => {
                    follows_failure = true;
                    let reason = failed
                        .map(|response| format!("responds with the status {}", response.status().as_u16()));
                    (
                        reason.unwrap_or_else(|error| format!("cannot be called: {error}")),
                        None,
                    )
                }
            };
            let pause = asked.unwrap_or(FIRST_PAUSE * 2_u32.pow(attempts));
            attempts += 1;
            if attempts == ATTEMPTS_MAX || pause > PAUSE_MAX {
                return Err(error(follows_failure, format!("{} {reason}", self.name)));
            }
            sleep(pause).await;
        }
    }

    /// Builds the error for a call that the provider refused. `message` is the provider's explanation.
    pub fn refusal(&self, reply: &Reply, action: &str, message: &str) -> DnsError {
        let (status, message) = (
            reply.response.status().as_u16(),
            String::from_iter(message.chars().take(MESSAGE_MAX_CHARS)),
        );
        error(
            reply.follows_failure,
            format!("{} refuses to {action} (status {status}): {message}", self.name),
        )
    }
}

fn error(may_have_changed: bool, reason: String) -> DnsError {
    if may_have_changed {
        DnsError::Failed(reason)
    } else {
        DnsError::Refused(reason)
    }
}
