//! Verifies the client's certificate, checks its revocation, and finds its consumer. Kong: a refused client is not told
//! why; the log has the reason.

use super::{
    chain::{self, Chain, Invalid, Rules},
    consumers::{CLIENT_DN, CLIENT_SAN, Consumers},
    der,
    revocation::{self, Revocation},
    subject::{Subject, pem},
};
use crate::{
    authentication::{AuthError, consumer_headers_and, finish, is_satisfied},
    users::holder,
};
use http::{HeaderName, HeaderValue, header::LOCATION};
use regex::Regex;
use serde::Deserialize;
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, CertificateRequest, Exchange, Handler, Misconfigured, Phases, Plugin, PluginError, Reason,
    Refused, Reply, Setup, Subject as User, keys,
};
use troop_plugins_shared::{config::wrong, secret_cache::SecretCache};
use troop_schema::{Record, pki::Certificate};
use troop_stdx::clock::now_s;
use troop_web::query;
use uuid::Uuid;

const VERIFY: HeaderName = HeaderName::from_static("ssl-client-verify");
const SUBJECT: HeaderName = HeaderName::from_static("ssl-client-subject-dn");
const ISSUER: HeaderName = HeaderName::from_static("ssl-client-issuer-dn");
const CERTIFICATE: HeaderName = HeaderName::from_static("ssl-client-cert");

/// webpki, which verifies the chains, does not follow chains with more intermediate CAs than this.
const INTERMEDIATES_MAX: usize = 6;

#[derive(Deserialize)]
struct Config {
    ca_certificates: Vec<Uuid>,
    allow_partial_chain: bool,
    send_ca_dn: bool,
    cache_ttl: f64,
    anonymous: Option<String>,
    verify_client: VerifyClient,
    verify_depth: Option<usize>,
    subject_regex: Option<String>,
    error_page: Option<String>,
    ssl_client_headers: bool,
    pass_certificate: bool,
}

/// Whether a client certificate is required, as in nginx's `ssl_verify_client`.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum VerifyClient {
    On,
    Optional,
    OptionalNoCa,
}

/// The caches that all instances of the plugin share.
pub(super) struct Caches {
    /// Verified chains. The key covers the client's certificates, the CAs and the verification rules, so a change to
    /// any of them bypasses old entries.
    pub chains: SecretCache<Arc<Verified>>,
    pub revocation: Arc<revocation::Caches>,
}

pub(super) struct Verified {
    chain: Chain,
    subject: Subject,
    user: Arc<User>,
}

pub(super) struct CertificateCheck {
    request: CertificateRequest,
    rules: Rules,
    cache_ttl_s: u64,
    subject_pattern: Option<Regex>,
    error_page: Option<HeaderValue>,
    consumers: Consumers,
    revocation: Arc<Revocation>,
    caches: Arc<Caches>,
    identity_headers: Vec<HeaderName>,
    config: Config,
}

