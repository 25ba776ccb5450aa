//! The token endpoint, with the authorization code, client credentials, password and refresh token grants (RFC 6749 §4
//! and §6).

use super::{
    application::{Application, ClientSecret, scope, unknown_client, unknown_redirect_uri},
    binding,
    parameters::Parameters,
    pkce,
    reply::{Failure, Members, OAuthError, refused, reply},
    settings::Settings,
    tokens::{TOKENS, TokenRequest, TokenStore, failed, fits_service, id, reference, text},
};
use http::{HeaderValue, header::WWW_AUTHENTICATE};
use std::sync::Arc;
use troop_plugin_api::{Exchange, PluginError, Reply};
use troop_plugins_shared::form::Field;
use troop_schema::Record;
use uuid::Uuid;

const CODES: &str = "oauth2_authorization_codes";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Grant {
    Code,
    Refresh,
    Client,
    Password,
}

struct GrantRequest<'a> {
    settings: &'a Settings,
    tokens: &'a TokenStore,
    parameters: &'a Parameters,
    application: Application,
    service: Option<Uuid>,
}

pub(super) async fn issue_token(
    settings: &Settings,
    tokens: &TokenStore,
    parameters: &Parameters,
    exchange: &Exchange<'_>,
) -> Result<Reply, PluginError> {
    let secret = ClientSecret::read(parameters, exchange, settings);
    let members = issue(settings, tokens, parameters, exchange, &secret).await;
    let error = match members {
        Ok(mut members) => {
            if let Some(state) = parameters.text("state") {
                members.insert("state".to_owned(), state.into());
            }
            return Ok(reply(200, members));
        }
        Err(Failure::Internal(error)) => return Err(error),
        Err(Failure::Refused(error)) => error,
    };
    let mut members = error.members();
    if let Some(state) = parameters.text("state") {
        members.insert("state".to_owned(), state.into());
    }
    // A client that failed to authenticate with the `Authorization` header gets a 401 with a challenge (RFC 6749 §5.2).
    if error == unknown_client() && secret.is_in_header {
        let challenge = HeaderValue::from_static("Basic realm=\"OAuth2.0\"");
        return Ok(reply(401, members).with_header(WWW_AUTHENTICATE, challenge));
    }
    Ok(reply(400, members))
}

async fn issue(
    settings: &Settings,
    tokens: &TokenStore,
    parameters: &Parameters,
    exchange: &Exchange<'_>,
    secret: &ClientSecret,
) -> Result<Members, Failure> {
    let application = Application::find(secret.client_id.as_deref(), exchange).await?;
    let application = application.ok_or_else(unknown_client)?;
    application.authenticate(secret)?;
    let grant = grant(settings, parameters)?;
    if grant != Grant::Client {
        match application.redirect_uri(parameters) {
            Ok(Some(_)) => {}
            Ok(None) => return Err(unknown_client().into()),
            Err(_) => return Err(unknown_redirect_uri().into()),
        }
    }
    let grant_request = GrantRequest {
        settings,
        tokens,
        parameters,
        application,
        service: exchange.info.service.map(|service| service.id),
    };
    match grant {
        Grant::Code => grant_request.for_code().await,
        Grant::Refresh => grant_request.for_refresh_token().await,
        Grant::Client => grant_request.for_application().await,
        Grant::Password => grant_request.for_password().await,
    }
}

fn grant(settings: &Settings, parameters: &Parameters) -> Result<Grant, OAuthError> {
    match parameters.text("grant_type").as_deref() {
        Some("authorization_code") if settings.enable_authorization_code => Ok(Grant::Code),
        Some("refresh_token") => Ok(Grant::Refresh),
        Some("client_credentials") if settings.enable_client_credentials => Ok(Grant::Client),
        Some("password") if settings.enable_password_grant => Ok(Grant::Password),
        _ => Err(refused("unsupported_grant_type", "Invalid grant_type")),
    }
}

fn check_provision_key(settings: &Settings, parameters: &Parameters) -> Result<(), OAuthError> {
    match parameters.is_secret("provision_key", &settings.provision_key) {
        true => Ok(()),
        false => Err(refused("invalid_provision_key", "Invalid provision_key")),
    }
}

fn scope_mismatch() -> OAuthError {
    refused("invalid_scope", "Scope mismatch")
}

