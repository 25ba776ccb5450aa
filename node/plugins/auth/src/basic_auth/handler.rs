//! Compares the password with the stored digest.
//! The digest covers the password and the consumer's id. Kong: SHA-1, in hexadecimal, so credentials can be
//! imported from Kong.

use crate::authentication::{AuthError, admit_owner, find_credential, finish, header_value, is_satisfied};
use base64::Engine as _;
use http::{
    HeaderName, HeaderValue,
    header::{AUTHORIZATION, PROXY_AUTHORIZATION, WWW_AUTHENTICATE},
};
use subtle::ConstantTimeEq as _;
use troop_plugin_api::{
    AccessResult, Action, CONSUMER_HEADERS, Credential, Exchange, Handler, Misconfigured, Phases,
    PluginError, Reply,
};
use troop_plugins_shared::{
    base64_engines::BASE64,
    config::{Config, wrong},
};
use troop_schema::{Record, password};

const CREDENTIALS: &str = "basicauth_credentials";

pub(super) struct PasswordCheck {
    hide: bool,
    anonymous: Option<String>,
    challenge: HeaderValue,
}

struct Credentials {
    username: String,
    password: String,
}

impl PasswordCheck {
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        let config = Config(config);
        let realm = config.text("realm").unwrap_or("service");
        Ok(PasswordCheck {
            hide: config.flag("hide_credentials")?,
            anonymous: config.text("anonymous").map(str::to_owned),
            challenge: HeaderValue::try_from(format!("Basic realm=\"{realm}\""))
                .map_err(|_| wrong("realm", "not a valid header value"))?,
        })
    }

    async fn run(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let outcome = self.authenticate(exchange).await;
        finish(exchange, outcome, self.anonymous.as_deref()).await
    }

    /// Kong: `Proxy-Authorization` counts first; `Authorization` counts if the user name in the first is
    /// unknown.
    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        for field in [PROXY_AUTHORIZATION, AUTHORIZATION] {
            let Some(credentials) = self.take(exchange, field) else {
                continue;
            };
            let Some(credential) =
                find_credential(exchange, CREDENTIALS, "username", &credentials.username).await?
            else {
                continue;
            };
            if !credentials.matches(&credential) {
                break;
            }
            let identifier = header_value(&credential, "username")?;
            if admit_owner(exchange, credential, identifier).await? {
                return Ok(());
            }
            break;
        }
        let reply = Reply::error(401, "Unauthorized");
        Err(reply.with_header(WWW_AUTHENTICATE, self.challenge.clone()).into())
    }

    fn take(&self, exchange: &mut Exchange<'_>, field: HeaderName) -> Option<Credentials> {
        let credentials = Credentials::read(&exchange.request.header(field.as_str())?)?;
        if self.hide {
            exchange.request.remove_header(field);
        }
        Some(credentials)
    }
}

impl Credentials {
    /// Kong: the scheme may begin with a lower-case letter, and the space after it is optional.
    fn read(value: &[u8]) -> Option<Credentials> {
        let text = std::str::from_utf8(value).ok()?.trim();
        let coded = text
            .strip_prefix("Basic")
            .or_else(|| text.strip_prefix("basic"))?;
        let plain = BASE64.decode(coded.trim_start()).ok()?;
        let colon = plain.iter().position(|b| *b == b':').filter(|at| *at > 0)?;
        Some(Credentials {
            username: String::from_utf8(plain[..colon].to_vec()).ok()?,
            password: String::from_utf8(plain[colon + 1..].to_vec()).ok()?,
        })
    }

    fn matches(&self, credential: &Credential) -> bool {
        let stored = credential.text("password").unwrap_or_default();
        let credentials = password::of_consumer(&self.password, &credential.consumer.to_string());
        credentials.as_bytes().ct_eq(stored.as_bytes()).into()
    }
}

impl Handler for PasswordCheck {
    fn identity_headers(&self) -> &[HeaderName] {
        &CONSUMER_HEADERS
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if is_satisfied(exchange, self.anonymous.as_deref()) {
            return AccessResult::CONTINUE;
        }
        AccessResult::later(self.run(exchange))
    }
}

#[cfg(test)]
mod tests;