impl CertificateCheck {
    pub fn configure(
        plugin: &dyn Plugin,
        setup: &Setup<'_>,
        caches: &Arc<Caches>,
    ) -> Result<Self, Misconfigured> {
        let config: Config = setup.read(plugin)?;
        let pattern = config.subject_regex.as_deref().map(Regex::new).transpose();
        let error_page = config
            .error_page
            .as_deref()
            .map(troop_stdx::header_value)
            .transpose();
        Ok(CertificateCheck {
            request: CertificateRequest::new(config.ca_certificates.clone(), config.send_ca_dn),
            rules: Rules {
                allows_partial: config.allow_partial_chain,
                intermediates_max: config.verify_depth.unwrap_or(INTERMEDIATES_MAX),
            },
            cache_ttl_s: config.cache_ttl.ceil() as u64,
            subject_pattern: pattern.map_err(|_| wrong("subject_regex", "not a valid regex"))?,
            error_page: error_page.map_err(|_| wrong("error_page", "not a header value"))?,
            consumers: setup.read::<Consumers>(plugin)?.configure()?,
            revocation: Revocation::configure(
                setup.read(plugin)?,
                &caches.revocation,
                setup.background_tasks,
            )?,
            caches: Arc::clone(caches),
            identity_headers: consumer_headers_and([
                CLIENT_DN,
                CLIENT_SAN,
                VERIFY,
                SUBJECT,
                ISSUER,
                CERTIFICATE,
            ]),
            config,
        })
    }

    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        let sent = exchange.info.tls.map(|tls| tls.certificates).unwrap_or_default();
        let Some(client_cert) = sent.first() else {
            self.set_ssl_headers(exchange, "NONE", None);
            if self.config.verify_client != VerifyClient::On && self.config.anonymous.is_none() {
                return self.check_subject("");
            }
            if self.config.anonymous.is_none() {
                exchange.shared.set(keys::LACKS_CERTIFICATE, ());
            }
            return Err(self.refusal("No required TLS certificate was sent", Reason::MissingCredential));
        };
        let verified = match self.verify(exchange, sent).await? {
            Ok(verified) => verified,
            Err(invalid) => return self.not_verified(exchange, client_cert, &invalid),
        };
        let Verified { chain, subject, user } = &*verified;
        if let Err(reason) = self.revocation.check(client_cert, &chain.issuers).await {
            return self.not_verified(exchange, client_cert, &Invalid::new(&reason));
        }
        self.check_subject(&subject.name)?;
        self.set_ssl_headers(exchange, "SUCCESS", Some((client_cert, subject)));
        if self
            .consumers
            .admit(exchange, subject, &chain.authorities)
            .await?
        {
            exchange.vouch_for(Arc::clone(user));
            return Ok(());
        }
        log_refusal(
            exchange,
            &subject.name,
            "none of its names is that of a credential or a consumer",
        );
        Err(self.refusal("Unauthorized", Reason::UnknownConsumer))
    }

    async fn verify(
        &self,
        exchange: &Exchange<'_>,
        sent: &[Vec<u8>],
    ) -> Result<Result<Arc<Verified>, Invalid>, PluginError> {
        let mut records = Vec::new();
        for id in &self.request.authorities {
            let found = exchange.lookup().cached_record("ca_certificates", *id).await;
            let found = found.map_err(|error| PluginError::caused_by("the CAs cannot be read", error))?;
            // A CA that does not exist is skipped here. The node's status reports it.
            records.extend(found.map(|record| (*id, record)));
        }
        let Rules {
            allows_partial,
            intermediates_max,
        } = self.rules;
        let rules = format!(
            "{allows_partial} {intermediates_max} {} {}",
            self.cache_ttl_s,
            sent.len()
        );
        let authorities = records
            .iter()
            .flat_map(|(id, record)| [&id.as_bytes()[..], text(record, "cert").as_bytes()]);
        let key = self
            .caches
            .chains
            .hash_bytes(&rules, sent.iter().map(Vec::as_slice).chain(authorities));
        if let Some(cached) = self.caches.chains.get(key) {
            return Ok(Ok(Arc::clone(&cached.value)));
        }
        let decoded = |(id, record): &(Uuid, Arc<Record>)| {
            Some((*id, Certificate::all_der(text(record, "cert")).ok()?.pop()?))
        };
        let authorities: Vec<_> = records.iter().filter_map(decoded).collect();
        let chain = chain::verify(sent, &authorities, self.rules, now_s().cast_signed());
        Ok(chain.and_then(|chain| {
            let ends_s = chain.ends_s.unsigned_abs().min(now_s() + self.cache_ttl_s);
            let subject = subject_of(&sent[0]).ok_or_else(|| Invalid::new("it is malformed"))?;
            let name = subject.names(&[]).next().unwrap_or(&subject.name);
            let user = Arc::new(holder("mtls-auth", name, &sent[0]));
            let verified = Arc::new(Verified { chain, subject, user });
            self.caches.chains.put(key, Arc::clone(&verified), ends_s);
            Ok(verified)
        }))
    }

    fn not_verified(
        &self,
        exchange: &mut Exchange<'_>,
        client_cert: &[u8],
        invalid: &Invalid,
    ) -> Result<(), AuthError> {
        let subject = subject_of(client_cert);
        // The certificate is forwarded only for `optional_no_ca`, so that a service cannot mistake an anonymous
        // consumer's certificate for a verified certificate.
        let is_let_in = self.config.verify_client == VerifyClient::OptionalNoCa && invalid.has_unknown_ca;
        let shown = subject
            .as_ref()
            .filter(|_| is_let_in)
            .map(|subject| (client_cert, subject));
        self.set_ssl_headers(exchange, "FAILED:unable to verify the certificate", shown);
        if is_let_in {
            exchange.vouch_for(holder("mtls-auth", "", client_cert));
        }
        if is_let_in && self.config.anonymous.is_none() {
            // The subject of an unverified certificate can be forged, so `subject_regex` is matched against an empty
            // name.
            return self.check_subject("");
        }
        log_refusal(
            exchange,
            subject.as_ref().map_or("", |subject| &subject.name),
            &invalid.reason,
        );
        let reason = Refused::because(Reason::UntrustedCertificate, invalid.reason.clone());
        Err(self.refusal("TLS certificate failed verification", reason))
    }

    fn check_subject(&self, name: &str) -> Result<(), AuthError> {
        match &self.subject_pattern {
            Some(pattern) if !pattern.is_match(name) => {
                let reason = Refused::because(
                    Reason::UntrustedCertificate,
                    "its subject does not match subject_regex",
                );
                Err(AuthError::refusal(
                    Reply::error(403, "client certificate unauthorized"),
                    reason,
                ))
            }
            _ => Ok(()),
        }
    }

    fn refusal(&self, message: &'static str, reason: impl Into<Refused>) -> AuthError {
        let reply = match &self.error_page {
            Some(url) => Reply::empty(302).with_header(LOCATION, url.clone()),
            None => Reply::error(401, message),
        };
        AuthError::refusal(reply, reason)
    }

    fn set_ssl_headers(
        &self,
        exchange: &mut Exchange<'_>,
        result: &str,
        certificate: Option<(&[u8], &Subject)>,
    ) {
        let mut set = |name: HeaderName, text: &str| {
            if let Ok(value) = troop_stdx::header_value(text) {
                exchange.request.set_header(name, value);
            }
        };
        // The verification result is also sent with `pass_certificate` alone, because the forwarded certificate may be
        // from an unknown CA.
        if self.config.ssl_client_headers || self.config.pass_certificate {
            set(VERIFY, result);
        }
        let Some((der, subject)) = certificate else { return };
        if self.config.ssl_client_headers {
            set(SUBJECT, &subject.name);
            set(ISSUER, &subject.issuer_name);
        }
        if self.config.pass_certificate {
            set(CERTIFICATE, &query::encoded(&pem(der)));
        }
    }
}

