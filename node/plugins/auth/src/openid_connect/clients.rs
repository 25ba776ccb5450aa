//! The clients of a configuration: ids, secrets, keys and ways to authenticate, which belong together by position.

use super::config::Config;
use crate::openid::{
    client_authentication::{Client, ClientAuthentication, ClientKey},
    own_keys::OwnKeys,
};
use std::sync::Arc;
use troop_jose::SigningKey;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::wrong;

/// The last way to authenticate and the last redirect URI also count for the clients after it.
pub(super) fn read(config: &Config, own_keys: &Arc<OwnKeys>) -> Result<Vec<Client>, Misconfigured> {
    let at_or_last = |list: &[String], at: usize| list.get(at).or(list.last()).cloned();
    let mut clients = Vec::new();
    for (at, id) in config.client_id.iter().enumerate() {
        let way = at_or_last(&config.client_auth, at).and_then(|name| ClientAuthentication::read(&name));
        let algorithm = at_or_last(&config.client_alg, at);
        let client = Client {
            authentication: way,
            key: match (way, config.client_jwk.get(at)) {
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
            redirect_uri: at_or_last(&config.redirect_uri, at),
            ..Client::new(id.clone(), config.client_secret.get(at).cloned())
        };
        clients.push(client);
    }
    Ok(clients)
}
