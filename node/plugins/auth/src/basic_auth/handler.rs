//! Compares the password with the stored digest.
//! The digest covers the password and the consumer's id. Kong: SHA-1, in hexadecimal, so credentials can be
//! imported from Kong.

use crate::{
    authentication::{AuthError, admit_owner, find_credential, header_value},
    credential_check::{CredentialCheck, missing_or_invalid, name_and_password, refused},
    hidden_credentials::{self, hide_authorization, hide_header},
};
use http::{
    HeaderName,
    header::{AUTHORIZATION, PROXY_AUTHORIZATION},
};
use serde::Deserialize;
use subtle::ConstantTimeEq as _;
use troop_plugin_api::{AccessResult, Credential, Exchange};
use troop_schema::password;

const CREDENTIALS: &str = "basicauth_credentials";

#[derive(Deserialize)]
pub(super) struct PasswordCheck {
    hide_credentials: bool,
}

impl CredentialCheck for PasswordCheck {
    fn scheme(&self) -> Option<&str> {
        Some("Basic")
    }

    fn hide_unchecked<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if self.hide_credentials {
            hide_authorization(exchange, |value| read(value).is_some());
        }
        AccessResult::CONTINUE
    }

    /// Kong: `Proxy-Authorization` is tried first. `Authorization` is used if that header does not name a known user.
    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        for field in [PROXY_AUTHORIZATION, AUTHORIZATION] {
            let Some((username, given)) = self.take(exchange, &field) else {
                continue;
            };
            let Some(credential) = find_credential(exchange, CREDENTIALS, "username", &username).await?
            else {
                continue;
            };
            if !matches(&given, &credential) {
                break;
            }
            let identifier = header_value(&credential, "username")?;
            if admit_owner(exchange, credential, identifier).await? {
                return Ok(());
            }
            break;
        }
        Err(refused("Unauthorized", missing_or_invalid(exchange)))
    }
}

impl PasswordCheck {
    fn take(&self, exchange: &mut Exchange<'_>, field: &HeaderName) -> Option<(String, String)> {
        let credentials = read(&hidden_credentials::header(exchange, field.as_str())?)?;
        if self.hide_credentials {
            hide_header(exchange, field);
        }
        Some(credentials)
    }
}

/// Kong: the scheme may begin with a lower-case letter, and the space after it is optional.
fn read(value: &[u8]) -> Option<(String, String)> {
    let text = std::str::from_utf8(value).ok()?.trim();
    let coded = text
        .strip_prefix("Basic")
        .or_else(|| text.strip_prefix("basic"))?;
    name_and_password(coded)
}

fn matches(given: &str, credential: &Credential) -> bool {
    let stored = credential.text("password").unwrap_or_default();
    let credentials = password::of_consumer(given, &credential.consumer.to_string());
    credentials.as_bytes().ct_eq(stored.as_bytes()).into()
}

#[cfg(test)]
mod tests;
