//! The webhook's TLS certificate. Each process generates a self-signed certificate, and keeps it in the `caBundle` of
//! the ValidatingWebhookConfiguration next to those of the other members. No key is stored or shared, so no renewal is
//! needed.

use crate::{
    api::{Api, ApiError},
    model::{Key, Kind, ObjectRef},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use rustls::{ServerConfig, crypto::aws_lc_rs::default_provider};
use rustls_pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use std::{
    error::Error,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;
use troop_stdx::Backoff;

const CONFIGURATION: &Kind = &Kind::new(
    "admissionregistration.k8s.io",
    &["v1"],
    "ValidatingWebhookConfiguration",
    "validatingwebhookconfigurations",
)
.cluster_scoped();
/// How often the `caBundle` is checked, because a tool that replaces the webhook configuration drops the bundle.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The first retry delay. Retries are common, because the updates of members that start together conflict.
const RETRY_FIRST: Duration = Duration::from_millis(200);
/// How long failures go unreported, because an installation creates the webhook configuration after the pods.
const FAILURE_GRACE: Duration = Duration::from_secs(30);
/// The maximum number of certificates in the bundle, which is more than a cluster has members. The oldest are dropped
/// first, and a process that is still running adds its certificate again.
const CERTIFICATES_MAX: usize = 32;
const PEM_END: &str = "-----END CERTIFICATE-----\n";

#[derive(Default)]
pub struct Certificate(Mutex<State>);

#[derive(Default)]
struct State {
    hosts: Vec<String>,
    pem: String,
    acceptor: Option<TlsAcceptor>,
    failure: Option<String>,
}

impl Certificate {
    /// Returns the error that keeps this member's certificate from being published, so that the API server may not
    /// trust it.
    pub fn failure(&self) -> Option<String> {
        self.state().failure.clone()
    }

    /// Keeps this process's certificate in the webhook configuration `name`, until the future is dropped.
    pub async fn keep_published(self: Arc<Self>, api: Api, name: String) {
        let object = ObjectRef {
            kind: CONFIGURATION,
            key: Key::new("", &name),
        };
        let (mut backoff, mut confirmed) = (Backoff::new(RETRY_FIRST, CHECK_INTERVAL), Instant::now());
        loop {
            let error = self.publish(&api, &object).await.err();
            let pause = if let Some(error) = &error {
                error.retry_after() + backoff.next_delay(rand::random())
            } else {
                backoff.reset();
                confirmed = Instant::now();
                CHECK_INTERVAL
            };
            // An unreachable API server is not reported here, because the health verdict already reports it.
            let lasting = error.filter(|error| {
                confirmed.elapsed() >= FAILURE_GRACE && !matches!(error, ApiError::Unreachable(_))
            });
            self.state().failure =
                lasting.map(|error| format!("cannot add its certificate to {object}: {error}"));
            sleep(pause).await;
        }
    }

    pub(super) fn acceptor(&self) -> Option<TlsAcceptor> {
        self.state().acceptor.clone()
    }

    async fn publish(&self, api: &Api, object: &ObjectRef) -> Result<(), ApiError> {
        let configuration = api.get(object).await?;
        let patch = self
            .patch(&configuration)
            .map_err(|error| ApiError::Credentials(error.to_string()))?;
        if let Some(patch) = patch {
            api.patch(object, &patch).await?;
        }
        Ok(())
    }

    /// Returns the patch that adds this process's certificate to the configuration, or `None` if all webhooks already
    /// have it.
    pub(super) fn patch(&self, configuration: &Value) -> Result<Option<Value>, Box<dyn Error + Send + Sync>> {
        let webhooks = configuration["webhooks"].as_array().ok_or("it has no webhooks")?;
        let hosts: Option<Vec<String>> = webhooks.iter().map(host).collect();
        let hosts = hosts.ok_or("a webhook has no valid address")?;
        let mut state = self.state();
        if state.hosts != hosts {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
            let certificate = rcgen::CertificateParams::new(hosts.clone())?.self_signed(&key)?;
            let key = PrivatePkcs8KeyDer::from(key.serialize_der());
            let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_single_cert(vec![certificate.der().clone()], key.into())?;
            state.acceptor = Some(TlsAcceptor::from(Arc::new(config)));
            state.pem = certificate.pem();
            state.hosts = hosts;
        }
        let changed: Vec<Value> = webhooks
            .iter()
            .filter_map(|webhook| ca_bundle_patch(webhook, &state.pem))
            .collect();
        // The resource version prevents overwriting a certificate that another member has added in the meantime.
        let metadata = json!({ "resourceVersion": configuration["metadata"]["resourceVersion"] });
        Ok((!changed.is_empty()).then(|| json!({ "metadata": metadata, "webhooks": changed })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the host name that the API server expects in the webhook's certificate.
fn host(webhook: &Value) -> Option<String> {
    let client = &webhook["clientConfig"];
    if let Some(url) = client["url"].as_str() {
        let url: http::Uri = url.parse().ok()?;
        return Some(url.host()?.trim_matches(['[', ']']).to_owned());
    }
    let [name, namespace] = ["name", "namespace"].map(|field| client["service"][field].as_str());
    Some(format!("{}.{}.svc", name?, namespace?))
}

/// Returns the patch that adds `pem` to the webhook's `caBundle`, or `None` if the bundle already contains it.
fn ca_bundle_patch(webhook: &Value, pem: &str) -> Option<Value> {
    let encoded = webhook["clientConfig"]["caBundle"].as_str().unwrap_or_default();
    let bytes = STANDARD.decode(encoded).unwrap_or_default();
    let bundle = String::from_utf8_lossy(&bytes);
    if bundle.contains(pem) {
        return None;
    }
    let all = std::iter::once(pem).chain(bundle.split_inclusive(PEM_END));
    let bundle = STANDARD.encode(all.take(CERTIFICATES_MAX).collect::<String>());
    Some(json!({ "name": webhook["name"], "clientConfig": { "caBundle": bundle } }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_add_their_certificates_beside_each_other_and_the_oldest_goes() {
        const BUNDLE: &str = "/webhooks/0/clientConfig/caBundle";
        let client = json!({ "service": { "namespace": "n", "name": "s" }, "caBundle": null });
        let mut configuration = json!({ "webhooks": [{ "name": "w", "clientConfig": client }] });
        let members: Vec<_> = (0..=CERTIFICATES_MAX).map(|_| Certificate::default()).collect();
        for member in &members {
            let patch = member.patch(&configuration).unwrap().unwrap();
            *configuration.pointer_mut(BUNDLE).unwrap() = patch.pointer(BUNDLE).unwrap().clone();
            assert_eq!(member.state().hosts, ["s.n.svc"]);
        }
        for (at, member) in members.iter().enumerate() {
            assert_eq!(member.patch(&configuration).unwrap().is_some(), at == 0);
        }
    }
}
