//! The authorization endpoint. A login page calls it after the user has consented, and redirects the user to the URI in
//! the response (RFC 6749 §4.1 and §4.2).

use super::{
    application::{Application, scope, unknown_client, unknown_redirect_uri, with_members},
    binding,
    parameters::Parameters,
    pkce,
    reply::{Failure, Members, OAuthError, refused, reply},
    settings::Settings,
    tokens::{TokenRequest, TokenStore, failed, random_token},
};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{Exchange, PluginError, Reply};
use uuid::Uuid;

const CODES: &str = "oauth2_authorization_codes";

/// The lifetime of an authorization code. Kong: five minutes. RFC 6749 recommends ten minutes at most.
const CODE_LIFE_S: u64 = 300;

struct Authorization<'a> {
    settings: &'a Settings,
    tokens: &'a TokenStore,
    parameters: &'a Parameters,
    service: Option<Uuid>,
}

/// Responds with the URI to which the user is to be redirected. Errors that are meant for the application are encoded
/// in that URI too.
pub(super) async fn authorize(
    settings: &Settings,
    tokens: &TokenStore,
    parameters: &Parameters,
    exchange: &Exchange<'_>,
) -> Result<Reply, PluginError> {
    let authorization = Authorization {
        settings,
        tokens,
        parameters,
        service: exchange.info.service.map(|service| service.id),
    };
    if let Err(error) = authorization.check_caller() {
        return Ok(respond(None, parameters, &Err(error), false));
    }
    let Some(application) = Application::find(parameters.text("client_id").as_deref(), exchange).await?
    else {
        return Ok(respond(None, parameters, &Err(unknown_client()), false));
    };
    let (uri, known) = match application.redirect_uri(parameters) {
        Ok(Some(uri)) => (uri, Ok(())),
        Ok(None) => return Ok(respond(None, parameters, &Err(unknown_client()), false)),
        Err(first) => (first, Err(unknown_redirect_uri())),
    };
    let is_implicit = parameters.is("response_type", "token");
    let members = match known {
        Ok(()) => authorization.issue(&application, is_implicit).await,
        Err(error) => Err(error.into()),
    };
    let members = match members {
        Ok(members) => Ok(members),
        Err(Failure::Refused(error)) => Err(error),
        Err(Failure::Internal(error)) => return Err(error),
    };
    Ok(respond(Some(&uri), parameters, &members, is_implicit))
}

impl Authorization<'_> {
    /// Checks that the caller is the login page, which alone knows the provision key, and that it names a user.
    fn check_caller(&self) -> Result<(), OAuthError> {
        if !self
            .parameters
            .is_secret("provision_key", &self.settings.provision_key)
        {
            return Err(refused("invalid_provision_key", "Invalid provision_key"));
        }
        match self.parameters.non_blank("authenticated_userid") {
            Some(_) => Ok(()),
            None => Err(refused(
                "invalid_authenticated_userid",
                "Missing authenticated_userid parameter",
            )),
        }
    }

    /// Issues an authorization code, or an access token for the implicit grant.
    async fn issue(&self, application: &Application, is_implicit: bool) -> Result<Members, Failure> {
        let (settings, parameters) = (self.settings, self.parameters);
        let scope = scope(parameters, settings)?;
        let is_code = parameters.is("response_type", "code") && settings.enable_authorization_code;
        let is_token = is_implicit && settings.enable_implicit_grant;
        if !is_code && !is_token {
            return Err(refused("unsupported_response_type", "Invalid response_type").into());
        }
        let user = parameters.non_blank("authenticated_userid");
        let service = TokenStore::service(settings, self.service);
        if is_implicit {
            let request = TokenRequest {
                application: Arc::clone(&application.0),
                service,
                user,
                scope,
                has_refresh_token: false,
                renewed: None,
            };
            return Ok(self.tokens.issue(settings, request).await?);
        }
        let challenge = pkce::challenge(parameters, application.kind(), settings.pkce)?;
        let record = json!({
            "service": service.map(|id| json!({ "id": id })),
            "credential": { "id": application.0.id },
            "code": random_token(),
            "authenticated_userid": user,
            "scope": scope,
            "challenge_method": challenge.as_ref().map(|_| "S256"),
            "challenge": challenge,
            "plugin": { "id": settings.id },
            "ttl": CODE_LIFE_S,
        });
        let mut record = record.as_object().cloned().unwrap_or_default();
        binding::bind(&mut record, &application.0, None);
        let code = self.tokens.records.insert(CODES, record).await.map_err(failed)?;
        let code = code.get("code").cloned().unwrap_or_default();
        Ok(Members::from_iter([("code".to_owned(), code)]))
    }
}

fn respond(
    uri: Option<&str>,
    parameters: &Parameters,
    result: &Result<Members, OAuthError>,
    is_implicit: bool,
) -> Reply {
    let (status, mut members) = match result {
        Ok(members) => (200, members.clone()),
        Err(error) => (400, error.members()),
    };
    if let Some(state) = parameters.text("state") {
        members.insert("state".to_owned(), state.into());
    }
    if let Some(uri) = uri {
        let uri = with_members(uri, &members, is_implicit && result.is_ok());
        members = Members::from_iter([("redirect_uri".to_owned(), Value::from(uri))]);
    }
    reply(status, members)
}
