//! Calls of a client to the endpoints of its provider: tokens, introspection, user info, revocation.

use super::{
    client_authentication::{Client, ClientAuthentication},
    provider::{ClientEndpoint, Provider, ProviderMetadata},
    signature::ClaimMap,
};
use bytes::Bytes;
use http::{
    Method, Response,
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::atomic::Ordering::Relaxed;
use thiserror::Error;
use troop_client::HttpError;
use troop_jose::Token;
use troop_stdx::clock::now_s;
use troop_web::query::written;

/// The tokens that a provider returns for a grant. The type does not implement `Debug`, so that tokens cannot be
/// logged.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tokens {
    /// The access token, which is empty if the provider returned only an ID token.
    #[serde(rename = "a")]
    pub access: String,
    #[serde(rename = "r", skip_serializing_if = "Option::is_none")]
    pub refresh: Option<String>,
    #[serde(rename = "i", skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// When the access token expires, in seconds since 1970.
    #[serde(rename = "e", skip_serializing_if = "Option::is_none")]
    pub ends_s: Option<u64>,
    /// Whether the access token cannot be verified locally.
    #[serde(rename = "o", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_opaque: bool,
    /// When the provider issued the tokens, in seconds since 1970, or 0 if that is not known.
    #[serde(rename = "t", default)]
    pub issued_s: u64,
    /// Whether the provider kept the same refresh token at the last renewal, instead of rotating it.
    #[serde(rename = "k", default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_refresh: bool,
}

impl Tokens {
    /// Returns when the tokens are due for renewal. That is one second before they expire, so that the access token is
    /// still valid when it reaches the service.
    pub fn due_s(&self) -> Option<u64> {
        let ends_s = self.ends_s?;
        let has_margin = self.refresh.is_some() && ends_s > self.issued_s + 1;
        Some(ends_s - u64::from(has_margin))
    }
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The provider rejects the user's credentials or the token.
    #[error("the identity provider refused: {0}")]
    Refused(String),
    /// The provider rejects the OAuth client's credentials.
    #[error("the identity provider does not accept the client")]
    Client,
    /// The provider, or a firewall in front of it, rejects the request without a recognized error code.
    #[error("status {status} {code}")]
    Rejected {
        status: u16,
        /// The OAuth error code of the response, or an empty string if it has no valid code.
        code: String,
    },
    /// The call failed, or its response is unusable.
    #[error("{0}")]
    Failed(String),
}

impl CallError {
    /// Whether this error, in response to a token refresh, means that the refresh token has become invalid. Dex reports
    /// that as `invalid_request`, and other providers use custom codes.
    pub fn ends_refresh_token(&self) -> bool {
        match self {
            CallError::Refused(_) => true,
            CallError::Rejected { status, code } => *status < 500 && !code.is_empty(),
            CallError::Client | CallError::Failed(_) => false,
        }
    }

    fn may_be_about_client(&self) -> bool {
        match self {
            CallError::Client => true,
            CallError::Rejected { code, .. } => code.is_empty() || code == "invalid_request",
            CallError::Refused(_) | CallError::Failed(_) => false,
        }
    }
}

impl From<HttpError> for CallError {
    fn from(error: HttpError) -> Self {
        CallError::Failed(error.to_string())
    }
}

/// The name-value pairs of a form body.
pub(crate) type Form<'a> = Vec<(&'a str, &'a str)>;

/// Makes calls to a provider's endpoints on behalf of one OAuth client.
pub(crate) struct ProviderCalls<'a> {
    pub provider: &'a Provider,
    pub metadata: &'a ProviderMetadata,
    pub client: &'a Client,
}

