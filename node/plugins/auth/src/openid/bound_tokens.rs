//! Checks that a token which is bound to a key or to a certificate comes from the client that holds it.

use super::{
    browser_session::NO_KEY,
    cookie_keys::NoKey,
    dpop::{FUTURE_MAX_S, ProvenRequest, verify},
    engine::{Engine, failed},
    presented::{DPOP, after_word},
    refusal::{DPOP_NONCE, Refusal},
    request_facts::public_url,
    subject::Subject,
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use troop_plugin_api::Exchange;
use troop_plugins_shared::base64_engines::BASE64;
use troop_stdx::clock::now_s;

/// The purpose string under which DPoP nonces are encrypted.
const NONCE: &str = "dpop";

impl Engine {
    pub async fn check_possession(
        &self,
        exchange: &mut Exchange<'_>,
        subject: &Subject,
        is_https: bool,
    ) -> Result<(), Refusal> {
        let options = &self.options.possession;
        if !options.is_needed() {
            return Ok(());
        }
        let binding = subject.claims.access.get("cnf");
        let bound_to = |name: &str| binding?.get(name)?.as_str();
        let invalid = |reason: &str| Refusal::invalid(reason);
        if let Some(expected) = options.certificate.of(bound_to("x5t#S256")).map_err(invalid)? {
            let hash = certificate(exchange).map(|der| digest(&SHA256, &der));
            let hash = hash.map(|hash| URL_SAFE_NO_PAD.encode(hash));
            if hash.as_deref() != Some(expected) {
                return Err(invalid("the token is bound to another client certificate"));
            }
        }
        if let Some(expected) = options.key.of(bound_to("jkt")).map_err(invalid)? {
            self.check_proof(exchange, &subject.tokens.access, expected, is_https)
                .await?;
        }
        Ok(())
    }

    async fn check_proof(
        &self,
        exchange: &mut Exchange<'_>,
        token: &str,
        key: &str,
        is_https: bool,
    ) -> Result<(), Refusal> {
        let unproven = |reason: &'static str| Refusal::Unproven {
            code: "invalid_dpop_proof",
            reason,
            nonce: None,
        };
        // A bound token must be sent with the `DPoP` scheme. If it is sent as a plain bearer token, it may have been
        // stolen.
        let authorization = exchange.request.header("authorization").unwrap_or_default();
        if after_word(&String::from_utf8_lossy(&authorization), DPOP).as_deref() != Some(token) {
            return Err(unproven("a bound token needs the word DPoP before it"));
        }
        let mut proofs = Vec::new();
        exchange.request.each_header(DPOP, &mut |proof| {
            proofs.push(String::from_utf8_lossy(proof).into_owned());
        });
        let [proof] = &proofs[..] else {
            return Err(unproven("there must be one proof"));
        };
        let path = exchange.request.arrived().target();
        let url = public_url(exchange, is_https, path.split('?').next().unwrap_or_default());
        let request = ProvenRequest {
            method: exchange.request.arrived().method(),
            url: &url,
            token,
        };
        let (max_s, now_s) = (self.options.possession.proof_max_s, now_s());
        let proof = verify(proof, &request, max_s, now_s).map_err(unproven)?;
        if proof.thumbprint != key {
            return Err(unproven("the proof is of another key"));
        }
        if self.options.possession.needs_nonce {
            self.check_nonce(exchange, proof.nonce.as_deref(), now_s).await?;
        }
        if !self.used_proofs.add(&proof, max_s + FUTURE_MAX_S, now_s) {
            return Err(unproven("the proof was used before"));
        }
        Ok(())
    }

    /// Checks the nonce of a DPoP proof. A nonce is an encrypted timestamp, so every node can verify the nonces that
    /// other nodes issued.
    async fn check_nonce(
        &self,
        exchange: &mut Exchange<'_>,
        nonce: Option<&str>,
        now_s: u64,
    ) -> Result<(), Refusal> {
        self.cookie_keys.ready().await.map_err(|NoKey| failed(NO_KEY))?;
        let purpose = self.purpose(NONCE);
        let made = nonce.and_then(|nonce| self.cookie_keys.open(&purpose, nonce));
        let made_s = made.and_then(|made| Some(u64::from_be_bytes(made.try_into().ok()?)));
        let (age_s, max_s) = (
            made_s.map(|made_s| now_s.saturating_sub(made_s)),
            self.options.possession.proof_max_s,
        );
        if age_s.is_some_and(|age_s| age_s < max_s / 2) {
            return Ok(());
        }
        let next = self.cookie_keys.seal(&purpose, &now_s.to_be_bytes());
        let next = next.map_err(|NoKey| failed(NO_KEY))?;
        if age_s.is_some_and(|age_s| age_s <= max_s) {
            // The nonce is past half its lifetime but still valid, so the client is given its successor in advance.
            if let Ok(next) = troop_stdx::header_value(next) {
                exchange.response_headers.set(DPOP_NONCE, next);
            }
            return Ok(());
        }
        Err(Refusal::Unproven {
            code: "use_dpop_nonce",
            reason: "the proof needs a value of this gateway",
            nonce: Some(next),
        })
    }
}

/// Returns the client certificate in DER: from the `Client-Cert` header of a trusted proxy (RFC 9440), or else from the
/// TLS connection. The header comes first, because the connection may carry the proxy's certificate.
fn certificate(exchange: &Exchange<'_>) -> Option<Vec<u8>> {
    let header = exchange.request.header("client-cert");
    let Some(header) = header.filter(|_| exchange.info.peer.is_trusted) else {
        let first = exchange.info.tls.and_then(|tls| tls.certificates.first());
        return first.cloned();
    };
    let text = std::str::from_utf8(&header).ok()?.trim();
    BASE64.decode(text.strip_prefix(':')?.strip_suffix(':')?).ok()
}
