//! OAuth 2.0 client applications of consumers: their authentication, their scopes and their redirect URIs.

use super::{
    parameters::Parameters,
    reply::{Failure, Members, OAuthError, refused},
    settings::Settings,
};
use crate::authentication::find_credential;
use base64::Engine as _;
use serde_json::Value;
use std::sync::Arc;
use subtle::ConstantTimeEq as _;
use troop_plugin_api::{Credential, Exchange, PluginError, gateway};
use troop_plugins_shared::base64_engines::BASE64;
use troop_schema::password;
use troop_web::query::encoded;

const APPLICATIONS: &str = "oauth2_credentials";

pub(super) struct Application(pub Arc<Credential>);

/// The client id and secret that an application sent. It does not implement `Debug`, so that the secret cannot be
/// logged.
pub(super) struct ClientSecret {
    pub client_id: Option<String>,
    secret: Option<String>,
    /// Whether the credentials came from the `Authorization` header.
    pub is_in_header: bool,
}

impl ClientSecret {
    /// Kong: the header is used unless the parameters contain both `client_id` and `client_secret`.
    pub fn read(parameters: &Parameters, exchange: &Exchange<'_>, settings: &Settings) -> Self {
        let (client_id, secret) = (parameters.text("client_id"), parameters.text("client_secret"));
        let header = exchange.request.header(settings.header.as_str());
        match header.filter(|_| client_id.is_none() || secret.is_none()) {
            None => ClientSecret {
                client_id,
                secret,
                is_in_header: false,
            },
            Some(header) => {
                let (id, secret) = basic(&header).unzip();
                let secret = secret.flatten();
                ClientSecret {
                    client_id: id.or(client_id),
                    secret,
                    is_in_header: true,
                }
            }
        }
    }
}

/// Parses the client id and secret from a Basic header. Kong: a public application may omit the colon and the secret.
fn basic(header: &[u8]) -> Option<(String, Option<String>)> {
    let (scheme, coded) = std::str::from_utf8(header).ok()?.trim().split_once(' ')?;
    let plain = String::from_utf8(BASE64.decode(coded.trim()).ok()?).ok()?;
    let (id, secret) = match plain.split_once(':') {
        Some((id, secret)) => (id, Some(secret)),
        None => (plain.as_str(), None),
    };
    scheme
        .eq_ignore_ascii_case("basic")
        .then(|| (id.to_owned(), secret.map(str::to_owned)))
}

pub(super) fn unknown_client() -> OAuthError {
    refused("invalid_client", "Invalid client authentication")
}

impl Application {
    pub async fn find(client_id: Option<&str>, exchange: &Exchange<'_>) -> Result<Option<Self>, PluginError> {
        let Some(client_id) = client_id.filter(|id| !id.is_empty()) else {
            return Ok(None);
        };
        let found = find_credential(exchange, APPLICATIONS, "client_id", client_id).await?;
        let is_blocked = |consumer| gateway::current().is_some_and(|gateway| gateway.is_blocked(consumer));
        Ok(found.filter(|found| !is_blocked(found.consumer)).map(Application))
    }

    pub fn kind(&self) -> &str {
        self.0.text("client_type").unwrap_or("confidential")
    }

    /// Checks the client secret. A public application has no secret and must not send any.
    pub fn authenticate(&self, given: &ClientSecret) -> Result<(), OAuthError> {
        if self.kind() == "public" {
            return match &given.secret {
                Some(secret) if !secret.trim().is_empty() => Err(refused(
                    "invalid_request",
                    "client_secret is disallowed for public clients",
                )),
                _ => Ok(()),
            };
        }
        let stored = self.0.text("client_secret").unwrap_or_default();
        let given = given.secret.as_deref().unwrap_or_default();
        let is_hashed = self.0.record().get("hash_secret") == Some(&Value::Bool(true));
        let is_valid = if is_hashed {
            password::is_of(stored, given)
        } else {
            !stored.is_empty() && bool::from(stored.as_bytes().ct_eq(given.as_bytes()))
        };
        if is_valid { Ok(()) } else { Err(unknown_client()) }
    }

    /// Returns the requested redirect URI, or the application's first URI if none was requested. If the requested URI
    /// is not registered, `Err` holds the URI to which the error is sent.
    pub fn redirect_uri(&self, parameters: &Parameters) -> Result<Option<String>, String> {
        let allowed = self.0.record().get("redirect_uris").and_then(Value::as_array);
        let allowed: Vec<_> = allowed.into_iter().flatten().filter_map(Value::as_str).collect();
        let Some(first) = allowed.first() else {
            return Ok(None);
        };
        match parameters.text("redirect_uri") {
            Some(wanted) if !allowed.contains(&wanted.as_str()) => Err((*first).to_owned()),
            wanted => Ok(Some(wanted.unwrap_or_else(|| (*first).to_owned()))),
        }
    }
}

pub(super) fn unknown_redirect_uri() -> OAuthError {
    refused(
        "invalid_request",
        "Invalid redirect_uri that does not match with any redirect_uri created with the application",
    )
}

/// Validates and returns the requested scope. Kong: `scope` is ignored if no scopes are configured.
pub(super) fn scope(parameters: &Parameters, settings: &Settings) -> Result<Option<String>, Failure> {
    use troop_plugins_shared::form::Field;
    let (scopes, given) = (&settings.scopes, parameters.get("scope"));
    match (scopes, given) {
        (Some(_), Field::Several | Field::Absent) if parameters.has("scope") => {
            Err(refused("invalid_scope", "scope must be a string").into())
        }
        (Some(scopes), Field::Text(given)) => {
            let given: Vec<_> = given.split_whitespace().collect();
            if let Some(unknown) = given
                .iter()
                .find(|scope| !scopes.iter().any(|listed| listed == *scope))
            {
                return Err(refused("invalid_scope", format!("\"{unknown}\" is an invalid scope")).into());
            }
            Ok(Some(given.join(" ")).filter(|scope| !scope.is_empty()))
        }
        (_, Field::Absent) if settings.mandatory_scope => {
            Err(refused("invalid_scope", "You must specify a scope").into())
        }
        _ => Ok(None),
    }
}

/// Adds `members` to the query of `uri`, or to its fragment if `in_fragment` is set. Kong: they replace existing
/// arguments of the same name, all arguments are sorted by name, and percent-escapes use lower-case digits.
pub(super) fn with_members(uri: &str, members: &Members, in_fragment: bool) -> String {
    let separator = if in_fragment { '#' } else { '?' };
    let (start, existing) = uri.split_once(separator).unwrap_or((uri, ""));
    let name_of = |pair: &str| pair.split('=').next().unwrap_or_default().to_owned();
    let existing = existing
        .split('&')
        .filter(|pair| !pair.is_empty() && !members.contains_key(&name_of(pair)));
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let new = members
        .iter()
        .map(|(name, value)| format!("{name}={}", escaped(&text(value))));
    let mut pairs: Vec<String> = existing.map(str::to_owned).chain(new).collect();
    pairs.sort_by_key(|pair| name_of(pair));
    format!("{start}{separator}{}", pairs.join("&"))
}

fn escaped(text: &str) -> String {
    let mut text = encoded(text);
    let escapes: Vec<usize> = text.match_indices('%').map(|(at, _)| at).collect();
    for at in escapes {
        text[at..at + 3].make_ascii_lowercase();
    }
    text
}