impl ProviderCalls<'_> {
    /// Requests tokens from the token endpoint. `grant` holds the grant type and its parameters.
    pub async fn tokens(&self, grant: Form<'_>) -> Result<Tokens, CallError> {
        // With this grant, the client's credentials are those of the caller, who may have got them wrong.
        let is_own_client = !grant.contains(&("grant_type", "client_credentials"));
        self.watched(is_own_client, self.request_tokens(grant)).await
    }

    /// Runs a call, and records whether the provider works. A provider that refuses a user does.
    async fn watched<T>(
        &self,
        is_own_client: bool,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let attempts = self.provider.calls();
        let _attempt = attempts.begin();
        let result = call.await;
        match &result {
            Err(error @ CallError::Failed(_)) => attempts.failed(error),
            Err(error @ (CallError::Client | CallError::Rejected { status: 401, .. })) if is_own_client => {
                attempts.failed(error);
            }
            _ => attempts.succeeded(),
        }
        result
    }

    async fn request_tokens(&self, grant: Form<'_>) -> Result<Tokens, CallError> {
        let mut form: Form<'_> = grant;
        let more = self.provider.token_arguments().iter();
        form.extend(more.map(|(name, value)| (name.as_str(), value.as_str())));
        let response = object(&self.post(ClientEndpoint::Token, form).await?)?;
        let text = |name: &str| response.get(name).and_then(Value::as_str).map(str::to_owned);
        // GitHub reports errors with the status 200.
        if let (Some(code), None) = (text("error"), text("access_token")) {
            return Err(classified(400, &code));
        }
        let lifetime = response.get("expires_in").and_then(seconds);
        let id = text("id_token");
        // Entra ID for customers (B2C) returns no access token for the scope `openid` alone.
        let access = text("access_token").or_else(|| id.is_some().then(String::new));
        let issued_s = now_s();
        Ok(Tokens {
            access: access.ok_or_else(|| failed("the response has no access token"))?,
            refresh: text("refresh_token"),
            id,
            ends_s: lifetime.map(|lifetime| issued_s.saturating_add(lifetime)),
            is_opaque: false,
            issued_s,
            keeps_refresh: false,
        })
    }

    /// Whether the provider has an introspection endpoint.
    pub fn can_introspect(&self) -> bool {
        let ProviderMetadata {
            endpoints,
            certificate_endpoints,
            ..
        } = self.metadata;
        endpoints.introspection.is_some() || certificate_endpoints.introspection.is_some()
    }

    /// Calls the introspection endpoint and returns the token's claims. With `checks_active`, an inactive token is an
    /// error.
    pub async fn introspect(&self, token: &str, checks_active: bool) -> Result<ClaimMap, CallError> {
        let client = Client {
            authentication: self.client.introspection.or(self.client.authentication),
            ..self.client.clone()
        };
        let calls = ProviderCalls {
            provider: self.provider,
            metadata: self.metadata,
            client: &client,
        };
        let form = vec![("token", token), ("token_type_hint", "access_token")];
        let asking = async { object(&calls.post(ClientEndpoint::Introspection, form).await?) };
        let claims = self.watched(true, asking).await?;
        let is_active = claims.get("active").and_then(Value::as_bool) == Some(true);
        if checks_active && !is_active {
            return Err(CallError::Refused("the token is not active".to_owned()));
        }
        Ok(claims)
    }

    /// The claims of the user to whom an access token belongs.
    pub async fn user_info(&self, access: &str) -> Result<ClaimMap, CallError> {
        self.watched(false, self.request_user_info(access)).await
    }

    async fn request_user_info(&self, access: &str) -> Result<ClaimMap, CallError> {
        let url = needed(&self.metadata.endpoints.user_info, "user info")?;
        let request = self
            .provider
            .request(Method::GET, url)
            .header(ACCEPT, "application/json")
            .header(AUTHORIZATION, format!("Bearer {access}"))
            .body(Bytes::new());
        let request = request.map_err(|error| failed(&error.to_string()))?;
        let response = self.provider.http().send_repeatable(request).await?;
        check(&response).map_err(|error| match error {
            // The access token is the only credential in this request, so a 401 means that the token is invalid.
            CallError::Rejected { status: 401, .. } => CallError::Refused("invalid_token".to_owned()),
            error => error,
        })?;
        user_claims(&response)
    }

    /// Revokes a token at the provider. `hint` is the `token_type_hint`.
    pub async fn revoke(&self, token: &str, hint: &str) -> Result<(), CallError> {
        let form = vec![("token", token), ("token_type_hint", hint)];
        match self.post(ClientEndpoint::Revocation, form).await {
            // Cognito revokes access tokens only together with their refresh token.
            Err(CallError::Rejected { code, .. }) if code == "unsupported_token_type" => Ok(()),
            result => result.map(drop),
        }
    }

    async fn post(&self, endpoint: ClientEndpoint, form: Form<'_>) -> Result<Response<Bytes>, CallError> {
        let auth_method = self.client.authentication(&self.metadata.client_authentication);
        let alias = endpoint.url(&self.metadata.certificate_endpoints);
        let alias = alias.as_ref().filter(|_| auth_method.needs_certificate());
        let url: &str = match alias {
            Some(url) => url,
            None => needed(endpoint.url(&self.metadata.endpoints), endpoint.name())?,
        };
        if !auth_method.signs() {
            return self.post_to(url, auth_method, url, form).await;
        }
        // Providers disagree on the audience of a client assertion: Okta accepts only the endpoint's URL, ZITADEL only
        // the issuer, and Keycloak refuses a list of both. The URL of a different endpoint is never tried, because a
        // malicious provider could advertise another provider's URL and replay the assertion there.
        let wants_issuer = self.provider.wants_issuer(endpoint);
        let is_issuer_first = wants_issuer.load(Relaxed);
        let audience = |is_issuer| {
            if is_issuer {
                self.metadata.issuer.as_str()
            } else {
                url
            }
        };
        let first = self
            .post_to(url, auth_method, audience(is_issuer_first), form.clone())
            .await;
        if !first.as_ref().is_err_and(CallError::may_be_about_client) {
            return first;
        }
        let second = self
            .post_to(url, auth_method, audience(!is_issuer_first), form)
            .await;
        match &second {
            Err(CallError::Client) => first,
            Ok(_) | Err(CallError::Refused(_)) => {
                wants_issuer.store(!is_issuer_first, Relaxed);
                second
            }
            Err(_) => second,
        }
    }

    async fn post_to(
        &self,
        url: &str,
        auth_method: ClientAuthentication,
        audience: &str,
        form: Form<'_>,
    ) -> Result<Response<Bytes>, CallError> {
        let proof = self
            .client
            .prove(auth_method, audience)
            .await
            .map_err(CallError::Failed)?;
        let mut form: Form<'_> = form;
        form.extend(proof.form.iter().map(|(name, value)| (*name, value.as_str())));
        let mut request = self
            .provider
            .request(Method::POST, url)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(header) = &proof.header {
            request = request.header(AUTHORIZATION, header);
        }
        let request = request.body(Bytes::from(written(&form)));
        let request = request.map_err(|error| failed(&error.to_string()))?;
        let certificate_http = self
            .client
            .certificate_http
            .as_ref()
            .filter(|_| auth_method.needs_certificate());
        let response = certificate_http
            .unwrap_or(self.provider.http())
            .send(request)
            .await?;
        check(&response)?;
        Ok(response)
    }
}

