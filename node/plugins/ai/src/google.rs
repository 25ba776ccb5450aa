//! Google Cloud access tokens, for the service account in a key file or for the machine's default service account.

use bytes::Bytes;
use http::Request;
use rustls_pki_types::{PrivatePkcs8KeyDer, pem::PemObject};
use serde_json::{Value, json};
use std::{
    env,
    sync::{Arc, LazyLock},
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use thiserror::Error;
use troop_client::{HttpClient, Trust};
use troop_dependency::{Expiring, OutsideCopy, RETRY_INTERVAL, Source};
use troop_jose::SigningKey;
use troop_plugin_api::BackgroundTasks;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const TOKEN_PATH: &str = "/computeMetadata/v1/instance/service-accounts/default/token";

/// The longest lifetime that Google allows for the JWT in a token request.
const LIFETIME: Duration = Duration::from_secs(3_600);

static METADATA_CLIENT: LazyLock<HttpClient> = LazyLock::new(client);
static TOKEN_CLIENT: LazyLock<HttpClient> = LazyLock::new(|| client().for_provider());

fn client() -> HttpClient {
    HttpClient::new(Trust::System, Duration::from_secs(10), 64 * 1024)
        .expect("invariant: only authorities of our own can be malformed")
}

/// The reason why no access token could be obtained. It never contains a secret.
#[derive(Debug, Error)]
#[error("cannot get an access token of Google Cloud: {0}")]
pub(crate) struct GoogleError(String);

pub(crate) struct GoogleAccount(OutsideCopy<TokenSource>);

/// The key of a service account, or `None` for the account of the machine.
struct TokenSource(Option<Key>);

struct Key {
    email: String,
    token_url: String,
    pair: SigningKey,
}

impl GoogleAccount {
    /// `key_file` is the content of a service account key file. Without it, the machine's account is used.
    ///
    /// # Errors
    /// Returns what is wrong with the key file.
    pub fn new(
        key_file: Option<&str>,
        background_tasks: &Arc<dyn BackgroundTasks>,
    ) -> Result<Self, &'static str> {
        let key = key_file.map(Key::read).transpose()?;
        let account = key.as_ref().map_or("this machine", |key| &key.email);
        let failure = format!("a plugin cannot call Vertex AI as {account}");
        Ok(GoogleAccount(OutsideCopy::new(
            TokenSource(key),
            failure,
            background_tasks,
        )))
    }

    pub async fn token(&self) -> Result<String, Arc<GoogleError>> {
        let found = self.0.get(Expiring::freshness, RETRY_INTERVAL).await;
        let found = found.ok_or_else(|| GoogleError("the node stops".to_owned()))??;
        Ok(found.value.clone())
    }

    /// Takes note of the status with which Google has answered a request that had the token.
    pub fn note_status(&self, status: u16) {
        if status == 401 {
            self.0.note_refusal();
        }
    }
}

impl Source for TokenSource {
    type Value = Expiring<String>;
    type Error = GoogleError;

    async fn fetch(&self) -> Result<Self::Value, GoogleError> {
        let (client, request) = match &self.0 {
            Some(key) => (&TOKEN_CLIENT, key.token_request(troop_stdx::clock::now())),
            None => (&METADATA_CLIENT, machine_request()),
        };
        let request = request.ok_or_else(|| GoogleError("invalid request".to_owned()))?;
        fetch_token(client, request).await
    }
}