impl GrantRequest<'_> {
    async fn issue(&self, request: TokenRequest) -> Result<Members, Failure> {
        Ok(self.tokens.issue(self.settings, request).await?)
    }

    /// Returns the service to which a new token is bound. A code or token for one service stays bound to that service,
    /// even if this plugin instance has `global_credentials`.
    fn service_of(&self, granted: &Record) -> Option<Uuid> {
        reference(granted, "service").or(TokenStore::service(self.settings, self.service))
    }

    /// Kong: a plugin instance issues only scopes that are in its own `scopes`, even if another instance granted them.
    fn check_scope(&self, granted: &Record) -> Result<(), OAuthError> {
        let listed = self.settings.scopes.as_deref().unwrap_or_default();
        let mut scopes = text(granted, "scope").unwrap_or_default().split_whitespace();
        match scopes.all(|scope| listed.iter().any(|configured| configured == scope)) {
            true => Ok(()),
            false => Err(scope_mismatch()),
        }
    }

    async fn for_code(&self) -> Result<Members, Failure> {
        let invalid = || refused("invalid_request", "Invalid code");
        let code = self.parameters.non_blank("code").ok_or_else(invalid)?;
        let code = self
            .tokens
            .records
            .find(CODES, "code", &code)
            .await
            .map_err(failed)?;
        let code = code.filter(|code| self.owns(code)).ok_or_else(invalid)?;
        let plugin = reference(&code, "plugin");
        if plugin.is_some_and(|plugin| plugin != self.settings.id) {
            return Err(invalid().into());
        }
        let kind = self.application.kind();
        pkce::verify(
            self.parameters,
            text(&code, "challenge"),
            kind,
            self.settings.pkce,
        )?;
        self.check_scope(&code)?;
        // A code can be used only once. If two nodes receive it at the same time, only one of the deletes succeeds.
        let is_first = self
            .tokens
            .records
            .delete(CODES, id(&code))
            .await
            .map_err(failed)?;
        if !is_first {
            return Err(invalid().into());
        }
        self.issue(TokenRequest {
            application: Arc::clone(&self.application.0),
            service: self.service_of(&code),
            user: text(&code, "authenticated_userid").map(str::to_owned),
            scope: text(&code, "scope").map(str::to_owned),
            has_refresh_token: true,
            renewed: None,
        })
        .await
    }

    async fn for_refresh_token(&self) -> Result<Members, Failure> {
        let invalid = || refused("invalid_request", "Invalid refresh_token");
        let token = self.parameters.non_blank("refresh_token").ok_or_else(invalid)?;
        let records = &self.tokens.records;
        let token = records
            .find(TOKENS, "refresh_token", &token)
            .await
            .map_err(failed)?;
        let token = token.ok_or_else(invalid)?;
        if reference(&token, "credential") != Some(self.application.0.id) {
            return Err(unknown_client().into());
        }
        if !self.owns(&token) {
            return Err(invalid().into());
        }
        self.check_scope(&token)?;
        let scope = self.narrowed_scope(text(&token, "scope"))?;
        let keeps = self.settings.reuse_refresh_token;
        if !keeps && !records.delete(TOKENS, id(&token)).await.map_err(failed)? {
            return Err(invalid().into());
        }
        self.issue(TokenRequest {
            application: Arc::clone(&self.application.0),
            service: self.service_of(&token),
            user: text(&token, "authenticated_userid").map(str::to_owned),
            scope,
            has_refresh_token: true,
            renewed: Some(token),
        })
        .await
    }

    /// Whether a code or a token belongs to this application and is valid for this service.
    fn owns(&self, record: &Record) -> bool {
        reference(record, "credential") == Some(self.application.0.id)
            && binding::holds(record, &self.application.0)
            && fits_service(self.settings, record, self.service)
    }

    /// Returns the scope of a refreshed token, which must be a subset of the old token's scope (RFC 6749 §6).
    fn narrowed_scope(&self, granted: Option<&str>) -> Result<Option<String>, OAuthError> {
        let wanted = match self.parameters.get("scope") {
            Field::Text(wanted) if !wanted.trim().is_empty() => wanted,
            Field::Several => return Err(refused("invalid_scope", "scope must be a string")),
            _ => return Ok(granted.map(str::to_owned)),
        };
        let wanted: Vec<_> = wanted.split_whitespace().collect();
        let granted: Vec<_> = granted.unwrap_or_default().split_whitespace().collect();
        match wanted.iter().all(|scope| granted.contains(scope)) {
            true => Ok(Some(wanted.join(" "))),
            false => Err(scope_mismatch()),
        }
    }

    async fn for_application(&self) -> Result<Members, Failure> {
        let user = self.parameters.non_blank("authenticated_userid");
        if user.is_some() {
            check_provision_key(self.settings, self.parameters)?;
        }
        self.issue(TokenRequest {
            application: Arc::clone(&self.application.0),
            service: TokenStore::service(self.settings, self.service),
            user,
            scope: scope(self.parameters, self.settings)?,
            has_refresh_token: false,
            renewed: None,
        })
        .await
    }

    /// Handles the password grant. The caller is a login page that has already checked the user's password.
    async fn for_password(&self) -> Result<Members, Failure> {
        check_provision_key(self.settings, self.parameters)?;
        let missing = || {
            let text = "Missing authenticated_userid parameter";
            refused("invalid_authenticated_userid", text)
        };
        let user = self
            .parameters
            .non_blank("authenticated_userid")
            .ok_or_else(missing)?;
        self.issue(TokenRequest {
            application: Arc::clone(&self.application.0),
            service: TokenStore::service(self.settings, self.service),
            user: Some(user),
            scope: scope(self.parameters, self.settings)?,
            has_refresh_token: true,
            renewed: None,
        })
        .await
    }
}