/// Turns a response that is not 2xx into an error. Only the provider's OAuth error code can show that the user's
/// credentials are invalid, because a proxy in front of the provider, or a failing provider, may return any status.
fn check(response: &Response<Bytes>) -> Result<(), CallError> {
    let status = response.status().as_u16();
    if (200..300).contains(&status) {
        return Ok(());
    }
    Err(classified(status, &error_code(response)))
}

fn classified(status: u16, code: &str) -> CallError {
    let is_code = code.len() <= 100 && code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let code = if is_code { code } else { "" }.to_owned();
    match (status, code.as_str()) {
        (_, "invalid_grant" | "invalid_token" | "access_denied" | "insufficient_scope") => {
            CallError::Refused(code)
        }
        // Entra ID and Auth0 return these codes when the user has to log in again.
        (_, "interaction_required" | "login_required" | "consent_required" | "mfa_required") => {
            CallError::Refused(code)
        }
        // Keycloak returns `unauthorized_client` for a wrong client secret.
        (_, "invalid_client" | "unauthorized_client") => CallError::Client,
        (_, "server_error" | "temporarily_unavailable" | "slow_down") => {
            failed(&format!("status {status} {code}"))
        }
        // Dex returns a 500 with `invalid_request` if its upstream provider refuses.
        (400 | 401 | 403, _) | (500, "invalid_request") => CallError::Rejected { status, code },
        _ => failed(&format!("status {status} {code}")),
    }
}

/// Returns the error code from `WWW-Authenticate` (RFC 6750) or from the body. Some providers put it in neither, and
/// then the result may be empty.
fn error_code(response: &Response<Bytes>) -> String {
    let document: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let header = response.headers().get(WWW_AUTHENTICATE);
    let header = header.and_then(|header| header.to_str().ok()).unwrap_or_default();
    let in_header = header.split_once("error=").and_then(|(_, code)| {
        let code = code.trim_start_matches('"').split(['"', ',', ' ']).next();
        code.filter(|code| !code.is_empty())
    });
    let is_refused = response.status() == 401 && header.starts_with("Bearer");
    let code = in_header
        .or(document["error"].as_str())
        // Okta calls the field `errorCode`.
        .or(document["errorCode"].as_str())
        .or(is_refused.then_some("invalid_token"));
    code.unwrap_or_default().to_owned()
}

