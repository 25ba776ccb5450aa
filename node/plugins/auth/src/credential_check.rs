//! The shared handler of the plugins that only check a credential in the request. It decides when the check is skipped,
//! and whether an unauthenticated client gets a challenge or continues as the anonymous consumer.

use crate::authentication::{AuthError, finish, is_satisfied};
use base64::Engine as _;
use http::{HeaderName, HeaderValue, header::WWW_AUTHENTICATE};
use serde::Deserialize;
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, CONSUMER_HEADERS, Exchange, Handler, Misconfigured, Phases, Reason, Refused, Reply, Setup,
};
use troop_plugins_shared::{
    base64_engines::BASE64,
    config::{read_part, wrong},
};

pub(crate) trait CredentialCheck: Send + Sync + Sized + 'static {
    /// The authentication scheme for the `WWW-Authenticate` header of 401 responses, or `None` if the check sets that
    /// header itself.
    fn scheme(&self) -> Option<&str>;

    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError>;

    /// Tries to authenticate the client from cached data only, and returns whether that succeeded. This fast path
    /// avoids allocating a future.
    fn admit_cached(&self, _exchange: &mut Exchange<'_>) -> bool {
        false
    }

    /// Hides the credential of a request that is not checked, because it is a preflight or another plugin has admitted
    /// the client. A browser with a session still sends its password, for example.
    fn hide_unchecked<'a>(&'a self, _exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::CONTINUE
    }

    /// The names of the query arguments and headers that hold credentials, for [`Handler::secrets`].
    fn secrets(&self) -> Vec<String> {
        Vec::new()
    }

    fn into_handler(self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let config: Config = read_part(setup.config)?;
        let realm = config.realm.as_deref();
        Ok(Arc::new(Authenticator {
            challenge: self
                .scheme()
                .map(|scheme| challenge(scheme, realm, &[]))
                .transpose()?,
            secrets: self.secrets(),
            check: self,
            config,
        }))
    }
}

/// Builds a `WWW-Authenticate` value with `parameters` after the realm, all separated by commas as RFC 9110 requires.
pub(crate) fn challenge(
    scheme: &str,
    realm: Option<&str>,
    parameters: &[(&str, &str)],
) -> Result<HeaderValue, Misconfigured> {
    let realm = realm.map(|realm| ("realm", realm));
    let quoted = |(name, value): &(&str, &str)| {
        format!(" {name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
    };
    let parameters: Vec<String> = realm.iter().chain(parameters).map(quoted).collect();
    troop_stdx::header_value(format!("{scheme}{}", parameters.join(",")))
        .map_err(|_| wrong("realm", "not a valid header value"))
}

pub(crate) fn refused(message: &'static str, reason: impl Into<Refused>) -> AuthError {
    AuthError::refusal(Reply::error(401, message), reason)
}

/// Returns the reason for a failed authentication: an invalid credential if the client sent `Authorization` or
/// `Proxy-Authorization`, and a missing credential otherwise.
pub(crate) fn missing_or_invalid(exchange: &Exchange<'_>) -> Reason {
    let sent = exchange.request.arrived();
    match sent.first("authorization").or(sent.first("proxy-authorization")) {
        Some(_) => Reason::InvalidCredential,
        None => Reason::MissingCredential,
    }
}

#[derive(Deserialize)]
struct Config {
    anonymous: Option<String>,
    realm: Option<String>,
    /// `None` if the plugin has no such field, in which case preflight requests are checked too.
    run_on_preflight: Option<bool>,
}

struct Authenticator<C> {
    check: C,
    config: Config,
    challenge: Option<HeaderValue>,
    secrets: Vec<String>,
}

impl<C: CredentialCheck> Handler for Authenticator<C> {
    fn secrets(&self) -> &[String] {
        &self.secrets
    }

    fn identity_headers(&self) -> &[HeaderName] {
        &CONSUMER_HEADERS
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let anonymous = self.config.anonymous.as_deref();
        let is_exempt = self.config.run_on_preflight == Some(false) && exchange.request.method() == "OPTIONS";
        if is_exempt || is_satisfied(exchange, anonymous) {
            return self.check.hide_unchecked(exchange);
        }
        if self.check.admit_cached(exchange) {
            return AccessResult::CONTINUE;
        }
        AccessResult::later(async move {
            let mut outcome = self.check.authenticate(exchange).await;
            if let (Err(AuthError::Client(reply, _)), Some(challenge)) = (&mut outcome, &self.challenge)
                && reply.status == 401
            {
                reply.headers.push((WWW_AUTHENTICATE, challenge.clone()));
            }
            finish(exchange, outcome, anonymous).await
        })
    }
}

/// Decodes `NAME:PASSWORD` from Base64. Returns `None` if it is malformed or the name is empty.
pub(crate) fn name_and_password(coded: &str) -> Option<(String, String)> {
    let plain = String::from_utf8(BASE64.decode(coded.trim_start()).ok()?).ok()?;
    let (name, password) = plain.split_once(':')?;
    (!name.is_empty()).then(|| (name.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use crate::{jwt::Jwt, oauth2::OAuth2};
    use futures_util::FutureExt as _;
    use serde_json::json;
    use troop_plugin_api::Plugin;
    use troop_plugins_testing::{TestExchange, configured};

    #[test]
    fn the_parameters_of_a_challenge_are_quoted_and_separated_by_commas() {
        let described =
            r#"error="invalid_token", error_description="The access token is invalid or has expired""#;
        let plugins: [(&dyn Plugin, &str); 2] = [(&Jwt, r#"error="invalid_token""#), (&OAuth2, described)];
        for (plugin, error) in plugins {
            for (realm, start) in [(None, "Bearer"), (Some(r#"a "b""#), r#"Bearer realm="a \"b\"","#)] {
                let exchange = TestExchange {
                    target: "/x",
                    headers: vec![("authorization", "Bearer wrong")],
                    ..TestExchange::default()
                };
                let handler = configured(plugin, json!({"realm": realm, "provision_key": "k"}));
                let result = exchange
                    .run_waiting(&*handler)
                    .now_or_never()
                    .expect("nothing to wait for");
                let reply = result.action.expect("no failure").expect("a refusal");
                let challenge = reply.headers.iter().find(|(name, _)| name == "www-authenticate");
                assert_eq!(challenge.expect("a challenge").1, format!("{start} {error}"));
            }
        }
    }
}
