//! ACME renewal information (ARI, RFC 9773), by which the CA suggests when to renew a certificate, for example before
//! it revokes it. Each node polls as often as the CA allows. If a request fails, the last suggestion stays in effect.

use super::{connection::client, renewal::time_in};
use aws_smithy_types::{DateTime, date_time::Format};
use bytes::Bytes;
use http::Request;
use serde_json::Value;
use std::{
    collections::HashMap,
    ops::Range,
    sync::{Mutex, MutexGuard, PoisonError},
};
use tokio::sync::Semaphore;
use troop_client::{HttpClient, retry_after};
use troop_stdx::clock::now_s;

/// The maximum number of concurrent requests for renewal information.
const REQUESTS_MAX: usize = 8;
/// The polling interval that RFC 9773 recommends after a permanent error. The next two constants are its bounds for
/// `Retry-After`.
const USUAL_PAUSE_S: u64 = 6 * 3_600;
const PAUSE_MIN_S: u64 = 60;
const PAUSE_MAX_S: u64 = 24 * 3_600;
/// The retry delay after a network error or a server error.
const RETRY_S: u64 = 15 * 60;

pub(super) struct Advisor {
    http: HttpClient,
    turns: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Maps each domain name to its certificate's id and the CA's renewal suggestion. There is at most one entry per
    /// certificate.
    advice: HashMap<String, (String, Advice)>,
    /// Maps each ACME directory URL to its `renewalInfo` URL, if it has one, and to the time when the directory is
    /// fetched again.
    urls: HashMap<String, (Option<String>, u64)>,
}

/// When the CA suggests renewing a certificate, and when it may be polled again, in seconds since 1970.
#[derive(Clone, Copy, Default)]
pub(super) struct Advice {
    pub renewal_s: Option<u64>,
    pub next_request_s: u64,
}

/// The fetched JSON document or an error message, and the seconds to wait before the next request.
type FetchResult = (Result<Value, String>, u64);

impl Advisor {
    pub fn new() -> Self {
        Advisor {
            http: client(),
            turns: Semaphore::new(REQUESTS_MAX),
            state: Mutex::default(),
        }
    }

    /// Returns the CA's latest renewal suggestion for the certificate with this id.
    pub fn known(&self, name: &str, id: &str) -> Advice {
        let state = self.state();
        let found = state.advice.get(name).filter(|(stored_id, _)| stored_id == id);
        found.map(|(_, advice)| *advice).unwrap_or_default()
    }

    /// Makes the renewal information of every certificate due for a refresh immediately.
    pub fn expire(&self) {
        let mut state = self.state();
        state.urls.clear();
        state
            .advice
            .values_mut()
            .for_each(|(_, advice)| advice.next_request_s = 0);
    }

    /// Fetches the certificate's renewal information from the CA, if a refresh is due.
    pub async fn update(&self, directory: &str, name: &str, id: &str) {
        let mut advice = self.known(name, id);
        if now_s() < advice.next_request_s {
            return;
        }
        let _turn = self.turns.acquire().await;
        let (url, next_s) = self.url(directory).await;
        advice.next_request_s = next_s;
        if let Some(url) = url {
            let (document, pause_s) = self.get(&format!("{}/{id}", url.trim_end_matches('/'))).await;
            advice.next_request_s = now_s() + pause_s;
            match document.and_then(|document| Ok((window(&document).ok_or("no valid window")?, document))) {
                Ok((window, document)) => {
                    advice.renewal_s = Some(time_in(&window, id));
                    if let Some(explanation) = document["explanationURL"].as_str() {
                        tracing::info!(
                            name,
                            explanation,
                            "the authority explains when it wants a renewal"
                        );
                    }
                }
                Err(reason) => tracing::warn!(name, reason, "no renewal information for a certificate"),
            }
        }
        self.state()
            .advice
            .insert(name.to_owned(), (id.to_owned(), advice));
    }

    async fn url(&self, directory: &str) -> (Option<String>, u64) {
        let known = self.state().urls.get(directory).cloned();
        if let Some(known) = known.filter(|(_, next_s)| now_s() < *next_s) {
            return known;
        }
        let (document, pause_s) = self.get(directory).await;
        let document = document
            .inspect_err(|reason| tracing::warn!(reason, "the directory of an authority cannot be read"));
        let url = document
            .ok()
            .and_then(|document| Some(document["renewalInfo"].as_str()?.to_owned()));
        let found = (url, now_s() + pause_s);
        self.state().urls.insert(directory.to_owned(), found.clone());
        found
    }

    async fn get(&self, url: &str) -> FetchResult {
        let Ok(request) = Request::get(url).body(Bytes::new()) else {
            return (Err("not a URL".to_owned()), USUAL_PAUSE_S);
        };
        let url = troop_stdx::masked_url(url);
        let response = match self.http.send_repeatable(request).await {
            Ok(response) => response,
            Err(error) => return (Err(format!("{url}: {error}")), RETRY_S),
        };
        let status = response.status();
        let usual_s = if status.is_server_error() {
            RETRY_S
        } else {
            USUAL_PAUSE_S
        };
        let asked = retry_after(response.headers(), troop_stdx::clock::now());
        let pause_s = asked.map_or(usual_s, |pause| pause.as_secs().clamp(PAUSE_MIN_S, PAUSE_MAX_S));
        let document = match status.as_u16() {
            200 => serde_json::from_slice(response.body()).map_err(|_| format!("{url}: not JSON")),
            status => Err(format!("{url}: status {status}")),
        };
        (document, pause_s)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn window(document: &Value) -> Option<Range<u64>> {
    let time = |name: &str| {
        DateTime::from_str(
            document["suggestedWindow"][name].as_str()?,
            Format::DateTimeWithOffset,
        )
        .ok()
    };
    let (start, end) = (time("start")?, time("end")?);
    let seconds = |time: DateTime| u64::try_from(time.secs()).unwrap_or_default();
    (start < end).then(|| seconds(start)..seconds(end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use troop_test_kit::http_server::HttpServer;

    /// The mock CA returns the certificate's id as `Retry-After`. The id also selects whether the suggested window is
    /// valid.
    #[tokio::test]
    async fn the_authority_is_asked_again_when_it_says_so_within_limits() {
        let server = HttpServer::start(|request| {
            let id = request.path().trim_start_matches("/info/");
            let end = if id == "7200" {
                "2030-01-01T00:00:00Z"
            } else {
                "2030-01-01T02:00:00.5+01:00"
            };
            let document = json!({
                "renewalInfo": format!("http://{}/info", request.header("host").expect("a host")),
                "suggestedWindow": {"start": "2030-01-01T00:00:00Z", "end": end},
            });
            (200, vec![("retry-after", id.to_owned())], document.to_string())
        });
        let (advisor, directory) = (Advisor::new(), format!("http://{}/directory", server.address()));
        for (id, pause_s, is_valid) in [
            ("0", 60, true),
            ("7200", 7_200, false),
            ("999999", 86_400, true),
            ("x", 21_600, true),
        ] {
            let before_s = now_s();
            for _ in 0..2 {
                advisor.update(&directory, "a.test", id).await;
            }
            let advice = advisor.known("a.test", id);
            assert!(
                (before_s..=now_s()).contains(&(advice.next_request_s - pause_s)),
                "{id}"
            );
            let is_in_window = advice
                .renewal_s
                .map(|at_s| (1_893_456_000..1_893_459_600).contains(&at_s));
            assert_eq!(is_in_window, is_valid.then_some(true), "{id}");
        }
        assert_eq!(server.requests().len(), 1 + 4);
    }
}
