//! Checks whether any certificate of a verified chain is revoked: first in the configured CRLs, then with the OCSP
//! responders and CRLs that the certificate lists. The calls run in the background, and all requests with the same
//! certificate share them. A revoked certificate stays revoked until its CA says otherwise in a later CRL or OCSP
//! response.

use super::{
    crl::{Coverage, RevocationList, distribution_points, list_urls},
    der,
    memory::RevocationStore,
    ocsp::{NoStatus, OcspQuery, Status, responders},
    signature::Signature,
};
use bytes::Bytes;
use http::{Request, StatusCode, header::CONTENT_TYPE, request::Builder};
use serde::Deserialize;
use std::{sync::Arc, time::Duration};
use tokio::task::spawn_blocking;
use troop_client::{HttpClient, HttpProxy, Proxies, Remedies, Reuse, Trust};
use troop_dependency::SharedCalls;
use troop_plugin_api::{BackgroundTasks, Misconfigured};
use troop_plugins_shared::{
    config::wrong,
    secret_cache::{SecretCache, SecretHash},
};
use troop_stdx::clock::now_s;
use x509_parser::certificate::X509Certificate;

/// The size limit for a downloaded CRL, which is enough for about 400,000 entries.
const LIST_MAX_BYTES: usize = 16 << 20;

/// The size limit for an OCSP response, which contains a few certificates at most.
const OCSP_MAX_BYTES: usize = 64 * 1024;

/// How long an unknown status is cached in `STRICT` mode. It is short, because the client is refused until the status
/// is known.
const STRICT_RETRY_S: u64 = 5;

/// The maximum number of OCSP responders, and of CRL URLs, that are tried for one certificate. Each attempt may take up
/// to `http_timeout`.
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
enum ChainPosition {
    Client,
    Intermediate,
    /// The trust anchor at the end of the chain. Its issuer's key is not known, so only configured CRLs can revoke it.
    Trusted,
}

/// The revocation caches that all instances of the plugin share.
pub(super) struct Caches {
    pub statuses: SecretCache<CachedStatus>,
    /// Marks the CRLs that a plugin instance has downloaded within its `cert_cache_ttl`.
    pub downloads: SecretCache<()>,
    pub memory: RevocationStore,
}

#[derive(Clone)]
pub(super) struct CachedStatus {
    finding: Finding,
    /// When the status must be checked again, in seconds since 1970.
    until_s: u64,
}

#[derive(Clone)]
enum Finding {
    Good,
    Revoked,
    /// A server reports the certificate as revoked, but the report cannot be verified, for the given reason. The
    /// certificate is refused in all modes.
    MayBeRevoked(String),
    /// The status could not be determined, for the given reason.
    Unknown(String),
}

/// A downloaded CRL with the result of its signature check. A CRL whose signature cannot be checked is not stored,
/// because it may be forged.
type Download = (Arc<RevocationList>, Signature);

pub(super) struct Revocation {
    mode: Mode,
    configured_lists: Vec<RevocationList>,
    /// A random value in the cache keys. It separates the entries of different configurations, which may have different
    /// CRLs, proxies and TTLs.
    salt: [u8; 16],
    ttl_s: u64,
    ocsp_client: HttpClient,
    list_client: HttpClient,
    caches: Arc<Caches>,
    checks: SharedCalls<SecretHash, CachedStatus>,
    downloads: SharedCalls<SecretHash, Result<Download, String>>,
}

