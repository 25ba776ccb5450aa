//! The authorization code flow with PKCE outside of any plugin, with which users sign in to the console.

use super::{
    client::{Form, ProviderCalls},
    client_authentication::Client,
    login::{LoginOptions, PendingLogin},
    logout::LogoutOptions,
    provider::Provider,
    signature::TokenRules,
    token_issuer::{TokenIssuer, is_meant_for},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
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

    /// Returns the URL of the provider's login page, and the state of this login as the value of a cookie.
    ///
    /// # Errors
    /// The provider cannot be reached, or has no login page.
    pub async fn begin(&self, redirect_uri: String, next: &str) -> Result<(String, String), String> {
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
        let login = PendingLogin::new(0, redirect_uri, next);
        let url = login.url(endpoint, &self.client.id, &self.scopes, &self.options);
        Ok((url, URL_SAFE_NO_PAD.encode(serde_json::json!(login).to_string())))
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
        let login = login.ok_or("it has expired, or was begun in another browser or tab")?;
        let grant = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &login.redirect_uri),
            ("code_verifier", &login.verifier),
        ];
        let tokens = self.tokens(grant).await?;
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
    pub async fn renew(&self, refresh_token: &str) -> Result<IssuedTokens, String> {
        let mut tokens = self
            .tokens(vec![
                ("grant_type", "refresh_token"),
                ("refresh_token", refresh_token),
            ])
            .await?;
        tokens.refresh.get_or_insert_with(|| refresh_token.to_owned());
        Ok(tokens)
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

    async fn tokens(&self, grant: Form<'_>) -> Result<IssuedTokens, String> {
        let metadata = self
            .provider
            .metadata()
            .await
            .map_err(|error| error.to_string())?;
        let calls = ProviderCalls {
            provider: &self.provider,
            metadata: &metadata,
            client: &self.client,
        };
        let tokens = calls.tokens(grant).await.map_err(|error| error.to_string())?;
        Ok(IssuedTokens {
            access: tokens.access,
            id: tokens.id,
            refresh: tokens.refresh,
        })
    }
}
