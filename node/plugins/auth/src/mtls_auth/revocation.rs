//! Whether a certificate of a verified chain is revoked: by the configured lists, then by the OCSP responders and lists
//! that it names. The calls run in the background, and all requests with one certificate wait for the same ones.
//! A certificate that was revoked stays so until a server says otherwise.

use super::{
    crl::{Coverage, RevocationList, distribution_points, list_urls},
    der,
    ocsp::{Question, Status, responders},
};
use bytes::Bytes;
use http::{Request, StatusCode, header::CONTENT_TYPE, request::Builder};
use serde::Deserialize;
use std::{sync::Arc, time::Duration};
use tokio::task::spawn_blocking;
use troop_client::{HttpClient, HttpProxy, Proxies, Reuse, Trust};
use troop_plugin_api::{BackgroundTasks, Misconfigured};
use troop_plugins_shared::{
    config::wrong,
    secret_cache::{SecretCache, SecretHash},
    shared_calls::SharedCalls,
};
use troop_stdx::clock::now_s;
use x509_parser::certificate::X509Certificate;

/// About 400,000 entries.
const LIST_MAX_BYTES: usize = 16 << 20;

/// A response has a few certificates at most.
const OCSP_MAX_BYTES: usize = 64 * 1024;

/// With `STRICT` an unknown status refuses the client, so the servers are asked again soon.
const STRICT_RETRY_S: u64 = 5;

/// Responders, and lists, that are tried for one certificate. Each may take `http_timeout`.
const SERVERS_MAX: usize = 4;

const REVOKED: &str = "it is revoked";
const STOPPING: &str = "the node is stopping";

#[derive(Deserialize)]
pub(super) struct Config {
    revocation_check_mode: Mode,
    crl: Option<String>,
    cert_cache_ttl: f64,
    http_timeout: f64,
    ssl_verify: Option<bool>,
    http_proxy_host: Option<String>,
    http_proxy_port: Option<u16>,
    https_proxy_host: Option<String>,
    https_proxy_port: Option<u16>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum Mode {
    Skip,
    IgnoreCaError,
    Strict,
}

/// Where a certificate is in its chain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Client,
    Intermediate,
    /// The last. Its issuer's key is not known, so only configured lists can revoke it.
    Trusted,
}

/// Of all instances.
pub(super) struct Caches {
    pub statuses: SecretCache<Known>,
    pub lists: SecretCache<Arc<RevocationList>>,
}

#[derive(Clone)]
pub(super) struct Known {
    finding: Finding,
    /// When it is checked again, in seconds since 1970.
    until_s: u64,
}

#[derive(Clone)]
enum Finding {
    Good,
    Revoked,
    /// With the reason.
    Unknown(String),
}

pub(super) struct Revocation {
    mode: Mode,
    own_lists: Vec<RevocationList>,
    /// Part of the keys of the caches: what one configuration has found out says nothing for another.
    salt: [u8; 16],
    ttl_s: u64,
    ocsp_client: HttpClient,
    list_client: HttpClient,
    caches: Arc<Caches>,
    checks: SharedCalls<Known>,
    downloads: SharedCalls<Result<Arc<RevocationList>, String>>,
}

impl Revocation {
    pub fn configure(
        config: Config,
        caches: &Arc<Caches>,
        tasks: &Arc<dyn BackgroundTasks>,
    ) -> Result<Arc<Self>, Misconfigured> {
        let proxy = |host: Option<String>, port| host.zip(port).map(|(host, port)| HttpProxy { host, port });
        let proxies = Proxies {
            http: proxy(config.http_proxy_host, config.http_proxy_port),
            https: proxy(config.https_proxy_host, config.https_proxy_port),
        };
        let trust = if config.ssl_verify != Some(false) {
            Trust::System
        } else {
            Trust::Nothing
        };
        let timeout = Duration::from_millis(config.http_timeout as u64);
        let client = |max_bytes| {
            let client =
                HttpClient::new(trust, timeout, max_bytes).map_err(|reason| wrong("ssl_verify", reason));
            client.map(|client| client.through(proxies.clone()))
        };
        let own_lists = config.crl.as_deref().map(RevocationList::all_of_pem).transpose();
        Ok(Arc::new(Revocation {
            mode: config.revocation_check_mode,
            own_lists: own_lists
                .map_err(|reason| wrong("crl", reason))?
                .unwrap_or_default(),
            salt: rand::random(),
            ttl_s: (config.cert_cache_ttl / 1000.0).ceil() as u64,
            ocsp_client: client(OCSP_MAX_BYTES)?,
            list_client: client(LIST_MAX_BYTES)?,
            caches: Arc::clone(caches),
            checks: SharedCalls::new(tasks),
            downloads: SharedCalls::new(tasks),
        }))
    }