fn text<'r>(record: &'r Record, field: &str) -> &'r str {
    record
        .get(field)
        .and_then(|value| value.as_str())
        .unwrap_or_default()
}

fn subject_of(der: &[u8]) -> Option<Subject> {
    der::certificate(der).map(|certificate| Subject::of(&certificate))
}

/// Logs a refused certificate at debug level, because any client can cause a refusal. The subject is safe to log, since
/// a distinguished name has no control characters.
fn log_refusal(exchange: &Exchange<'_>, subject: &str, reason: &str) {
    let (request, subject) = (exchange.info.request_id, subject.get(..256).unwrap_or(subject));
    tracing::debug!(
        plugin = "mtls-auth",
        request,
        subject,
        reason,
        "client certificate refused"
    );
}

impl Handler for CertificateCheck {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn identity_headers(&self) -> &[HeaderName] {
        &self.identity_headers
    }

    fn certificate_request(&self) -> Option<&CertificateRequest> {
        Some(&self.request)
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if is_satisfied(exchange, self.config.anonymous.as_deref()) {
            return AccessResult::CONTINUE;
        }
        AccessResult::later(async move {
            let outcome = self.authenticate(exchange).await;
            finish(exchange, outcome, self.config.anonymous.as_deref()).await
        })
    }
}
