//! An ACME account key from a `keys` entity. The ACME library signs only with P-256 keys, but Kong's accounts have RSA
//! keys. So the library uses a throwaway key, and each request is re-signed with the configured key.

use super::instance::KeyName;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use rustls_pki_types::{PrivateKeyDer, pem::PemObject as _};
use serde_json::{Value, json};
use troop_jose::{
    Key, SigningKey,
    jwk::{self, ShortCoordinates},
};
use troop_plugin_api::Records;
use troop_schema::Record;

/// The member of a new-account request that has a separate signature over the account key, and so must be re-signed
/// too.
const BINDING: &str = "externalAccountBinding";

pub(super) struct ConfiguredAccountKey {
    key: SigningKey,
    algorithm: &'static str,
    public: Value,
    pub thumbprint: String,
    /// The HMAC key for external account binding.
    external: Option<SigningKey>,
}

impl ConfiguredAccountKey {
    /// Loads the account key from its `keys` entity. `external` is the HMAC key for external account binding, if that
    /// is configured.
    pub async fn read(
        name: &KeyName,
        external: Option<&[u8]>,
        records: &dyn Records,
    ) -> Result<Self, String> {
        let set = match &name.set {
            Some(set) => {
                let found = records
                    .find("key_sets", "name", set)
                    .await
                    .map_err(|error| error.to_string())?;
                json!({"id": found.ok_or("there is no such key set")?.get("id")})
            }
            None => Value::Null,
        };
        let values = Record::from_iter([
            ("kid".to_owned(), name.id.as_str().into()),
            ("set".to_owned(), set),
        ]);
        let found = records
            .find_where("keys", values)
            .await
            .map_err(|error| error.to_string())?;
        let record = Value::Object(found.ok_or("there is no such key")?);
        let account_key = private_key(&record).and_then(|key| ConfiguredAccountKey::of(&key, external));
        account_key.ok_or_else(|| "it has no private key, or only a vault reference".to_owned())
    }

    fn of(key: &Key, external: Option<&[u8]>) -> Option<Self> {
        let (algorithm, public) = (key.kind().algorithms()[0], jwk::public(key).ok()?);
        Some(ConfiguredAccountKey {
            key: SigningKey::of_key(key, algorithm).ok()?,
            algorithm,
            thumbprint: jwk::thumbprint(&public)?,
            public,
            external: external.and_then(|secret| SigningKey::of_secret(secret, "HS256").ok()),
        })
    }

    /// Re-signs the JWS body of a request with this key (RFC 8555, section 6.2).
    pub fn sign_again(&self, body: &[u8]) -> Option<Vec<u8>> {
        let request: Value = serde_json::from_slice(body).ok()?;
        let mut header = decoded(&request["protected"])?;
        header["alg"] = self.algorithm.into();
        if let Some(key) = header.get_mut("jwk") {
            key.clone_from(&self.public);
        }
        let mut payload = request["payload"].as_str()?.to_owned();
        if let Some(mut account) =
            decoded(&request["payload"]).filter(|account| account.get(BINDING).is_some())
        {
            let header = account[BINDING]["protected"].as_str()?;
            account[BINDING] = signed(self.external.as_ref()?, header, &encoded(&self.public))?;
            payload = encoded(&account);
        }
        Some(
            signed(&self.key, &encoded(&header), &payload)?
                .to_string()
                .into_bytes(),
        )
    }
}

fn private_key(record: &Value) -> Option<Key> {
    if let Some(text) = record["jwk"].as_str() {
        return jwk::read(&serde_json::from_str(text).ok()?, ShortCoordinates::Refused).ok();
    }
    let pem = troop_text::with_line_feeds(record["pem"]["private_key"].as_str()?);
    Key::from_private_der(PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()?.secret_der()).ok()
}

fn signed(key: &SigningKey, header: &str, payload: &str) -> Option<Value> {
    let signature = key.sign(format!("{header}.{payload}").as_bytes()).ok()?;
    Some(json!({"protected": header, "payload": payload, "signature": URL_SAFE_NO_PAD.encode(signature)}))
}

fn encoded(value: &Value) -> String {
    URL_SAFE_NO_PAD.encode(value.to_string())
}

fn decoded(text: &Value) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text.as_str()?).ok()?).ok()
}