    /// The error says why the certificate is refused.
    pub async fn check(self: &Arc<Self>, certificate: &[u8], issuers: &[Vec<u8>]) -> Result<(), String> {
        if self.mode == Mode::Skip && self.own_lists.is_empty() {
            return Ok(());
        }
        // From the top, so that no server is called which a revoked CA has named.
        for (at, authority) in issuers.iter().enumerate().rev() {
            let (place, issuer) = match issuers.get(at + 1) {
                Some(issuer) => (Place::Intermediate, issuer),
                None if self.own_lists.is_empty() => continue,
                None => (Place::Trusted, authority),
            };
            let checked = self.check_one(place, authority, issuer).await;
            checked.map_err(|reason| format!("a CA of its chain is refused: {reason}"))?;
        }
        let issuer = issuers.first().ok_or("it has no issuer")?;
        self.check_one(Place::Client, certificate, issuer).await
    }

    async fn check_one(
        self: &Arc<Self>,
        place: Place,
        certificate: &[u8],
        issuer: &[u8],
    ) -> Result<(), String> {
        let key = self
            .caches
            .statuses
            .hash_bytes("status", [&self.salt[..], &[place as u8][..], certificate]);
        let cached = self.caches.statuses.get(key).map(|entry| entry.value.clone());
        let known = match cached {
            Some(known) if now_s() < known.until_s => known,
            before => {
                let was_unknown = before
                    .as_ref()
                    .is_some_and(|known| matches!(known.finding, Finding::Unknown(_)));
                let begin =
                    || Some(Arc::clone(self).find(key, place, certificate.to_vec(), issuer.to_vec(), before));
                let call = self
                    .checks
                    .join("certificate revocation", key, begin)
                    .ok_or(STOPPING)?;
                // All clients of a CA would wait again and again for a server that stays silent.
                if was_unknown && place == Place::Intermediate && self.mode != Mode::Strict {
                    return Ok(());
                }
                call.result().await.ok_or(STOPPING)?
            }
        };
        match known.finding {
            Finding::Revoked => Err(REVOKED.to_owned()),
            Finding::Unknown(reason) if self.mode == Mode::Strict => {
                Err(format!("its status is unknown: {reason}"))
            }
            Finding::Good | Finding::Unknown(_) => Ok(()),
        }
    }

    async fn find(
        self: Arc<Self>,
        key: SecretHash,
        place: Place,
        own: Vec<u8>,
        issuer: Vec<u8>,
        before: Option<Known>,
    ) -> Known {
        let is_new = before.is_none();
        let was_revoked = before.is_some_and(|before| matches!(before.finding, Finding::Revoked));
        let (status, expires_s) = match der::certificate(&own) {
            Some(own) if !self.is_revocable(place, &own) => {
                if is_new && place == Place::Intermediate && self.mode == Mode::Strict {
                    self.warn_of_unchecked(&own);
                }
                (Ok(Status::Good(i64::MAX)), own.validity().not_after.timestamp())
            }
            Some(own) => (
                self.status(place, &own, &issuer, was_revoked).await,
                own.validity().not_after.timestamp(),
            ),
            None => (Err("it is malformed".to_owned()), 0),
        };
        let mut until_s = now_s() + self.ttl_s;
        let finding = match status {
            Ok(Status::Good(end_s)) => {
                until_s = until_s.min(end_s.unsigned_abs());
                Finding::Good
            }
            Ok(Status::Revoked) => Finding::Revoked,
            Err(_) if was_revoked => Finding::Revoked,
            Err(reason) => {
                if self.mode == Mode::Strict {
                    until_s = until_s.min(now_s() + STRICT_RETRY_S);
                }
                Finding::Unknown(reason)
            }
        };
        let kept_until_s = match finding {
            Finding::Revoked => expires_s.unsigned_abs(),
            _ if place == Place::Intermediate => expires_s.unsigned_abs(),
            Finding::Good | Finding::Unknown(_) => until_s,
        };
        let known = Known { finding, until_s };
        self.caches.statuses.put(key, known.clone(), kept_until_s);
        known
    }