fn object(response: &Response<Bytes>) -> Result<ClaimMap, CallError> {
    serde_json::from_slice(response.body()).map_err(|_| failed("the response is not a JSON object"))
}

/// Parses a user info response, which some providers send as a signed JWT. The signature is not checked, because the
/// response comes directly from the provider.
fn user_claims(response: &Response<Bytes>) -> Result<ClaimMap, CallError> {
    let kind = response.headers().get(CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if !kind.starts_with("application/jwt") {
        return object(response);
    }
    let text = std::str::from_utf8(response.body()).unwrap_or_default();
    match Token::read(text.trim()) {
        Ok(token) => Ok(token.claims),
        Err(_) => Err(failed("the user info is not a signed token")),
    }
}

fn needed<'a>(url: &'a Option<String>, name: &str) -> Result<&'a str, CallError> {
    url.as_deref()
        .ok_or_else(|| failed(&format!("the identity provider has no {name} endpoint")))
}

fn failed(reason: &str) -> CallError {
    CallError::Failed(reason.to_owned())
}

/// Reads a number of seconds, which some providers send as a string.
fn seconds(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{openid::test_provider::TestProvider, openid_connect::OpenIdConnect};
    use serde_json::json;
    use troop_plugins_testing::{TestExchange, configured};

    #[tokio::test]
    async fn requests_for_tokens_have_the_configured_arguments() {
        let provider = TestProvider::start().await;
        let config = json!({
            "issuer": provider.issuer, "auth_methods": ["client_credentials"], "client_id": ["shop"],
            "client_secret": ["secret"], "session_secret": "s", "token_post_args_names": ["audience"],
            "token_post_args_values": ["https://api.test"],
        });
        let request = TestExchange {
            target: "/x",
            // The Basic credentials are `machine:secret`.
            headers: vec![("authorization", "Basic bWFjaGluZTpzZWNyZXQ=")],
            ..TestExchange::default()
        };
        let handler = configured(&OpenIdConnect::default(), config);
        assert_eq!(request.run_waiting(&*handler).await.refused(), None);
        let call = provider.calls("/token").remove(0);
        assert!(call.contains("&audience=https%3A%2F%2Fapi.test"), "{call}");
    }

    #[test]
    fn errors_of_real_providers_say_whose_fault_it_is() {
        let refused = |code: &str| CallError::Refused(code.to_owned());
        let google = "Bearer realm=\"https://accounts.google.com/\", error=\"invalid_token\"";
        for (status, header, code, expected) in [
            (400, "", "invalid_grant", refused("invalid_grant")),
            // This is Keycloak's response to a wrong client secret.
            (401, "", "unauthorized_client", CallError::Client),
            // This is Entra ID's response when the user has to log in again.
            (400, "", "interaction_required", refused("interaction_required")),
            // This is Google's response to an expired token.
            (401, google, "invalid_request", refused("invalid_token")),
            (401, "Bearer", "", refused("invalid_token")),
            // This is Auth0's response when a second factor is required.
            (403, "", "mfa_required", refused("mfa_required")),
            (503, "", "", failed("status 503 ")),
        ] {
            let body = match code {
                "" => json!({}),
                code => json!({ "error": code }),
            };
            let response = Response::builder()
                .status(status)
                .header(WWW_AUTHENTICATE, header)
                .body(Bytes::from(body.to_string()));
            assert_eq!(check(&response.expect("a response")), Err(expected), "{code}");
        }
    }

    #[test]
    fn user_info_may_be_signed() {
        let signed = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhbm4ifQ.c2ln";
        for (kind, body, is_read) in [
            ("application/json", r#"{"sub":"ann"}"#, true),
            ("application/jwt;charset=UTF-8", signed, true),
            ("application/jwt", "encrypted", false),
            ("text/html", signed, false),
        ] {
            let response = Response::builder()
                .header(CONTENT_TYPE, kind)
                .body(Bytes::from(body));
            let claims = user_claims(&response.expect("a response")).ok();
            let user = claims.map(|claims| claims["sub"].clone());
            assert_eq!(user, is_read.then(|| json!("ann")), "{kind}");
        }
    }
}