impl Revocation {
    pub fn configure(
        config: Config,
        caches: &Arc<Caches>,
        tasks: &Arc<dyn BackgroundTasks>,
    ) -> Result<Arc<Self>, Misconfigured> {
        let proxy = |host: Option<String>, port| host.zip(port).map(|(host, port)| HttpProxy::at(host, port));
        let proxies = Proxies {
            http: proxy(config.http_proxy_host, config.http_proxy_port),
            https: proxy(config.https_proxy_host, config.https_proxy_port),
        };
        let trust = if config.ssl_verify != Some(false) {
            Trust::System
        } else {
            Trust::NoVerification
        };
        let timeout = Duration::from_millis(config.http_timeout as u64);
        let client = |max_bytes| {
            let client =
                HttpClient::new(trust, timeout, max_bytes).map_err(|reason| wrong("ssl_verify", reason));
            client.map(|client| {
                client
                    .for_provider()
                    .advising(Remedies::SSL_VERIFY)
                    .through(proxies.clone())
            })
        };
        let configured_lists = config.crl.as_deref().map(RevocationList::all_of_pem).transpose();
        Ok(Arc::new(Revocation {
            mode: config.revocation_check_mode,
            configured_lists: configured_lists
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

    /// Checks the client certificate and its CAs for revocation. The error says why the certificate is refused.
    pub async fn check(self: &Arc<Self>, certificate: &[u8], issuers: &[Vec<u8>]) -> Result<(), String> {
        if self.mode == Mode::Skip && self.configured_lists.is_empty() {
            return Ok(());
        }
        // Check from the root downwards, so that no URL is called that comes from a certificate issued by a revoked CA.
        for (at, authority) in issuers.iter().enumerate().rev() {
            let (place, issuer) = match issuers.get(at + 1) {
                Some(issuer) => (ChainPosition::Intermediate, issuer),
                None if self.configured_lists.is_empty() => continue,
                None => (ChainPosition::Trusted, authority),
            };
            let checked = self.check_one(place, authority, issuer).await;
            checked.map_err(|reason| format!("a CA of its chain is refused: {reason}"))?;
        }
        let issuer = issuers.first().ok_or("it has no issuer")?;
        self.check_one(ChainPosition::Client, certificate, issuer).await
    }

    async fn check_one(
        self: &Arc<Self>,
        place: ChainPosition,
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
                let begin = || {
                    Some(Arc::clone(self).find(
                        key,
                        place,
                        certificate.to_vec(),
                        issuer.to_vec(),
                        before.is_none(),
                    ))
                };
                let call = self
                    .checks
                    .join("certificate revocation", key, begin)
                    .ok_or(STOPPING)?;
                // The new check continues in the background. Otherwise all clients of this CA would repeatedly wait for
                // a server that does not respond.
                if was_unknown && place == ChainPosition::Intermediate && self.mode != Mode::Strict {
                    return Ok(());
                }
                call.result().await.ok_or(STOPPING)?
            }
        };
        match known.finding {
            Finding::Revoked => Err(REVOKED.to_owned()),
            Finding::MayBeRevoked(reason) => Err(format!("it is reported as revoked: {reason}")),
            Finding::Unknown(reason) if self.mode == Mode::Strict => {
                Err(format!("its status is unknown: {reason}"))
            }
            Finding::Good | Finding::Unknown(_) => Ok(()),
        }
    }

    async fn find(
        self: Arc<Self>,
        key: SecretHash,
        place: ChainPosition,
        cert: Vec<u8>,
        issuer: Vec<u8>,
        is_new: bool,
    ) -> CachedStatus {
        let (status, expires_s) = match der::certificate(&cert).zip(der::certificate(&issuer)) {
            Some((cert, _)) if !self.is_revocable(place, &cert) => {
                if is_new && place == ChainPosition::Intermediate && self.mode == Mode::Strict {
                    self.warn_of_unchecked(&cert);
                }
                (Ok(Status::UNCHECKED), cert.validity().not_after.timestamp())
            }
            Some((cert, issuer)) => (
                self.status(place, &cert, &issuer).await,
                cert.validity().not_after.timestamp(),
            ),
            None => (Err("it is malformed".into()), 0),
        };
        let mut until_s = now_s() + self.ttl_s;
        let finding = match status {
            Ok(Status::Good { until_s: end_s, .. }) => {
                until_s = until_s.min(end_s.unsigned_abs());
                Finding::Good
            }
            Ok(Status::Revoked { .. }) => Finding::Revoked,
            Err(NoStatus {
                reason,
                may_be_revoked: true,
            }) => Finding::MayBeRevoked(reason),
            Err(NoStatus { reason, .. }) => {
                if self.mode == Mode::Strict {
                    until_s = until_s.min(now_s() + STRICT_RETRY_S);
                }
                Finding::Unknown(reason)
            }
        };
        let cached_until_s = match place {
            ChainPosition::Intermediate => expires_s.unsigned_abs(),
            ChainPosition::Client | ChainPosition::Trusted => until_s,
        };
        let known = CachedStatus { finding, until_s };
        self.caches.statuses.put(key, known.clone(), cached_until_s);
        known
    }

    async fn status(
        self: &Arc<Self>,
        place: ChainPosition,
        cert: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
    ) -> Result<Status, NoStatus> {
        let mut configured = Err("it names no OCSP responder and no list with HTTP");
        let mut coverage = Coverage::default();
        for list in self
            .configured_lists
            .iter()
            .filter(|list| list.has_issuer_of(cert))
        {
            match list.status(cert, None, &mut coverage, now()) {
                Ok(revoked @ Status::Revoked { .. }) => return Ok(revoked),
                status => configured = configured.or(status),
            }
        }
        if place == ChainPosition::Trusted {
            return Ok(Status::UNCHECKED);
        }
        if self.mode == Mode::Skip {
            return Ok(configured?);
        }
        let mut failures = Vec::new();
        let reported = self.ask_servers(cert, issuer, &mut failures).await;
        let reasons = failures
            .iter()
            .map(|(source, failure)| format!("{source}: {}", failure.reason));
        let failure = NoStatus {
            reason: Vec::from_iter(reasons).join("; "),
            may_be_revoked: failures.iter().any(|(_, failure)| failure.may_be_revoked),
        };
        if reported.is_none() && !failures.is_empty() {
            warn_of_failure(cert, &failure.reason);
        }
        let known = reported
            .or_else(|| self.status_from_stored_lists(cert, issuer))
            .or_else(|| self.caches.memory.revocation(cert, issuer));
        match known {
            Some(status) => Ok(status),
            None if failures.is_empty() => Ok(configured?),
            None if failure.may_be_revoked => Err(failure),
            None => configured.map_err(|_| failure),
        }
    }

    /// Queries the certificate's OCSP responders and CRLs, and returns the first valid status. For each source that
    /// gave no status, its kind and the reason are added to `failures`.
    async fn ask_servers(
        self: &Arc<Self>,
        cert: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
        failures: &mut Vec<(&'static str, NoStatus)>,
    ) -> Option<Status> {
        let memory = &self.caches.memory;
        let reconciled = |reported| Ok::<_, NoStatus>(memory.reconcile(cert, issuer, reported, now())?);
        let urls: Vec<_> = list_urls(cert).into_iter().take(SERVERS_MAX).collect();
        // If a stored CRL revokes the certificate, only an update of that CRL can undo the revocation, so it is
        // refreshed first.
        let revokes = |url: &&String| memory.list(url, issuer).is_some_and(|list| list.revokes(cert));
        for url in urls.iter().filter(revokes) {
            match self.list(url, cert, issuer).await {
                Ok(list) if !list.revokes(cert) => {}
                Ok(_) => return None,
                Err(failure) => {
                    failures.push(("CRL", failure));
                    return None;
                }
            }
        }
        for url in responders(cert).into_iter().take(SERVERS_MAX) {
            match self.ask_responder(&url, cert, issuer).await.and_then(reconciled) {
                Ok(status) => return Some(status),
                Err(failure) => failures.push(("OCSP", failure)),
            }
        }
        // Coverage starts from zero, because the configured CRLs may be older than any of the downloaded CRLs.
        let mut coverage = Coverage::default();
        for url in &urls {
            let list = self.list(url, cert, issuer).await;
            let reported = list.and_then(|list| Ok(list.status(cert, Some(url), &mut coverage, now())?));
            match reported.and_then(reconciled) {
                Ok(status) => return Some(status),
                Err(failure) => failures.push(("CRL", failure)),
            }
        }
        None
    }

    /// Determines the status from CRLs that were downloaded earlier. A CRL proves a certificate good only until its
    /// `nextUpdate`, but its revocations remain valid after that.
    fn status_from_stored_lists(
        &self,
        cert: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
    ) -> Option<Status> {
        let (memory, mut coverage) = (&self.caches.memory, Coverage::default());
        let urls = list_urls(cert).into_iter().take(SERVERS_MAX);
        let reported = urls.filter_map(|url| {
            let list = memory.list(&url, issuer)?;
            list.status(cert, Some(&url), &mut coverage, now()).ok()
        });
        let gravest = reported.max_by_key(|status| matches!(status, Status::Revoked { .. }))?;
        memory.reconcile(cert, issuer, gravest, now()).ok()
    }

    /// Whether the certificate's revocation has to be checked. An intermediate CA is checked only if there is a source
    /// for its status, because many private root CAs publish none.
    fn is_revocable(&self, place: ChainPosition, cert: &X509Certificate<'_>) -> bool {
        match place {
            ChainPosition::Client => true,
            ChainPosition::Intermediate => {
                self.configured_lists.iter().any(|list| list.has_issuer_of(cert))
                    || !responders(cert).is_empty()
                    || !distribution_points(cert).is_empty()
            }
            ChainPosition::Trusted => cert.subject().as_raw() != cert.issuer().as_raw(),
        }
    }

    /// Warns that an intermediate CA is accepted without a revocation check. The warning stays in the node's health
    /// status until this plugin instance is reconfigured.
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
        cert: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
    ) -> Result<Status, NoStatus> {
        let query = OcspQuery::about(cert, issuer).ok_or("its serial number is malformed")?;
        let body = query.to_request().ok_or("the request cannot be encoded")?;
        let request = Request::post(url).header(CONTENT_TYPE, "application/ocsp-request");
        let response = fetch(&self.ocsp_client, request, body.into()).await?;
        query.read_response(&response, issuer, now())
    }

    async fn list(
        self: &Arc<Self>,
        url: &str,
        cert: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
    ) -> Result<Arc<RevocationList>, NoStatus> {
        let Caches {
            downloads, memory, ..
        } = &*self.caches;
        let key = downloads.hash_bytes("list", [&self.salt[..], url.as_bytes(), issuer.as_raw()]);
        let recent = downloads.get(key).and_then(|_| memory.list(url, issuer));
        if let Some(list) = recent.filter(|list| list.is_current(now())) {
            return Ok(list);
        }
        let begin = || Some(Arc::clone(self).download(key, url.to_owned(), issuer.as_raw().to_vec()));
        let call = self
            .downloads
            .join("revocation list", key, begin)
            .ok_or(STOPPING)?;
        match call.result().await.ok_or(STOPPING)?? {
            (list, Signature::Unsupported) => Err(NoStatus::unsupported_signature(list.revokes(cert))),
            (list, _) => Ok(list),
        }
    }

    async fn download(
        self: Arc<Self>,
        key: SecretHash,
        url: String,
        issuer: Vec<u8>,
    ) -> Result<Download, String> {
        let bytes = fetch(&self.list_client, Request::get(&url), Bytes::new()).await?;
        let caches = Arc::clone(&self.caches);
        let parsing = spawn_blocking(move || {
            let issuer = der::certificate(&issuer).ok_or("the CA is malformed")?;
            let list = RevocationList::downloaded(&bytes, &issuer);
            list.map(|(list, signature)| match signature {
                Signature::Unsupported => (Arc::new(list), signature),
                _ => (caches.memory.add_list(&url, &issuer, list, now()), signature),
            })
        });
        let (list, signature) = parsing.await.map_err(|error| error.to_string())??;
        if signature != Signature::Unsupported {
            self.caches.downloads.put(key, (), now_s() + self.ttl_s);
        }
        Ok((list, signature))
    }
}

fn warn_of_failure(cert: &X509Certificate<'_>, reason: &str) {
    tracing::warn!(
        plugin = "mtls-auth",
        serial = cert.raw_serial_as_string(),
        reason,
        "revocation of a client certificate cannot be checked"
    );
    troop_telemetry::background::retrying("mtls-auth cannot check revocations", &reason);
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
