//! How a client proves to its provider who it is: by its secret, by something that it signs, or by its certificate.

use super::own_keys::OwnKeys;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::json;
use std::sync::Arc;
use troop_client::HttpClient;
use troop_jose::{SECRET_ALGORITHMS, SigningKey};
use troop_plugins_shared::base64_engines::BASE64;
use troop_stdx::clock::now_s;
use troop_web::query::encoded;

/// Life of a signed assertion: the time of one call.
const ASSERTION_S: u64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientAuthentication {
    /// The secret in the header `Authorization`.
    Basic,
    /// The secret in the form.
    Post,
    /// A token that is signed with the secret.
    SecretJwt,
    /// A token that is signed with a private key.
    PrivateKeyJwt,
    /// The certificate of the TLS connection. The provider knows its authority.
    Certificate,
    /// The certificate of the TLS connection. The provider knows it itself.
    OwnCertificate,
    None,
}

impl ClientAuthentication {
    pub const NAMES: [&str; 7] = [
        "client_secret_basic",
        "client_secret_post",
        "client_secret_jwt",
        "private_key_jwt",
        "tls_client_auth",
        "self_signed_tls_client_auth",
        "none",
    ];

    /// Those that need a secret at most.
    pub const SECRET_NAMES: [&str; 4] = [
        "client_secret_basic",
        "client_secret_post",
        "client_secret_jwt",
        "none",
    ];

    pub fn read(name: &str) -> Option<Self> {
        let all = [
            Self::Basic,
            Self::Post,
            Self::SecretJwt,
            Self::PrivateKeyJwt,
            Self::Certificate,
            Self::OwnCertificate,
            Self::None,
        ];
        let at = Self::NAMES.iter().position(|own| *own == name)?;
        Some(all[at])
    }

    pub fn needs_secret(self) -> bool {
        matches!(self, Self::Basic | Self::Post | Self::SecretJwt)
    }

    pub fn signs(self) -> bool {
        matches!(self, Self::SecretJwt | Self::PrivateKeyJwt)
    }

    pub fn needs_certificate(self) -> bool {
        matches!(self, Self::Certificate | Self::OwnCertificate)
    }
}

/// The private key of a client.
#[derive(Clone)]
pub(crate) enum ClientKey {
    /// That of the configuration.
    Configured(Arc<SigningKey>),
    /// Those that the cluster makes.
    Own(Arc<OwnKeys>),
}

/// A client that is registered at the provider. It has no `Debug`, because of the secrets.
#[derive(Clone)]
pub(crate) struct Client {
    pub id: String,
    pub secret: Option<String>,
    /// `None`: what the provider supports.
    pub authentication: Option<ClientAuthentication>,
    /// The same for introspection; `None`: as `authentication`.
    pub introspection: Option<ClientAuthentication>,
    /// The algorithm of what it signs; `None` for the usual one.
    pub algorithm: Option<String>,
    pub key: Option<ClientKey>,
    /// For the calls in which it shows its certificate, if they differ from others.
    pub certificate_http: Option<Arc<HttpClient>>,
    /// Where the provider sends the browser after a login; `None` for the URL of the request.
    pub redirect_uri: Option<String>,
}

/// What a call has in addition because of the client's authentication.
#[derive(Default)]
pub(crate) struct Proof {
    /// The header `Authorization`.
    pub header: Option<String>,
    /// Members of the form.
    pub form: Vec<(&'static str, String)>,
}

impl Client {
    /// A client with an id and a secret.
    pub fn new(id: String, secret: Option<String>) -> Self {
        Client {
            id,
            secret,
            authentication: None,
            introspection: None,
            algorithm: None,
            key: None,
            certificate_http: None,
            redirect_uri: None,
        }
    }

    /// `supported` are the names of the ways that the provider knows.
    pub fn authentication(&self, supported: &[String]) -> ClientAuthentication {
        let usual = ClientAuthentication::Basic;
        match self.authentication {
            Some(own) if !own.needs_secret() || self.secret.is_some() => own,
            None if self.secret.is_some() => {
                let known = supported
                    .iter()
                    .filter_map(|name| ClientAuthentication::read(name));
                let known: Vec<_> = known.filter(|way| way.needs_secret()).collect();
                if known.is_empty() || known.contains(&usual) {
                    usual
                } else {
                    known[0]
                }
            }
            _ => ClientAuthentication::None,
        }
    }

    /// The proof for a call. `audience` names the provider in what the client signs.
    pub async fn prove(&self, way: ClientAuthentication, audience: &str) -> Result<Proof, String> {
        let secret = self.secret.as_deref().unwrap_or_default();
        let mut proof = Proof::default();
        match way {
            ClientAuthentication::Basic => {
                let pair = format!("{}:{}", encoded(&self.id), encoded(secret));
                proof.header = Some(format!("Basic {}", BASE64.encode(pair)));
                return Ok(proof);
            }
            ClientAuthentication::Post => proof.form.push(("client_secret", secret.to_owned())),
            ClientAuthentication::SecretJwt => {
                let algorithm = self.algorithm.as_deref().unwrap_or(SECRET_ALGORITHMS[0]);
                self.add_assertion(
                    &mut proof,
                    &SigningKey::of_secret(secret.as_bytes(), algorithm)?,
                    audience,
                )?;
            }
            ClientAuthentication::PrivateKeyJwt => match &self.key {
                Some(ClientKey::Configured(key)) => self.add_assertion(&mut proof, key, audience)?,
                Some(ClientKey::Own(keys)) => {
                    let algorithm = self.algorithm.as_deref().unwrap_or("RS256");
                    let key = keys.signing_key(algorithm).await?;
                    self.add_assertion(&mut proof, &key, audience)?;
                }
                None => return Err("the client has no private key".to_owned()),
            },
            ClientAuthentication::Certificate
            | ClientAuthentication::OwnCertificate
            | ClientAuthentication::None => {}
        }
        proof.form.push(("client_id", self.id.clone()));
        Ok(proof)
    }

    /// RFC 7523: the provider that gets it is its audience, so that no other one can use it.
    fn add_assertion(&self, proof: &mut Proof, key: &SigningKey, audience: &str) -> Result<(), String> {
        let now_s = now_s();
        let claims = json!({
            "iss": self.id, "sub": self.id, "aud": audience, "jti": random_text(),
            "iat": now_s, "nbf": now_s, "exp": now_s + ASSERTION_S,
        });
        let kind = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
        proof.form.extend([
            ("client_assertion_type", kind.to_owned()),
            ("client_assertion", key.token(&claims)?),
        ]);
        Ok(())
    }
}

/// 256 random bits as 43 characters that are valid in URLs.
pub(crate) fn random_text() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}