    async fn status(
        self: &Arc<Self>,
        place: Place,
        own: &X509Certificate<'_>,
        issuer: &[u8],
        was_revoked: bool,
    ) -> Result<Status, String> {
        let mut configured = Err("it names no OCSP responder and no list with HTTP");
        let mut coverage = Coverage::default();
        for list in self.own_lists.iter().filter(|list| list.has_issuer_of(own)) {
            match list.status(own, None, &mut coverage, now()) {
                Ok(Status::Revoked) => return Ok(Status::Revoked),
                status => configured = configured.or(status),
            }
        }
        if place == Place::Trusted {
            return Ok(Status::Good(i64::MAX));
        }
        let servers_max = if self.mode == Mode::Skip { 0 } else { SERVERS_MAX };
        let mut reasons = Vec::new();
        for url in responders(own).into_iter().take(servers_max) {
            match self.ask_responder(&url, own, issuer).await {
                Ok(status) => return Ok(status),
                Err(reason) => reasons.push(format!("OCSP: {reason}")),
            }
        }
        // Anew, because the configured lists may be older than any of these.
        let mut coverage = Coverage::default();
        for url in list_urls(own).into_iter().take(servers_max) {
            let list = self.list(url.clone(), issuer).await;
            match list.and_then(|list| Ok(list.status(own, Some(&url), &mut coverage, now())?)) {
                Ok(status) => return Ok(status),
                Err(reason) => reasons.push(format!("CRL: {reason}")),
            }
        }
        if reasons.is_empty() {
            return configured.map_err(str::to_owned);
        }
        let (reason, serial) = (reasons.join("; "), own.raw_serial_as_string());
        tracing::warn!(
            plugin = "mtls-auth",
            serial,
            reason,
            "revocation of a client certificate cannot be checked"
        );
        troop_telemetry::background::retrying("mtls-auth cannot check revocations", &reason);
        configured.ok().filter(|_| !was_revoked).ok_or(reason)
    }

    /// Many private roots publish nothing about their intermediate CAs.
    fn is_revocable(&self, place: Place, own: &X509Certificate<'_>) -> bool {
        match place {
            Place::Client => true,
            Place::Intermediate => {
                self.own_lists.iter().any(|list| list.has_issuer_of(own))
                    || !responders(own).is_empty()
                    || !distribution_points(own).is_empty()
            }
            Place::Trusted => own.subject().as_raw() != own.issuer().as_raw(),
        }
    }

    /// It is in the verdict until the instance changes.
    fn warn_of_unchecked(self: &Arc<Self>, authority: &X509Certificate<'_>) {
        let what = "mtls-auth accepts an intermediate CA of unknown status despite STRICT";
        let reason = format!(
            "{} names no responder and no list; put a list of {} into crl",
            authority.subject(),
            authority.issuer()
        );
        tracing::warn!(plugin = "mtls-auth", reason, "{what}");
        let instance = Arc::downgrade(self);
        troop_telemetry::background::failed_while(what, &reason, move || instance.strong_count() > 0);
    }

    async fn ask_responder(
        &self,
        url: &str,
        own: &X509Certificate<'_>,
        issuer: &[u8],
    ) -> Result<Status, String> {
        let issuer = der::certificate(issuer).ok_or("the CA is malformed")?;
        let question = Question::about(own, &issuer).ok_or("its serial number is malformed")?;
        let body = question.to_request().ok_or("the request cannot be encoded")?;
        let request = Request::post(url).header(CONTENT_TYPE, "application/ocsp-request");
        let response = fetch(&self.ocsp_client, request, body.into()).await?;
        Ok(question.read_response(&response, &issuer, now())?)
    }

    async fn list(self: &Arc<Self>, url: String, issuer: &[u8]) -> Result<Arc<RevocationList>, String> {
        let key = self
            .caches
            .lists
            .hash_bytes("list", [&self.salt[..], url.as_bytes(), issuer]);
        if let Some(cached) = self
            .caches
            .lists
            .get(key)
            .filter(|cached| cached.value.is_current(now()))
        {
            return Ok(Arc::clone(&cached.value));
        }
        let begin = || Some(Arc::clone(self).download(key, url, issuer.to_vec()));
        let call = self
            .downloads
            .join("revocation list", key, begin)
            .ok_or(STOPPING)?;
        call.result().await.ok_or(STOPPING)?
    }

    async fn download(
        self: Arc<Self>,
        key: SecretHash,
        url: String,
        issuer: Vec<u8>,
    ) -> Result<Arc<RevocationList>, String> {
        let bytes = fetch(&self.list_client, Request::get(url), Bytes::new()).await?;
        let parsing = spawn_blocking(move || {
            RevocationList::downloaded(&bytes, &der::certificate(&issuer).ok_or("the CA is malformed")?)
        });
        let list = Arc::new(parsing.await.map_err(|error| error.to_string())??);
        self.caches
            .lists
            .put(key, Arc::clone(&list), now_s() + self.ttl_s);
        Ok(list)
    }
}

fn now() -> i64 {
    now_s().cast_signed()
}

async fn fetch(client: &HttpClient, request: Builder, body: Bytes) -> Result<Bytes, String> {
    let request = request.body(body).map_err(|_| "the URL is malformed")?;
    let response = client
        .send_following(&[301, 302, 303, 307, 308], request, Reuse::Repeatable)
        .await
        .map_err(|error| error.to_string())?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        status => Err(format!("the server responded with {status}")),
    }
}
