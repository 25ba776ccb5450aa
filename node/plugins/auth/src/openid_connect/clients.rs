//! The clients of a configuration: ids, secrets, keys and ways to authenticate, which belong together by position.

use crate::openid::{
    client_authentication::{Client, ClientAuthentication, ClientKey},
    own_keys::OwnKeys,
};
use serde_json::Value;
use std::sync::Arc;
use troop_jose::SigningKey;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::{Config, wrong};

/// The last way to authenticate and the last redirect URI also count for the clients after it.
pub(super) fn read(config: &Config<'_>, own_keys: &Arc<OwnKeys>) -> Result<Vec<Client>, Misconfigured> {
    let list = |field| Ok(config.optional_strings(field)?.unwrap_or_default());
    let (ids, secrets) = (list("client_id")?, list("client_secret")?);
    let (ways, algorithms) = (list("client_auth")?, list("client_alg")?);
    let redirect_uris = list("redirect_uri")?;
    let keys = config.get("client_jwk").and_then(Value::as_array);
    let at_or_last = |list: &[String], at: usize| list.get(at).or(list.last()).cloned();
    let mut clients = Vec::new();
    for (at, id) in ids.into_iter().enumerate() {
        let way = at_or_last(&ways, at).and_then(|name| ClientAuthentication::read(&name));
        let algorithm = at_or_last(&algorithms, at);
        let key = keys.and_then(|keys| keys.get(at));
        let client = Client {
            authentication: way,
            key: match (way, key) {
                (Some(ClientAuthentication::PrivateKeyJwt), Some(jwk)) => {
                    let key = SigningKey::of_jwk(jwk, algorithm.as_deref());
                    let key = key.map_err(|reason| wrong("client_jwk", &reason.to_string()))?;
                    Some(ClientKey::Configured(Arc::new(key)))
                }
                (Some(ClientAuthentication::PrivateKeyJwt), None) => {
                    Some(ClientKey::Own(Arc::clone(own_keys)))
                }
                _ => None,
            },
            algorithm,
            redirect_uri: at_or_last(&redirect_uris, at),
            ..Client::new(id, secrets.get(at).cloned())
        };
        clients.push(client);
    }
    Ok(clients)
}