impl Key {
    fn read(file: &str) -> Result<Self, &'static str> {
        let file: Value = serde_json::from_str(file).map_err(|_| "not a key file of Google Cloud")?;
        let text = |name: &str| file[name].as_str().map(str::to_owned);
        let pem = text("private_key").ok_or("the key file has no private key")?;
        let der = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes());
        let der = der.map_err(|_| "the private key is not valid PEM")?;
        let pair = SigningKey::of_pkcs8(der.secret_pkcs8_der(), "RS256");
        Ok(Key {
            email: text("client_email").ok_or("the key file has no account")?,
            token_url: text("token_uri").unwrap_or_else(|| "https://oauth2.googleapis.com/token".to_owned()),
            pair: pair.map_err(|_| "the private key is not an RSA key")?,
        })
    }

    /// Builds the request that exchanges a signed JWT assertion for an access token (RFC 7523).
    fn token_request(&self, now: SystemTime) -> Option<Request<Bytes>> {
        let now_s = now.duration_since(UNIX_EPOCH).ok()?.as_secs();
        let claims = json!({
            "iss": self.email, "scope": SCOPE, "aud": self.token_url, "iat": now_s, "exp": now_s + LIFETIME.as_secs(),
        });
        let assertion = self.pair.token(&claims).ok()?;
        let grant = "urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer";
        let body = format!("grant_type={grant}&assertion={assertion}");
        let request =
            Request::post(&self.token_url).header("content-type", "application/x-www-form-urlencoded");
        request.body(body.into()).ok()
    }
}

/// Builds the token request to the metadata server. Google's client libraries also read its host from
/// `GCE_METADATA_HOST`.
fn machine_request() -> Option<Request<Bytes>> {
    let host = env::var("GCE_METADATA_HOST").unwrap_or_else(|_| "metadata.google.internal".to_owned());
    let request = Request::get(format!("http://{host}{TOKEN_PATH}")).header("metadata-flavor", "Google");
    request.body(Bytes::new()).ok()
}

async fn fetch_token(client: &HttpClient, request: Request<Bytes>) -> Result<Expiring<String>, GoogleError> {
    let response = client.send(request).await;
    let response = response.map_err(|error| GoogleError(error.to_string()))?;
    let status = response.status().as_u16();
    let document: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let token = document["access_token"].as_str().filter(|_| status == 200);
    let token = token.ok_or_else(|| GoogleError(format!("status {status}, no token")))?;
    let lifetime = Duration::from_secs(document["expires_in"].as_u64().unwrap_or_default());
    Ok(Expiring::new(
        token.to_owned(),
        Some(troop_stdx::clock::now() + lifetime),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::{encoding::AsDer, rsa::KeySize, signature::RsaKeyPair};
    use base64::Engine as _;
    use troop_plugins_shared::base64_engines::{BASE64, BASE64_URL};
    use troop_plugins_testing::TestTasks;
    use troop_test_kit::http_server::{HttpServer, response};

    #[tokio::test]
    async fn a_signed_statement_is_exchanged_for_a_token() {
        let mut server = HttpServer::start(|_| response(200, r#"{"access_token":"t","expires_in":3600}"#));
        let pair = RsaKeyPair::generate(KeySize::Rsa2048).expect("a key");
        let der = AsDer::<aws_lc_rs::encoding::Pkcs8V1Der<'_>>::as_der(&pair).expect("DER");
        let der = BASE64.encode(der.as_ref());
        let file = json!({
            "client_email": "a@b.test", "token_uri": format!("http://{}/token", server.address()),
            "private_key": format!("-----BEGIN PRIVATE KEY-----\n{der}\n-----END PRIVATE KEY-----\n"),
        });
        let tasks: Arc<dyn BackgroundTasks> = Arc::new(TestTasks::default());
        let account = GoogleAccount::new(Some(&file.to_string()), &tasks).expect("an account");
        assert_eq!(account.token().await.expect("a token"), "t");
        let body = String::from_utf8(server.next().await.body.to_vec()).expect("text");
        let (_, statement) = body.split_once("&assertion=").expect("a statement");
        let claims = statement.split('.').nth(1).expect("claims");
        let claims: Value =
            serde_json::from_slice(&BASE64_URL.decode(claims).expect("base64")).expect("JSON");
        assert_eq!(
            (&claims["iss"], &claims["scope"]),
            (&json!("a@b.test"), &json!(SCOPE))
        );
    }

    #[test]
    fn a_broken_key_file_is_an_error_without_the_key() {
        for (file, reason) in [
            ("x", "not a key file of Google Cloud"),
            ("{}", "the key file has no private key"),
            (r#"{"private_key":"x"}"#, "the private key is not valid PEM"),
        ] {
            assert_eq!(Key::read(file).err(), Some(reason));
        }
    }
}
