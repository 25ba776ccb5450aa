//! The authorization code flow with PKCE outside of any plugin, with which users sign in to the console.

use super::{
    client::{CallError, Form, ProviderCalls},
    client_authentication::Client,
    login::{LoginOptions, PendingLogin},
    logout::LogoutOptions,
    provider::Provider,
    signature::TokenRules,
    token_issuer::{CONSOLE_NONCE, TokenIssuer, is_meant_for},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Map, Value};
use std::sync::Arc;

pub struct CodeFlow {
    provider: Arc<Provider>,
    rules: TokenRules,
    client: Client,
    scopes: Vec<String>,
    options: LoginOptions,
}

/// The type has no `Debug`, so that the tokens cannot be logged.
pub struct IssuedTokens {
    pub access: String,
    pub id: Option<String>,
    pub refresh: Option<String>,
    /// When the access token expires, in seconds since 1970.
    pub ends_s: Option<u64>,
}

/// Why a provider has issued no tokens.
pub struct NotIssued {
    pub reason: String,
    /// Whether the provider has said that the code or the refresh token is over.
    pub is_final: bool,
}

impl CodeFlow {
    pub fn new(issuer: &TokenIssuer, client_id: String, secret: Option<String>, scopes: Vec<String>) -> Self {
        CodeFlow {
            provider: Arc::clone(&issuer.provider),
            rules: TokenRules {
                is_returned: true,
                ..issuer.rules.clone()
            },
            client: Client::new(client_id, secret),
            scopes,
            options: LoginOptions::new(""),
        }
    }

    /// Returns the URL of the provider's login page, the `state` of this login, and its secrets as the value of a cookie.
    ///
    /// # Errors
    /// The provider cannot be reached, or has no login page.
    pub async fn begin(&self, redirect_uri: String, next: &str) -> Result<(String, String, String), String> {
        let metadata = self
            .provider
            .metadata()
            .await
            .map_err(|error| error.to_string())?;
        let endpoint = metadata
            .endpoints
            .authorization
            .as_ref()
            .ok_or("the provider has no login page")?;
        let mut login = PendingLogin::new(0, redirect_uri, next);
        login.nonce.insert_str(0, CONSOLE_NONCE);
        let url = login.url(endpoint, &self.client.id, &self.scopes, &self.options);
        let secret = URL_SAFE_NO_PAD.encode(serde_json::json!(login).to_string());
        Ok((url, login.state, secret))
    }

    /// Redeems a code, and returns the tokens with the path that was given to [`CodeFlow::begin`].
    ///
    /// # Errors
    /// The code does not belong to the login in `cookie`, or the provider refuses it.
    pub async fn finish(
        &self,
        cookie: &str,
        state: &str,
        code: &str,
    ) -> Result<(IssuedTokens, String), String> {
        let login =
            serde_json::from_slice::<PendingLogin>(&URL_SAFE_NO_PAD.decode(cookie).unwrap_or_default()).ok();
        let login = login.filter(|login| login.belongs_to(state, &self.options));
        let login = login.ok_or("it has expired, or was begun in another browser")?;
        let grant = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &login.redirect_uri),
            ("code_verifier", &login.verifier),
        ];
        let tokens = self.tokens(grant).await.map_err(|failure| failure.reason)?;
        let id = tokens.id.as_ref().ok_or("the provider has sent no ID token")?;
        let claims = self
            .rules
            .verify(id, &self.provider, &[])
            .await
            .map_err(|error| error.to_string())?;
        if !is_meant_for(&claims, &self.client.id)
            || claims.get("nonce").is_none_or(|nonce| *nonce != login.nonce)
        {
            return Err("the ID token belongs to another login".to_owned());
        }
        Ok((tokens, login.target))
    }

    /// Gets new tokens for a refresh token.
    ///
    /// # Errors
    /// The provider cannot be reached, or has ended the session.
    pub async fn renew(&self, refresh_token: &str) -> Result<IssuedTokens, NotIssued> {
        let mut tokens = self
            .tokens(vec![
                ("grant_type", "refresh_token"),
                ("refresh_token", refresh_token),
            ])
            .await?;
        tokens.refresh.get_or_insert_with(|| refresh_token.to_owned());
        Ok(tokens)
    }

    /// Returns the claims of a token that the provider has just issued, if it is valid and meant for `audience`.
    pub async fn claims(&self, token: &str, audience: &str) -> Option<Map<String, Value>> {
        let claims = self.rules.verify(token, &self.provider, &[]).await.ok()?;
        is_meant_for(&claims, audience).then_some(claims)
    }

    pub fn client_id(&self) -> &str {
        &self.client.id
    }

    /// Returns the claims at the provider's UserInfo endpoint, or `None` if it has none or refuses the token.
    ///
    /// # Errors
    /// The provider fails.
    pub async fn user_info(&self, access_token: &str) -> Result<Option<Map<String, Value>>, String> {
        let metadata = self
            .provider
            .metadata()
            .await
            .map_err(|error| error.to_string())?;
        if metadata.endpoints.user_info.is_none() {
            return Ok(None);
        }
        let calls = ProviderCalls {
            provider: &self.provider,
            metadata: &metadata,
            client: &self.client,
        };
        match calls.user_info(access_token).await {
            Err(CallError::Failed(reason)) => Err(format!("its UserInfo endpoint fails: {reason}")),
            result => Ok(result.ok()),
        }
    }

    /// Returns the URL that ends the session at the provider and leads to `then`, if the provider has one.
    pub fn logout_url(&self, id_token: Option<&str>, then: String) -> Option<String> {
        let metadata = self.provider.known()?;
        let endpoint = metadata.endpoints.end_session.as_deref()?;
        let options = LogoutOptions {
            redirect_uri: Some(then),
            sends_hint: true,
            ..LogoutOptions::default()
        };
        let at_cognito = options.location_at_cognito(&metadata.issuer, endpoint, &self.client.id);
        at_cognito.or_else(|| options.location(Some(endpoint), &self.client.id, id_token))
    }

    async fn tokens(&self, grant: Form<'_>) -> Result<IssuedTokens, NotIssued> {
        let metadata = self.provider.metadata().await.map_err(|error| NotIssued {
            reason: error.to_string(),
            is_final: false,
        })?;
        let calls = ProviderCalls {
            provider: &self.provider,
            metadata: &metadata,
            client: &self.client,
        };
        let tokens = calls.tokens(grant).await.map_err(|error| NotIssued {
            reason: error.to_string(),
            is_final: error.ends_refresh_token(),
        })?;
        Ok(IssuedTokens {
            access: tokens.access,
            id: tokens.id,
            refresh: tokens.refresh,
            ends_s: tokens.ends_s,
        })
    }
}
