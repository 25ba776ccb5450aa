//! Verifies the tokens of one issuer outside of any plugin, to authenticate users of the Admin API.

use super::{
    config::RESPONSE_MAX_BYTES,
    provider::{Provider, ProviderOptions, ProviderSource},
    signature::TokenRules,
};
use serde_json::{Map, Value};
use std::{sync::Arc, time::Duration};
use troop_client::{HttpClient, Trust};
use troop_plugin_api::BackgroundTasks;

/// The timeout for calls to the provider. It is short, because a user is waiting for the response to a command.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The allowed clock skew between the provider and this node.
const LEEWAY_S: u64 = 30;
/// The start of the nonce of each sign-in to the console. The logout puts the ID token of that sign-in into a URL, where the
/// browser's history keeps it. By this mark, every node refuses that token without having to know of the logout.
pub(super) const CONSOLE_NONCE: &str = "troop-console-";

pub struct TokenIssuer {
    pub(super) provider: Arc<Provider>,
    pub(super) rules: TokenRules,
    audience: String,
}

impl TokenIssuer {
    /// Creates a verifier for tokens from `issuer` that are meant for `audience`. `authorities` holds CA certificates
    /// in PEM. Without them, the system's CAs are trusted.
    ///
    /// # Errors
    /// `authorities` does not contain valid certificates.
    pub fn new(
        issuer: &str,
        audience: &str,
        authorities: Option<&str>,
        tasks: &Arc<dyn BackgroundTasks>,
    ) -> Result<Self, &'static str> {
        let trust = authorities.map_or(Trust::System, Trust::CustomCas);
        let http = HttpClient::new(trust, TIMEOUT, RESPONSE_MAX_BYTES)?.for_provider();
        let options = ProviderOptions::new(issuer);
        let source = ProviderSource::new(options.clone(), Arc::new(http), tasks);
        let provider = Provider::new(source, &options, &[]);
        provider.prepare();
        Ok(TokenIssuer {
            provider,
            rules: TokenRules {
                leeway_s: LEEWAY_S,
                ..TokenRules::default()
            },
            audience: audience.to_owned(),
        })
    }

    /// Verifies a token and returns its claims.
    ///
    /// # Errors
    /// The token is invalid or could not be checked. The text says why.
    pub async fn claims(&self, token: &str) -> Result<Map<String, Value>, String> {
        let claims = self.rules.verify(token, &self.provider, &[]).await;
        let claims = claims.map_err(|error| error.to_string())?;
        let nonce = claims.get("nonce").and_then(Value::as_str);
        if nonce.is_some_and(|nonce| nonce.starts_with(CONSOLE_NONCE)) {
            Err("it was issued for a session of the console".to_owned())
        } else if is_meant_for(&claims, &self.audience) {
            Ok(claims)
        } else {
            Err(format!("it is not meant for '{}'", self.audience))
        }
    }
}

pub(super) fn is_meant_for(claims: &Map<String, Value>, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::String(one)) => one == audience,
        Some(Value::Array(all)) => all.iter().any(|one| one == audience),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::openid::test_provider::TestProvider;
    use serde_json::json;
    use troop_plugins_testing::TestTasks;

    #[tokio::test]
    async fn only_valid_tokens_of_the_issuer_for_this_audience_are_accepted() {
        let provider = TestProvider::start().await;
        let tasks: Arc<dyn BackgroundTasks> = Arc::new(TestTasks::default());
        let issuer = TokenIssuer::new(&provider.issuer, "api", None, &tasks).unwrap();
        let claims = issuer
            .claims(&provider.token(json!({ "roles": ["admin"] })))
            .await
            .unwrap();
        assert_eq!(
            (&claims["sub"], &claims["roles"]),
            (&json!("ann"), &json!(["admin"]))
        );
        for (changes, part) in [
            (json!({ "aud": "shop" }), "not meant for 'api'"),
            (json!({ "aud": null }), "not meant for 'api'"),
            (json!({ "exp": 1 }), "expired"),
            (json!({ "iss": "http://other.test" }), "iss"),
        ] {
            let error = issuer.claims(&provider.token(changes.clone())).await.unwrap_err();
            assert!(error.contains(part), "{changes}: {error}");
        }
        let unsigned = provider.signed(json!({ "alg": "none" }), json!({}));
        assert!(issuer.claims(&unsigned).await.is_err());
        provider.rotate("unpublished", false);
        assert!(issuer.claims(&provider.token(json!({}))).await.is_err());
    }
}
